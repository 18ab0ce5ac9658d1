"""Databases with more tables than the owner's lock table has room for. Low settings keep the number small."""

from lab.features.backups import backed_up_cluster
from lab.features.configuration import configure
from lab.features.major_upgrade import HeldPrograms, assert_version, old_cluster, refused, to, upgrade
from lab.features.restore import insert, prepare, restore
from lab.plain_postgres import bin_dir
from lab.processes import run

TABLES = 12000
COUNT = "select count(*) from pg_class where relname ~ '^many_'"


def shrink_lock_table(cluster):
    configure(cluster, "-p", "max_locks_per_transaction=32", "-p", "max_connections=25")
    cluster.cli("restart", "--rolling", "--force")
    return cluster.settle()


def create_tables(primary):
    for first in range(0, TABLES, 200):
        primary.sql("".join(f"create table many_{number} ();" for number in range(first, first + 200)))


def stored_limits(node):
    lines = run([f"{bin_dir()}/pg_controldata", node.data]).stdout.splitlines()
    return [line for line in lines if line.startswith("max_")]


def test_restore_dump(make_cluster):
    """The tables are newer than the backup, so only the replay shows how many there are."""
    cluster = backed_up_cluster(make_cluster, size=1)
    node = shrink_lock_table(cluster)
    limits = stored_limits(node)
    create_tables(node)
    prepare(cluster, insert(cluster, 1))
    assert restore(cluster, "dump", "--", "--schema-only").stdout.count("\nCREATE TABLE public.many_") == TABLES
    assert restore(cluster, "psql", "--", "-X", "-A", "-t", "-c", COUNT).stdout == f"{TABLES}\n"
    assert "\n1\n\\.\n" in restore(cluster, "dump", "--", "--data-only", "--no-owner", "-t", "t").stdout
    restore(cluster, "switch", "--force")
    assert cluster.wait_primary().value(COUNT) == TABLES
    assert limits and stored_limits(node) == limits


def test_upgrade(make_cluster):
    """After the failed attempt, the standby replays what pg_upgrade's old server has written."""
    cluster = old_cluster(make_cluster, 15, size=2)
    primary = shrink_lock_table(cluster)
    (standby,) = cluster.standbys()
    create_tables(primary)
    cluster.wait_caught_up()
    held = HeldPrograms(cluster, 18)
    held.fail("pg_restore", "*pg_upgrade_dump*")
    said = refused(cluster, "--to", "18", "--bin-dir", str(held.directory), "--no-keeper", "--yes")
    assert "the schema of postgres was not tried" in said and "made to fail" in said
    cluster.settle()
    assert "insufficient parameter" not in standby.whole_log() and "out of shared memory" not in primary.whole_log()

    upgrade(cluster, *to(18), "--no-keeper", "--yes")
    assert_version(cluster, 18)
    for node in cluster.nodes:
        assert (node.value(COUNT), node.value("show max_locks_per_transaction")) == (TABLES, "32")
