"""Which standby is the synchronous one."""

import pytest

from lab.processes import wait_for
from reference import Scoped, replicates, within


@pytest.fixture(scope="module")
def batman(place):
    return Scoped(place, dcs={"ttl": 20, "synchronous_mode": True})


def test_8_1_priority_of_zero(batman):
    n0 = batman.join("postgres-0")
    wait_for(n0.writable, "n0 to be primary")
    n1 = batman.join("postgres-1", tags={"sync_priority": "0"})
    within(20, lambda: batman.sync("leader") == n0.name, "sync names n0")
    replicates(n0, n1, 20, "t8_1")
    assert batman.sync() is None


def test_8_2_the_greatest(batman):
    n0, _ = batman.nodes
    for number in (2, 3):
        node = batman.join(f"postgres-{number}", tags={"sync_priority": str(number - 1)})
        replicates(n0, node, 20, f"t8_2_{number}")
    batman.change({"synchronous_node_count": 1}, n0)
    within(10, lambda: batman.sync() == "postgres-3", "n3 is the standby")


def conflict(cluster, node, nosync, priority):
    node.set(tags={"nosync": nosync})
    words = f"Conflicting configuration between nosync: {nosync} and sync_priority: {priority}. Defaulting to nosync: {nosync}"
    within(5, lambda: node.says("WARNING", words), f"{node} tells the conflict")
    tags = {"nosync": nosync, "sync_priority": priority}
    within(10, lambda: cluster.member(node)["tags"] == tags, "its tags are as written")


def test_8_3_nosync_wins(batman):
    n3 = batman.nodes[3]
    conflict(batman, n3, True, "2")
    within(10, lambda: batman.sync() == "postgres-2", "n2 is the standby")


def test_8_4_so_does_its_contrary(batman):
    _, n1, n2, _ = batman.nodes
    conflict(batman, n1, False, "0")
    assert n2.stop() == 0
    within(3, lambda: batman.sync() == "postgres-1", "n1 is the standby")
