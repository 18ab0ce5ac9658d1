"""Failsafe mode (include/pgquorum/raft/lease.h): witnesses alone vote, and the primary goes on without them as long as every other
database node promises not to take its place."""

import shutil

import pytest

from lab.processes import wait_for


@pytest.fixture
def databases(make_cluster):
    """(cluster of three databases without a vote, its three witnesses), healthy, the failsafe record written."""
    cluster = make_cluster(names=["w1", "w2", "w3"], dcs={"failsafe_mode": True})
    witnesses, cluster.nodes = cluster.nodes, []
    try:
        for witness in witnesses:
            witness.verb = "witness"
            witness.start()
        for name in ("n1", "n2", "n3"):
            cluster.add_node(name, raft={"voter": False}).start()
        cluster.wait_healthy()
        wait_for(lambda: all(set(n.rest("/failsafe")[1]) == {"n1", "n2", "n3"} for n in cluster.nodes), "the record")
        yield cluster, witnesses
    finally:
        cluster.nodes += witnesses


def lose(witnesses):
    for witness in witnesses:
        witness.kill_all()


def test_one_that_does_not_promise_stops_the_primary(databases):
    """It could be with the voters, and be the next primary."""
    cluster, witnesses = databases
    leader = cluster.primary()
    silent = cluster.standbys()[0]
    with cluster.writers() as writers:
        writers.wait_writes(20)
        silent.kill_agent()
        lose(witnesses)
        wait_for(lambda: leader.status("/primary") == 503, "the lease ends")
        wait_for(lambda: leader.value("select pg_is_in_recovery()"), "it serves reads only")
        silent.start()
        for witness in witnesses:
            witness.start()
        cluster.wait_healthy()
        writers.wait_writes(20)
    cluster.verify(writers, lost_is_allowed=True)  # asynchronous


def test_primary_loses_its_raft_directory_and_no_other_is_left(databases):
    """It is another node then, which the record does not name: it leads again on the operator's word."""
    cluster, witnesses = databases
    leader = cluster.primary()
    others = cluster.standbys()
    lose(others + [leader])
    shutil.rmtree(leader.raft)
    leader.start()
    advice = f"failover --candidate {leader.name} --unfenced {leader.name}"
    wait_for(lambda: advice in leader.log(), "it is taken in, and says what to do")
    assert leader.status("/primary") == 503
    cluster.cli(*advice.split(), "--force", node=leader)
    wait_for(lambda: leader.status("/primary") == 200, "it leads")
    for node in others:
        node.start()
    assert cluster.wait_healthy() is leader


def test_last_voter_stays(databases):
    cluster, witnesses = databases
    leader = cluster.primary()
    for witness in witnesses[:2]:
        cluster.cli("remove", witness.name, "--force", node=leader)
    status, text = leader.rest(f"/members/{witnesses[2].name}", "DELETE")
    assert status == 409 and "the last voter" in text
