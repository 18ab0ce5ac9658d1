"""The synchronous modes, and replication slots that outlive the primary."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

from lab import processes
from lab.features.canceled_commits import HELD, begin_commit, cancel_in_vain, terminate
from lab.features.configuration import cli, configure
from lab.features.findings import in_api
from lab.features.procedures import everywhere, postmasters
from lab.features.replicas import follows, tag
from lab.features.slot_consumer import Consumer
from lab.features.slots import ready, slots, told
from lab.features.synchronous import BLOCK, fail, names, record, repair, returns, wait_standbys, waiting_commit
from lab.processes import wait_for
from lab.story import SOME, taken_over, under_load, unnoticed, with_long_lease


def test_replication(cluster):
    under_load(
        with_long_lease(cluster),
        commits_wait_while_both_standbys_fail,
        a_quorum_of_one_becomes_a_quorum_of_two,
        one_standby_is_synchronous,
        a_standby_that_gets_no_wal_is_replaced,
        tags_choose_the_synchronous_standby,
        strict_mode_waits_for_a_standby,
        the_synchronous_standby_leaves_the_set_before_it_stops,
        the_synchronous_standby_takes_over,
        the_owner_promotes_the_asynchronous_standby,
        a_standby_cascades,
        a_rolling_restart_raises_wal_level,
        a_physical_slot_follows_its_consumer,
        a_consumer_waits_for_the_standbys,
        a_logical_slot_outlives_two_primaries,
    )


def listed(nodes):
    return ",".join(sorted(node.name for node in nodes))


def commits_wait_while_both_standbys_fail(cluster, leader, writers):
    """The first standby that is back confirms the commit."""
    first, second = cluster.standbys()
    writers.pause()
    fail(first)
    fail(second)
    with waiting_commit(leader) as commit:
        assert "pgquorum resume --one-disk" in cluster.cli("explain", check=False).stdout and not commit.done()
        repair(first)
        returns(commit)
    assert first.name in names(leader)
    repair(second)


def a_quorum_of_one_becomes_a_quorum_of_two(cluster, leader, writers):
    standbys = wait_standbys(cluster, 2, quorum=1)
    wait_for(lambda: names(leader) == f"ANY 1 ({listed(standbys)})", "commits to wait for either standby")
    assert all(node.rest("/patroni")[1]["quorum_standby"] for node in standbys)
    with unnoticed(leader, writers):
        configure(cluster, "-s", "synchronous_node_count=2")
        wait_standbys(cluster, 2, quorum=0)
        wait_for(lambda: names(leader) == f"ANY 2 ({listed(standbys)})", "commits to wait for both")


def synchronous_and_other(cluster, leader):
    """In mode `on`, once the record and PostgreSQL agree."""
    (standby,) = wait_standbys(cluster, 1)
    wait_for(lambda: names(leader) == standby.name, f"commits to wait for {standby}")
    return standby, next(node for node in cluster.nodes if node not in (leader, standby))


def one_standby_is_synchronous(cluster, leader, writers):
    with unnoticed(leader, writers):
        configure(cluster, "-s", "synchronous_mode=on", "-s", "synchronous_node_count=1")
        standby, other = synchronous_and_other(cluster, leader)
    assert names(standby) == names(other) == BLOCK
    roles = {name: member["role"] for name, member in cluster.members(other).items()}
    assert roles == {leader.name: "leader", standby.name: "sync_standby", other.name: "replica"}
    assert "Sync Standby" in cluster.cli("list").stdout
    assert standby.rest("/patroni")[1]["sync_standby"] is True and "sync_standby" not in other.rest("/patroni")[1]
    assert f'patroni_sync_standby{{scope="main",name="{standby}"}} 1' in standby.rest("/metrics")[1]
    for path, codes in (("/sync", [503, 200, 503]), ("/synchronous", [503, 200, 503]),
                        ("/read-only-sync", [200, 200, 503]),
                        ("/async", [503, 503, 200]), ("/asynchronous", [503, 503, 200])):
        assert [node.status(path) for node in (leader, standby, other)] == codes, path
    status, text = cli(cluster, "switchover", "--candidate", other.name, "--force")
    assert status == 1 and "sync" in text, text


def a_standby_that_gets_no_wal_is_replaced(cluster, leader, writers):
    standby, other = synchronous_and_other(cluster, leader)
    frozen = processes.freeze(lambda: standby.backends("walreceiver"))
    try:
        wait_for(lambda: names(leader) == other.name, "the other standby")
        writers.wait_writes()
        wait_for(lambda: ("wal_stalled", "wrong", standby.name) in in_api(other), "the finding")
        assert other.status("/may-stop") == 503
    finally:
        processes.thaw(frozen)
    wait_for(lambda: other.status("/may-stop") == 200, "the standby to confirm again")


def tags_choose_the_synchronous_standby(cluster, leader, writers):
    standby, other = synchronous_and_other(cluster, leader)
    with unnoticed(leader, writers):
        tag(other, sync_priority=2)
        wait_for(lambda: record(cluster)[1] == [other.name], "the preferred standby")
        for node in (standby, other):
            tag(node, nosync=True)
        wait_for(lambda: record(cluster)[1] == [] and names(leader) == "", "an empty synchronous set")
        other.edit({"tags": {"nosync": False, "sync_priority": 0}})  # the boolean wins
        wait_for(lambda: record(cluster)[1] == [other.name], "the only standby that may be synchronous")
        for node in (standby, other):
            tag(node)


def strict_mode_waits_for_a_standby(cluster, leader, writers):
    """The synchronous set does not become empty now, and neither a cancel request nor a termination ends the wait."""
    configure(cluster, "-s", "synchronous_mode_strict=true")
    standby, other = synchronous_and_other(cluster, leader)
    tag(other, nosync=True)
    tag(standby, nosync=True)
    wait_for(lambda: "synchronous_mode_strict is requested" in leader.log(), "the warning")
    assert record(cluster)[1] == [names(leader)] == [standby.name]
    leader.sql("create table strict ()")
    writers.pause()
    frozen = processes.freeze(lambda: standby.backends("walreceiver"))
    with contextlib.closing(leader.connect()) as connection, ThreadPoolExecutor() as pool:
        try:
            other_session = leader.connect()
            other_pid = other_session.get_backend_pid()
            begin_commit(pool, leader, other_session, "insert into strict default values")
            assert terminate(leader, other_pid)
            commit = begin_commit(pool, leader, connection, "insert into strict default values")
            cancel_in_vain(connection, commit)
            assert leader.value("select count(*) from strict") == 0 and not commit.done()
        finally:
            processes.thaw(frozen)
        assert (commit.result(), connection.notices) == (None, [])
    wait_for(lambda: not processes.alive(other_pid), "the terminated session to end")
    for node in (standby, other):
        tag(node)


def the_synchronous_standby_leaves_the_set_before_it_stops(cluster, leader, writers):
    """It is not swapped in again without need."""
    standby, other = synchronous_and_other(cluster, leader)
    with unnoticed(leader, writers):
        assert standby.stop() == 0 and f"waiting for {leader} to remove this standby from" in standby.log()
        standby.start()
    assert synchronous_and_other(cluster, leader) == (other, standby)


def the_synchronous_standby_takes_over(cluster, leader, writers):
    standby, _ = synchronous_and_other(cluster, leader)
    assert leader.stop() == 0
    assert taken_over(leader, writers, "stop") is standby
    leader.start()


def the_owner_promotes_the_asynchronous_standby(cluster, leader, writers):
    _, other = synchronous_and_other(cluster, leader)
    cluster.cli("failover", "--candidate", other.name, "--force")
    assert taken_over(leader, writers, "manual_failover") is cluster.settle() is other
    configure(cluster, "-s", "synchronous_mode=quorum", "-s", "synchronous_mode_strict=false")
    wait_standbys(cluster, 2, quorum=1)


def a_standby_cascades(cluster, leader, writers):
    upstream, node = cluster.standbys()
    tag(node, replicatefrom=upstream.name)
    follows(node, upstream)
    writers.wait_writes(SOME)
    cluster.wait_caught_up()
    tag(node)
    follows(node, leader)


def a_rolling_restart_raises_wal_level(cluster, leader, writers):
    """A switchover replaces the primary's restart."""
    before, rolling = postmasters(cluster), ("restart", "--rolling", "--pending", "--force")
    configure(cluster, "-p", "wal_level=logical")
    assert cluster.cli(*rolling).stdout.endswith("Rolling restart complete\n")
    taken_over(leader, writers, "switchover")
    cluster.settle()
    assert everywhere(cluster, "wal_level") == {"logical"}
    assert all(pid != before[node] for node, pid in postmasters(cluster).items())
    assert "None of these members needs a restart" in cluster.cli(*rolling).stdout


def a_physical_slot_follows_its_consumer(cluster, leader, writers):
    """A standby drops an undeclared slot, unless `ignore_slots` names it."""
    standby = cluster.standbys()[0]
    configure(cluster, "-s", "slots.archive={type: physical}", "-s", "ignore_slots=[{name: mine}]")
    for node in cluster.nodes:
        wait_for(lambda: "archive" in slots(node), f"the slot on {node}")
    for name in ("mine", "stray"):
        standby.sql("select pg_create_physical_replication_slot(%s)", name)
    leader.sql("select pg_switch_wal()")
    leader.sql("select pg_replication_slot_advance('archive', pg_current_wal_lsn())")
    position = slots(leader, "restart_lsn::text")["archive"]
    for node in cluster.nodes:
        wait_for(lambda: slots(node, "restart_lsn::text")["archive"] == position, f"{position} on {node}")
    wait_for(lambda: "stray" not in slots(standby), "the undeclared slot to be dropped")
    assert "mine" in slots(standby)


def a_consumer_waits_for_the_standbys(cluster, leader, writers):
    configure(cluster, "-s", "slots_automatic=false")  # from here on, a slot stays undeclared however long it lasts
    leader.sql("create table held (id bigint)")
    sender = f"select 1 from pg_stat_activity where backend_type = 'walsender' and {HELD}"
    leader.sql("select pg_create_logical_replication_slot('held', 'test_decoding')")
    consumer = Consumer(leader.dsn(), "held", "held")
    consumer.start()
    try:
        writers.pause()
        standbys = cluster.standbys()
        receivers = processes.freeze(lambda: [pid for node in standbys for pid in node.backends("walreceiver")])
        with ThreadPoolExecutor() as pool, processes.thawing(receivers):
            begin_commit(pool, leader, leader.connect(), "insert into held values (1)")
            wait_for(lambda: consumer.seen or leader.sql(sender), "the sender to reach the commit")
            assert consumer.seen == []
        consumer.wait_for([1])
    finally:
        consumer.stop()
    wait_for(lambda: leader.sql("select pg_drop_replication_slot('held')"), "the slot to be free")


def a_logical_slot_outlives_two_primaries(cluster, leader, writers):
    """Its consumer keeps no position of its own, and misses no row."""
    position = slots(leader, "restart_lsn::text")["archive"]
    configure(cluster, "-s", "slots.cdc={type: logical, database: postgres, plugin: no_such_plugin}")
    status, text = cli(cluster, "slots", "wait", "cdc", "--timeout", "1")
    assert status == 1 and "cdc on n" in text, text
    configure(cluster, "-s", "slots.cdc.plugin=test_decoding")
    consumer = Consumer(cluster.multi_dsn(), "cdc", writers.table)
    consumer.start()
    try:
        assert "cdc would survive a failover now" in cluster.cli("slots", "wait", "cdc", "--timeout", "100").stdout
        generation, since = told(leader)["generation"], writers.wait_writes(SOME).begun
        leader.sql("select pg_create_logical_replication_slot('undeclared', 'pgoutput')")
        wait_for(lambda: all(("slot_undeclared", "risk", leader.name) in in_api(node) for node in cluster.nodes),
                 "the risk of the undeclared slot")
        second = cluster.switchover()
        wait_for(lambda: ("slot_lost", "wrong", None) in in_api(second), "the report of its loss")
        configure(cluster, "-s", "ignore_slots=[{name: mine}, {name: undeclared}]")
        assert wait_for(lambda: ready(cluster), "the copies of the slot") == generation
        writers.pause()
        cluster.wait_caught_up()
        second.kill_postmaster()
        third = taken_over(second, writers, "crash")
        consumer.wait_for([op.id for op in writers.ok() if op.begun >= since])
        assert wait_for(lambda: ready(cluster), "the copies of the slot") == generation
    finally:
        consumer.stop()
    assert slots(third, "restart_lsn::text")["archive"] == position
    configure(cluster, "-s", "slots=null")
    for node in cluster.nodes:
        wait_for(lambda: not {"archive", "cdc"} & set(slots(node)), f"the slots to be dropped on {node}")
