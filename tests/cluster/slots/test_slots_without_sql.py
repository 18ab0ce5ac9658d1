"""Failover with a declared logical slot when the standbys accept no connection."""

import contextlib
import itertools
import pathlib
import signal

from lab.features.sessions import overflow_subtransactions, start, take_all_connections
from lab.features.slots import LOGICAL, wait_copied
from lab.processes import wait_for


def start_with_slot(make_cluster):
    parameters = {"wal_level": "logical", "max_connections": 25}
    cluster, primary, standbys = start(make_cluster, slots=LOGICAL["slots"], postgresql={"parameters": parameters})
    wait_copied(cluster)
    cluster.wait_healthy()
    primary.sql("insert into t values (2)")
    cluster.wait_caught_up()
    return cluster, primary, standbys


def recorded_generation(node):
    return node.rest("/slots")[1]["slots"]["cdc"]["generation"] or 0


def assert_slot_survived(node):
    changes = wait_for(lambda: node.sql("select data from pg_logical_slot_peek_changes('cdc', null, null)"), "changes")
    assert ("table public.t: INSERT: i[integer]:2",) in changes


def test_full_standby_with_a_verified_copy_takes_over(make_cluster):
    cluster, primary, (unverified, verified) = start_with_slot(make_cluster)
    connections = take_all_connections(unverified) + take_all_connections(verified)
    pathlib.Path(unverified.data, "pg_replslot", "cdc", "pgquorum").write_text("0 0\n")

    def obstacles():
        return {row["name"]: row.get("obstacle_code") for row in primary.rest("/explain")[1]["members"]}

    wait_for(lambda: obstacles()[unverified.name] == "unverified_slot", "the unverified copy to be an obstacle", 30)
    primary.kill_all()
    assert wait_for(cluster.primary, "a primary", 40) is verified
    for connection in connections:
        connection.close()
    assert_slot_survived(verified)


def test_only_candidates_drop_their_unverified_copies(make_cluster):
    cluster, primary, standbys = start_with_slot(make_cluster)
    generation = recorded_generation(primary)
    position = primary.value("select confirmed_flush_lsn from pg_replication_slots where slot_name = 'cdc'")
    with contextlib.closing(overflow_subtransactions(cluster, primary)):
        for node in cluster.nodes:
            node.kill_all()
    for node in standbys:
        pathlib.Path(node.data, "pg_replslot", "cdc", "pgquorum").write_text("0 0\n")
        node.start()
    changes = itertools.count()

    def elected():
        """Each change of the configuration restarts the election, but must not put off the last resort."""
        standbys[0].rest("/config", "PATCH", {"counter": next(changes)})
        return cluster.primary()

    successor = wait_for(elected, "a primary", 60)
    assert "drop copies of logical slots that cannot be verified" in successor.log()
    assert wait_for(lambda: successor.value("select count(*) from t where i = 2"), "the row") == 1
    wait_for(lambda: recorded_generation(successor) > generation, "the loss of the slot")
    check = cluster.cli("slots", "check", "cdc", "--lsn", position, node=successor, check=False)
    assert check.returncode == 1 and "cdc is lost" in check.stderr, check


def test_power_cut_with_overflowed_subtransactions(make_cluster):
    cluster, primary, standbys = start_with_slot(make_cluster)
    names = {node.name for node in standbys}
    wait_for(lambda: names <= set(primary.rest("/state")[1]["status"]["slots"]), "the member slots to be recorded")
    with contextlib.closing(overflow_subtransactions(cluster, primary)):
        for node in cluster.nodes:
            node.kill_all()
    for node in standbys:
        node.extra = {"tags": {"nofailover": True}}  # until the health checks are done
        node.write_config()
        node.start()
    first = standbys[0]
    wait_for(lambda: "accepts no connections" in first.log(), "the position from the WAL files", 40)
    for path in ("/primary", "/replica", "/read-only", "/async", "/health", "/readiness"):
        assert first.status(path) == 503, path
    first.extra = {}
    first.write_config()
    first.process.send_signal(signal.SIGHUP)
    assert_slot_survived(cluster.wait_primary(limit=40))
