"""`pgquorum upgrade` on clusters from hand-written files, with each way to secure the Raft port."""

import os
from pathlib import Path

import pytest

from major_upgrade import assert_rows, assert_version, contents, fill, keeper_of, to, upgrade
from postgres_versions import programs_of
from test_certificates import Authority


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
        assert Path(node.data, "pg_wal").resolve() == Path(node.directory, "wal")
