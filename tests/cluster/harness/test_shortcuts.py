"""What the lab spares the cluster tests, and that their clusters still behave like real ones."""

import psycopg2
import pytest

from lab import saved, shortcuts
from lab.features.backups import assert_restorable, backed_up_cluster
from lab.features.findings import in_api
from lab.host import init_cluster

ITERATIONS = r"select substring(rolpassword from '\$(\d+):')::int from pg_authid where rolname = current_user"


@pytest.fixture
def with_shortcuts(request):
    if not shortcuts.wanted(request.node):
        pytest.skip("this run takes no shortcuts")


def test_a_cheap_verifier_checks_the_password(with_shortcuts, make_cluster):
    (node,) = init_cluster(make_cluster, size=1, options=["--database", "app"]).nodes
    assert node.value(ITERATIONS) == 1
    assert node.value(ITERATIONS.replace("current_user", "'app'")) == 4096
    with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
        node.connect(password="wrong")


def test_a_saved_cluster_is_as_its_set_up_left_it(make_cluster, monkeypatch):
    monkeypatch.setenv("PGQUORUM_TEST_DIRECTORY", make_cluster(size=0).directory)
    monkeypatch.delenv("PGQUORUM_TEST_KEEP", raising=False)
    make_cluster.may_be_saved = True
    first = backed_up_cluster(make_cluster, size=2, witness=True)
    primary = first.primary()
    identity = primary.name, primary.system_id()
    primary.sql("create table t (of_another_test int)")
    first.close()
    assert not saved.may_serve(make_cluster)

    cluster = saved.cluster_from(make_cluster, backed_up_cluster, size=2, witness=True)
    primary = cluster.primary()
    assert (primary.name, primary.system_id()) == identity
    assert primary.timeline() == 2  # `backup setup` has switched over once
    assert [finding for node in cluster.nodes for finding in in_api(node) if finding[1] != "note"] == []
    primary.sql("create table t as select 1 n")
    assert_restorable(make_cluster, cluster, cluster.repository)


@pytest.mark.no_shortcuts
def test_the_real_verifier(make_cluster):
    (node,) = init_cluster(make_cluster, size=1).nodes
    assert node.value(ITERATIONS) == 4096
