"""Too few nodes, power cuts, rejoining."""

import itertools
import shutil

import pytest

from lab.features.blows import power_cut
from lab.processes import wait_for


def test_one_of_two_lost_back_in_time(shared):
    """With one node away the majority still stands; it goes through with the second one missing only
    until the first is back."""
    first, second = shared.standbys()
    with shared.writers() as writers:
        first.kill_all()
        writers.wait_writes(20)
        second.kill_all()
        first.start()
        wait_for(lambda: shared.primary() is not None, "a primary with two nodes")
        writers.wait_writes(20)
        second.start()
        shared.wait_healthy()
    shared.verify(writers)


@pytest.mark.parametrize("order", list(itertools.permutations([0, 1, 2])), ids=lambda o: "".join(map(str, o)))
def test_power_cut_of_all(durable, order):
    """Everything dies at once under load, and comes back one by one in every order."""
    epoch = durable.wait_primary().epoch()
    # The order is by role, so that the six runs differ whoever leads.
    nodes = [durable.wait_primary()] + durable.standbys()
    with durable.writers() as writers:
        writers.wait_writes(50)
        power_cut(nodes)
        for number in order:
            nodes[number].start()
            wait_for(lambda: nodes[number].status("/patroni") == 200, f"the API of {nodes[number]}")
        durable.wait_healthy()
        writers.wait_writes(20)
    durable.verify(writers)
    assert durable.wait_primary().epoch() > epoch


@pytest.mark.parametrize("dead", range(3), ids=["primary", "standby", "other standby"])
def test_cold_start_without_one(durable, dead):
    """All are off, one for good: a node alone says whom it waits for; two have all that was acknowledged."""
    nodes = [durable.wait_primary()] + durable.standbys()
    with durable.writers() as writers:
        writers.wait_writes(50)
        power_cut(nodes)
        gone = nodes.pop(dead)
        first, second = nodes if dead % 2 else reversed(nodes)
        first.start()
        wait_for(lambda: f"waiting for a majority of the voters; {second.peer_address}" in first.log()
                 or f"; {gone.peer_address}" in first.log(), f"{first} to say whom it waits for")
        assert first.status("/primary") != 200
        second.start()
        wait_for(durable.primary, "a primary of two nodes")
        writers.wait_writes(20)
        gone.start()
        durable.wait_healthy()
    durable.verify(writers)


def test_raft_directories_made_anew(make_cluster):
    """What docs/runbooks/recovery.md says of a lost Raft directory: the group is formed anew around the data."""
    cluster = make_cluster()
    cluster.start()
    leader = cluster.wait_healthy()
    leader.sql("create table kept (id int)")
    leader.sql("insert into kept values (1)")
    cluster.wait_caught_up()
    system_id = leader.system_id()
    for node in cluster.standbys():
        assert node.stop() == 0
    assert leader.stop() == 0
    for node in cluster.nodes:
        shutil.rmtree(node.raft)
        node.extra = {"raft": {"initial_primary": leader.name}}
        node.write_config()
        node.start()
    assert cluster.wait_healthy() is leader
    assert leader.system_id() == system_id
    assert leader.value("select count(*) from kept") == 1
