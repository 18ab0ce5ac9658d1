"""A few of the deaths that kill_points.py walks through: in the middle of joining, replacing and removing a member."""

import re

import pytest

from kill_points import Walk
from lab.processes import wait_for


@pytest.mark.parametrize("databases", [False, True], ids=["witnesses", "databases"])
def test_membership_changes_survive_kills(databases):
    walk = Walk(databases)
    try:
        walk.start()
        with walk.cluster.writers(each=False) as writers:
            writers.wait_writes(10)
            assert walk.join("new", 20)
            assert walk.replace("leader", 3)
            assert walk.remove("other", 1)
            writers.wait_writes(10)
        everyone, walk.cluster.nodes = walk.cluster.nodes, walk.databases
        walk.cluster.verify(writers)
        walk.cluster.nodes = everyone  # else the witness would be left running
        for node in walk.databases if not databases else []:  # PostgreSQL has heard of no witness
            made = re.findall(r"replication slot (\w+): created", node.log())
            assert set(made) <= {database.name for database in walk.databases}, made
    finally:
        walk.cluster.close()


def test_no_slot_for_a_member_that_has_not_said_what_it_is():
    """A witness dies between its admission and the first thing it tells of itself."""
    walk = Walk()
    try:
        walk.start()
        primary = walk.cluster.wait_primary()

        def record(node):
            return primary.rest("/state")[1].get(f"members/{node.name}")

        for edge in range(24, 40):  # of the durable steps of a new node
            new = walk.newcomer()
            walk.arm(new, edge)
            new.start()
            wait_for(lambda: not new.running(), f"the death of {new}")
            if record(new):
                break
            walk.forget(new)
        assert "raft_role" not in record(new), f"edge {edge} is too late"
        # Slots of members are made before those that are declared.
        walk.cluster.patch({"slots": {"declared": {"type": "physical"}}}, primary)
        slots = lambda: {row[0] for row in primary.sql("select slot_name from pg_replication_slots")}
        wait_for(lambda: "declared" in slots(), "the declared slot")
        assert new.name not in slots()
        walk.until(["n1", "n2", "n3", new.name], 3)
        assert new.name not in slots()
    finally:
        walk.cluster.close()
