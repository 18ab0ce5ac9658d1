"""WAL that does not arrive although the agents talk to each other, and a clock that steps back."""

import contextlib
import functools
import glob
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lab import isolation, processes
from lab.backends.vip import CabledHost, VipCluster, command
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.replicas import follows, tag
from lab.features.synchronous import names, wait_standbys
from lab.host import init_cluster
from lab.processes import wait_for
from lab.story import with_long_lease


@contextlib.contextmanager
def frozen(find):
    pids = processes.freeze(find)
    try:
        yield
    finally:
        processes.thaw(pids)


def receivers(*nodes):
    return lambda: [pid for node in nodes for pid in node.backends("walreceiver")]


def write(leader):
    with contextlib.closing(leader.connect()) as connection:
        connection.cursor().execute("create table if not exists written (); insert into written default values")


def test_commits_wait_for_the_last_standbys(cluster):
    leader = with_long_lease(cluster).settle()
    first, second = cluster.standbys()
    with ThreadPoolExecutor() as pool, frozen(receivers(first)):
        with frozen(receivers(second)):
            commit = pool.submit(write, leader)
            seen_everywhere(second, "commits_wait", "wrong", words=f"commits wait for {first}, {second}")
            seen_everywhere(first, "wal_stalled", "wrong", second)
            assert not commit.done()
        commit.result()
        wait_for(lambda: names(leader) == f"ANY 1 ({second})", "the stalled standby to leave the set")
        gone_everywhere(second, "commits_wait")
    gone_everywhere(second, "wal_stalled")
    wait_standbys(cluster, 2, quorum=1)


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_the_agents_talk_while_large_packets_vanish(make_cluster):
    """A member's status is larger than a packet. A link drops what exceeds its MTU, and sends no ICMP message."""
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), host_type=CabledHost)
    leader, standby = cluster.primary(), cluster.standbys()[0]
    epoch = leader.epoch()
    with ThreadPoolExecutor() as pool, contextlib.closing(leader.connect()) as session:
        leader.machine.ip("link", "set", "eth0", "gso_max_segs", "1")
        command("ip", "link", "set", leader.machine.port, "mtu", "1300")
        try:
            commit = pool.submit(session.cursor().execute, "create table t as select generate_series(1, 1000)")
            seen_everywhere(standby, "commits_wait", "wrong", words="commits wait for")
            seen_everywhere(standby, "wal_stalled", "wrong", standby, words="WAL")
        finally:
            command("ip", "link", "set", leader.machine.port, "mtu", "1500")
        commit.result()
    assert cluster.settle() is leader and leader.epoch() == epoch


def test_a_cascading_standby_stalls(cluster):
    leader = with_long_lease(cluster).settle()
    upstream, node = cluster.standbys()
    tag(node, replicatefrom=upstream.name)
    follows(node, upstream)
    wait_for(lambda: leader.status("/may-stop") == 200, "a cluster at rest")
    with frozen(receivers(node)):
        write(leader)
        seen_everywhere(leader, "wal_stalled", "wrong", node, words=f"that {upstream} sends")
        assert "confirms none of the WAL" in str(leader.rest("/may-stop"))
    gone_everywhere(leader, "wal_stalled")


def set_clock(node, offset):
    Path(node.directory, "clock.new").write_text(offset + "\n", encoding="ascii")
    Path(node.directory, "clock.new").rename(Path(node.directory, "clock"))


@pytest.mark.postgresql("faked_wal_writer")
def test_a_lost_standby_is_replaced_after_the_clock_has_stepped_back(cluster):
    """No timer makes the other standby answer, so only the agent can end the wait."""
    configure(cluster, "-s", "synchronous_mode=on", "-p", "wal_receiver_status_interval=1h",
              "-p", "wal_sender_timeout=0", "-p", "wal_receiver_timeout=0", "-p", "autovacuum=off")
    leader, (library,) = cluster.standbys()[0], glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    leader.stop()
    set_clock(leader, "+0")
    leader.environ = {"LD_PRELOAD": library, "FAKETIME_TIMESTAMP_FILE": f"{leader.directory}/clock",
                      "FAKETIME_NO_CACHE": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}
    leader.start()
    cluster.settle()
    cluster.cli("failover", "--candidate", leader.name, "--force")
    assert cluster.settle() is leader
    (standby,) = wait_standbys(cluster, 1)
    leader.sql("select txid_current()")  # the WAL writer notes the time of its flush
    wait_for(lambda: leader.value("select pg_current_wal_flush_lsn() = pg_current_wal_insert_lsn()"), "the WAL writer")
    set_clock(leader, "-1h")
    answered = ("select 1 from pg_stat_replication, pg_stat_activity "
                "where flush_lsn = pg_current_wal_flush_lsn() and wait_event = 'SyncRep'")
    with ThreadPoolExecutor() as pool, frozen(receivers(standby)):
        commit = pool.submit(write, leader)
        try:
            wait_for(lambda: leader.sql(answered), "the other standby to have the waiting commit")
            with frozen(standby.agent_pids):
                wait_for(commit.done, "the commit", 10)
        finally:
            set_clock(leader, "+0")
    commit.result()


def test_a_standby_cluster_that_follows_nothing(make_cluster):
    source, cluster = init_cluster(make_cluster, size=1), init_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    cluster.cli("demote-cluster", "--host", "127.0.0.1", "--port", source.nodes[0].pg_port, "--force",
                "--accept-data-loss")
    seen_everywhere(node, "source_lost", "wrong", node, words="certificate")


def test_an_idle_source_is_not_lost(make_cluster):
    """But one that sends nothing is, although the receiver is connected."""
    source = make_cluster(size=1, ttl=30).start()
    primary = source.wait_primary()
    cluster = make_cluster(size=1, ttl=30, scope="copy", dcs={
        "standby_cluster": {"host": "127.0.0.1", "port": primary.pg_port},
        "postgresql": {"parameters": {"wal_receiver_timeout": "12s"}}}).start()
    (node,) = cluster.nodes
    wait_for(lambda: node.sql("select 1 from pg_stat_wal_receiver where status = 'streaming'"), "the stream")
    wait_for(lambda: "source_lost" not in str(in_api(node)), "the agent to see the stream")
    messages = set()

    def heard_thrice():
        assert "source_lost" not in str(in_api(node))
        messages.add(node.value("select last_msg_receipt_time from pg_stat_wal_receiver"))
        return len(messages) > 3

    wait_for(heard_thrice, "three messages")
    with frozen(receivers(node)):
        seen_everywhere(node, "source_lost", "wrong", node, words="no message arrives")
    gone_everywhere(node, "source_lost")
