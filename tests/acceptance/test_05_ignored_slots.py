"""Replication slots that are somebody else's business."""

import pytest

from lab.processes import wait_for
from reference import within

KIND = {"database": "postgres", "plugin": "test_decoding", "type": "logical"}
IGNORED = [
    {"name": "slot1", **KIND},
    {"name": "slot2", "database": "postgres", "plugin": "test_decoding"},
    {"name": "slot3", "database": "postgres"},
    {"name": "slot4"},
]
FOUR = {"slot1", "slot2", "slot3", "slot4"}


def slots(node):
    return {row[0] for row in node.sql("select slot_name from pg_replication_slots where slot_type = 'logical'")}


def needs(node, version):
    if node.value("select current_setting('server_version_num')::int") < 10000 * version:
        pytest.skip(f"PostgreSQL {version} or newer")


def restart(cluster, node):
    cluster.order("restart", "batman", node.name, "--force", node=node)


def test_5_1_slots_made_by_hand(batman):
    n1 = batman.join("postgres-1")
    within(10, n1.writable, "n1 is primary")
    batman.change({"ignore_slots": IGNORED, "postgresql": {"parameters": {"wal_level": "logical"}}}, n1)
    wait_for(lambda: n1.rest("/config")[1]["ignore_slots"] == IGNORED, "the setting to be shown")
    within(10, lambda: "pending_restart" in n1.rest("/patroni")[1], "a restart is asked for")
    restart(batman, n1)
    within(10, lambda: batman.member(n1)["role"] == "primary", "n1 says that it is primary")
    within(20, n1.writable, "n1 is primary after the restart")
    for name in (*sorted(FOUR), "dummy_slot"):
        n1.sql("select pg_create_logical_replication_slot(%s, 'test_decoding')", name)
    within(2, lambda: FOUR <= slots(n1), "the four slots are there")


def test_5_2_after_a_failover(batman):
    (n1,) = batman.nodes
    n0 = batman.join("postgres-0")
    within(10, lambda: batman.member(n0)["role"] == "replica", "n0 is a replica")
    n1.add_table("t5_2")
    wait_for(lambda: n0.has("t5_2"), "n0 to catch up")
    # What it has so far may come from the archive: n1 would stop without anybody who gets its last record, and be rewound.
    wait_for(lambda: batman.member(n0).get("replication_state") == "streaming", "n0 to stream")
    assert n1.stop() == 0
    within(10, lambda: batman.member(n0)["role"] == "primary", "n0 is primary")
    n1.start()
    within(20, lambda: batman.member(n1)["role"] == "replica", "n1 is a replica")
    within(10, lambda: slots(n1) == FOUR, "the four are there, the fifth is gone")


def test_5_3_and_back(batman):
    n1, n0 = batman.nodes
    assert n0.stop() == 0
    within(10, lambda: batman.member(n1)["role"] == "primary", "n1 is primary")
    assert slots(n1) == FOUR


def test_5_4_slot_that_fails_over(batman):
    n1, _ = batman.nodes
    needs(n1, 17)
    n1.sql("select pg_create_logical_replication_slot('failover', 'test_decoding', false, false, true)")
    restart(batman, n1)
    within(10, lambda: "failover" in slots(n1), "the slot is still there")


def test_5_5_slots_synchronised_by_postgresql(batman):
    n1, n0 = batman.nodes
    needs(n1, 17)
    batman.change({"postgresql": {"parameters": {"hot_standby_feedback": "on", "sync_replication_slots": "on"}}}, n1)
    n0.start()

    position = "select confirmed_flush_lsn from pg_replication_slots where slot_name = 'failover'"

    def synced(primary, standby):
        """PostgreSQL keeps a copy only once the slot has moved past what the standby still has (its manual, 47.2.3)."""
        primary.sql("select pg_log_standby_snapshot()")
        primary.sql("select pg_replication_slot_advance('failover', pg_current_wal_lsn())")
        return standby.sql("select 1 from pg_replication_slots where slot_name = 'failover' and synced and not temporary")

    within(30, lambda: synced(n1, n0), "the slot is synchronised to n0")
    within(30, lambda: n0.value(position) == n1.value(position), "its position follows")
    batman.order("switchover", "batman", "--force", node=n1)
    within(5, n0.writable, "n0 is primary")
    n0.add_table("t5_5")
    within(20, lambda: n1.has("t5_5"), "n1 replicates")
    within(30, lambda: synced(n0, n1), "the slot is synchronised to n1")
