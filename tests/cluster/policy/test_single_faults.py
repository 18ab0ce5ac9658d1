"""One fault at an awkward moment, on a cluster with the defaults of `init` (S180 to S183, L20, L31)."""

import contextlib
import os
import random
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2
import pytest

from lab.cluster import Node
from lab.features import slow_replay
from lab.features.configuration import configure
from lab.features.procedures import terminal
from lab.features.replicas import says
from lab.features.synchronous import record
from lab.processes import PATIENCE, freeze, wait_for
from lab.shape import SteadyWriters, shaped_cluster, wait_lag_known
from lab.sql import query

PAIR = {"size": 2, "witness": True}


def shaped(make_cluster, **layout):
    """The lease is not the subject, and a busy machine must not end it."""
    cluster = shaped_cluster(make_cluster, backups=False, options=["--ttl", "6"], **layout)
    primary = cluster.settle()
    primary.sql("create role shop login password 'shop'; create table orders (id int primary key);"
                "grant all on orders to shop; insert into orders values (0)")
    primary.sql("select pg_switch_wal()")  # a standby that connects receives its whole segment again
    cluster.wait_caught_up()
    return cluster, primary


def shop(node):
    return node.dsn(user="shop", password="shop")


def write_wal(primary, megabytes):
    primary.sql("set synchronous_commit = local; select count(pg_logical_emit_message(true, '', repeat('x', 8192)))"
                " from generate_series(1, %s)", megabytes * 128)


def hold_back(cluster, primary):
    """WAL that takes the standbys minutes to receive, until the links are limited anew."""
    cluster.limit_links(2_000_000)
    write_wal(primary, 32)
    wait_lag_known(primary, 16)


def restart_agent(node):
    postmaster = node.postmaster()
    node.kill_agent()
    node.start()
    wait_for(lambda: node.rest("/patroni")[1].get("xlog"), f"the agent of {node}")
    assert node.postmaster() == postmaster


def if_lost(node, lost):
    return next(row for row in node.rest("/explain")[1]["members"] if row["name"] == lost.name)["if_lost"]


# ---- a crash ----


def kill_backend(primary):
    """As the kernel does when memory runs out. The postmaster then ends all other processes itself."""
    with contextlib.closing(primary.connect()) as session:
        os.kill(session.get_backend_pid(), signal.SIGKILL)


@pytest.mark.parametrize("crash", [Node.kill_postmaster, kill_backend])
def test_a_crash_in_a_batch_job_is_followed_by_an_election(make_cluster, crash):
    cluster, old = shaped(make_cluster)
    with SteadyWriters(cluster) as writers:
        writers.wait_writes()
        hold_back(cluster, old)
        crash(old)
        cluster.wait_primary(other_than=old)
        cluster.limit_links(None)
        writers.wait_writes()
    assert "an election is quicker" in old.whole_log()
    assert writers.on_one_disk == []
    cluster.verify(writers)


def test_a_slots_consumer_keeps_the_crashed_primary_in_place(make_cluster):
    cluster, primary = shaped(make_cluster)
    configure(cluster, "-s", "slots.barman.type=physical")
    wait_for(lambda: primary.value("select count(*) from pg_replication_slots where slot_name = 'barman'"), "the slot")
    hold_back(cluster, primary)
    primary.kill_postmaster()
    says(primary, "clients are admitted once")
    assert "without an election: a slot's consumer" in primary.whole_log()
    cluster.limit_links(None)
    assert cluster.settle() is primary


def recovered_with_a_row_that_the_standby_lacks(make_cluster, strict=False):
    cluster, primary = shaped(make_cluster, **PAIR)
    configure(cluster, "-s", f"synchronous_mode_strict={strict}")
    hold_back(cluster, primary)
    primary.sql("set synchronous_commit = local; insert into orders values (1)")
    primary.kill_postmaster()
    says(primary, "clients are admitted once")
    assert_shut_out(primary)
    return cluster, primary, next(node for node in cluster.databases() if node is not primary)


def assert_shut_out(primary):
    assert primary.status("/primary") == 503
    with pytest.raises(psycopg2.OperationalError, match="starting up: pgquorum admits clients"):
        query(shop(primary), "select 1")
    (standby,) = set(primary.cluster.databases()) - {primary}
    first, second = (psycopg2.extensions.parse_dsn(shop(node)) for node in (primary, standby))
    both = " ".join(f"{key}={first[key]},{second[key]}" for key in ("host", "port"))
    assert query(f"{shop(primary)} {both}", "select pg_is_in_recovery()") == [(True,)], "a reader reaches the standby"


def test_the_host_dies_during_its_recovery(make_cluster):
    cluster, old, standby = recovered_with_a_row_that_the_standby_lacks(make_cluster)
    old.lose_power()
    assert cluster.wait_primary(other_than=old) is standby
    assert query(shop(standby), "select id from orders") == [(0,)]


def test_clients_are_admitted_when_the_standby_has_the_recovered_wal(make_cluster):
    cluster, primary, standby = recovered_with_a_row_that_the_standby_lacks(make_cluster)
    end = primary.rest("/patroni")[1]["xlog"]["location"]
    cluster.limit_links(None)
    assert wait_for(lambda: query(shop(primary), "select count(*) from orders"), "a login") == [(2,)]
    assert standby.value("select pg_last_wal_receive_lsn() - '0/0' >= %s", end)


@pytest.mark.parametrize("strict", [False, True])
def test_clients_are_admitted_when_the_standby_is_lost(make_cluster, strict):
    cluster, primary, standby = recovered_with_a_row_that_the_standby_lacks(make_cluster, strict)
    standby.lose_power()
    assert wait_for(lambda: query(shop(primary), "select count(*) from orders"), "a login") == [(2,)]
    assert not primary.rest("/state")[1]["sync"]["sync_standby"]


def test_a_restarted_agent_keeps_the_clients_out(make_cluster):
    cluster, primary, standby = recovered_with_a_row_that_the_standby_lacks(make_cluster)
    restart_agent(primary)
    says(primary, "clients are admitted once")
    received = "select pg_last_wal_receive_lsn() - '0/0'"
    before = standby.value(received)
    wait_for(lambda: standby.value(received) > before + 2**20, "some seconds of WAL under the new agent")
    assert_shut_out(primary)
    cluster.limit_links(None)
    assert wait_for(lambda: query(shop(primary), "select count(*) from orders"), "a login") == [(2,)]


# ---- a lost host ----


def test_a_restarted_agent_still_trusts_its_standby(make_cluster):
    cluster, old = shaped(make_cluster, **PAIR)
    (standby,) = set(cluster.databases()) - {old}
    hold_back(cluster, old)
    heard = "select latest_end_lsn - pg_last_wal_receive_lsn() > 8e6 from pg_stat_wal_receiver"
    wait_for(lambda: standby.value(heard), "the standby to hear how far the primary is")
    restart_agent(standby)
    wait_for(lambda: "no acknowledged write is lost" in if_lost(standby, old), "the forecast")
    old.lose_power()
    assert cluster.wait_primary(other_than=old) is standby


def test_commits_wait_for_a_slow_survivor(make_cluster):
    """For as long as it needs to catch up, which `explain` announces."""
    cluster, old = shaped(make_cluster)
    slow, fast = cluster.standbys()
    epoch = old.epoch()
    catching_up = "select count(*) from pg_stat_replication where state = 'catchup' and now() - backend_start > '15s'"
    cluster.network.slow(slow.address, "2mbit")
    with SteadyWriters(cluster) as writers:
        write_wal(old, 24)
        wait_for(lambda: int(re.search(r"takes over in about (\d+) s", if_lost(old, old))[1]) > 60, "the forecast")
        wait_for(lambda: re.search(r"commits first wait about \d\d+ s", if_lost(old, fast)), "the other forecast")
        old.lose_power()
        assert cluster.wait_primary(other_than=old) is fast
        wait_for(lambda: fast.value(catching_up), "the survivor to have been catching up for a while")
        assert writers.history.first_above(epoch) is None
        cluster.network.slow(slow.address, None)
        writers.wait_writes()
    assert writers.on_one_disk == []
    cluster.verify(writers)


def test_status_says_that_commits_wait(make_cluster):
    cluster, primary = shaped(make_cluster, **PAIR)
    hold_back(cluster, primary)
    wait_for(lambda: "commits wait for n" in cluster.cli("status", node=primary, check=False).stdout, "the finding")


# ---- a switchover ----


def test_two_hosts_and_a_witness_never_commit_alone(make_cluster):
    cluster, _ = shaped(make_cluster, **PAIR)
    with SteadyWriters(cluster) as writers:
        for _ in range(3):
            cluster.switchover()
            writers.wait_writes()
            for node in cluster.databases():  # as in a package upgrade
                restart_agent(node)
                cluster.settle()
    assert writers.on_one_disk == []
    assert len(record(cluster)[1]) == 1
    cluster.verify(writers)


@contextlib.contextmanager
def long_replay(cluster, primary, standby):
    """The standby has received WAL that takes it a minute to replay."""
    cluster.limit_links(None)
    standby.stop()
    standby.environ = slow_replay.variables(standby)
    standby.start()
    cluster.settle()
    with contextlib.ExitStack() as slowly:
        with cluster.writers(each=False):
            slowly.enter_context(slow_replay.slowed(standby))
        write_wal(primary, 80)
        yield


def test_a_switchover_avoids_a_long_replay(make_cluster):
    cluster, old = shaped(make_cluster)
    slow, other = cluster.standbys()
    with long_replay(cluster, old, slow):
        with cluster.writers(each=False).undisturbed() as writers:
            refusal = cluster.cli("switchover", "--force", "--candidate", slow.name, node=old, check=False)
        assert refusal.returncode == 1 and "raise maximum_replay_on_switchover" in refusal.stdout, refusal
        cluster.cli("switchover", "--force", node=old)
        assert cluster.wait_primary(other_than=old) is other
    cluster.verify(writers)


def test_a_procedure_waits_for_a_long_replay(make_cluster):
    cluster, old = shaped(make_cluster, **PAIR)
    (slow,) = set(cluster.databases()) - {old}
    with contextlib.ExitStack() as slowly:
        slowly.enter_context(long_replay(cluster, old, slow))
        with terminal(old, "restart", "--rolling", "--force", "--role", "primary") as command:
            wait_for(lambda: old.whole_log().count("s to replay its WAL") >= 3, "repeated attempts")
            assert cluster.primary() is old
            slowly.close()
            assert command.wait(120) == 0
    assert cluster.settle() is slow


# ---- a stop ----

ORDERS = 40


def cut_off(cluster, primary):
    cluster.isolate(primary)


def switch_over(cluster, primary):
    cluster.cli("switchover", "--force", node=primary, check=False)


def release_the_reserve(cluster, primary):
    """It terminates the sessions, but a commit goes on waiting until its server stops."""
    cluster.cli("reserve", "release", "--force", node=primary)
    assert primary.value("select count(*) from pg_stat_activity where wait_event = 'SyncRep'") == ORDERS
    cut_off(cluster, primary)


@pytest.mark.parametrize("stop", [cut_off, switch_over, release_the_reserve])
def test_no_stop_confirms_the_retry_of_a_waiting_commit(make_cluster, stop):
    """Each order is sent twice. The first commit waits for a standby, and the second insert waits for that commit."""
    cluster, primary = shaped(make_cluster)
    orders = [*range(1, ORDERS + 1)] * 2
    sessions = [psycopg2.connect(shop(primary)) for _ in orders]
    random.Random(1).shuffle(sessions)

    def succeeds(session, order):
        session.autocommit = True
        with contextlib.suppress(psycopg2.Error):
            session.cursor().execute("insert into orders values (%s) on conflict do nothing", [order])
            return True

    for standby in cluster.standbys():
        freeze(lambda: standby.backends("walreceiver"))
    waiting = "select count(*) from pg_stat_activity where wait_event in ('SyncRep', 'transactionid')"
    outcomes = ThreadPoolExecutor(len(orders)).map(succeeds, sessions, orders, timeout=120 * PATIENCE)
    wait_for(lambda: primary.value(waiting) >= len(orders), "all sessions to wait")
    stop(cluster, primary)
    assert [order for order, succeeded in zip(orders, outcomes) if succeeded] == []


def test_a_new_agent_resumes_the_sessions_of_an_interrupted_stop(make_cluster):
    primary = make_cluster(size=1, ttl=30).start().wait_primary()
    with contextlib.closing(primary.connect()) as session:
        freeze(lambda: [session.info.backend_pid])
        restart_agent(primary)
        status = Path(f"/proc/{session.info.backend_pid}/status")
        wait_for(lambda: "(stopped)" not in status.read_text(), "the session to run again")
        session.cursor().execute("select 1")
