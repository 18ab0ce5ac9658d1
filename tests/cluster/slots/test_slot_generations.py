"""Logical slots that are recreated: each new generation is logged, and no copy of an older one is served."""

import pytest

from lab.features.slot_consumer import Consumer
from lab.features.slots import create_again, wait_lost
from lab.processes import wait_for


def start(make_cluster, size, *names):
    slots = {name: {"type": "logical", "database": "postgres", "plugin": "test_decoding"} for name in names}
    dcs = {"slots": slots, "postgresql": {"parameters": {"wal_level": "logical"}}}
    cluster = make_cluster(size=size, ttl=20, dcs=dcs).start()
    return cluster, cluster.wait_healthy()


def test_each_recreated_slot_is_logged(make_cluster):
    """Slots that are created together get the same generation number."""
    _, primary = start(make_cluster, 1, "one", "two")
    for name in ("one", "two"):
        wait_for(lambda: primary.rest("/slots")[1]["slots"][name]["generation"], f"the generation of {name}", 30)
    primary.sql("select pg_drop_replication_slot('one'), pg_drop_replication_slot('two')")
    for name in ("one", "two"):
        wait_lost(primary, name)
    primary.sql("select pg_create_logical_replication_slot(n, 'test_decoding') from unnest('{one,two}'::name[]) n")
    wait_for(lambda: all(f"slot {name} was recreated" in primary.log() for name in ("one", "two")), "both warnings", 30)


@pytest.mark.postgresql("failover_slots")
def test_synchronised_copy_of_an_older_generation_is_not_served(make_cluster):
    cluster, primary = start(make_cluster, 2, "cdc")
    (standby,) = cluster.standbys()
    primary.sql("create table events (id bigint)")

    def condition(name):
        return primary.rest("/slots")[1]["slots"][name]["members"][standby.name]["condition"]

    def synchronised():
        primary.sql("select pg_current_xact_id(), pg_log_standby_snapshot()")
        primary.sql("select pg_replication_slot_advance('cdc', pg_current_wal_lsn())")
        return condition("cdc") == "ready"

    wait_for(synchronised, "the standby's copy")
    # The synchronisation worker loses its connection and gets no other, as at max_connections.
    primary.sql("revoke connect on database postgres from public")
    worker = "pg_stat_activity where usename = 'replicator' and backend_type = 'client backend'"
    assert primary.value(f"select pg_terminate_backend(pid, 9000) from {worker}")
    primary.sql("insert into events values (1)")
    primary.sql("select pg_drop_replication_slot('cdc')")
    wait_lost(primary)
    primary.sql("select pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)")
    wait_for(lambda: "slot cdc was recreated" in standby.log(), "the new generation")
    cluster.patch({"slots": {"later": {"type": "physical"}}})
    wait_for(lambda: condition("later") in ("ready", "ahead"), "the standby to act on the primary's current status")
    shown = condition("cdc")

    consumer = Consumer(standby.dsn(target_session_attrs="read-write"), "cdc", "events")
    consumer.start()
    try:
        cluster.cli("switchover", "--force", "--candidate", standby.name)
        wait_lost(standby)
        create_again(standby)
        wait_for(lambda: standby.sql("insert into events values (2)") or 2 in consumer.seen, "a new change")
    finally:
        consumer.stop()
    assert 1 not in consumer.seen
    assert shown != "ready"
