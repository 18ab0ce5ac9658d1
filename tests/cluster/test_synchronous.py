"""Synchronous replication managed by the agents: on, strict, quorum."""

import os
import re
import threading
import time

import psycopg2
import pytest

from lab import checkers, processes
from lab.features.synchronous import names, record, wait_standbys
from lab.processes import wait_for


@pytest.fixture
def sync(shared):
    """Change the mode of the shared cluster; asynchronous again at the end."""

    def mode(value, **more):
        shared.patch({"synchronous_mode": value, **{f"synchronous_{k}": v for k, v in more.items()}})
        return shared

    yield mode
    try:
        off = {"synchronous_mode": None, "synchronous_mode_strict": None, "synchronous_node_count": None}
        shared.patch(off)
        for node in shared.nodes:
            if not node.running():
                node.start()
        shared.wait_healthy(limit=60)
        wait_for(lambda: not record(shared), "no synchronous set", 20)
    except AssertionError:
        pass  # the next test gets a new cluster


def wait_any_1(leader, standbys):
    """Growing the set of a quorum ends with PostgreSQL's setting: the record is full a moment earlier."""
    expected = "ANY 1 (%s)" % ",".join(sorted(node.name for node in standbys))
    wait_for(lambda: names(leader) == expected, f"{expected} on {leader}")


def test_mode_on(sync):
    cluster = sync("on")
    (standby,) = wait_standbys(cluster, 1)
    leader = cluster.wait_primary()
    (other,) = [n for n in cluster.nodes if n not in (leader, standby)]
    assert names(leader) == standby.name
    assert names(standby) == names(other) == ""
    roles = {name: member["role"] for name, member in cluster.members(other).items()}
    assert roles == {leader.name: "leader", standby.name: "sync_standby", other.name: "replica"}
    assert "Sync Standby" in cluster.cli("list").stdout
    assert standby.rest("/patroni")[1]["sync_standby"] is True
    assert "sync_standby" not in other.rest("/patroni")[1]
    for path, good, bad in (
        ("/sync", standby, other),
        ("/synchronous", standby, other),
        ("/read-only-sync", standby, other),
        ("/async", other, standby),
        ("/asynchronous", other, standby),
    ):
        assert (good.status(path), bad.status(path)) == (200, 503), path
    assert leader.status("/read-only-sync") == 200 and leader.status("/sync") == 503
    assert 'patroni_sync_standby{scope="demo",name="%s"} 1' % standby.name in standby.rest("/metrics")[1]

    sync("on", node_count=2)
    wait_standbys(cluster, 2)
    assert names(leader) == "2 (%s)" % ",".join(sorted((standby.name, other.name)))
    assert other.status("/sync") == 200
    sync("off")
    wait_for(lambda: record(cluster) is None and names(leader) == "", "asynchronous replication")


def test_alter_system_cannot_switch_it_off(sync):
    cluster = sync(True)
    leader = cluster.wait_primary()
    wait_for(lambda: record(cluster)[1] and names(leader) == record(cluster)[1][0], "a synchronous standby")
    leader.sql("ALTER SYSTEM SET synchronous_standby_names = ''")
    leader.sql("SELECT pg_reload_conf()")
    wait_for(lambda: "as synchronous mode needs it" in leader.log(), "the agent to notice")
    wait_for(lambda: record(cluster)[1] and names(leader) == record(cluster)[1][0], "commits to wait again")
    assert leader.value("SELECT sync_state FROM pg_stat_replication WHERE application_name = %s", names(leader)) == "sync"


def test_mode_quorum(sync):
    cluster = sync("quorum")
    standbys = wait_standbys(cluster, 2, quorum=1)
    leader = cluster.wait_primary()
    wait_any_1(leader, standbys)
    for node in standbys:
        assert node.status("/quorum") == node.status("/read-only-quorum") == 200
        assert node.status("/sync") == node.status("/async") == 503
        assert node.rest("/patroni")[1]["quorum_standby"] is True
        assert cluster.members(leader)[node.name]["role"] == "quorum_standby"
    assert "Quorum Standby" in cluster.cli("list").stdout
    sync("quorum", node_count=2)
    wait_standbys(cluster, 2, quorum=0)


def test_returning_quorum_standby_leaves_a_successor(sync):
    cluster = sync("quorum")
    standbys = wait_standbys(cluster, 2, quorum=1)
    leader = cluster.wait_primary()
    returning = next(node for node in cluster.nodes if node is not leader)
    assert returning.stop() == 0
    wait_standbys(cluster, 1, quorum=0)
    before = len(leader.log())
    returning.start()
    wait_standbys(cluster, 2, quorum=1)
    wait_any_1(leader, standbys)
    # A set of one standby that needs the vote of another has no successor.
    requested = re.findall(r"Quorum 1 of (\S+) requested", leader.log()[before:])
    assert requested and all("," in members for members in requested), requested


@pytest.mark.parametrize("mode, strict", [("on", False), ("on", True), ("quorum", False), ("quorum", True)])
def test_primary_node_lost(sync, mode, strict):
    cluster = sync(mode, mode_strict=strict)
    with cluster.writers() as writers:
        for _ in range(2):
            wait_standbys(cluster, 2 if mode == "quorum" else 1, 1 if mode == "quorum" else 0)
            writers.wait_writes(50)
            leader = cluster.wait_primary()
            epoch = leader.epoch()
            former = record(cluster)[1]
            leader.kill_all()
            successor = cluster.wait_primary(other_than=leader)
            assert successor.name in former
            writers.wait_writes(50, above_epoch=epoch)
            leader.start()
            cluster.wait_healthy()
    cluster.verify(writers)


def test_only_the_synchronous_standby_takes_over(sync):
    """Another standby has more WAL, but not more that was acknowledged."""
    cluster = sync("on", mode_strict=True)
    (standby,) = wait_standbys(cluster, 1)
    leader = cluster.wait_primary()
    (other,) = [n for n in cluster.nodes if n not in (leader, standby)]
    frozen = []
    with cluster.writers(multi=2) as writers:
        writers.wait_writes(30)
        frozen += processes.freeze(lambda: standby.backends("walreceiver"))
        try:
            position = leader.value("select pg_current_wal_flush_lsn()::text")
            wait_for(
                lambda: other.value("select pg_last_wal_receive_lsn() > %s::pg_lsn", position),
                "writes that the other standby alone has",
            )
            status, words = leader.rest("/switchover", "POST", {"leader": leader.name, "candidate": other.name})
            assert (status, words) == (412, "candidate name does not match with sync_standby")
            leader.kill_all()
        finally:
            processes.thaw(frozen)
        assert cluster.wait_primary(other_than=leader) is standby
        leader.start()
        cluster.wait_healthy()
        writers.wait_writes(20)
    cluster.verify(writers)


@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_synchronous_standby_lost(sync, mode):
    """Another one takes its place; when the last one is gone, too, the primary goes on alone."""
    cluster = sync(mode)
    standby = wait_standbys(cluster, 2 if mode == "quorum" else 1, 1 if mode == "quorum" else 0)[0]
    leader = cluster.wait_primary()
    (other,) = [n for n in cluster.nodes if n not in (leader, standby)]
    with cluster.writers(each=False) as writers:
        writers.wait_writes(30)
        standby.kill_all()
        wait_for(lambda: record(cluster) == (leader.name, [other.name], 0), f"{other} to be waited for")
        writers.wait_writes(30)
        standby.start()
        cluster.wait_healthy()
        writers.wait_writes(30)
        wait_standbys(cluster, 2 if mode == "quorum" else 1, 1 if mode == "quorum" else 0)
    cluster.verify(writers)


def test_synchronous_standbys_stopped_in_order(sync):
    """Each asks to be released first, so that no commit waits for it; the last one, too."""
    cluster = sync("on")
    (first,) = wait_standbys(cluster, 1)
    leader = cluster.wait_primary()
    (second,) = [n for n in cluster.nodes if n not in (leader, first)]
    with cluster.writers(each=False) as writers:
        writers.wait_writes(30)
        assert first.stop() == 0
        assert record(cluster)[1] == [second.name] or wait_standbys(cluster, 1) == [second]
        assert f"waiting for {leader} to remove this standby from" in first.log()
        writers.wait_writes(30)
        first.start()
        cluster.wait_healthy()
        assert record(cluster)[1] == [second.name], "the synchronous standby is not swapped without need"
    cluster.verify(writers)
    bad = [op for op in writers.history if op.outcome != checkers.OK]
    assert not bad, bad[:5]


def test_strict_blocks_without_a_standby(sync):
    cluster = sync("on", mode_strict=True)
    wait_standbys(cluster, 1)
    leader = cluster.wait_primary()
    others = cluster.standbys()
    leader.sql("create table if not exists strict_test (id int)")
    frozen = []
    for node in others:
        frozen += processes.freeze(lambda: node.backends("walreceiver"))
    connection = leader.connect()
    answered = threading.Event()

    def write():
        with connection.cursor() as cursor:
            cursor.execute("insert into strict_test values (1)")
        answered.set()

    writer = threading.Thread(target=write, daemon=True)
    try:
        writer.start()
        wait_for(
            lambda: leader.value("select count(*) from pg_stat_activity where wait_event = 'SyncRep'") == 1,
            "the commit to wait",
        )
        assert leader.value("select count(*) from strict_test") == 0, "seen before it is acknowledged"
        assert not answered.is_set()
    finally:
        processes.thaw(frozen)
    wait_for(answered.is_set, "the commit to be acknowledged")
    writer.join()
    connection.close()


def test_strict_keeps_waiting_for_stopped_standbys(sync):
    cluster = sync("on", mode_strict=True)
    (standby,) = wait_standbys(cluster, 1)
    leader = cluster.wait_primary()
    (other,) = [n for n in cluster.nodes if n not in (leader, standby)]
    leader.sql("create table if not exists strict_test (id int)")
    # Without both there is no majority, so they stay and are tagged instead.
    for node in (other, standby):
        node.extra = {"tags": {"nosync": True}}
        node.write_config()
        assert node.rest("/reload", "POST")[0] == 202
    try:
        wait_for(
            lambda: "No active replication connections from Patroni members and synchronous_mode_strict is requested"
            in leader.log(),
            "the warning",
        )
        assert record(cluster)[1] == [names(leader)] == [standby.name]
        assert leader.sql("insert into strict_test values (2) returning id") == [(2,)], "it is still connected"
    finally:
        for node in (standby, other):
            node.extra = {}
            node.write_config()
            assert node.rest("/reload", "POST")[0] == 202


def test_nosync_and_priority(sync):
    cluster = sync("on")
    (standby,) = wait_standbys(cluster, 1)
    leader = cluster.wait_primary()
    (other,) = [n for n in cluster.nodes if n not in (leader, standby)]
    try:
        other.extra = {"tags": {"sync_priority": 2}}
        other.write_config()
        assert other.rest("/reload", "POST")[0] == 202
        wait_for(lambda: record(cluster)[1] == [other.name], "the preferred one")
        standby.extra = other.extra = {"tags": {"nosync": True}}
        for node in (standby, other):
            node.write_config()
            assert node.rest("/reload", "POST")[0] == 202
        wait_for(lambda: record(cluster)[1] == [] and names(leader) == "", "nobody")
        other.extra = {"tags": {"nosync": False, "sync_priority": 0}}  # acceptance 8.4: the boolean wins
        other.write_config()
        assert other.rest("/reload", "POST")[0] == 202
        wait_for(lambda: record(cluster)[1] == [other.name], "the one that is told to be synchronous")
    finally:
        for node in (standby, other):
            node.extra = {}
            node.write_config()
            assert node.rest("/reload", "POST")[0] == 202
    wait_standbys(cluster, 1)


def test_mode_changes_under_load(sync):
    cluster = sync("off")
    with cluster.writers(each=False) as writers:
        for mode, more, count, quorum in (
            ("on", {}, 1, 0),
            ("quorum", {}, 2, 1),
            ("on", {"mode_strict": True}, 1, 0),
            ("on", {"node_count": 2}, 2, 0),
            ("quorum", {"node_count": 1}, 2, 1),
            ("off", {"mode_strict": False}, None, 0),
            ("quorum", {}, 2, 1),
            ("on", {}, 1, 0),
        ):
            sync(mode, **more)
            if count is None:
                wait_for(lambda: record(cluster) is None, "no synchronous set")
            else:
                wait_standbys(cluster, count, quorum)
            writers.wait_writes(20)
        leader = cluster.wait_primary()
        leader.kill_all()
        cluster.wait_primary(other_than=leader)
        leader.start()
        cluster.wait_healthy()
        writers.wait_writes(20)
    cluster.verify(writers)


@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_switchover_and_failover(sync, mode):
    cluster = sync(mode)
    count, quorum = (2, 1) if mode == "quorum" else (1, 0)
    with cluster.writers() as writers:
        target = wait_standbys(cluster, count, quorum)[0]
        leader = cluster.wait_primary()
        writers.wait_writes(20)
        cluster.cli("switchover", "--leader", leader.name, "--candidate", target.name, "--force")
        assert cluster.wait_healthy() is target
        writers.wait_writes(20)
        # An operator may ask for one that is not synchronous.
        standbys = wait_standbys(cluster, count, quorum)
        others = [n for n in cluster.standbys() if n not in standbys] or standbys
        cluster.cli("failover", "--candidate", others[0].name, "--force")
        assert cluster.wait_healthy() is others[0]
        wait_standbys(cluster, count, quorum)
        writers.wait_writes(20)
        cluster.wait_primary().stop()  # in order: a synchronous standby takes over
        writers.wait_writes(20, above_epoch=writers.epoch())
        for node in cluster.nodes:
            if not node.running():
                node.start()
        cluster.wait_healthy()
    cluster.verify(writers)


def test_agent_killed_and_restarted(make_cluster):
    """The new agent adopts the primary and what it waits for."""
    cluster = make_cluster(ttl=20, dcs={"synchronous_mode": "quorum"})
    cluster.start()
    leader = cluster.wait_healthy()
    standbys = wait_standbys(cluster, 2, 1)
    wait_any_1(leader, standbys)
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        begun = time.monotonic()
        leader.kill_agent()
        leader.start()
        assert cluster.wait_healthy() is leader
        wait_any_1(leader, standbys)
        cluster.patch({"synchronous_mode": "on"})
        wait_standbys(cluster, 1)
        writers.wait_writes(20)
        ended = time.monotonic()
    cluster.verify(writers)
    assert not checkers.unacknowledged(writers.history, begun, ended)


def test_strict_primary_crashes_with_unacknowledged_writes(sync):
    """What only the crashed primary has is seen there: no standby takes over that lacks it (S5)."""
    cluster = sync("on", mode_strict=True)
    (standby,) = wait_standbys(cluster, 1)
    leader = cluster.wait_primary()
    leader.sql("create table if not exists crash_test (id int)")
    frozen = []
    for node in cluster.standbys():
        frozen += processes.freeze(lambda: node.backends("walreceiver"))
    try:
        connection = leader.connect()
        thread = threading.Thread(target=lambda: pytest.raises(psycopg2.Error, write, connection), daemon=True)
        thread.start()
        wait_for(
            lambda: leader.value("select count(*) from pg_stat_activity where wait_event = 'SyncRep'") == 1,
            "the commit to wait",
        )
        pid = leader.kill_postmaster()
        thread.join()
        wait_for(lambda: leader.postmaster() not in (None, pid), "the restart")
        assert cluster.wait_primary() is leader
        assert leader.value("select count(*) from crash_test") == 1, "recovered and seen"
        assert record(cluster) == (leader.name, [], 0), "nobody who lacks it may take over"
    finally:
        processes.thaw(frozen)
    wait_standbys(cluster, 1)
    assert cluster.wait_primary() is leader
    cluster.wait_caught_up()
    assert standby.value("select count(*) from crash_test") == 1


def test_synchronous_standbys_leave(make_cluster):
    """Each is let go first; the last one stays while commits have to wait for one."""
    cluster = make_cluster(dcs={"synchronous_mode": "quorum", "synchronous_mode_strict": True})
    cluster.start()
    cluster.wait_healthy()
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        first, last = wait_standbys(cluster, 2, 1)
        assert "is removed" in cluster.cli("leave", "--force", node=first).stdout
        assert first.stop() == 0
        refused = cluster.cli("remove", last.name, "--force", check=False, node=last)
        assert refused.returncode == 1 and "in the synchronous set" in refused.stdout, refused
        writers.wait_writes(20)
    cluster.nodes.remove(first)
    cluster.verify(writers)


def write(connection):
    with connection.cursor() as cursor:
        cursor.execute("insert into crash_test values (1)")


def test_primary_that_does_not_stop(sync):
    """primary_stop_timeout: a session that hangs does not hold a switchover up; nothing acknowledged is lost."""
    cluster = sync(True)
    leader = cluster.wait_primary()
    wait_standbys(cluster, 1)
    cluster.patch({"primary_stop_timeout": 1})
    hanging = leader.connect()
    with hanging.cursor() as cursor:
        cursor.execute("select pg_backend_pid()")
        pid = cursor.fetchone()[0]
    processes.freeze(lambda: [pid])
    try:
        with cluster.writers(each=False) as writers:
            writers.wait_writes(20)
            cluster.cli("switchover", "--force")
            cluster.wait_primary(other_than=leader)
            writers.wait_writes(20, what="writes after the switchover")
    finally:
        processes.thaw([pid] if processes.alive(pid) else [])
        cluster.patch({"primary_stop_timeout": None})
    cluster.verify(writers)
    assert "does not stop within primary_stop_timeout" in leader.log()


@pytest.mark.parametrize("starts_again", [True, False])
def test_failover_from_a_quorum_that_does_not_stop(make_cluster, starts_again):
    """S20: a standby of a quorum may lack what another has confirmed. The primary that was ended by force goes on; L6: if it
    cannot, it does not stand in the way of the next order."""
    cluster = make_cluster(ttl=10, dcs={"synchronous_mode": "quorum", "primary_stop_timeout": 1}).start()
    leader = cluster.wait_healthy()
    behind, other = wait_standbys(cluster, 2, quorum=1)
    wait_any_1(leader, (behind, other))
    pid = leader.value("select pid from pg_stat_replication where application_name = %s", behind.name)
    processes.freeze(lambda: [pid])  # sends nothing, and holds up the stop
    leader.sql("create table confirmed_by_the_other ()")
    if not starts_again:
        leader.prevent_start()
    cluster.cli("failover", "--candidate", behind.name, "--force", check=False)
    wait_for(lambda: not processes.alive(pid), "the stop by force")
    if not starts_again:  # it has emptied the synchronous set for its recovery: nobody takes over unasked
        wait_for(lambda: "PostgreSQL failed to start" in leader.log(), "the start to fail")
        cluster.cli("failover", "--candidate", other.name, "--force", check=False)
    primary = cluster.wait_primary()
    assert primary.value("select to_regclass('confirmed_by_the_other') is not null")
    assert "continuing as primary" in leader.log()
    assert primary is (leader if starts_again else other)


def test_quorum_standbys_vote_before_they_have_streamed(make_cluster):
    """A standby that starts without an upstream shows no received position in SQL. It votes with its WAL files."""
    cluster = make_cluster(dcs={"synchronous_mode": "quorum", "synchronous_mode_strict": True}).start()
    leader = cluster.wait_healthy()
    standbys = wait_standbys(cluster, 2, quorum=1)
    wait_any_1(leader, standbys)
    leader.sql("create table acknowledged ()")
    leader.kill_all()
    for node in standbys:
        node.prevent_start()
        node.kill_postmaster()
    for node in standbys:
        wait_for(lambda: "starting as a secondary; the leader lock is free" in node.log(), f"a start without upstream on {node}")
        path = os.path.join(node.data, "pg_notify")
        os.unlink(path)
        os.mkdir(path)
        cluster.give(path)
    assert cluster.wait_primary(other_than=leader).value("select to_regclass('acknowledged') is not null")
