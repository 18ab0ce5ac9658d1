"""Nodes that join, are wiped, are removed, do not vote, or have no PostgreSQL."""

import os
import shutil
import time

import pytest

from lab.plain_postgres import PlainPostgres
from lab.processes import wait_for


def raft_id(cluster, node):
    members = cluster.wait_primary().rest("/state")[1]
    return members[f"members/{node.name}"]["node_id"]


def time_used(node):
    """Seconds of processor time of the agent."""
    with open(f"/proc/{node.process.pid}/schedstat", encoding="ascii") as file:
        return int(file.read().split()[0]) / 1e9


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster().start()
    cluster.wait_healthy()
    return cluster


@pytest.mark.parametrize("data", [False, True], ids=["raft", "raft and data"])
@pytest.mark.parametrize("whose", ["standby", "primary"])
def test_wiped_node_comes_back_by_itself(cluster, whose, data):
    leader = cluster.wait_primary()
    node = leader if whose == "primary" else cluster.standbys()[0]
    before = raft_id(cluster, node)
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        node.kill_all()
        shutil.rmtree(node.raft)
        if data:
            shutil.rmtree(node.data)
        if whose == "primary":
            cluster.wait_primary(other_than=node)
        node.start()
        cluster.wait_healthy()
        writers.wait_writes(20, what="writes after the return")
    assert raft_id(cluster, node) != before
    cluster.verify(writers, lost_is_allowed=whose == "primary")


def test_a_joining_node_finds_its_slot(make_cluster):
    """With Patroni's default timings, the next look at the slots would come after the clone."""
    cluster = make_cluster(size=1, ttl=30, dcs={"loop_wait": 10})
    leader = cluster.start().wait_healthy()
    for name in ("n2", "n3"):
        cluster.add_node(name).start()
        cluster.wait_healthy()
    with open(os.path.join(leader.directory, "pglog", "postgresql.log"), encoding="utf-8") as log:
        assert not [line for line in log if " ERROR: " in line]


def test_removed_node_stays_out(cluster):
    leader = cluster.wait_primary()
    node = cluster.standbys()[0]
    before = raft_id(cluster, node)
    refused = cluster.cli("remove", leader.name, "--force", node=leader, check=False)
    assert refused.returncode == 1 and "switch over first" in refused.stdout
    refused = cluster.cli("remove", cluster.scope, "--force", node=leader, check=False)
    assert refused.returncode == 1 and "to dissolve it" in refused.stderr
    assert cluster.cli("remove", node.name, "--force", node=leader).returncode == 0
    others = [n for n in cluster.nodes if n is not node]
    assert set(cluster.members(leader)) == {n.name for n in others}
    assert sorted(leader.rest("/cluster")[1]["voters"]) == sorted(n.name for n in others)
    assert [gone["name"] for gone in leader.rest("/state")[1]["removed"]] == [node.name]

    wait_for(lambda: node.status("/replica") == 503, "load balancers to leave it alone, though its PostgreSQL runs")
    node.kill_all()
    node.start()
    wait_for(lambda: "was removed from the cluster" in node.log(), "the reason")
    assert node.status("/replica") != 200 and node.status("/primary") != 200
    assert set(cluster.members(leader)) == {n.name for n in others}
    refused = cluster.cli("join", node=node, check=False)
    assert refused.returncode == 1 and "was removed from the cluster" in refused.stderr

    # An operator takes it in again.
    node.kill_all()
    shutil.rmtree(node.raft)
    node.start()
    cluster.wait_healthy()
    assert raft_id(cluster, node) != before
    voters = lambda: leader.rest("/cluster")[1]["voters"]
    wait_for(lambda: len(voters()) == 3, "its vote")
    assert "voters: " in cluster.cli("list").stdout


def test_change_that_would_leave_no_majority_waits(cluster):
    """One of three is dead and another one is removed: its vote counts until the dead one is back."""
    leader = cluster.wait_primary()
    dead, leaving = sorted(cluster.standbys(), key=lambda node: node.metric("raft_leader"))  # the leaver says why it waits
    dead.kill_all()
    asked = cluster.cli("remove", leaving.name, "--force", node=leader, check=False)
    assert asked.returncode == 1 and "keep pgquorum running there" in asked.stdout, asked.stdout
    wait_for(lambda: "of the 2 voters afterwards 1 can be reached" in str(leader.rest("/cluster")[1].get("membership")), "the reason")
    assert len(leader.rest("/cluster")[1]["voters"]) == 3
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20, what="writes while the change waits")
        dead.start()
        wait_for(lambda: leader.rest("/cluster")[1]["voters"] == sorted([leader.name, dead.name]), "the change")
        writers.wait_writes(20, what="writes after the change")
    assert cluster.wait_primary() is leader


def test_a_witness_knows_how_far_the_primary_was(make_cluster):
    """maximum_lag_on_failover counts from the last position that any member has heard of the primary, also for one that was
    away: the replicated state follows only now and then."""
    cluster = make_cluster()
    witness = cluster.nodes[1]
    witness.verb = "witness"
    cluster.start()
    databases = [node for node in cluster.nodes if node is not witness]
    leader = cluster.wait_healthy(databases)
    standby = databases[databases[0] is leader]
    leader.sql("create table t (x text)")
    standby.kill_all()
    leader.sql("insert into t select repeat('x', 1000) from generate_series(1, 8000)")  # 8 MB; the limit is 1
    written = leader.value("select (pg_current_wal_lsn() - '0/0')::bigint")
    heard = lambda: witness.rest(f"/state?key=members/{leader.name}")[1]["xlog_location"]
    wait_for(lambda: heard() >= written, "the witness to hear of it")
    leader.kill_all()
    standby.start()
    wait_for(lambda: "more than maximum_lag_on_failover" in standby.log() or standby.status("/primary") == 200, "a decision")
    assert standby.status("/primary") != 200
    leader.start()
    assert cluster.wait_healthy(databases) is leader
    assert leader.value("select count(*) from t") == 8000


def test_memory_of_a_witness(make_cluster):
    cluster = make_cluster()
    witness = cluster.nodes[2]
    witness.verb = "witness"
    cluster.start()
    wait_for(lambda: cluster.members(cluster.nodes[0])["n3"]["state"] == "running", "the witness")
    kilobytes = 0
    for pid in witness.pids():
        with open(f"/proc/{pid}/smaps_rollup", encoding="ascii") as file:
            kilobytes += sum(int(line.split()[1]) for line in file if line.startswith("Pss:"))
    print(f"the witness takes {kilobytes} kB")
    assert 0 < kilobytes <= 8 * 1024


def test_foreign_data_gets_no_place(cluster):
    """Somebody else's data: refused before it is a member, so no slot is made for it; moved away, it joins."""
    leader = cluster.wait_primary()
    fourth = cluster.add_node("n4")
    plain = PlainPostgres(fourth.directory, fourth.pg_port)
    plain.create()
    fourth.start()
    wait_for(lambda: "of another PostgreSQL cluster" in fourth.log(), "the refusal")
    assert "n4" not in cluster.members(leader)
    assert not leader.sql("select 1 from pg_replication_slots where slot_name = 'n4'")
    shutil.rmtree(fourth.data)
    cluster.wait_healthy()


def test_name_is_not_taken_over(cluster):
    """While a member is down, another machine that was given its name by mistake stays out."""
    leader = cluster.wait_primary()
    node = cluster.standbys()[0]
    node.kill_all()
    before = raft_id(cluster, node)
    impostor = cluster.add_node("other", name=node.name)
    impostor.start()
    wait_for(lambda: f"{node.name} is a member at {node.peer_address}" in impostor.log(), "the refusal")
    cluster.drop_node(impostor)
    node.start()
    cluster.wait_healthy()
    assert raft_id(cluster, node) == before and cluster.wait_primary() is leader


def copy_raft(cluster, source, target):
    """As an image of a whole disk has it; the socket of the guard is none of it."""
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("*.sock", "lock"), dirs_exist_ok=True)
    for root, _, names in os.walk(target):
        for path in (root, *(os.path.join(root, name) for name in names)):
            cluster.give(path)


def test_copies_of_a_disk(cluster):
    """One identity twice: beside the running original, and put back when the original has gone on."""
    leader = cluster.wait_primary()
    node = cluster.standbys()[0]
    assert node.stop() == 0
    copy = cluster.add_node("copy", name=node.name)
    copy_raft(cluster, node.raft, copy.raft)
    node.start()
    cluster.wait_healthy([n for n in cluster.nodes if n is not copy])
    before = raft_id(cluster, node)

    copy.start()
    wait_for(lambda: copy.log().count("refuses the connection") >= 2 and "this node is a copy" in copy.log(), "both refusals")
    assert copy.status("/replica") == 503 and copy.status("/primary") == 503
    cluster.drop_node(copy)
    cluster.wait_healthy()
    assert raft_id(cluster, node) == before and cluster.wait_primary() is leader

    # The machine is put back to the image: it has forgotten what it voted for since.
    node.kill_all()
    shutil.rmtree(node.raft)
    copy_raft(cluster, copy.raft, node.raft)
    node.start()
    wait_for(lambda: "another copy of its Raft directory was started" in node.log(), "the refusal")
    assert node.status("/replica") != 200 and node.status("/primary") != 200
    node.kill_all()
    node.extra = {"raft": {"partner_addrs": ["127.0.0.1:1"]}}  # as if the others had moved meanwhile
    node.write_config()
    done = cluster.cli("-d", f"127.0.0.1:{leader.rest_port}", "raft", "reseed", node=node)
    assert "Moved to" in done.stdout
    assert "partner_addrs no longer names any member" in done.stdout and leader.peer_address in done.stdout
    node.extra = {}
    node.write_config()
    node.start()
    cluster.wait_healthy()
    assert raft_id(cluster, node) != before and cluster.wait_primary() is leader


@pytest.fixture
def grown(make_cluster):
    """Three voters; the file of the first names nobody."""
    cluster = make_cluster(size=1).start()
    cluster.wait_healthy()
    for name in ("n2", "n3"):
        cluster.add_node(name).start()
        cluster.wait_healthy()
    wait_for(lambda: "".join(n.log() for n in cluster.nodes).count("a vote") >= 2, "their votes")
    return cluster


@pytest.mark.parametrize("data", [False, True], ids=["raft", "raft and data"])
def test_wiped_founder_of_a_cluster_that_grew(grown, data):
    """A list of one is complete at once: it must not found a second cluster, with a second primary."""
    cluster, founder = grown, grown.nodes[0]
    system_id = founder.system_id()
    founder.kill_all()
    shutil.rmtree(founder.raft)
    if data:
        shutil.rmtree(founder.data)
    cluster.wait_primary(other_than=founder)
    founder.start()
    leader = cluster.wait_healthy()
    assert leader is not founder and founder.system_id() == system_id


def test_wiped_founder_rests_while_nobody_can_take_it_in(grown):
    founder, _, third = grown.nodes
    founder.kill_all()
    third.kill_all()
    shutil.rmtree(founder.raft)
    founder.start()
    wait_for(lambda: "requesting to join the cluster" in founder.log(), "the call of the one that is left")
    begun, used = time.monotonic(), time_used(founder)
    wait_for(lambda: time.monotonic() > begun + 5, "the end of the time in which it would found a cluster")
    assert time_used(founder) - used < 1, "it waits for events, not for a time that has passed"
    third.start()
    grown.wait_healthy()


def test_wiped_founder_that_nobody_can_call(grown):
    """Its file names nobody, and the others cannot be reached: the data directory remembers them."""
    founder, others = grown.nodes[0], grown.nodes[1:]
    path = os.path.join(founder.data, "pgsql_tmp.pgquorum-members")

    def remembers():
        with open(path, encoding="utf-8") as file:
            text = file.read()
        return all(node.peer_address in text for node in others)

    wait_for(lambda: os.path.exists(path) and remembers(), "the members in its data directory")
    for node in grown.nodes:
        node.kill_all()
    shutil.rmtree(founder.raft)
    founder.start()
    wait_for(lambda: "instead of bootstrapping" in founder.log(), "the reason")
    begun = time.monotonic()
    wait_for(lambda: time.monotonic() > begun + 10, "the end of the time in which it would found a cluster")
    assert founder.status("/primary") == 503
    for node in others:
        node.start()
    grown.wait_healthy()  # it may lead again, if it has the most WAL
    assert "joined the cluster as node id" in founder.log() and "forming the cluster" not in founder.log()
