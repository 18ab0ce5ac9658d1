"""A restart that nobody has confirmed as a switchover keeps the rows of unlogged tables (S337)."""

from lab.features.backups import UNSCHEDULED, backup, new_directory
from lab.features.configuration import configure
from lab.features.procedures import procedures
from lab.processes import wait_for

SESSIONS = "create unlogged table sessions as select generate_series(1, 1000) as id"


def restart_in_the_window(cluster):
    def ended():
        rows = procedures(cluster.nodes[0])
        return [row["state"] for row in rows if row["author"] == "maintenance_window"] == ["succeeded"]

    configure(cluster, "-s", "maintenance_window=00:00-23:59", "-p", "shared_buffers=40MB")
    wait_for(ended, "a rolling restart", 180)
    assert {node.value("show shared_buffers") for node in cluster.nodes} == {"40MB"}


def test_the_window_keeps_unlogged_tables(cluster):
    cluster.primary().sql(SESSIONS)
    restart_in_the_window(cluster)
    assert cluster.settle().value("select count(*) from sessions") == 1000


def test_the_window_switches_over_without_unlogged_tables(cluster):
    primary = cluster.primary()
    restart_in_the_window(cluster)
    assert cluster.settle() is not primary


def test_backup_setup_keeps_unlogged_tables(cluster):
    cluster.primary().sql(SESSIONS)
    backup(cluster, "setup", "--repository", str(new_directory(cluster)), *UNSCHEDULED)
    assert cluster.settle().value("select count(*) from sessions") == 1000
