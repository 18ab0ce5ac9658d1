"""The majority is gone for good: one survivor goes on, and what comes back does no harm."""

import json
import os
import re
import shutil
import time

from lab import processes
from lab.processes import wait_for

SLOW_IDENTITY_WRITE = """
#include <stdio.h>
#include <string.h>
#include <unistd.h>
int renameat(int from_directory, const char *from, int to_directory, const char *to)
{
    if (strcmp(to, "identity") == 0)
        sleep(4);
    return renameat2(from_directory, from, to_directory, to, 0);
}
"""


def lose_majority(cluster):
    """Two of three nodes lose power; the last one is stopped in order. Returns (survivor, lost)."""
    survivor = cluster.standbys()[0]
    lost = [node for node in cluster.nodes if node is not survivor]
    for node in lost:
        node.kill_all()
    wait_for(lambda: "waiting for a majority" in survivor.log() or survivor.status("/primary") == 503, "its isolation")
    return survivor, lost


def test_refusal_of_the_lost_outlasts_a_crash(make_cluster):
    cluster = make_cluster().start()
    cluster.wait_healthy()
    survivor, lost = lose_majority(cluster)
    assert survivor.stop() == 0
    cluster.cli("recover", *lost_options(lost), node=survivor)
    survivor.start()
    assert cluster.wait_primary() is survivor

    # The lost majority comes back together: it is refused, and does not open beside the survivor.
    # Their disks are slow, and what they report must still hold after a crash.
    slow_disk = processes.preload(cluster.directory, "slow_identity", SLOW_IDENTITY_WRITE)
    for node in lost:
        node.environ = slow_disk
        node.start()
    for node in lost:
        wait_for(lambda: "was recovered without this node" in node.log(), f"{node} to hear of it")
        assert node.status("/primary") == 503
        wait_for(lambda: "raft reseed" in node.rest("/patroni")[1]["pgquorum"]["reason"], "the reason")
    assert cluster.primaries() == [survivor]
    assert all("promot" not in line for node in lost for line in node.log().splitlines() if "INFO" in line)

    # Nor do they go on when they are started again while nobody can tell them.
    for node in cluster.nodes:
        node.kill_all()
    for node in lost:
        node.environ = {}
        node.start()
    for node in lost:
        wait_for(lambda: "raft reseed" in node.rest("/patroni")[1]["pgquorum"]["reason"], "the reason")
    begun = time.monotonic()
    wait_for(lambda: time.monotonic() > begun + 10, "the time in which they would have elected a leader")
    assert not cluster.primaries()
    survivor.start()
    assert cluster.wait_primary() is survivor


def test_majority_with_emptied_raft_directories(make_cluster):
    """Two machines were set up anew and started: they answer, and have no vote that counts."""
    cluster = make_cluster().start()
    cluster.wait_healthy()
    survivor, lost = lose_majority(cluster)
    for node in lost:
        shutil.rmtree(node.raft)
        node.start()
        wait_for(lambda: node.rest("/cluster")[0] == 200, f"{node} to answer")
    assert all(node.name in cluster.cli("list", node=survivor).stdout for node in cluster.nodes)
    assert survivor.stop() == 0
    refused = cluster.cli("recover", *lost_options(lost), node=survivor, check=False)
    assert refused.returncode == 1 and "its Raft directory is new" in refused.stderr, refused.stderr
    for node in lost:
        assert node.stop() == 0
    cluster.cli("recover", *lost_options(lost), node=survivor)
    cluster.nodes = [survivor]
    survivor.start()
    assert cluster.wait_primary() is survivor


def test_backup_restores_a_cluster_whose_raft_directories_are_all_lost(make_cluster):
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    cluster.patch({"maximum_lag_on_failover": 4711})
    leader.sql("create table kept as select 1 as id")
    epoch, system_id = leader.epoch(), leader.system_id()
    cluster.wait_caught_up()
    path = os.path.join(leader.directory, "backup")

    seen = cluster.cli("raft", "inspect", node=leader).stdout  # while the agent runs
    assert f"node {leader.name} of cluster demo" in seen
    assert re.search(rf"grant(_primary)? epoch {epoch} to {leader.name}", seen), seen
    assert "maximum_lag_on_failover" not in seen, "the configuration may hold secrets"
    online = cluster.cli("-d", f"127.0.0.1:{leader.rest_port}", "raft", "inspect", node=leader).stdout
    assert json.loads(online)["name"] == leader.name
    cluster.cli("raft", "backup", path, node=leader)
    assert os.stat(path).st_mode & 0o777 == 0o600
    again = cluster.cli("raft", "backup", path, node=leader, check=False)
    assert again.returncode == 1 and "is there already" in again.stderr
    refused = cluster.cli("raft", "restore", path, node=leader, check=False)
    assert refused.returncode == 1 and "stop it first" in refused.stderr

    for node in cluster.nodes:
        node.kill_all()
    refused = cluster.cli("raft", "restore", path, node=leader, check=False)
    assert refused.returncode == 1 and "is in use" in refused.stderr
    for node in cluster.nodes:
        shutil.rmtree(node.raft)
    done = cluster.cli("raft", "restore", path, node=leader, input="restore demo\n")
    assert "Done" in done.stdout
    leader.start()
    wait_open(leader)
    for node in cluster.nodes:
        if node is not leader:
            node.start()
    assert cluster.wait_healthy() is leader
    assert leader.epoch() > epoch and leader.system_id() == system_id
    assert leader.rest("/config")[1]["maximum_lag_on_failover"] == 4711
    assert all(node.value("select id from kept") == 1 for node in cluster.nodes)

    # The restored snapshot knows one member; the two that came later count as well while no majority is there.
    wait_for(lambda: len(leader.rest("/cluster")[1]["voters"]) == 3, "their votes")
    for node in cluster.nodes:
        node.kill_all()
    leader.start()
    wait_for(lambda: leader.rest("/explain")[0] == 200, f"{leader} to answer")
    explained = leader.rest("/explain")[1]
    assert explained["voters"] == {"all": 3, "reachable": 1, "needed": 2}, explained
    assert "reaches 1 of 3 voters" in explained["summary"], explained
    assert len(leader.rest("/cluster")[1]["voters"]) == 3
    assert leader.status("/primary") == 503


def wait_open(node):
    """Its lease runs, and the promotion is over."""
    wait_for(lambda: node.status("/primary") == 200 and not node.value("select pg_is_in_recovery()"), f"{node} to open")


def lost_options(nodes):
    return [word for node in nodes for word in ("--lost", node.name)]


def test_majority_that_was_only_frozen_wakes_up(make_cluster):
    """The operator was wrong: the lost primary is alive, and wakes beside the new one."""
    cluster = make_cluster().start()
    former = cluster.wait_healthy()
    survivor = cluster.standbys()[0]
    lost = [node for node in cluster.nodes if node is not survivor]
    former.sql("create table t (id int)")
    cluster.wait_caught_up()
    frozen = [pid for node in lost for pid in node.freeze_all()]
    try:
        wait_for(lambda: "waiting for a majority" in survivor.log() or survivor.status("/primary") == 503, "its isolation")
        assert survivor.stop() == 0
        cluster.cli("recover", *lost_options(lost), node=survivor)
        survivor.start()
        wait_open(survivor)
        survivor.sql("insert into t values (1)")
    finally:
        processes.thaw(frozen)
    for node in lost:
        wait_for(lambda: "was recovered without this node" in node.log(), f"{node} to hear of it")
    wait_for(lambda: former.status("/primary") == 503, "the end of the former primary")
    assert cluster.primaries() == [survivor]
    assert survivor.value("select count(*) from t") == 1


def write_and_lose(cluster, lost, left):
    """The last that the primary has written is on `left` alone, who has no majority any more."""
    cluster.wait_primary().sql("create table t as select generate_series(1, 10000) as id")
    cluster.wait_caught_up()
    for node in lost:
        node.kill_all()
    wait_for(lambda: left.rest("/cluster")[1]["quorum"] is False, "the end of the majority")


def test_survivor_with_newer_data_is_named(make_cluster):
    cluster = make_cluster(size=4).start()
    primary = cluster.wait_healthy()
    wait_for(lambda: len(primary.rest("/cluster")[1]["voters"]) == 4, "four voters")
    behind, ahead, other = cluster.standbys()
    assert behind.stop() == 0
    lost = [primary, other]
    write_and_lose(cluster, lost, ahead)
    refused = cluster.cli("recover", *lost_options(lost), node=behind, check=False)
    assert refused.returncode == 1 and f"{ahead.name} has newer data" in refused.stderr, refused.stderr
    # Started again, it opens no PostgreSQL without a majority, and knows from the files how far its data goes.
    assert ahead.stop() == 0
    ahead.start()
    wait_for(lambda: "data" in ahead.rest("/patroni")[1]["pgquorum"], "what it has")
    refused = cluster.cli("recover", *lost_options(lost), node=behind, check=False)
    assert refused.returncode == 1 and f"{ahead.name} has newer data" in refused.stderr, refused.stdout + refused.stderr
    behind.start()
    wait_for(lambda: behind.status("/liveness") is not None, "the API of the other survivor")
    assert ahead.stop() == 0
    cluster.cli("recover", *lost_options(lost), node=ahead)
    ahead.start()
    wait_open(ahead)
    wait_for(lambda: "was recovered without this node" in behind.log(), "the other survivor to hear of it")
    assert behind.stop() == 0
    cluster.cli("raft", "reseed", node=behind)
    behind.start()
    cluster.wait_healthy([ahead, behind])
    assert behind.value("select count(*) from t") == 10000


def test_member_that_joined_meanwhile_is_asked(make_cluster):
    """The survivor's log ends before it joined."""
    cluster = make_cluster().start()
    primary = cluster.wait_healthy()
    behind, other = cluster.standbys()
    assert behind.stop() == 0
    joined = cluster.add_node("n4")
    joined.start()
    wait_for(lambda: len(primary.rest("/cluster")[1]["voters"]) == 4, "four voters")
    lost = [primary, other]
    write_and_lose(cluster, lost, joined)
    where = ("-d", f"127.0.0.1:{joined.rest_port}")
    refused = cluster.cli(*where, "recover", *lost_options(lost), node=behind, check=False)
    assert refused.returncode == 1 and f"{joined.name} has newer data" in refused.stderr, refused.stdout + refused.stderr


def test_primary_survives_its_synchronous_standbys(make_cluster):
    cluster = make_cluster(dcs={"synchronous_mode": "quorum"}).start()
    primary = cluster.wait_healthy()
    wait_for(lambda: primary.value("show synchronous_standby_names") != "", "synchronous replication")
    primary.sql("create table t as select 1 as id")
    lost = [node for node in cluster.nodes if node is not primary]
    for node in lost:
        node.kill_all()
    wait_for(lambda: primary.status("/primary") == 503, "the end of its lease")
    assert primary.stop() == 0
    cluster.cli("recover", *lost_options(lost), node=primary)
    primary.start()
    wait_open(primary)
    primary.sql("insert into t values (2)")  # waits for nobody
    assert primary.value("select count(*) from t") == 2


def test_no_recovery_beside_a_cluster_formed_again_on_the_same_data(shared):
    stale = shared.standbys()[0]
    for node in (*shared.standbys(), shared.wait_primary()):
        assert node.stop() == 0
    for node in shared.nodes:
        os.rename(node.raft, f"{node.raft}.old")
    shared.start().wait_healthy()
    assert stale.stop() == 0
    shared.wait_primary()
    shutil.rmtree(stale.raft)
    os.rename(f"{stale.raft}.old", stale.raft)
    refused = shared.cli("recover", node=stale, check=False, input="")
    assert refused.returncode == 1 and "majority" in refused.stderr, refused
    assert "Another cluster" not in refused.stdout
