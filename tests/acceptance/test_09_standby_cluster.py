"""A cluster that follows another one."""

import os

import pytest

from lab.features.scripts import script
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for
from reference import Scoped, replicates, within

LOGICAL = {"test_logical": {"type": "logical", "database": "postgres", "plugin": "test_decoding"}}


@pytest.fixture(scope="module")
def batman1(place, batman):
    """Follows n0 of batman; made in 9.4."""
    n0 = batman.node("postgres-0")
    section = {
        "host": "127.0.0.1",
        "port": n0.pg_port,
        "primary_slot_name": "pm_1",
        "create_replica_methods": ["backup_restore", "basebackup"],
    }
    dcs = {"ttl": 20, "retry_timeout": 5, "synchronous_mode": True, "standby_cluster": section}
    return Scoped(place, scope="batman1", dcs=dcs)


def streams(node, upstream):
    return node.sql("select 1 from pg_stat_wal_receiver where status = 'streaming' and sender_port = %s", upstream.pg_port)


def in_order(node, *words):
    """Its callbacks were told these, one directly after the other."""
    told = node.told()
    return any(tuple(told[i : i + len(words)]) == words for i in range(len(told)))


def test_9_1_preparation(place, batman):
    n1 = batman.join("postgres-1")
    wait_for(n1.writable, "n1 to be primary")
    batman.change({"slots": {"pm_1": {"type": "physical"}}}, n1)
    batman.change({"slots": LOGICAL, "postgresql": {"parameters": {"wal_level": "logical"}}}, n1)
    backup = os.path.join(place.directory, "backup")
    run([f"{bin_dir()}/pg_basebackup", "-D", backup, "-c", "fast", "-h", n1.directory, "-p", n1.pg_port, "-U", "postgres"])
    n0 = batman.join("postgres-0")
    within(10, lambda: batman.member(n0)["state"] == "running", "n0 runs")
    within(10, lambda: n0.rest("/patroni")[1]["replication_state"] == "streaming", "n0 streams, it says")
    within(10, lambda: batman.member(n0)["replication_state"] == "streaming", "n0 streams, the others know")


def test_9_2_logical_slot(batman):
    n1, n0 = batman.nodes
    batman.order("restart", "batman", "postgres-1", "--force", node=n1)
    query = "select confirmed_flush_lsn::text from pg_replication_slots where slot_name = 'test_logical'"
    within(10, lambda: n1.value(query) == n0.value(query), "the slot is at one position on both")


def test_9_3_failover(batman):
    n1, n0 = batman.nodes
    assert n1.stop() == 0
    within(10, lambda: batman.leads(n0), "n0 leads")
    within(5, lambda: batman.member(n0)["role"] == "primary", "n0 says that it is primary")
    within(5, lambda: n0.status("/") == 200, "its health check")


def add(cluster, name, **extra):
    node = cluster.add_node(name)
    callback = cluster.place.callback(node)
    callbacks = {action: callback for action in ("on_start", "on_stop", "on_restart", "on_role_change")}
    restore = script(cluster, "restore", f'for word; do case $word in --datadir=*) cp -a {cluster.place.directory}/backup "${{word#*=}}";; esac; done\n')
    node.extra = {"raft": {"voter": False}, "postgresql": {"callbacks": callbacks, "backup_restore": {"command": restore}, **extra}}
    node.write_config()
    return node


def test_9_4_from_existing_data(batman, batman1):
    former, n0 = batman.nodes
    os.unlink(os.path.join(former.data, "patroni.dynamic.json"))
    n1 = add(batman1, "postgres-1", data_dir=former.data)
    n1.data = former.data
    n1.start()
    within(10, lambda: batman1.leads(n1), "n1 leads the new cluster")
    within(10, lambda: batman1.key("initialize") == batman.key("initialize"), "its identifier is that of the data")
    replicates(n0, n1, 20, "t9_4")
    within(10, lambda: n1.rest("/patroni")[1]["replication_state"] == "streaming", "it streams")
    status, document = n1.rest("/standby_leader")
    assert (n1.status("/primary"), status, document["role"]) == (503, 200, "standby_leader")
    within(10, lambda: "on_role_change standby_leader batman1" in n1.told(), "its callback")


def test_9_5_replica_of_it(batman, batman1):
    n0 = batman.node("postgres-0")
    (n1,) = batman1.nodes
    n2 = add(batman1, "postgres-2")
    n2.start()
    within(24, n2.secondary, "n2 is a replica")
    clients = "select 1 from pg_stat_replication where application_name = 'postgres-2'"
    within(10, lambda: n1.sql(clients), "n2 streams from n1")
    replicates(n0, n2, 20, "t9_5")
    within(10, lambda: n2.rest("/patroni")[1]["replication_state"] == "streaming", "it says so")
    assert not n1.sql("select 1 from pg_replication_slots where slot_name = 'test_logical'")


def test_9_6_switchover_in_it(batman1):
    n1, n2 = batman1.nodes
    batman1.order("switchover", "batman1", "--force", node=n1)
    within(10, lambda: n2.status("/standby_leader") == 200, "n2 leads")
    within(32, lambda: streams(n1, n2), "n1 streams from n2")
    told = ("on_start replica batman1", "on_role_change standby_leader batman1")
    within(10, lambda: in_order(n2, *told), "the callbacks of n2")


def test_9_7_failover_in_it(batman, batman1):
    n0 = batman.node("postgres-0")
    n1, n2 = batman1.nodes
    n2.kill_all()
    within(32, lambda: streams(n1, n0), "n1 streams from n0")
    within(10, lambda: n1.status("/standby_leader") == 200, "n1 leads")
    status, document = n1.rest("/primary")
    assert (status, document["role"]) == (503, "standby_leader")
    replicates(n0, n1, 15, "t9_7")
    told = ("on_role_change replica batman1", "on_role_change standby_leader batman1")
    within(10, lambda: in_order(n1, *told), "the callbacks of n1")


def test_9_8_demote_a_running_cluster(place, batman, batman1):
    n0 = batman.node("postgres-0")
    n1 = batman1.nodes[0]
    restore = {"restore_command": f"cp {place.archive}/%f %p"}
    batman1.change({"standby_cluster": {**restore, "host": None, "port": None, "primary_slot_name": None}}, n1)
    within(30, lambda: batman1.member(n1)["replication_state"] == "in archive recovery", "n1 restores from the archive")
    batman.change({"standby_cluster": restore}, n0)
    within(20, lambda: batman.member(n0)["role"] == "standby_leader", "n0 is a standby leader")
    within(10, lambda: batman.member(n0)["state"] == "running", "n0 runs")


def test_9_9_promote_the_standby_cluster(batman, batman1):
    n0 = batman.node("postgres-0")
    n1 = batman1.nodes[0]
    batman1.change({"standby_cluster": None}, n1)
    within(10, n1.writable, "n1 is primary")
    replicates(n1, n0, 20, "t9_9")
