"""Logical slots reach standbys that cascade, and those whose consumer is idle, on every PostgreSQL version."""

import pytest

from lab.features.slots import LOGICAL, RESTART, WAL_LEVEL, confirmed, inserted, ready, set_tags, told, wait_lost
from lab.plain_postgres import major
from lab.processes import thawing, wait_for


def fail_over(cluster, primary, successor, generation):
    cluster.wait_caught_up()
    primary.kill_all()
    assert cluster.wait_primary(other_than=primary) is successor
    wait_for(lambda: told(successor)["members"][successor.name]["condition"] == "ready", "the slot to be served")
    assert told(successor)["generation"] == generation


def test_cascade_from_a_nofailover_member(make_cluster):
    cluster = make_cluster(dcs=WAL_LEVEL).start()
    primary = cluster.wait_healthy()
    upstream, leaf = cluster.standbys()
    set_tags(upstream, nofailover=True)
    set_tags(leaf, replicatefrom=upstream.name)
    wait_for(lambda: upstream.sql("select 1 from pg_stat_replication"), "the cascade")
    primary.sql("create table t (i int)")
    cluster.patch({"slots": LOGICAL["slots"]})
    wait_for(lambda: told(primary)["ready"], "the copy on the cascading standby", 30)
    assert leaf.log().count(RESTART) == 1 and RESTART not in upstream.log()

    primary.sql("insert into t values (1)")
    primary.sql("select pg_logical_slot_get_changes('cdc', null, null)")
    primary.sql("insert into t values (2)")
    wait_for(lambda: confirmed(leaf) == confirmed(primary), "the copy to follow the consumer")
    if major() >= 17:  # consumers do not wait for it, so they may be ahead of it after a failover
        for strict in (True, False):
            cluster.patch({"slots_strict": strict})
            wait_for(lambda strict=strict: told(primary)["safe_to_fail_over"] != strict, "the verdict", 10)
        cluster.wait_caught_up()
        primary.kill_all()
        assert cluster.wait_primary(other_than=primary) is leaf and "may have undone" in wait_lost(leaf)
    else:
        fail_over(cluster, primary, leaf, told(primary)["generation"])
        assert inserted(leaf) == [2]


@pytest.mark.parametrize("adopted", [False, True], ids=["created", "adopted"])
def test_slot_without_a_consumer(make_cluster, adopted):
    """The standby is already past the slot when it first sees it. An adopted slot is no failover slot."""
    cluster = make_cluster(dcs=WAL_LEVEL).start()
    primary = cluster.wait_healthy()
    successor, other = cluster.standbys()
    set_tags(other, nofailover=True)
    primary.sql("create table t (i int)")
    with thawing(successor.freeze_agent()):
        if adopted:
            primary.sql("select pg_create_logical_replication_slot('cdc', 'test_decoding')")
        assert primary.rest("/config", "PATCH", {"slots": LOGICAL["slots"]})[0] == 200
        generation = wait_for(lambda: told(primary)["generation"], "the slot")
        start = confirmed(primary)
        for number in (1, 2):
            primary.sql("insert into t values (%s)", number)
        primary.sql("checkpoint")
        cluster.wait_caught_up()
    wait_for(lambda: told(primary)["ready"], "the copy", 30)
    assert confirmed(primary) == confirmed(successor) == start
    if major() >= 17:
        assert successor.value("select synced from pg_replication_slots where slot_name = 'cdc'") != adopted

    primary.sql("select pg_logical_slot_get_changes('cdc', null, 1)")
    wait_for(lambda: confirmed(successor) == confirmed(primary), "the copy to follow the consumer")
    assert successor.log().count(RESTART) == 1
    expected = inserted(primary)
    fail_over(cluster, primary, successor, generation)
    assert inserted(successor) == expected and 2 in expected


@pytest.mark.postgresql("failover_slots")
def test_copy_changes_hands_with_the_upstream(make_cluster):
    cluster = make_cluster(dcs=LOGICAL).start()
    primary = cluster.wait_healthy()
    generation = wait_for(lambda: ready(cluster), "the copies")
    upstream, leaf = cluster.standbys()
    for number, tags in enumerate(({"replicatefrom": upstream.name}, {})):
        set_tags(leaf, **tags)
        synced = "select synced from pg_replication_slots where slot_name = 'cdc'"
        wait_for(lambda: leaf.value(synced) == (not tags), "the copy to change hands")
        primary.sql(f"create table t{number} (i int)")
        primary.sql("select pg_logical_slot_get_changes('cdc', null, null)")
        wait_for(lambda: confirmed(leaf) == confirmed(primary), "the copy to follow the consumer")
        assert wait_for(lambda: ready(cluster), "the copies") == generation


def logical_slots(node):
    return node.sql("select slot_name from pg_replication_slots where slot_type = 'logical'")


@pytest.mark.postgresql("failover_slots")
@pytest.mark.parametrize("cascading", [False, True], ids=["direct", "cascading"])
def test_unneeded_synchronised_copy_retains_no_wal(make_cluster, cascading):
    """SQL can neither drop nor advance a synchronised copy on a standby."""
    cluster = make_cluster(dcs=LOGICAL).start()
    primary = cluster.wait_healthy()
    wait_for(lambda: ready(cluster), "the copies")
    other, tagged = cluster.standbys()
    if cascading:
        set_tags(tagged, nofailover=True, replicatefrom=other.name)
        wait_for(lambda: not logical_slots(tagged), "the copy to be dropped", 15)
        return
    set_tags(tagged, nofailover=True)
    wait_for(lambda: told(primary)["members"][tagged.name]["condition"] != "ready", "the tag")
    primary.sql("create table t (i int)")
    primary.sql("select pg_logical_slot_get_changes('cdc', null, null)")
    wait_for(lambda: confirmed(tagged) == confirmed(primary), "the copy to follow the consumer", 15)
    cluster.patch({"slots": None})
    for node in (other, tagged):
        wait_for(lambda node=node: not logical_slots(node), f"the copy on {node} to be dropped", 15)
        wait_for(lambda node=node: node.value("show sync_replication_slots") == "off", "synchronisation to end")


def test_undeclared_slot_is_dropped_after_a_switchover(make_cluster):
    """From PostgreSQL 17 on, the new primary's slot still has the flag `synced`."""
    cluster = make_cluster(dcs=LOGICAL).start()
    cluster.wait_healthy()
    wait_for(lambda: ready(cluster), "the copies")
    cluster.cli("switchover", "--force", "--candidate", cluster.standbys()[0].name)
    primary = cluster.wait_healthy()
    wait_for(lambda: ready(cluster), "the copies")
    cluster.patch({"slots": None})
    for node in (primary, *cluster.standbys()):
        wait_for(lambda node=node: not logical_slots(node), f"the slot on {node} to be dropped", 15)


@pytest.mark.postgresql("failover_slots")
def test_copies_advance_with_synchronisation_turned_off(make_cluster):
    parameters = {"wal_level": "logical", "sync_replication_slots": "off"}
    cluster = make_cluster(dcs={**LOGICAL, "postgresql": {"parameters": parameters}}).start()
    primary = cluster.wait_healthy()
    wait_for(lambda: ready(cluster), "the copies")
    primary.sql("create table t (i int)")
    primary.sql("select pg_logical_slot_get_changes('cdc', null, null)")
    for node in cluster.standbys():
        wait_for(lambda node=node: confirmed(node) == confirmed(primary), "the copy to follow the consumer", 15)
