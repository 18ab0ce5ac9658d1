"""What the real Debezium does when its declared slot is lost, and the manual's way back."""

import contextlib
import time

from lab.features.backups import UNSCHEDULED, backup, new_directory
from lab.features.debezium import (Debezium, application, debezium_cluster, declare, generation, in_app, needs_debezium,
                                   undeclare, wait_slots)
from lab.features.findings import seen_everywhere
from lab.features.major_upgrade import to, upgrade
from lab.features.restore import restore
from lab.processes import freeze, wait_for

pytestmark = needs_debezium
UNDONE, SKIPPED, LATER = range(1_000_000, 1_000_003)
NEXT_SEGMENT = "select pg_logical_emit_message(false, 'heartbeat', ''), pg_switch_wal()"


@contextlib.contextmanager
def both_postures(cluster):
    declare(cluster, "by_offset", "by_slot")
    with Debezium(cluster, "by_offset", "offset") as by_offset, Debezium(cluster, "by_slot", "slot") as by_slot:
        consumers = by_offset, by_slot
        with application(cluster) as writers:
            for consumer in consumers:
                consumer.wait_streaming()
                consumer.generation = generation(cluster, consumer.slot)
            wait_slots(cluster)
            writers.wait_writes()
        yield writers, consumers


def insert(cluster, number):
    in_app(cluster, f"insert into events values ({number})")
    return [number]


def rows(cluster):
    return {number for (number,) in in_app(cluster, "select id from events")}


def get_ahead(session, consumers):
    """They deliver the row UNDONE, and store an offset that is several segments further."""
    session.execute("set synchronous_commit = local")
    for _ in range(3):
        session.execute(NEXT_SEGMENT)
    session.execute(f"insert into events values ({UNDONE})")
    for consumer in consumers:
        consumer.wait_for([UNDONE])
        wait_for(lambda: consumer.offset()["lsn_commit"] > consumer.changes[-1].lsn, f"the offset of {consumer}")


def check(cluster, consumer, *options):
    result = cluster.cli("slots", "check", consumer.slot, *options, node=cluster.wait_primary(), check=False)
    print(result.stdout, result.stderr)
    return result.returncode == 0


def wait_lost(cluster, consumers):
    """The one that trusts its offset stops. The other may create a slot again."""
    for consumer in consumers:
        wait_for(lambda: generation(cluster, consumer.slot) > consumer.generation, f"{consumer} to lose its slot")
        assert not check(cluster, consumer, "--generation", str(consumer.generation))
    seen_everywhere(cluster.wait_primary(), "slot_lost", "wrong", words="by_offset")
    consumers[0].wait_refusal()


def resynchronize(cluster, writers, consumers):
    """As logical/debezium.md says, while the application writes."""
    with writers:
        for consumer in consumers:
            consumer.stop()
            undeclare(cluster, consumer.slot)
            consumer.start_over()
        for consumer in consumers:
            consumer.wait_streaming()
            declare(cluster, consumer.slot)
        writers.wait_writes()
    present = rows(cluster)
    for consumer in consumers:
        consumer.wait_for(present)
        assert consumer.ids() == present
        copied, streamed = ({change.id for change in consumer.changes if change.operation == kind} for kind in "rc")
        assert not copied & streamed


def test_failover_behind_debezium():
    """Without the commit module, up to PostgreSQL 16. The standbys hear nothing of it, so only the position at which
    Debezium resumes shows it."""
    with debezium_cluster(15, "--ttl", "20") as cluster:
        cluster.cli("edit-config", "--force", "-s", "hold_commit_cancel=false")
        cluster.cli("restart", "main", "--force", limit=180)
        with both_postures(cluster) as (writers, consumers):
            old = cluster.settle()
            session = old.connect(dbname="app").cursor()
            senders = old.sql("select pid from pg_stat_replication where usename <> 'debezium'")
            freeze(lambda: [old.process.pid, *(pid for (pid,) in senders)])
            get_ahead(session, consumers)
            old.kill_all()
            cluster.wait_primary(other_than=old)
            wait_lost(cluster, consumers)
            resynchronize(cluster, writers, consumers)


def test_takeover():
    with debezium_cluster(18) as cluster, both_postures(cluster) as (writers, consumers):
        old = wait_slots(cluster)
        survivor, other = cluster.standbys()
        cluster.wait_caught_up()
        survivor.stop()
        get_ahead(old.connect(dbname="app").cursor(), consumers)
        for consumer in consumers:
            consumer.stop()
        old.kill_all()
        other.kill_all()
        survivor.start()
        seen_everywhere(survivor, "no_majority", "wrong", survivor)
        cluster.cli("takeover", f"--lost={old.name}", f"--lost={other.name}", node=survivor)
        seen_everywhere(survivor, "slot_lost", "wrong", words="by_offset")
        for consumer in consumers:
            consumer.start()
        wait_lost(cluster, consumers)
        resynchronize(cluster, writers, consumers)


def test_restore():
    with debezium_cluster(15) as cluster, both_postures(cluster) as (writers, consumers):
        backup(cluster, "setup", "--repository", str(new_directory(cluster)), *UNSCHEDULED)
        primary = wait_slots(cluster)
        insert(cluster, 999_999)
        target = primary.value("select clock_timestamp()::text")
        get_ahead(primary.connect(dbname="app").cursor(), consumers)
        restore(cluster, "--to", target, "--switch", "--force")
        restore(cluster, "finish", "--force")
        wait_lost(cluster, consumers)
        resynchronize(cluster, writers, consumers)


def test_upgrade_from_15():
    """The slots are lost, and with them the changes that Debezium has not read by then.

    Nothing writes meanwhile, or the offset could lie inside a transaction, and could not be checked."""
    with debezium_cluster(15) as cluster, both_postures(cluster) as (writers, consumers):
        by_offset, by_slot = consumers
        by_slot.stop()
        unread, = insert(cluster, SKIPPED)
        assert "cannot be carried over" in upgrade(cluster, *to(18), "--force").stdout
        upgrade(cluster, "finish", "--force")
        wait_lost(cluster, consumers)
        assert not check(cluster, by_offset, "--lsn", by_offset.position())
        by_slot.start()
        by_slot.wait_stored()
        by_slot.wait_for(insert(cluster, LATER))
        assert unread not in by_slot.ids()
        resynchronize(cluster, writers, consumers)


def upgrades_after(cluster, seconds):
    """A heartbeat may be on its way, and the manual says to try again. Each attempt makes Debezium reconnect and send
    one, so attempts at equal intervals could all meet it."""
    time.sleep(seconds)
    return upgrade(cluster, *to(18), "--force", check=False).returncode == 0


def test_upgrade_from_17():
    """The slots survive if Debezium has confirmed everything. The new ones begin after its offset."""
    with debezium_cluster(17) as cluster, both_postures(cluster) as (writers, consumers):
        by_offset, by_slot = consumers
        with writers:
            canceled = upgrade(cluster, *to(18), "--force", check=False)
            assert canceled.returncode == 1 and "as Debezium does, stop the application's writes" in canceled.stdout
            writers.wait_writes()
            wait_slots(cluster)
        for consumer in consumers:
            consumer.wait_for(op.id for op in writers.ok())
        assert any(upgrades_after(cluster, seconds) for seconds in range(0, 10, 2))
        upgrade(cluster, "finish", "--force")
        with writers:
            by_offset.wait_refusal()
            assert all(check(cluster, consumer, "--generation", str(consumer.generation)) for consumer in consumers)
            by_offset.log.write_text("")
            by_offset.settings = {"offset.mismatch.strategy": "trust_slot"}
            by_offset.start()
            by_offset.wait_stored()
            by_offset.stop()
            by_offset.settings = {}
            by_offset.start()
            by_offset.wait_stored()
        for consumer in (by_offset, by_slot):
            consumer.wait_for(op.id for op in writers.ok())
