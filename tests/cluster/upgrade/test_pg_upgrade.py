"""A new major version of PostgreSQL: docs/upgrade/major.md#upgrading-by-hand. pg_upgrade gives the data another system
identifier also within one version, and Debian has no two."""

import os
import shutil

from lab.features.major_upgrade import pg_upgrade_by_hand
from lab.processes import wait_for


def test_pg_upgrade(make_cluster):
    cluster = make_cluster().start()
    primary = cluster.wait_healthy()
    before = primary.system_id()
    primary.sql("create table precious as select 1 as a")
    cluster.patch({"maximum_lag_on_failover": 4711})
    pg_upgrade_by_hand(cluster, primary)
    for node in cluster.nodes:
        shutil.move(node.raft, node.raft + ".old")
        node.data = os.path.join(node.directory, "new")
        node.write_config()
        node.start()

    assert cluster.wait_healthy() is primary
    assert primary.system_id() != before
    for node in cluster.nodes:
        assert node.value("select a from precious") == 1
        config = node.rest("/config")[1]
        assert config["maximum_lag_on_failover"] == 4711 and not config.get("pause")


def test_way_back(make_cluster):
    """Nothing of the old cluster was changed."""
    cluster = make_cluster().start()
    primary = cluster.wait_healthy()
    before = primary.system_id()
    primary.sql("create table precious as select 1 as a")
    pg_upgrade_by_hand(cluster, primary)
    cluster.start()
    wait_for(lambda: cluster.cli("resume", "--wait", check=False).returncode == 0, "the end of the pause")
    assert cluster.wait_healthy().system_id() == before
    for node in cluster.nodes:
        assert node.value("select a from precious") == 1
