"""Failovers, switchovers and the synchronous set while a batch job's WAL outruns the links (S133, L20)."""

import os
import signal

import pytest

from lab.features.configuration import configure
from lab.features.findings import seen_everywhere
from lab.features.procedures import terminal
from lab.features.replicas import says
from lab.features.synchronous import names, record, wait_standbys
from lab.processes import freeze, thaw, wait_for
from lab.shape import SteadyWriters, shaped_cluster, wait_lag_known


def shaped(make_cluster):
    """The lease is not the subject, and a busy machine must not end it."""
    cluster = shaped_cluster(make_cluster, backups=False, options=["--ttl", "6"])
    return cluster, cluster.settle()


def hold_back(cluster, primary, megabytes):
    """Writes WAL that takes the standbys minutes to receive, until the links are limited anew."""
    cluster.limit_links(2_000_000)
    primary.sql("select pg_logical_emit_message(false, '', repeat('x', %s))", megabytes << 20)
    wait_lag_known(primary, megabytes / 2)


def if_lost_now(cluster, primary):
    return next(line for line in cluster.cli("explain", node=primary).stdout.splitlines() if "if lost now" in line)


def test_the_lag_limit_stays_only_where_commits_wait_for_no_standby(make_cluster):
    cluster, old = shaped(make_cluster)

    def forecast_everywhere(words):
        """Each standby judges by the primary's last status that has reached it over the narrow link."""
        for node in cluster.nodes:
            wait_for(lambda: words in if_lost_now(cluster, node), f"the forecast of {node}")

    old.sql("create role loader; alter role loader set synchronous_commit = local")
    seen_everywhere(old, "local_commits", "risk", old, "maximum_lag_on_failover")
    cluster.wait_caught_up()
    hold_back(cluster, old, 32)
    wait_for(lambda: "no member may take over" in if_lost_now(cluster, old), "the forecast")

    old.sql("set synchronous_commit = local; alter role loader reset synchronous_commit")
    forecast_everywhere("no acknowledged write is lost")
    old.sql("set synchronous_commit = local; alter role loader set synchronous_commit = off")
    forecast_everywhere("no member may take over")
    old.lose_power()
    for node in set(cluster.nodes) - {old}:
        says(node, "more than maximum_lag_on_failover")
    assert cluster.primary() is None


def test_a_switchover_waits_for_the_lag_and_names_it(make_cluster):
    cluster, old = shaped(make_cluster)
    hold_back(cluster, old, 32)
    refusal = cluster.cli("switchover", "--force", node=old, check=False)
    assert refusal.returncode == 1 and "bytes behind, more than maximum_lag_on_failover" in refusal.stdout, refusal
    with terminal(old, "switchover", "--force") as command:
        says(old, "to come within maximum_lag_on_failover")
        cluster.limit_links(None)
        assert command.wait(120) == 0
    assert cluster.settle() is not old


def crash(cluster, primary):
    """With an empty synchronous set. test_single_faults.py has the election, and the recovery that keeps the set."""
    configure(cluster, "-s", "crash_election=false", "-s", "postgresql.agent_rules=false")
    primary.kill_postmaster()


def break_connections(cluster, _):
    """At the standbys' end. A terminated WAL sender first empties its buffer and reads no confirmation meanwhile. On
    this link that can take the 10 seconds after which a standby counts as stalled, which is another fault."""
    for standby in cluster.standbys():
        (receiver,) = standby.backends("walreceiver")
        os.kill(receiver, signal.SIGTERM)


def delay_agents(cluster, primary):
    """As when their messages queue behind the WAL: too late to be news, but well within ttl."""
    configure(cluster, "-s", "ttl=30")
    break_connections(cluster, primary)
    wait_for(lambda: primary.value("select count(*) from pg_stat_replication where state = 'catchup'") == 2, "both")
    frozen = [pid for standby in cluster.standbys() for pid in standby.freeze_agent()]
    wait_for(lambda: all(peer["silent_ms"] > 3000 for peer in primary.rest("/raft")[1]["peers"]), "their silence")
    thaw(frozen)


def lose_beside_a_slower_standby(cluster, primary):
    slower = cluster.standbys()[0]
    cluster.network.slow(slower.address, "2mbit")
    cluster.limit_links(None)
    apart = "select max(flush_lsn) - min(flush_lsn) > 32e6 from pg_stat_replication"
    wait_for(lambda: primary.value(apart), "one standby to get ahead")
    primary.lose_power()


@pytest.mark.parametrize("fault", [crash, break_connections, delay_agents, lose_beside_a_slower_standby])
def test_commits_wait_for_standbys_that_catch_up(make_cluster, fault):
    """Although they may go on alone."""
    cluster, old = shaped(make_cluster)
    configure(cluster, "-s", "synchronous_mode_strict=false")
    catching_up = "select count(*) from pg_stat_replication where state = 'catchup' and now() - backend_start > '5s'"
    with SteadyWriters(cluster) as writers:
        writers.wait_writes()
        hold_back(cluster, old, 48)
        fault(cluster, old)
        wait_for(lambda: cluster.wait_primary().value(catching_up), "a standby that has been catching up for a while")
        assert names(cluster.primary()) != ""
        for node in cluster.nodes:
            cluster.network.slow(node.address, "1gbit")
        cluster.limit_links(None)
        writers.wait_writes()
    assert [str(op) for op in writers.on_one_disk] == []
    cluster.verify(writers)


def test_a_standby_that_was_away_stalls_no_commit(make_cluster):
    cluster = shaped_cluster(make_cluster, size=2, witness=True, backups=False, options=["--ttl", "6"])
    configure(cluster, "-s", "crash_handover=false")
    primary = cluster.settle()
    (standby,) = set(cluster.databases()) - {primary}
    standby.stop()
    primary.sql("select pg_logical_emit_message(true, '', repeat('x', 48 << 20))")
    cluster.network.slow(standby.address, "1mbit")
    standby.start()
    catching_up = "select count(*) from pg_stat_replication where state = 'catchup'"
    with cluster.writers() as writers:
        wait_for(lambda: primary.value(catching_up), "the standby to connect")
        writers.wait_writes()
        primary.kill_postmaster()
        writers.wait_writes()
        wait_for(lambda: primary.value(catching_up), "the standby, which is still far behind")
        writers.wait_writes()
        assert names(primary) == ""


def test_the_primary_is_lost_as_a_standby_returns(make_cluster):
    """The standby streams, but has not got as far as the other one had when it left."""
    cluster, old = shaped(make_cluster)
    steady, returning = cluster.standbys()
    old.sql("select pg_switch_wal()")  # a standby that connects receives its whole segment again
    cluster.wait_caught_up()
    returning.lose_power()
    old.sql("select pg_logical_emit_message(true, '', repeat('x', 256 << 10))")
    assert wait_standbys(cluster, 1) == [steady]
    cluster.network.slow(returning.address, "512kbit")
    with cluster.writers(interval=0.2) as writers:
        returning.boot_again()
        wait_for(lambda: returning.name in names(old), "commits to count on the standby", 300)
        _, listed, quorum = record(cluster)
        assert len(listed) > quorum
        old.lose_power()
        cluster.network.slow(returning.address, None)
        cluster.wait_primary(other_than=old)
        writers.wait_writes()
    cluster.verify(writers)


def test_the_lost_host_rejoins_although_a_checkpoint_has_passed_the_fork(make_cluster):
    """Without an archive, the WAL back to the last common checkpoint is then gone, and pg_rewind fails."""
    cluster, old = shaped(make_cluster)
    configure(cluster, "-p", "wal_keep_size=16MB")
    old.sql("checkpoint; create table t as select 1 as n; select pg_switch_wal()")
    old.sql("insert into t values (2)")
    cluster.wait_caught_up()
    hold_back(cluster, old, 32)
    old.sql("checkpoint")
    old.lose_power()
    new = cluster.wait_primary(other_than=old)
    cluster.limit_links(None)
    old.boot_again()
    assert cluster.settle(limit=180) is new
    assert "the WAL that pg_rewind needs has been removed" in old.whole_log()
    assert old.value("select sum(n) from t") == 3


def test_reinit_keeps_the_last_copy_of_a_commit_when_the_primary_is_lost(make_cluster):
    cluster, old = shaped(make_cluster)
    behind, ahead = cluster.standbys()
    old.sql("create table t (n int)")
    cluster.wait_caught_up()
    freeze(lambda: [old.value("select pid from pg_stat_replication where application_name = %s", behind.name)])
    old.sql("insert into t values (1)")
    with terminal(ahead, "reinit", ahead.name, "--wait", "--force") as command:
        says(ahead, f"waiting for {behind} to get this member's commits")
        old.lose_power()
        assert command.wait(120) == 1
    assert cluster.wait_primary(other_than=old).value("select count(*) from t") == 1
