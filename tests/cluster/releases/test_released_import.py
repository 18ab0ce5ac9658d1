"""An import that a release has left following its source goes on, and can be finished or canceled."""

import contextlib

import pytest

from lab import ports
from lab.features import stored
from lab.features.imports import SETTINGS, Source, database, traces
from lab.sql import query

pytestmark = pytest.mark.postgresql("stored_clusters")


@pytest.fixture
def followed(make_cluster):
    """The only member and the source. stored_clusters.py has the source's definitions."""
    cluster = stored.unpacked(make_cluster, "0.9.0-followed-import")
    ports.reserve(cluster.facts["source_port"])
    with contextlib.closing(Source(f"{cluster.directory}/old", cluster.facts["source_port"])) as source:
        source.start(*SETTINGS)
        yield stored.resume(cluster).nodes[0], source


def test_finish(followed):
    node, source = followed
    assert [row["state"] for row in database(node, "list")["imports"]] == ["following"]
    source.sql("INSERT INTO t (n) VALUES (3)", "REFRESH MATERIALIZED VIEW sums")
    database(node, "import", "--finish")
    for statement in ("SELECT * FROM public.t ORDER BY id", 'TABLE public."prüfung"', "TABLE public.sums",
                      "SELECT last_value FROM public.t_id_seq",
                      "SELECT tgenabled FROM pg_trigger WHERE tgname = 'audited'",
                      "SELECT relforcerowsecurity, relowner::regrole FROM pg_class WHERE relname = 't'"):
        assert query(node.dsn(dbname="shop"), statement) == source.sql(statement), statement
    assert not traces(node) and not source.traces()


def test_cancel(followed):
    node, source = followed
    database(node, "import", "--cancel")
    assert not traces(node) and not source.traces()
