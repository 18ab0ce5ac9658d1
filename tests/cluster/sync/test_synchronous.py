"""Synchronous replication managed by the agents: on, strict, quorum."""

import os
import re
import threading

import psycopg2
import pytest

from lab import processes
from lab.features.configuration import set_in_auto_conf
from lab.features.synchronous import names, record, wait_standbys
from lab.features.replicas import receivers_frozen
from lab.processes import wait_for


@pytest.fixture
def sync(shared):
    """Change the mode of the shared cluster."""

    def mode(value, **more):
        shared.patch({"synchronous_mode": value, **{f"synchronous_{k}": v for k, v in more.items()}})
        return shared

    return mode


def wait_any_1(leader, standbys):
    """Growing the set of a quorum ends with PostgreSQL's setting: the record is full a moment earlier."""
    expected = "ANY 1 (%s)" % ",".join(sorted(node.name for node in standbys))
    wait_for(lambda: names(leader) == expected, f"{expected} on {leader}")


def test_alter_system_cannot_switch_it_off(sync):
    cluster = sync(True)
    leader = cluster.wait_primary()
    wait_for(lambda: record(cluster)[1] and names(leader) == record(cluster)[1][0], "a synchronous standby")
    set_in_auto_conf(leader, "synchronous_standby_names", "")
    leader.sql("SELECT pg_reload_conf()")
    wait_for(lambda: "something else has changed synchronous_standby_names" in leader.log(), "the agent to notice")
    wait_for(lambda: record(cluster)[1] and names(leader) == record(cluster)[1][0], "commits to wait again")
    assert leader.value("SELECT sync_state FROM pg_stat_replication WHERE application_name = %s", names(leader)) == "sync"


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


def test_only_the_synchronous_standby_takes_over(sync):
    """Another standby has more WAL, but not more that was acknowledged."""
    cluster = sync("on", mode_strict=True)
    (standby,) = wait_standbys(cluster, 1)
    leader = cluster.wait_primary()
    (other,) = [n for n in cluster.nodes if n not in (leader, standby)]
    with cluster.writers(multi=2) as writers:
        writers.wait_writes(30)
        with receivers_frozen([standby]):
            position = leader.value("select pg_current_wal_flush_lsn()::text")
            wait_for(
                lambda: other.value("select pg_last_wal_receive_lsn() > %s::pg_lsn", position),
                "writes that the other standby alone has",
            )
            status, words = leader.rest("/switchover", "POST", {"leader": leader.name, "candidate": other.name})
            assert (status, words) == (412, "candidate name does not match with sync_standby")
            leader.kill_all()
        assert cluster.wait_primary(other_than=leader) is standby
        leader.start()
        cluster.wait_healthy()
        writers.wait_writes(20)
    cluster.verify(writers)


@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_synchronous_standby_lost(sync, mode):
    """Another one takes its place."""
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


def test_strict_primary_crashes_with_unacknowledged_writes(sync):
    """What only the crashed primary has is seen there: no standby takes over that lacks it (S5)."""
    cluster = sync("on", mode_strict=True)
    (standby,) = wait_standbys(cluster, 1)
    leader = cluster.wait_primary()
    leader.sql("create table if not exists crash_test (id int)")
    with receivers_frozen(cluster.standbys()):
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
    """primary_stop_timeout: a process that hangs does not hold a switchover up; nothing acknowledged is lost."""
    cluster = sync(True)
    leader = cluster.wait_primary()
    wait_standbys(cluster, 1)
    cluster.patch({"primary_stop_timeout": 1})
    (pid,) = processes.freeze(lambda: leader.backends("background writer"))  # the stop would resume a session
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
