"""Replication slots that outlive a failover: the clauses of docs/reference/slots.md on real servers."""

import itertools
import os
import threading
import time

import pytest

from lab.features.blows import node_frozen, node_lost, postmaster_killed, switchover
from lab.features.slot_consumer import Consumer
from lab.features.slots import LOGICAL, create_again, ready, slots, told, wait_copied, wait_lost
from lab.processes import alive, thaw, wait_for

# How many failovers in a row the consumer has to get over: some for each run of all tests, more by hand.
FAILOVERS = int(os.environ.get("PGQUORUM_TEST_ROUNDS", "4"))
# With synchronous replication, by hand as well.
SYNCHRONOUS = os.environ.get("PGQUORUM_SLOT_SYNCHRONOUS") == "1"


def test_undeclared_slot_on_the_primary(shared):
    """It may be somebody's, or left from a member that Patroni had: it stays, and the agent says how to drop it."""
    primary = shared.wait_healthy()
    primary.sql("select pg_create_physical_replication_slot('gone', true)")
    row = wait_for(lambda: primary.rest("/slots")[1]["undeclared"].get("gone"), "the slot in /slots")
    assert row["members"][primary.name]["condition"] == "not_declared"
    wait_for(lambda: "gone" in shared.cli("slots").stdout, "the slot in the table")
    command = "SELECT pg_catalog.pg_drop_replication_slot(s) FROM pg_catalog.unnest('{gone}'::pg_catalog.text[]) s"
    wait_for(lambda: command in primary.log(), "the command in the log")
    primary.sql(command)
    wait_for(lambda: "gone" not in primary.rest("/slots")[1]["undeclared"], "it to be gone")


# ---- a consumer that trusts the slot ----


def wait_ready(cluster, slot="cdc"):
    return wait_for(lambda: ready(cluster, slot), f"slot {slot} to be ready everywhere")


def wait_known(cluster, position, slot="cdc"):
    """Every copy has come to this position, and the primary's agent knows of it."""
    primary = cluster.wait_primary()

    def known():
        high, low = told(primary, slot)["members"][primary.name]["confirmed_lsn"].split("/")
        return (int(high, 16) << 32) + int(low, 16) >= position

    wait_for(known, f"the agent of {primary} to know {position}")
    for node in cluster.nodes:
        wait_for(
            lambda: node.value(
                "select confirmed_flush_lsn - '0/0' >= %s from pg_replication_slots where slot_name = %s", position, slot
            ),
            f"the copy on {node} to reach {position}",
        )


def test_lost_slot_is_told(make_cluster):
    """Clauses 3 and 10: a slot that somebody has dropped, or recreated behind our back, has a new generation; every
    node says so, and the consumer's own check fails. On a standby the stale copy goes."""
    cluster = make_cluster(dcs=LOGICAL, size=2)
    cluster.start()
    cluster.wait_healthy()
    primary = cluster.wait_primary()
    wait_for(lambda: "cdc" in slots(primary), "the slot")
    generation = wait_for(lambda: told(primary).get("generation"), "its generation")
    position = primary.value("select confirmed_flush_lsn::text from pg_replication_slots where slot_name = 'cdc'")
    check = ("slots", "check", "cdc", "--lsn", position, "--generation", str(generation))
    assert "nothing is missing" in cluster.cli(*check).stdout

    primary.sql("create table missed (i int)")
    primary.sql(  # too fast for anybody to see it missing
        "select pg_drop_replication_slot('cdc'), pg_create_logical_replication_slot('cdc', 'test_decoding')"
    )
    for node in cluster.nodes:
        wait_for(lambda: told(node).get("gaps") == 1, f"{node} to tell the gap")
        assert told(node)["generation"] > generation
        assert told(node)["last_gap"]["reason"] == "it was dropped outside pgquorum"
        assert told(node)["last_gap"]["from"] == position
        assert 'slot="cdc"} 1\n' in node.rest("/metrics")[1].split("# TYPE pgquorum_slot_gaps_total")[1]
        assert "replication slot cdc was recreated" in node.log()
    refused = cluster.cli(*check, check=False)
    assert refused.returncode == 1 and f"not {generation}: changes may be missing" in refused.stderr

    primary.sql("select pg_drop_replication_slot('cdc')")
    assert wait_lost(primary) == "it was dropped outside pgquorum" and told(primary)["gaps"] == 2
    for words in (["check", "cdc"], ["wait", "--timeout", "1"]):
        assert "cdc is lost" in cluster.cli("slots", *words, check=False).stderr
    wait_for(lambda: not any("cdc" in slots(node) for node in cluster.nodes), "the copy to go")
    create_again(primary)
    assert told(primary)["gaps"] == 2


@pytest.mark.postgresql("no_failover_slots")
def test_made_anew_with_older_rows(make_cluster):
    """Clause 4: a slot that is recreated can need older rows than the one before it, when a standby still keeps them. The
    primary's slot for the other standby does not go back to them by itself: its copy is ready all the same."""
    cluster = make_cluster(
        dcs={
            "slots": LOGICAL["slots"],
            "postgresql": {"parameters": {"wal_level": "logical", "wal_receiver_status_interval": "10s"}},
        }
    )
    cluster.start()
    primary = cluster.wait_healthy()
    wait_ready(cluster)
    second, third = [node for node in cluster.nodes if node is not primary]
    frozen = third.freeze_agent()

    def kept(name):
        return int(slots(primary, "coalesce(catalog_xmin::text, '0')")[name][0])

    def moved():
        primary.sql("create table if not exists passing (i int)")
        primary.sql("drop table passing")
        primary.sql("checkpoint")
        primary.sql("select pg_replication_slot_advance('cdc', pg_current_wal_lsn())")
        return kept(second.name) > kept(third.name)

    try:
        wait_for(moved, f"{second} to need younger rows than {third}")
        primary.sql(
            "select pg_drop_replication_slot('cdc'), pg_create_logical_replication_slot('cdc', 'test_decoding')"
        )
        assert kept("cdc") < kept(second.name)
    finally:
        thaw(frozen)
    wait_for(lambda: told(primary).get("gaps") == 1, "the gap")
    wait_ready(cluster)
    assert kept(second.name) == kept("cdc")


def test_second_failover_at_once(make_cluster):
    """Clauses 1 and 4: the new primary dies before its standbys are proven under it. They lack nothing."""
    cluster = make_cluster(dcs=LOGICAL)
    cluster.start()
    cluster.wait_healthy()
    generation = wait_copied(cluster)
    for delay in (0.1, 0.3, 0.5):
        cluster.cli("switchover", "--force")
        primary = cluster.wait_primary()
        time.sleep(delay)  # the moment of the blow, not a wait
        postmaster_killed(cluster, primary)
        cluster.wait_healthy()
        assert wait_copied(cluster) == generation, f"the slot was recreated, {delay} s after a switchover"


def test_cascading_copy(make_cluster):
    """Clause 4 for a standby that streams from another one (`replicatefrom`)."""
    cluster = make_cluster(dcs=LOGICAL)
    cluster.start()
    primary = cluster.wait_healthy()
    generation = wait_copied(cluster)
    upstream, node = cluster.standbys()
    node.extra = {"tags": {"replicatefrom": upstream.name}}
    node.write_config()
    cluster.cli("reload", "demo", node.name, "--force")
    wait_for(lambda: upstream.sql("select 1 from pg_stat_replication"), f"{node} to stream from {upstream}")
    wait_for(lambda: node.name not in slots(primary), f"{node}'s slot on {primary} to go")
    primary.sql("create table passing (i int)")
    position = primary.value("select end_lsn::text from pg_replication_slot_advance('cdc', pg_current_wal_lsn())")
    wait_for(lambda: slots(node, "confirmed_flush_lsn::text")["cdc"][0] == position, f"the copy on {node} to follow")
    assert wait_copied(cluster) == generation


def test_losing_slot_is_told(make_cluster):
    """Clause 10: WAL that a slot keeps beyond the usual, WAL that goes at the next checkpoint, and WAL that is gone are
    each told by log, API, metrics and command line, the first two before anything is lost. Clause 12: so is what a slot
    keeps beyond its own limit, and it is dropped where that is configured."""
    cluster = make_cluster(dcs=LOGICAL, size=1)
    cluster.start()
    primary = cluster.wait_healthy()
    generation = wait_for(lambda: told(primary).get("generation"), "the slot's generation")

    def wait_told(status, number, logged, said):
        wait_for(lambda: told(primary)["wal_status"] == status, f"{status} in /slots")
        line = f'slot="cdc"}} {number}\n'
        wait_for(lambda: line in primary.rest("/metrics")[1].split("# TYPE pgquorum_slot_wal_alarm")[1], f"{line} in the metrics")
        wait_for(lambda: logged in primary.log(), f"{logged!r} in the log")
        assert said in cluster.cli("slots").stdout

    cluster.set_parameter("wal_keep_size", "16MB")  # what that keeps no slot loses
    def fill():
        for _ in range(5):
            primary.sql("select pg_logical_emit_message(false, 'test', 'fills the segment')")
            primary.sql("select pg_switch_wal()")

    cluster.set_parameter("max_wal_size", "32MB")
    fill()
    wait_told("extended", 1, "more than max_wal_size", "cdc keeps more WAL than max_wal_size")
    cluster.set_parameter("max_slot_wal_keep_size", "16MB")
    wait_told("unreserved", 2, "replication slot cdc will be lost at the next checkpoint", "cdc will be lost at the next checkpoint")
    assert told(primary)["generation"] == generation
    primary.sql("checkpoint")
    wait_for(lambda: told(primary).get("gaps") == 1, "the gap")
    assert told(primary)["last_gap"]["reason"] == "PostgreSQL has removed WAL that it needs"
    wait_told("lost", 3, "replication slot cdc is lost", "cdc is lost: PostgreSQL has removed WAL")
    primary.sql("select pg_drop_replication_slot('cdc')")
    create_again(primary)
    wait_for(lambda: told(primary)["wal_status"] == "reserved", "the new one to be all right")

    cluster.set_parameter("max_slot_wal_keep_size", "-1")
    cluster.patch({"slots": {"cdc": {"keep_max": "20MB"}}})
    fill()
    wait_for(lambda: told(primary)["over_keep_max"], "the limit in /slots")
    wait_for(lambda: "more than its keep_max" in primary.log(), "the limit in the log")
    assert told(primary)["gaps"] == 1
    cluster.patch({"slots": {"cdc": {"keep_max_action": "drop"}}})
    assert "keep_max" in wait_lost(primary) and "cdc" not in slots(primary)


def test_crash_in_place(make_cluster):
    """Clause 11: PostgreSQL saves a logical slot's position at checkpoints only. A primary that recovers in place goes on
    where its consumer was all the same."""
    cluster = make_cluster(dcs=LOGICAL, size=1)
    cluster.start()
    primary = cluster.wait_healthy()
    generation = wait_for(lambda: told(primary).get("generation"), "the slot's generation")
    for statement in ("checkpoint", "create table confirmed (i int)"):
        primary.sql(statement)  # the first step moves more than the consumer's position: that is saved at once
        primary.sql("select pg_replication_slot_advance('cdc', pg_current_wal_flush_lsn())")
    position = slots(primary, "confirmed_flush_lsn::text")["cdc"][0]
    wait_for(lambda: told(primary)["members"][primary.name]["confirmed_lsn"] == position, f"{position} to be known")
    killed = primary.kill_postmaster()
    wait_for(lambda: primary.postmaster() not in (None, killed), "PostgreSQL to start again")
    cluster.wait_healthy()
    assert slots(primary, "confirmed_flush_lsn::text")["cdc"][0] == position
    assert told(primary)["generation"] == generation


@pytest.mark.postgresql("failover_slots")
def test_consumers_wait_for_standbys(make_cluster):
    """Clause 5, PostgreSQL 17 and newer: consumers get only what every member has that may take over. One that is gone
    is waited for no longer after a while, and again when it has caught up; until then it is not ready."""
    cluster = make_cluster(dcs=LOGICAL)
    cluster.start()
    cluster.wait_healthy()
    primary = cluster.wait_primary()

    def awaited():
        return set(primary.value("select current_setting('synchronized_standby_slots')").replace(",", " ").split())

    def recorded():
        status = primary.rest("/state?key=status")[1]
        return set(status.get("awaited_slots", []))

    first, second = [node for node in cluster.nodes if node is not primary]
    wait_for(lambda: recorded() == awaited() == {first.name, second.name}, "both standbys to be awaited")
    first.kill_all()
    wait_for(lambda: recorded() == awaited() == {second.name}, f"{first} to be awaited no longer")
    first.start()
    wait_for(lambda: recorded() == awaited() == {first.name, second.name}, f"{first} to be awaited again")


@pytest.mark.postgresql("logical_on_demand")
def test_logical_slot_with_wal_level_replica(make_cluster):
    cluster = make_cluster(dcs={"slots": LOGICAL["slots"]}).start()
    cluster.wait_healthy()
    with cluster.writers(each=False) as writers:
        generation = wait_copied(cluster)
        consumer = Consumer(cluster.multi_dsn(), "cdc", writers.table)
        since = writers.wait_writes().id
        consumer.start()
        try:
            for blow in (switchover, postmaster_killed, node_lost):
                blow(cluster, cluster.wait_primary())
                writers.wait_writes()
                primary = cluster.wait_healthy()
                assert wait_ready(cluster) == generation
            writers.pause()
            consumer.wait_for([row[0] for row in primary.sql(f"select id from {writers.table} where id > {since}")])
        finally:
            consumer.stop()
    names = ("wal_level", "effective_wal_level", "max_locks_per_transaction")
    assert {tuple(node.value(f"show {name}") for name in names) for node in cluster.nodes} == {
        ("replica", "logical", "128")}


@pytest.mark.postgresql("logical_on_demand")
def test_declared_after_decoding_was_switched_off(make_cluster):
    """A standby that replays that WAL record once more, after a restart, invalidates its copy."""
    cluster = make_cluster(size=2).start()
    primary = cluster.wait_healthy()
    primary.sql("create table t (i int primary key)")
    primary.sql("repack (concurrently) t")
    wait_for(lambda: primary.value("show effective_wal_level") == "replica", "the end of decoding")
    cluster.patch({"slots": LOGICAL["slots"]})
    generation = wait_for(lambda: ready(cluster), "the copy")
    cluster.cli("restart", "--rolling", "--force")
    assert cluster.wait_healthy() is not primary and wait_for(lambda: ready(cluster), "the copy") == generation


@pytest.mark.postgresql("logical_on_demand")
def test_a_former_primary_keeps_no_slot_for_conflict_detection(make_cluster):
    """SQL cannot drop it, and its xmin would hold back VACUUM on the new primary."""
    cluster = make_cluster(size=2).start()
    old, name = cluster.wait_healthy(), "pg_conflict_detection"
    old.sql("create subscription s connection 'host=127.0.0.1 port=1' publication p"
            " with (connect = false, retain_dead_tuples = true, slot_name = none)")
    wait_for(lambda: name in slots(old), "the slot")
    new = cluster.switchover()
    cluster.wait_healthy()
    wait_for(lambda: name in slots(new), "the new primary's slot")
    assert name not in slots(old) and name not in cluster.cli("slots").stdout


@pytest.mark.postgresql("no_conflict_slot")
def test_pg_conflict_detection_is_an_ordinary_slot_before_19(make_cluster):
    name = "pg_conflict_detection"
    cluster = make_cluster(size=2, dcs={"ignore_slots": [{"name": name}]}).start()
    cluster.wait_healthy()
    (standby,) = cluster.standbys()
    standby.sql(f"select pg_create_physical_replication_slot('{name}')")
    cluster.cli("restart", cluster.scope, standby.name, "--force")
    cluster.wait_healthy()
    assert name in slots(standby)
    cluster.cli("edit-config", "--force", "-s", "ignore_slots=null")
    wait_for(lambda: name not in slots(standby), "the end of the foreign slot")


def test_consumer_without_offsets(make_cluster):
    """Clauses 1 to 4: a consumer that keeps no position misses nothing through failovers of every kind, whether it
    is reading, paused or down meanwhile. What every copy knew as confirmed does not come again. The slot stays the
    same one."""
    cluster = make_cluster(dcs={**LOGICAL, "synchronous_mode": SYNCHRONOUS})
    cluster.start()
    cluster.wait_healthy()
    blows = itertools.cycle([switchover, postmaster_killed, node_lost, node_frozen])
    states = itertools.cycle(["paused", "reading", "down", "reading", "down"])
    with cluster.writers(each=False) as writers:
        if cluster.wait_primary().value("select current_setting('server_version_num')::int < 170000"):
            wait_ready(cluster)  # before anybody has read from it: it needs WAL from before the copies
        consumer = Consumer(cluster.multi_dsn(), "cdc", writers.table)
        consumer.start()
        try:
            writers.wait_writes()
            wait_for(lambda: consumer.confirmed[1], "the consumer to confirm")
            generation = wait_ready(cluster)
            for number, blow, state in zip(range(FAILOVERS), blows, states):
                position, known = consumer.confirmed
                wait_known(cluster, position)
                before = len(consumer.seen), len(consumer.sessions)
                if state != "reading":
                    getattr(consumer, state).set()
                blow(cluster, cluster.wait_primary())
                writers.wait_writes()
                moment = time.monotonic()
                consumer.paused.clear()
                consumer.down.clear()
                cluster.wait_healthy()
                assert wait_ready(cluster) == generation, "the slot was recreated"
                ready = time.monotonic() - moment
                primary = cluster.wait_primary()
                consumer.wait_for([row[0] for row in primary.sql(f"select id from {writers.table}")])
                again = set(consumer.seen[:known]) & set(consumer.seen[before[0] :])
                assert not again, f"{len(again)} ids came again that every copy knew as confirmed"
                print(
                    f"{number + 1}: {blow.__name__}, consumer {state}: {len(consumer.seen) - before[0]} read,"
                    f" {len(consumer.seen) - len(set(consumer.seen))} duplicates so far,"
                    f" ready everywhere {ready:.1f} s after the first write, now {primary}"
                )
        finally:
            consumer.stop()


def test_all_slots_in_use(shared):
    """What PostgreSQL has no room for is named, with what to do; and made when there is room. A declared slot that takes the
    place of another one needs no more room."""
    primary = shared.wait_healthy()
    used = int(primary.value("select count(*) from pg_replication_slots"))
    free = int(primary.value("show max_replication_slots")) - used
    mine = [f"by_hand_{number}" for number in range(free)]
    for name in mine:
        primary.sql("select pg_create_physical_replication_slot(%s)", name)
    shared.patch({"slots": {"late": {"type": "physical"}}}, primary)
    wait_for(lambda: "replication slot late: all replication slots are in use" in primary.log(), "the warning")
    assert "drop unused slots, or raise max_replication_slots" in primary.log()
    primary.sql("select pg_drop_replication_slot(%s)", mine.pop())
    wait_for(lambda: "replication slot late: generation" in primary.log(), "the declared slot")
    shared.patch({"slots": {"late": None, "instead": {"type": "physical"}}}, primary)
    wait_for(lambda: "instead" in slots(primary), "the one that takes its place")
    for name in mine:
        primary.sql("select pg_drop_replication_slot(%s)", name)
    shared.patch({"slots": None}, primary)
    wait_for(lambda: "instead" not in slots(primary), "its end")


def test_slips_in_declarations(make_cluster):
    """A slot that cannot be made as it is declared holds up no other one and throws nothing away; each says why."""
    cluster = make_cluster(dcs={"postgresql": {"parameters": {"wal_level": "logical"}}}, size=1)
    cluster.start()
    primary = cluster.wait_healthy()
    primary.sql("select pg_create_logical_replication_slot('mine', 'test_decoding')")
    slot = LOGICAL["slots"]["cdc"]
    cluster.patch({"slots": {
        "aaa": {**slot, "database": "nowhere"},
        "mine": {**slot, "plugin": "pgoutput"},
        primary.name: slot,
        "zzz": slot,
    }})

    def condition(name):
        return told(primary, name)["members"][primary.name]["condition"]

    wait_for(lambda: condition("zzz") == "ready", "the correct one")
    assert [condition(name) for name in ("aaa", "mine", primary.name)] == ["absent", "mismatch", "name_in_use"]
    assert 'database "nowhere" does not exist' in primary.log()
    assert primary.log().count("replication slot mine: its type, database or plugin differs") == 1
    assert slots(primary, "plugin")["mine"] == ("test_decoding",)
    cluster.patch({"slots": {"mine": {"plugin": "test_decoding"}}})
    wait_for(lambda: condition("mine") == "ready", "the corrected one")
    assert primary.log().count("replication slot aaa:") == 1


def test_declared_while_a_transaction_is_open(make_cluster):
    """Clause 1: PostgreSQL makes a logical slot when the open transactions have ended. Until then it has no generation and
    nobody restarts for a copy; afterwards each standby has one at its first restart."""
    cluster = make_cluster(dcs={"postgresql": {"parameters": {"wal_level": "logical"}}}, size=2)
    cluster.start()
    primary = cluster.wait_healthy()
    writer = primary.connect()
    writer.autocommit = False
    with writer.cursor() as cursor:
        cursor.execute("create table open (i int)")
    cluster.patch({"slots": LOGICAL["slots"]})
    wait_for(lambda: told(primary)["members"][primary.name]["condition"] == "being_made", "the slot to be shown as being made")
    assert "generation" not in told(primary)
    writer.commit()
    writer.close()
    wait_copied(cluster)


def test_old_sessions_are_dead(make_cluster):
    """Clause 6: no walsender of the old primary, not even that of a consumer which does not read, lives any more when a
    client has the first acknowledgement of the new one; neither in order nor where only the guard is left to see to it."""
    cluster = make_cluster(dcs=LOGICAL)
    cluster.start()
    cluster.wait_healthy()
    with cluster.writers() as writers:  # one for each node: who has a session stays where it is
        consumer = Consumer(cluster.multi_dsn(), "cdc", writers.table)
        consumer.start()
        try:
            for ordered in (False, True):
                writers.wait_writes()
                primary = cluster.wait_healthy()
                epoch = primary.epoch()
                senders = wait_for(lambda: reading(primary), "the consumer to be connected")
                consumer.paused.set()
                order = threading.Thread(target=switchover, args=(cluster, primary)) if ordered else None
                frozen = [] if ordered else primary.freeze_agent()
                try:
                    if ordered:
                        order.start()
                    wait_for(lambda: (writers.epoch() or 0) > epoch, "the new primary to accept writes")
                    left = [pid for pid in senders if alive(pid)]
                finally:
                    thaw(frozen)
                    if ordered:
                        order.join()
                assert not left, f"walsenders {left} of {primary} outlived it"
                consumer.paused.clear()
        finally:
            consumer.stop()


def reading(primary):
    """Pids of all walsenders, once the consumer's is among them."""
    senders = {pid: slot for pid, slot in primary.sql(
        "select pid, slot_name from pg_stat_replication left join pg_replication_slots on active_pid = pid")}
    return "cdc" in senders.values() and list(senders)


def test_as_many_declared_slots_as_are_allowed(make_cluster):
    """The members' own slots come on top."""
    declared = {f"slot{number:03}": {"type": "physical"} for number in range(128)}
    settings = {"slots": declared, "postgresql": {"parameters": {"max_replication_slots": 140}}}
    cluster = make_cluster(ttl=10, dcs=settings).start()
    primary = cluster.wait_healthy()
    for node in cluster.nodes:
        wait_for(lambda: set(declared) <= set(slots(node)), f"all slots on {node}", 300)
    primary.sql("select pg_switch_wal()")
    primary.sql("select pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) from pg_replication_slots"
                " where not active")
    cluster.cli("slots", "wait")
    before = primary.rest("/slots")[1]["slots"]
    cluster.cli("switchover", "--force", "--candidate", cluster.standbys()[0].name)
    primary = cluster.wait_healthy()
    after = primary.rest("/slots")[1]["slots"]
    assert all(after[name]["generation"] == before[name]["generation"] for name in declared)
