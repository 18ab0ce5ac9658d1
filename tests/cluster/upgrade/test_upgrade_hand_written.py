"""`pgquorum upgrade` on clusters from hand-written files, with each way to secure the Raft port."""

import os
from pathlib import Path

import pytest

from lab.features.certificates import Authority
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.major_upgrade import assert_version, contents, fill, keeper_of, record, to, upgrade
from lab.features.procedures import assert_rows
from lab.postgres_versions import programs_of
from lab.processes import run, wait_for


@pytest.mark.parametrize("security", ["certificates", "none"])
def test_linked_wal_and_tablespaces(make_cluster, security):
    cluster = make_cluster(ttl=10)
    authority = Authority(cluster, "ours")
    for node in cluster.nodes:
        wal = [{"waldir": os.path.join(node.directory, "wal")}]
        node.extra = {
            "raft": authority.section(node.name) if security == "certificates" else {"password": None},
            "bootstrap": {"initdb": node.config()["bootstrap"]["initdb"] + wal},
            "postgresql": {"bin_dir": programs_of(15), "basebackup": wal},
        }
        node.write_config()
    cluster.start().wait_healthy()
    expected = fill(cluster)
    for node in cluster.nodes:
        Path(node.data, "notes").write_text(node.name)
        os.chown(Path(node.data, "notes"), -1, os.stat(node.data).st_gid)  # as a key that belongs to root
        Path(node.data, "notes").chmod(0o640)
    with cluster.writers(each=False) as writers:
        writers.wait_writes()
        upgrade(cluster, *to(17), "--yes")
        keeper = keeper_of(cluster)
        assert_version(cluster, 17, [node for node in cluster.nodes if node is not keeper])
        assert "from its own files" in upgrade(cluster, "finish", "--yes").stdout
        writers.wait_writes()
    assert_version(cluster, 17)
    assert_rows(cluster.nodes, writers)
    for node in cluster.nodes:
        assert contents(node) == expected
        assert Path(node.data, "notes").read_text() == node.name
        assert Path(node.data, "notes").stat().st_mode & 0o777 == (0o600 if os.geteuid() == 0 else 0o640)
        assert Path(node.data, "pg_wal").resolve() == Path(node.directory, "wal")


def test_debians_layout_with_a_rollback_and_a_member_that_was_down(make_cluster):
    cluster = make_cluster(ttl=10)
    root = Path(cluster.directory, "etc")
    etc = {node: root / "15" / node.name for node in cluster.nodes}
    for node in cluster.nodes:
        run(["mkdir", "-p", etc[node]])
        node.environ = {"PG_CLUSTER_CONF_ROOT": str(root)}
        node.extra = {"postgresql": {"bin_dir": programs_of(15), "config_dir": str(etc[node])}}
        node.write_config()
    primary = cluster.start().wait_healthy()
    down, keeper = cluster.standbys()
    primary.sql("create table t as select 1 as n")
    for node in cluster.nodes:  # pg_basebackup would leave out both links
        run(["sh", "-ec", """ln -s "$0" pgdata; mkdir "$1/own"; ln -s "$1/own" conf.d
            echo lock_timeout = 77s >"$1/linked"; ln -s "$1/linked" conf.d/own.conf
            echo "include_dir 'conf.d'" >>postgresql.base.conf""", node.data, node.directory], cwd=etc[node])

    def registered():
        return [node for node in cluster.nodes if (etc[node] / "postgresql.conf").exists()]

    def assert_all_run(major):
        assert_version(cluster, major)
        for node in cluster.nodes:
            assert node.sql("select n, current_setting('lock_timeout') from t") == [(1, "77s")]
            assert node.value("show config_file") == f"{etc[node] if major == 15 else node.data}/postgresql.conf"

    upgrade(cluster, *to(17), "--yes", "--keeper", keeper.name)
    wait_for(lambda: registered() == [keeper], "the old clusters to be unregistered")
    upgrade(cluster, "rollback", "--yes")
    assert_all_run(15)
    wait_for(lambda: record(cluster)["state"] == "canceled", "the end of the rollback")
    cluster.settle()

    down.stop()
    etc[down].chmod(0o555)
    upgrade(cluster, *to(17), "--yes", "--no-keeper")
    seen_everywhere(keeper, "upgrade_waiting", "risk", down)
    down.start()
    upgrade(cluster, "finish", "--yes")
    assert_all_run(17)
    assert registered() == [down]
    seen_everywhere(keeper, "purge_deletes_data", "risk", down)
    etc[down].chmod(0o755)
    down.stop()
    down.start()
    gone_everywhere(keeper, "purge_deletes_data")
    assert_all_run(17)
    assert registered() == []
