"""Copies of logical slots are judged by their position, and keep up with the consumer."""

import os
import re
import signal

import pytest

from lab.features.slots import LOGICAL, RESTART, WAL_LEVEL, confirmed, inserted, ready, set_tags, told, wait_copied
from lab.plain_postgres import major
from lab.processes import freeze, send, thaw, thawing, wait_for

synchronized = pytest.mark.postgresql("failover_slots")
WORKER = "slotsync worker"


def start(make_cluster, size=2):
    cluster = make_cluster(size=size, ttl=20, dcs=LOGICAL).start()
    primary = cluster.wait_healthy()
    primary.sql("create table t (i int)")
    wait_copied(cluster)
    return cluster, primary, cluster.standbys()[0]


def consume(node, number):
    node.sql("insert into t values (%s)", number)
    node.sql("select count(*) from pg_logical_slot_get_changes('cdc', null, null)")


def condition(asked, member):
    return told(asked)["members"][member.name]["condition"]


def lengthen_sleep(standby):
    """The worker doubles its sleep, up to 30 s, each time that it wakes and finds nothing to do."""
    (worker,) = wait_for(lambda: standby.backends(WORKER), "the worker")
    asleep = "select wait_event = 'ReplicationSlotsyncMain' from pg_stat_activity where pid = %s"

    def switches():
        with open(f"/proc/{worker}/status") as file:
            return next(line for line in file if line.startswith("voluntary_ctxt_switches"))

    for _ in range(12):
        before = switches()
        os.kill(worker, signal.SIGHUP)
        wait_for(lambda before=before: switches() != before, "the worker to run")
        wait_for(lambda: standby.value(asleep, worker), "the worker to sleep")


def test_switchover_waits_for_the_copy(make_cluster):
    """Neither the standby's agent nor PostgreSQL's worker would look at the slot in time."""
    cluster, primary, standby = start(make_cluster)
    cluster.patch({"loop_wait": 15})
    wait_for(lambda: confirmed(standby) == confirmed(primary), "the copy to be current")
    if major() >= 17:
        lengthen_sleep(standby)
    consume(primary, 1)
    primary.sql("insert into t values (2)")
    cluster.cli("switchover", "--force", "--candidate", standby.name)
    assert cluster.wait_primary() is standby
    assert inserted(standby) == [2]
    assert f"waiting for the replication slots of {standby.name}" in primary.log()


def test_positions_are_published_while_the_primary_prepares_to_stop(make_cluster):
    cluster, primary, standby = start(make_cluster)
    with thawing(freeze(lambda: primary.backends("checkpointer"))):
        with pytest.raises(TimeoutError):
            primary.rest("/switchover", "POST", {"leader": primary.name}, timeout=0.5)
        wait_for(lambda: primary.rest("/patroni")[1]["state"] == "stopping", "the checkpoint before the stop")
        consume(primary, 1)
        position = confirmed(primary)
        unpadded = re.sub("/0+", "/", position)
        wait_for(lambda: told(standby)["members"][primary.name]["confirmed_lsn"] == unpadded, "the position", 15)
        wait_for(lambda: confirmed(standby) == position, "the copy to follow the consumer", 15)
    assert cluster.wait_primary(other_than=primary) is standby


def test_copy_that_stands_still_is_not_ready(make_cluster):
    cluster, primary, standby = start(make_cluster)
    standby.sql("select pg_wal_replay_pause()")  # this stops the agent, but not PostgreSQL's worker
    frozen = freeze(lambda: standby.backends(WORKER))
    consume(primary, 1)
    wait_for(lambda: condition(primary, standby) == "lagging", "the copy to be shown as lagging", 15)
    assert not told(primary)["safe_to_fail_over"]
    assert f"replication slot cdc on {standby.name} lags" in cluster.cli("doctor", check=False).stdout
    thaw(frozen)
    standby.sql("select pg_wal_replay_resume()")
    wait_for(lambda: ready(cluster) and confirmed(standby) == confirmed(primary), "the copy to catch up")


@synchronized
def test_slot_that_the_worker_refuses_does_not_freeze_the_others(make_cluster):
    """The worker takes the primary's slots in the order of their places, and exits at a name that is taken here."""
    cluster = make_cluster(size=2, ttl=20, dcs={**WAL_LEVEL, "ignore_slots": [{"name": "mine"}]}).start()
    primary = cluster.wait_healthy()
    (standby,) = cluster.standbys()
    for node in cluster.nodes:
        node.sql("select pg_create_physical_replication_slot('mine')")
    primary.sql("create table t (i int)")
    cluster.patch({"slots": LOGICAL["slots"]})
    generation = wait_copied(cluster)
    restarts = standby.log().count(RESTART)
    primary.sql("select pg_drop_replication_slot('mine')")
    primary.sql("select pg_create_logical_replication_slot('mine', 'test_decoding', failover => true)")
    send(standby.backends(WORKER), signal.SIGHUP)
    wait_for(lambda: not standby.backends(WORKER), "the worker to give up")

    for number in (1, 2):
        consume(primary, number)
        wait_for(lambda: confirmed(standby) == confirmed(primary), "the copy to follow the consumer", 45)
        assert wait_for(lambda: ready(cluster), "the copy") == generation
    assert standby.log().count(RESTART) == restarts + 1


@synchronized
def test_copy_ahead_of_a_resumed_consumer_is_not_served(make_cluster):
    """The consumer has gone back to the new primary's older position. The former primary's slot would skip a change."""
    cluster, first, second = start(make_cluster)
    generation = told(first)["generation"]
    frozen = freeze(lambda: second.backends(WORKER))
    assert frozen
    first.sql("insert into t values (1)")
    consume(first, 2)
    send(frozen, signal.SIGTERM)
    first.sql("revoke connect on database postgres from public")  # no new worker gets the position either
    thaw(frozen)
    cluster.cli("switchover", "--force", "--candidate", second.name)
    cluster.wait_healthy()
    assert inserted(second) == [1, 2]
    wait_for(lambda: ready(cluster), "the former primary's slot")

    second.sql("select count(*) from pg_logical_slot_get_changes('cdc', null, 1)")
    wait_for(lambda: condition(second, first) == "ahead", "the former primary's slot to be distrusted", 15)
    wait_for(lambda: "pgquorum_superseded_copy" in first.value("show synchronized_standby_slots"), "the barrier")
    assert not unknown_awaited(first)
    cluster.cli("switchover", "--force", "--candidate", first.name)
    wait_for(lambda: told(first)["generation"] > generation, "the gap to be reported")
    barrier = "select 1 from pg_replication_slots where slot_name = 'pgquorum_superseded_copy'"
    wait_for(lambda: not first.sql(barrier), "the barrier to be dropped")


def unknown_awaited(node):
    """Names in synchronized_standby_slots without a slot. Up to 17.6 and 18.0 they also fail this parallel query."""
    node.sql("set debug_parallel_query = on; select count(*) from pg_class")
    names = node.value("show synchronized_standby_slots").replace(",", " ").split()
    return set(names) - {name for (name,) in node.sql("select slot_name from pg_replication_slots")}


@synchronized
def test_standby_names_only_slots_that_it_has(make_cluster):
    """A member tagged nofailover drops the slots that it kept for the others."""
    _, _, standby = start(make_cluster, size=3)
    wait_for(lambda: standby.value("show synchronized_standby_slots"), "the recorded list")
    set_tags(standby, nofailover=True)
    physical = "select 1 from pg_replication_slots where slot_type = 'physical'"
    wait_for(lambda: not standby.sql(physical), "the member slots to be dropped")
    wait_for(lambda: not unknown_awaited(standby), "the names to be removed", 15)
