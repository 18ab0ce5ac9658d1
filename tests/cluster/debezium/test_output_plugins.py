"""A declared slot with Debian's wal2json, across the minor update that brings output_plugin_libraries."""

import json
import os
import shlex
from pathlib import Path

import psycopg2
import pytest

from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.slots import wait_copied
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import wait_for

UPDATED = os.environ.get("PGQUORUM_TEST_WAL2JSON")  # scripts/dev/wal2json fills it
pytestmark = pytest.mark.skipif(not UPDATED, reason="needs PGQUORUM_TEST_WAL2JSON")
LIST = "select current_setting('output_plugin_libraries', true)"


def install(cluster, programs):
    """As apt does, this replaces the programs under the running servers."""
    link = Path(cluster.directory, "bin")
    link.with_name("new").symlink_to(programs)
    link.with_name("new").replace(link)
    return str(link)


@pytest.fixture
def cluster(make_cluster):
    made = make_cluster(size=0)
    init_cluster(lambda **_: made, bin_dir=install(made, programs_of(15)))
    assert made.settle().value(LIST) is None, "PostgreSQL 15 is too new for this test"
    made.cli("edit-config", "--force", "-p", "wal_level=logical",
             "-p", f"dynamic_library_path=$libdir:{UPDATED}/plugin")
    made.cli("restart", "--rolling", "--force", limit=180)
    made.settle().sql("create table events (id bigint primary key)")
    made.cli("edit-config", "--force", "-s", "slots.cdc={type: logical, database: postgres, plugin: wal2json}")
    wait_copied(made)
    return made


def read(primary):
    changes = primary.sql("select data from pg_logical_slot_get_changes('cdc', null, null)")
    return [change["columnvalues"][0] for (data,) in changes for change in json.loads(data)["change"]]


def follow_advice(cluster):
    primary = cluster.settle()
    findings = primary.rest("/findings")[1]["findings"]
    advice = next(row["advice"] for row in findings if row["code"] == "slot_plugin_unlisted")
    said = cluster.cli(*shlex.split(advice.partition("pgquorum ")[2]), "--force").stdout
    gone_everywhere(primary, "slot_plugin_unlisted")
    return said


def fail_over_and_read(cluster, number):
    generation = wait_copied(cluster)
    old = cluster.settle()
    old.sql("insert into events values (%s)", number)
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    assert number in read(new)
    assert new.rest("/slots")[1]["slots"]["cdc"]["generation"] == generation


def test_the_owner_is_told_before_the_update(cluster):
    primary = cluster.settle()
    seen_everywhere(primary, "slot_plugin_unlisted", "risk", primary, "after PostgreSQL's next minor update")
    assert "it applies after the update" in follow_advice(cluster)

    # The old release starts without the parameter, and reloads without it when the new one is already installed.
    standby = cluster.standbys()[0]
    cluster.cli("restart", "--force", primary.settings()["scope"], standby.name)
    install(cluster, f"{UPDATED}/bin")
    cluster.cli("edit-config", "--force", "-p", "work_mem=5MB")
    wait_for(lambda: all(node.value("show work_mem") == "5MB" for node in cluster.nodes), "the reloads")
    assert not [line for node in cluster.nodes for line in node.complaints() if "output_plugin_libraries as" in line]
    assert "config_refused" not in {code for code, *_ in in_api(primary)}

    primary.sql("insert into events values (1)")
    cluster.cli("restart", "--rolling", "--force", limit=180)
    assert read(cluster.settle()) == [1]
    assert all(node.value(LIST) == "pgoutput, test_decoding, wal2json" for node in cluster.nodes)
    fail_over_and_read(cluster, 2)


def test_the_owner_has_updated_without_the_setting(cluster):
    install(cluster, f"{UPDATED}/bin")
    cluster.cli("restart", "--rolling", "--force", limit=180)
    primary = cluster.settle()
    primary.sql("insert into events values (1)")
    with pytest.raises(psycopg2.Error, match="may not be used as an output plugin"):
        read(primary)
    seen_everywhere(primary, "slot_plugin_unlisted", "wrong", primary, "wal2json is not in output_plugin_libraries")
    seen_everywhere(primary, "slot_plugin_unlisted", "risk", cluster.standbys()[0])
    follow_advice(cluster)
    assert read(primary) == [1]
    fail_over_and_read(cluster, 2)
