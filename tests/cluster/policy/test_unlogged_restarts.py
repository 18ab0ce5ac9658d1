"""No planned work empties unlogged tables, unless the operator has confirmed its switchover (S337)."""

from lab.features.backups import UNSCHEDULED, backup, new_directory
from lab.features.configuration import configure
from lab.features.damaged_pages import assert_clean, damage, fill, scrub
from lab.features.procedures import procedures
from lab.features.reboot import calls, stand_in
from lab.processes import environment, wait_for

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


def test_a_reboot_asks_before_it_empties_unlogged_tables(cluster):
    def reboot(node, answer):
        return cluster.cli("reboot", node=node, input=answer, check=False, env=environment(PATH=stand_in(node)))

    primary, standby = cluster.settle(), cluster.standbys()[0]
    primary.sql(SESSIONS)
    for answer in ("", "n\n"):
        declined = reboot(primary, answer)
        assert declined.returncode == 1 and "public.sessions" in declined.stderr and not calls(primary), declined
    assert primary.value("select count(*) from sessions") == 1000

    assert reboot(standby, "").returncode == 0
    cluster.cli("reboot", "--cancel", node=standby)
    assert reboot(primary, "y\n").returncode == 0 and cluster.wait_primary() is not primary


def test_a_scrub_leaves_that_switchover_to_the_operator(cluster):
    primary = cluster.settle()
    primary.sql(SESSIONS)
    contents = fill(cluster)
    damage(primary)
    said = scrub(cluster, succeeds=False)
    assert "would empty its unlogged tables; save their rows, and run `pgquorum switchover`" in said, said
    assert cluster.primary() is primary and primary.value("select count(*) from sessions") == 1000

    cluster.switchover()
    scrub(cluster)
    assert_clean(cluster, contents)
