"""A new major version of PostgreSQL: docs/runbooks/upgrade-by-hand.md. pg_upgrade gives the data another system
identifier also within one version, and Debian has no two."""

import os
import shutil

from plain_postgres import bin_dir
from processes import run, wait_for


def upgrade(cluster, primary):
    """The directory with the new database."""
    new = os.path.join(primary.directory, "new")
    cluster.cli("pause", "--wait")
    for node in cluster.nodes:
        assert node.stop() == 0
    for node in sorted(cluster.nodes, key=lambda node: node is not primary):
        run([f"{bin_dir()}/pg_ctl", "stop", "-D", node.data])
    run([f"{bin_dir()}/initdb", "-D", new, "-U", "postgres", "--data-checksums", "--encoding=UTF8", "--locale=C.UTF-8"])
    run([f"{bin_dir()}/pg_upgrade", "-b", bin_dir(), "-B", bin_dir(), "-d", primary.data, "-D", new, "-U", "postgres"],
        cwd=primary.directory)
    run(["cp", f"{primary.data}/patroni.dynamic.json", new])
    return new


def test_pg_upgrade(make_cluster):
    cluster = make_cluster().start()
    primary = cluster.wait_healthy()
    before = primary.system_id()
    primary.sql("create table precious as select 1 as a")
    cluster.patch({"maximum_lag_on_failover": 4711})
    upgrade(cluster, primary)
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
    upgrade(cluster, primary)
    cluster.start()
    wait_for(lambda: cluster.cli("resume", "--wait", check=False).returncode == 0, "the end of the pause")
    assert cluster.wait_healthy().system_id() == before
    for node in cluster.nodes:
        assert node.value("select a from precious") == 1
