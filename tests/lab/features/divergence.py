"""Makes a primary diverge from its successor."""

import os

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
