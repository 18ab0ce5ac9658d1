"""Makes a primary diverge from its successor."""

import os
import re
from pathlib import Path

from lab.features.configuration import configure
from lab.processes import freeze, wait_for


def diverge(cluster, *statements):
    """The primary runs these statements and one more, which no standby receives, and loses power. Returns it, and its
    successor. DROP DATABASE would wait for the frozen WAL senders."""
    old = cluster.settle()
    cluster.wait_caught_up()
    session = old.connect()
    session.autocommit = True
    freeze(lambda: old.backends("walsender"))
    with session.cursor() as cursor:
        for statement in ("set synchronous_commit = local", *statements, "create table diverged ()"):
            cursor.execute(statement)
    session.close()
    old.kill_all()
    return old, cluster.wait_primary(other_than=old)


def remove_wal(primary, members):
    """Has these members remove the WAL up to the primary's present segment, which a stopped standby still needs."""
    segment = primary.value("select pg_walfile_name(pg_current_wal_insert_lsn())")

    def removed():
        primary.sql("select pg_logical_emit_message(false, '', ''), pg_switch_wal()")
        for node in members:
            node.sql("select pg_replication_slot_advance(slot_name, %s) from pg_replication_slots where not active",
                     primary.value("select pg_current_wal_lsn()"))
            node.sql("checkpoint")
        return not any(os.path.exists(os.path.join(node.data, "pg_wal", segment)) for node in members)

    wait_for(removed, "the removal of WAL")


def diverged_beside_a_late_archive(cluster):
    """Only the archive has the new primary's first segment, and the former primary cannot read the archive yet.
    Returns both. bring_archive() makes it readable."""
    archive, mount = Path(cluster.directory, "archive"), Path(cluster.directory, "mount")
    cluster.make_directory(archive)
    configure(cluster, "-p", "archive_mode=on", "-p", f"archive_command=cp %p {archive}/%f",
              "-p", "wal_keep_size=16MB", "-s", f"postgresql.recovery_conf.restore_command=cp {mount}/%f %p")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = cluster.settle()
    primary.sql("create table accounts as select n, 100 balance from generate_series(1, 5000) n")
    primary.sql("select pg_switch_wal()")
    primary.sql("checkpoint")
    old, new = diverge(cluster, "update accounts set balance = 0 where n % 100 = 0")
    wait_for(lambda: new.sql("insert into accounts values (0, 1) returning n"), "a commit")
    remove_wal(new, [node for node in cluster.nodes if node is not old])
    return old, new


def bring_archive(cluster):
    Path(cluster.directory, "mount").symlink_to(Path(cluster.directory, "archive"))


def wait_stuck(node):
    wait_for(lambda: re.search("has already been removed|incorrect prev-link", node.log()),
             "the rewound server to look for WAL")
