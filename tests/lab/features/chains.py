"""Chains of incremental backups from a standby, and the contents of all tables to judge them by."""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab.features import stored
from lab.features.backups import INIT, UNSCHEDULED, archive, backup, backup_json, new_directory
from lab.features.blocks import fill
from lab.host import Host, init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import freeze, run, thawing, wait_for
from lab.sql import query

WARNING = "may lack rows"
TABLES = "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace"


def contents(node):
    """The count and a digest of the rows, for each of the owner's tables in each database."""
    found = {}
    for (database,) in node.sql("SELECT datname FROM pg_database WHERE datallowconn"):
        dsn = node.dsn(dbname=database, connect_timeout=30)
        for (table,) in query(dsn, TABLES):
            digest = f"SELECT count(*), md5(string_agg(r::text, ',' ORDER BY r::text)) FROM {table} r"
            (found[database, table],) = query(dsn, digest)
    return found


def listed(cluster):
    return backup_json(cluster, "list")["backups"]


def backup_around(cluster, work, replayed=True):
    """Takes an incremental backup from the only standby, and calls `work` after the standby's restartpoint but before
    pgBackRest lists the primary's files. It waits for the archiver in between, and if `replayed` for the standby.
    Returns the backup's label."""
    primary, (standby,) = cluster.primary(), cluster.standbys()
    before = primary.value("SELECT pg_current_wal_insert_lsn()")
    flushed = "SELECT redo_lsn > %s FROM pg_control_checkpoint()"
    with ThreadPoolExecutor() as pool, thawing(freeze(lambda: primary.backends("archiver"))):
        taken = pool.submit(backup, cluster, "now")
        wait_for(lambda: standby.value(flushed, before), "the backup's restartpoint")
        work()
        if replayed:
            cluster.wait_caught_up()
    said = taken.result().stdout
    assert "from the standby" in said and "from the primary" not in said, said
    return listed(cluster)[-1]["label"]


def moment_after_backup(cluster):
    """An archived time that the newest backup can be restored to. A backup's end is known only to the second."""
    primary, later = cluster.primary(), time.time() + 1
    wait_for(lambda: time.time() > later, "the next second")
    primary.sql("COMMENT ON SCHEMA public IS 'before'")
    moment = primary.value("SELECT clock_timestamp()::text")
    primary.sql("COMMENT ON SCHEMA public IS 'after'")
    archive(cluster)
    return moment


class HostWithDisk(Host):
    """Each host has a disk of its own at the same path, as a tablespace needs."""

    @property
    def launcher(self):
        disk, place = new_directory(self.cluster, f"disk-{self.name}"), new_directory(self.cluster, "space")
        return ("unshare", "--mount", "sh", "-c", f'mount --bind {disk} {place} && exec "$@"', "sh",
                "setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups")


def restored(make_cluster, cluster, *options):
    """The contents of a new host that has restored the repository, and its warnings."""
    host = Host(make_cluster(size=0), "spare")
    result = host.setup(*INIT, cluster.repository, *options)
    assert result["ok"], result
    host.complete(*INIT, cluster.repository, *options, changed=False)
    found = contents(host)
    run([f"{bin_dir()}/pg_amcheck", "--all", "--install-missing", "--heapallindexed", "--maintenance-db",
         host.dsn(connect_timeout=30)])
    host.stop()
    return found, str(result["warnings"])


def change_schema(node, number):
    rows = "SELECT n, repeat(md5(n::text), 5) AS words FROM generate_series(1, 500) n"
    for statement in (
        f"CREATE TABLE rewritten_{number} WITH (autovacuum_enabled = off) AS {rows}",
        f"VACUUM FULL rewritten_{number}",
        f"CREATE INDEX ON rewritten_{number} (n)",
        f"CREATE TABLE moved_{number} AS {rows}",
        f"ALTER TABLE moved_{number} SET TABLESPACE space",
        f"TRUNCATE refilled; INSERT INTO refilled SELECT generate_series({number}, 300)",
        f"UPDATE patched SET words = 'changed' WHERE n % 7000 = {number}",
        f"DELETE FROM patched WHERE n > 30000 - 5000 * {number}",
        "VACUUM patched",  # shortens the file
        f"INSERT INTO patched SELECT -n, 'new' FROM generate_series(1, 2000 * {number}) n",
        f"CREATE DATABASE database_{number}",
    ):
        node.sql(statement)
    query(node.dsn(dbname=f"database_{number}", connect_timeout=30), f"CREATE TABLE t AS {rows}", "VACUUM FULL t")


def ddl_chain(make_cluster, *options):
    """A cluster with five backups from its standbys, during two of which the schema has changed. Also returns each
    backup's label, a time just after it, and the contents then. `options` are those of `backup setup`."""
    cluster = init_cluster(make_cluster, size=2, options=["--ttl", "30"], host_type=HostWithDisk)
    cluster.repository, space = new_directory(cluster), Path(cluster.directory, "space")
    cluster.primary().sql(f"CREATE TABLESPACE space LOCATION '{space}'")
    cluster.primary().sql("CREATE TABLE refilled AS SELECT 0 AS n")
    fill(cluster.primary(), "patched", 30000)
    backup(cluster, "setup", "--repository", str(cluster.repository), *UNSCHEDULED, *options)
    points = []

    def note_point():
        points.append((listed(cluster)[-1]["label"], moment_after_backup(cluster), contents(cluster.primary())))

    cluster.settle()
    note_point()
    for number in (1, 2):
        backup_around(cluster, lambda: change_schema(cluster.primary(), number))
        note_point()
        backup(cluster, "now")
        note_point()
        if number == 1:
            cluster.switchover()
    assert [row["type"] for row in listed(cluster)] == ["full"] + ["incr"] * 4
    return cluster, points


def restore_each(make_cluster, cluster, points):
    for label, moment, expected in points:
        found, warnings = restored(make_cluster, cluster, f"--backup={label}", f"--to={moment}")
        assert found == expected and WARNING not in warnings, label
        for directory in Path(cluster.directory, "space").iterdir():
            shutil.rmtree(directory)


def spoiled_cluster(make_cluster):
    """Two hosts that 0.4.0 has set up, and that now run this release. Of their three backups the last one has zeroes
    in place of the 1,000 rows of the table `t`."""
    return stored.resumed(make_cluster, "0.4.0-spoiled-chain")
