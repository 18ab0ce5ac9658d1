"""The primary dies in one way or another."""

import os
import signal
import threading

import psycopg2

from lab import checkers, processes
from lab.plain_postgres import bin_dir, major
from lab.features.replicas import receivers_frozen
from lab.processes import wait_for


def test_postmaster_killed_standbys_lag(make_cluster):
    """No standby has the last writes: PostgreSQL is restarted where it was, and they are still there. On
    a cluster of its own: after three crashes within a minute a primary hands over instead."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    with cluster.writers() as writers:
        writers.wait_writes(20)
        with receivers_frozen(cluster.standbys()):
            writers.wait_writes(100, what="writes that no standby has")
            pid = leader.kill_postmaster()
            wait_for(lambda: leader.postmaster() not in (None, pid), "the local restart")
            writers.wait_writes(20, what="writes after the local restart")
            assert cluster.wait_primary() is leader
        cluster.wait_healthy()
    cluster.verify(writers)


def test_primary_node_lost_twice_in_a_row(durable):
    """The successor dies as soon as it has acknowledged something."""
    with durable.writers() as writers:
        writers.wait_writes(20)
        for _ in range(2):
            leader = durable.wait_primary()
            epoch = leader.epoch()
            leader.kill_all()
            writers.wait_writes(1, above_epoch=epoch)
            leader.start()
        durable.wait_healthy()
        writers.wait_writes(20)
    durable.verify(writers)


def test_lost_primary_with_a_long_record_rejoins(shared):
    """A logical message of a megabyte spans many pages."""
    leader = shared.wait_primary()
    for size in (1000000, 1):  # a record behind it shows that it was read
        leader.sql(f"select pg_logical_emit_message(true, 'test', repeat('x', {size}))")
    shared.wait_caught_up()
    leader.kill_all()
    shared.wait_primary(other_than=leader)
    leader.start()
    shared.wait_healthy()


def test_another_ttl_costs_no_write(make_cluster):
    """What is left of a lease of 3 seconds is less than the margins of one of 30."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    pid = leader.postmaster()
    with cluster.writers(each=False) as writers:
        for ttl in (30, 3, 60):
            writers.wait_writes(50)
            cluster.patch({"ttl": ttl})
            writers.wait_writes(200)
    assert cluster.wait_healthy() is leader and leader.postmaster() == pid
    assert not [line for line in leader.complaints() if "demoting" in line or "killing" in line]
    cluster.verify(writers)


def test_parameters_of_an_adopted_server(calm):
    """A new agent applies changes to the server that it found running, synchronous_standby_names too."""
    leader = calm.wait_primary()
    calm.set_parameter("synchronous_standby_names", "ANY 1 (*)")
    leader.kill_agent()
    leader.start()
    assert calm.wait_healthy() is leader
    calm.set_parameter("synchronous_standby_names", None)


def test_agent_and_guard_killed(durable):
    """Without agent and guard nothing ends PostgreSQL at the deadline: the documented limit is two
    failures at once. Nothing acknowledged may be lost under synchronous commit all the same."""
    leader = durable.wait_primary()
    epoch = leader.epoch()
    with durable.writers(multi=2, each=False) as writers:
        writers.wait_writes(20)
        guard = leader.guard()
        leader.kill_agent()
        os.kill(guard, signal.SIGKILL)
        durable.wait_primary(other_than=leader)
        leader.start()
        durable.wait_healthy()
        writers.wait_writes(20, above_epoch=epoch)
    writers.stop()
    durable.wait_caught_up()
    present = [row[0] for row in durable.wait_primary().sql(f"select id from {writers.table}")]
    problems = checkers.lost_writes(writers.history, present)
    assert not problems, "\n".join(problems[:10])


def test_postmaster_killed_right_after_a_switchover(make_cluster):
    """The first bytes of a timeline's first segment: the comparison of WAL must not look for older files."""
    cluster = make_cluster()
    cluster.start()
    first = cluster.wait_healthy()
    second = cluster.standbys()[0]
    cluster.cli("switchover", "--candidate", second.name, "--force")
    assert cluster.wait_healthy() is second
    with cluster.writers() as writers:
        writers.wait_writes(20)
        writers.pause()
        cluster.wait_caught_up()
        second.kill_postmaster()
        successor = cluster.wait_primary(other_than=second)
        assert successor in (first, *cluster.nodes)
        writers.resume()
        writers.wait_writes(20)
        cluster.wait_healthy()
    cluster.verify(writers)
    assert "the operation timed out" not in second.whole_log()


def test_restart_that_takes_too_long(make_cluster):
    """The primary is not up again within the `timeout` of the request: a standby takes over."""
    cluster = make_cluster(size=2)
    slow = os.path.join(cluster.directory, "slow")
    programs = os.path.join(cluster.directory, "bin")
    os.mkdir(programs)
    for name in os.listdir(bin_dir()):
        if name != "postgres":
            os.symlink(os.path.join(bin_dir(), name), os.path.join(programs, name))
    with open(os.path.join(programs, "postgres"), "w", encoding="utf-8") as file:
        file.write(f'#!/bin/sh\nwhile [ -e {slow} ]; do sleep 0.1; done\nexec {bin_dir()}/postgres "$@"\n')
    os.chmod(os.path.join(programs, "postgres"), 0o755)
    for node in cluster.nodes:
        node.extra = {"postgresql": {"bin_dir": programs}}
        node.write_config()
    cluster.start()
    leader = cluster.wait_healthy()
    with open(slow, "w", encoding="utf-8"):
        pass
    assert leader.rest("/restart", "POST", {"timeout": 4}, timeout=60) == (503, "postgres is still starting")
    cluster.wait_primary(other_than=leader)
    os.remove(slow)
    cluster.wait_healthy()


def test_orphaned_backend_is_gone_before_the_lock_is(make_cluster):
    """The agent and then the postmaster die, and a busy backend, which does not notice, is left: the agent
    that comes back does not say that nothing is open before it has killed it."""
    cluster = make_cluster(ttl=20).start()  # so long that the guard does not come first
    old = cluster.wait_healthy()
    connection = old.connect()
    busy = threading.Thread(target=run_for_ever, args=(connection,), daemon=True)
    busy.start()
    wait_for(lambda: old.value("select count(*) from pg_stat_activity where query like '%spin%' and state = 'active' and pid <> pg_backend_pid()") == 1, "the busy backend")
    postmaster = old.postmaster()
    old.kill_agent()
    os.kill(postmaster, signal.SIGKILL)
    wait_for(lambda: not processes.alive(postmaster), "the postmaster's end")
    assert old.postgres_pids(), "the busy backend outlives its postmaster"
    old.start()
    wait_for(lambda: "killed the remaining PostgreSQL processes" in old.log(), "the sweep")
    busy.join()
    cluster.wait_healthy()


def run_for_ever(connection):
    try:
        connection.cursor().execute("do $$ begin loop perform 1; /* spin */ end loop; end $$")
    except psycopg2.Error:
        pass


def test_promotion_that_has_much_to_replay(make_cluster):
    """It may take longer than pg_ctl_timeout, as long as it gets on."""
    cluster = make_cluster(dcs={"postgresql": {"pg_ctl_timeout": 8}}).start()
    leader = cluster.wait_healthy()
    for node in cluster.standbys():
        node.sql("select pg_wal_replay_pause()")
    strategy = "strategy file_copy" if major() >= 15 else ""
    for number in range(30):  # each step is shorter than the limit, also on a slow disk; together they are longer on most
        leader.sql(f"create database d{number} {strategy}")  # copied, and synced, when it is replayed
    cluster.wait_caught_up(have="receive")
    leader.kill_all()
    successor = cluster.wait_primary(other_than=leader)
    assert "did not end in time" not in successor.log()
    assert successor.value("select count(*) from pg_database where datname like 'd%%'") == 30
    for node in cluster.standbys():
        if node is not leader:  # PostgreSQL 12 is restarted to follow the successor
            wait_for(lambda: node.sql("select pg_wal_replay_resume()"), "replay to resume")
    leader.start()
    cluster.wait_healthy()
