"""A new primary keeps the replication slots of the other members."""

import pytest

from processes import thaw, wait_for


def slots(node):
    return dict(node.sql("select slot_name, restart_lsn from pg_replication_slots where restart_lsn is not null"))


@pytest.mark.parametrize("tagged", [False, True], ids=["direct", "replicatefrom"])
def test_standby_of_the_former_primary_keeps_its_slot(shared, tagged):
    """A standby whose last status names the former primary as its upstream is not a cascading standby."""
    old = shared.wait_healthy()
    new, late = shared.standbys()
    if tagged:
        late.extra = {"tags": {"replicatefrom": old.name}}
        late.write_config()
        late.rest("/reload", "POST")
        wait_for(lambda: shared.members(new)[late.name]["tags"]["replicatefrom"], "the tag")
    wait_for(lambda: late.name in slots(new), f"the slot of {late} on {new}")
    frozen = late.freeze_all()
    shared.cli("switchover", "--force", "--candidate", new.name, node=old)
    shared.wait_healthy([old, new])
    new.rest("/config", "PATCH", {"slots": {"later": {"type": "physical"}}})
    wait_for(lambda: "later" in slots(new), f"{new} to maintain its slots as the primary")
    assert late.name in slots(new)
    thaw(frozen)
    if tagged:
        wait_for(lambda: late.name not in slots(new), f"{new} to drop the slot once {late} cascades from {old}")
    else:
        shared.wait_healthy()
