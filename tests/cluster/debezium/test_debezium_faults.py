"""The real Debezium delivers every acknowledged change through random faults, once its slot is protected."""

import contextlib
import os
import random

import pytest

from lab.features import blows
from lab.features.canceled_commits import HELD
from lab.features.debezium import (Debezium, application, debezium_cluster, generation, in_app, missing,
                                   needs_debezium, out_of_order, repeated, wait_slots)
from lab.processes import wait_for
from lab.shape import wait_lag_known

pytestmark = needs_debezium
FAULTS = int(os.environ.get("PGQUORUM_TEST_ROUNDS", "20"))
SEED = os.environ.get("PGQUORUM_TEST_SEED", "1")


def switchover(cluster, primary, _consumers):
    blows.switchover(cluster, primary)


def postgres_crashes(_cluster, primary, _consumers):
    killed = primary.kill_postmaster()
    wait_for(lambda: primary.postmaster() not in (None, killed), "its next start")


def host_crashes(cluster, primary, _consumers):
    blows.node_lost(cluster, primary)


def host_is_lost(cluster, primary, _consumers):
    primary.machine.pull_cable()
    wait_for(lambda: any(node.status("/primary") == 200 for node in cluster.nodes if node is not primary), "a failover")
    primary.boot_again()


def standby_is_lost(cluster, primary, consumers):
    """From PostgreSQL 17 on, consumers wait for it until it is taken off the list."""
    standby = next(node for node in cluster.nodes if node is not primary)
    standby.machine.pull_cable()
    for consumer in consumers:
        consumer.wait_stored()
    standby.boot_again()


def rolling_restart(cluster, primary, _consumers):
    cluster.cli("restart", "--rolling", "--force", node=primary, limit=180)


def reinit(cluster, _primary, _consumers):
    standby = cluster.standbys()[0]
    cluster.cli("reinit", standby.name, "--force", "--wait", limit=180)
    wait_slots(cluster)
    cluster.switchover(standby)


def debezium_restarts(_cluster, _primary, consumers):
    for consumer in consumers:
        consumer.stop()
        consumer.start()


def debezium_crashes(_cluster, _primary, consumers):
    for consumer in consumers:
        consumer.kill()
        consumer.start()


def random_faults(major):
    """Each kind once, and then any that ends the primary."""
    chance = random.Random(f"{SEED} {major}")
    of_primary = [switchover, postgres_crashes, host_crashes, host_is_lost]
    faults = [*of_primary, standby_is_lost, rolling_restart, debezium_restarts, debezium_crashes]
    faults += chance.choices(of_primary, k=FAULTS - len(faults))
    chance.shuffle(faults)
    return faults


@pytest.mark.parametrize("major", [15, 18])
def test_no_change_is_missing(major):
    with debezium_cluster(major) as cluster, contextlib.ExitStack() as stack:
        consumers = [Debezium(cluster, f"{decides}_{via}", decides, via)
                     for decides in ("offset", "slot") for via in ("vip", "haproxy")]
        writers = stack.enter_context(application(cluster))
        for consumer in consumers:
            stack.enter_context(consumer)  # its snapshot runs while the application writes
        for consumer in consumers:
            consumer.wait_streaming()
        generations = [wait_for(lambda slot=consumer.slot: generation(cluster, slot), "a declaration")
                       for consumer in consumers]
        for fault in random_faults(major):
            primary = wait_slots(cluster)
            stored = [consumer.wait_stored() for consumer in consumers]
            fault(cluster, primary, consumers)
            cluster.settle()
            last = writers.wait_writes(5)
            for consumer, count in zip(consumers, stored):
                consumer.wait_for([last.id])
                assert not repeated(consumer, count), (consumer, fault.__name__)
            print(fault.__name__, [(len(each.changes) - len(each.ids()), each.exits) for each in consumers], flush=True)

        writers.stop()
        present = {number for (number,) in in_app(cluster, "select id from events")}
        assert not writers.history.lost(present)
        for consumer in consumers:
            consumer.wait_for(present)
            undone = consumer.ids() - present
            print(f"{consumer}: {len(writers.ok())} acknowledged, {len(undone)} undone")
            assert not missing(consumer, writers) and not out_of_order(consumer, writers), consumer
            assert not undone, consumer
        assert [generation(cluster, consumer.slot) for consumer in consumers] == generations


def test_an_undeclared_slot_loses_changes():
    """The control. Debezium has created both slots, so they stay on the former primary."""
    with (debezium_cluster(15) as cluster, application(cluster) as writers,
          Debezium(cluster, "by_offset", "offset") as by_offset, Debezium(cluster, "by_slot", "slot") as by_slot):
        cluster.cli("edit-config", "--force", "-s", "slots_automatic=false")
        for consumer in (by_offset, by_slot):
            consumer.wait_streaming()
            consumer.wait_stored()
            consumer.stop()
        cluster.switchover()
        writers.wait_writes()
        by_offset.start()
        by_slot.start()
        by_offset.wait_refusal()
        by_slot.wait_stored()
        writers.stop()
        in_app(cluster, "insert into events values (0)")
        by_slot.wait_for([0])
        assert missing(by_offset, writers) and missing(by_slot, writers)


@pytest.mark.parametrize("major", [15, 18])
def test_offsets_in_memory_survive_a_host_that_is_lost_in_a_batch_job(major):
    """Debezium reconnects with the position that it has reached, and would skip the new primary's commits up to it."""
    in_memory = {"offset.storage": "org.apache.kafka.connect.storage.MemoryOffsetBackingStore"}
    with (debezium_cluster(major, "--ttl", "6") as cluster, application(cluster) as writers,
          Debezium(cluster, settings=in_memory) as debezium):
        debezium.wait_streaming()
        wait_for(lambda: generation(cluster), "the declaration")
        old = wait_slots(cluster)
        debezium.wait_for([writers.wait_writes(5).id])
        standbys = cluster.standbys()
        for standby in standbys:
            cluster.network.slow(standby.address, "8mbit")
        old.sql("set synchronous_commit = local; create table job as select repeat(md5(n::text), 50)"
                " from generate_series(1, 25000) n")
        wait_lag_known(old)
        sender = ("select 1 from pg_stat_activity join pg_stat_replication using (pid) where datname = 'app'"
                  f" and ({HELD} or wait_event = 'WaitForStandbyConfirmation' or flush_lsn >"
                  " (select max(flush_lsn) from pg_stat_replication where usename <> 'debezium'))")
        wait_for(lambda: old.sql(sender), "Debezium to be held, or to get ahead")
        host_is_lost(cluster, old, [debezium])
        for standby in standbys:
            cluster.network.slow(standby.address, None)
        writers.wait_writes(20)
        for fault in (switchover, postgres_crashes, rolling_restart, reinit):
            fault(cluster, wait_slots(cluster), [debezium])
            cluster.settle()
            debezium.wait_for([writers.wait_writes(5).id])
        writers.stop()
        present = {number for (number,) in in_app(cluster, "select id from events")}
        debezium.wait_for(present)
        assert not writers.history.lost(present) and debezium.ids() == present and debezium.exits == 0
