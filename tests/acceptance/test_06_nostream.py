"""A node that restores from the archive, and one behind it."""

from lab.processes import wait_for
from reference import within


def slots(node):
    return {row[0] for row in node.sql("select slot_name from pg_replication_slots")}


def test_6_1_archive_recovery(batman):
    n0 = batman.join("postgres-0")
    wait_for(n0.writable, "n0 to be primary")
    n1 = batman.join("postgres-1", tags={"nostream": True})
    within(10, lambda: batman.member(n1)["replication_state"] == "in archive recovery", "n1 restores from the archive")
    n0.add_table("t6_1")
    within(30, lambda: n1.has("t6_1"), "changes arrive")


def test_6_2_no_logical_slots_behind_it(batman):
    n0, n1 = batman.nodes
    slot = {"type": "logical", "database": "postgres", "plugin": "test_decoding"}
    batman.change({"slots": {"test_logical": slot}, "postgresql": {"parameters": {"wal_level": "logical"}}}, n0)
    wait_for(lambda: "pending_restart" in n0.rest("/patroni")[1], "the wish for a restart")
    batman.order("restart", "batman", "postgres-0", "--force", node=n0)
    within(10, lambda: "test_logical" in slots(n0), "the slot is on n0")
    n2 = batman.join("postgres-2", tags={"replicatefrom": "postgres-1"})
    within(10, lambda: batman.member(n2)["replication_state"] == "streaming", "n2 streams")
    n0.add_table("t6_2")
    within(30, lambda: n2.has("t6_2"), "changes arrive at n2")
    assert "test_logical" not in slots(n1) | slots(n2)


def test_6_3_slots_in_the_status(batman):
    def known():
        found = set(batman.key("status")["slots"])
        if not {"postgres_0", "postgres_2", "test_logical"} <= found or "postgres_1" in found:
            raise ValueError(found)
        return True

    within(10, known, "the status names whose position is kept")
