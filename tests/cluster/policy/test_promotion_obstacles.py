"""Failover when a standby accepts no connection, or a reader or an archive command blocks it."""

import contextlib
import pathlib

import psycopg2
import pytest

from lab import processes
from lab.features.sessions import overflow_subtransactions, start, take_all_connections
from lab.processes import wait_for

QUORUM = {"synchronous_mode": "quorum", "synchronous_mode_strict": True}
RESTORE = "while test -e ../stalled; do sleep 1; done; exit 1"


def assert_rows(cluster, rows):
    cluster.wait_healthy()
    cluster.wait_caught_up()
    for node in cluster.nodes:
        assert wait_for(lambda: node.value("select array_agg(i order by i) from t"), f"the rows of {node}") == rows


@pytest.mark.parametrize("dcs", [{}, QUORUM], ids=["async", "quorum"])
def test_power_cut_with_overflowed_subtransactions(make_cluster, dcs):
    cluster, primary, standbys = start(make_cluster, **dcs)
    with contextlib.closing(overflow_subtransactions(cluster, primary)):
        if dcs:
            processes.freeze(lambda: standbys[0].backends("walreceiver"))  # first by name, but behind
        primary.sql("insert into t values (2)")
        if not dcs:
            cluster.wait_caught_up()
        for node in cluster.nodes:
            node.kill_all()
    for node in standbys if dcs else cluster.nodes:
        node.start()
    cluster.wait_primary(limit=40)
    if dcs:
        primary.start()
    assert_rows(cluster, [1, 2])


def test_isolated_primary_with_overflowed_subtransactions(make_cluster):
    cluster, primary, standbys = start(make_cluster)
    with contextlib.closing(overflow_subtransactions(cluster, primary)):
        frozen = [pid for node in standbys for pid in node.freeze_agent()]
        primary.freeze_postgres()  # so that it is killed, and writes no shutdown checkpoint
        wait_for(lambda: "started PostgreSQL as a standby" in primary.log(), "the read-only start")
    processes.thaw(frozen)
    cluster.wait_primary(limit=40)
    assert_rows(cluster, [1])


def test_standby_short_of_its_minimum_recovery_point_is_no_candidate(make_cluster):
    cluster, primary, (damaged, other) = start(make_cluster)
    primary.sql("checkpoint")
    segment, offset = primary.sql("select * from pg_walfile_name_offset(pg_current_wal_insert_lsn())")[0]
    primary.sql("drop table t")  # its replay advances the minimum recovery point
    cluster.wait_caught_up()
    for node in cluster.nodes:
        node.kill_all()
    with open(pathlib.Path(damaged.data, "pg_wal", segment), "r+b") as file:
        file.seek(offset)
        file.write(bytes(64))
    other.extra = {"tags": {"nofailover": True}}
    other.write_config()
    damaged.start()
    other.start()
    wait_for(lambda: "the leader lock is free" in other.log(), "the election")
    wait_for(lambda: "before its minimum recovery point" in damaged.log(), "the cause", 30)
    assert damaged.rest("/patroni")[1]["state"] == "starting"
    assert "acquiring the leader lock" not in damaged.log()


def test_standbys_without_a_free_connection(make_cluster):
    cluster, primary, standbys = start(make_cluster, postgresql={"parameters": {"max_connections": 25}}, **QUORUM)
    epoch = primary.epoch()
    pools = {node: take_all_connections(node) for node in standbys}
    processes.freeze(lambda: standbys[0].backends("walreceiver"))
    primary.sql("select pg_switch_wal(); insert into t values (2)")  # after the agents' last query
    primary.kill_all()
    assert wait_for(cluster.primary, "a primary", 40) is standbys[1]
    cursor = pools[standbys[1]][0].cursor()
    cursor.execute(
        "select pg_is_in_recovery(), current_setting('pgquorum.epoch')::int,"
        " current_setting('synchronous_standby_names') like 'ANY 1 %', count(*) from t"
    )
    assert cursor.fetchone() == (False, epoch + 1, True, 2)
    processes.thaw(standbys[0].pids())
    for pool in pools.values():
        for connection in pool:
            connection.close()
    primary.start()
    assert_rows(cluster, [1, 2])


@pytest.mark.parametrize("power_cut", [False, True], ids=["failover", "power_cut"])
def test_archive_hangs_for_all_members(make_cluster, power_cut):
    dcs = QUORUM if power_cut else {}
    cluster, primary, standbys = start(
        make_cluster, promotion_timeout=4, postgresql={"recovery_conf": {"restore_command": RESTORE}}, **dcs
    )
    for node in standbys:
        pathlib.Path(node.directory, "stalled").touch()
    primary.kill_all()
    for node in standbys if power_cut else []:
        node.kill_all()
        node.start()
    cluster.wait_primary(limit=40)
    leader = cluster.wait_healthy(standbys)
    assert leader.value("select count(*) from t") == 1
    assert "check the WAL archive" in leader.log()
    assert not leader.backends("stalled")
    wait_for(lambda: "enabling restore_command again" in leader.log(), "the end of the suspension")


@pytest.mark.parametrize("dcs", [{}, QUORUM], ids=["async", "quorum"])
def test_archive_cleanup_command_hangs(make_cluster, dcs):
    commands = {"archive_cleanup_command": "sleep 1000; sleep 1000"}
    cluster, primary, standbys = start(make_cluster, postgresql={"recovery_conf": commands}, **dcs)
    primary.sql("checkpoint")
    cluster.wait_caught_up()
    for node in standbys:
        with pytest.raises(psycopg2.errors.QueryCanceled):
            node.sql("set statement_timeout = '1s'; checkpoint")
    primary.kill_all()
    cluster.wait_primary(limit=30).sql("checkpoint")


def test_lagging_standbys_use_the_archive_when_it_is_back(make_cluster):
    restore = RESTORE.replace("exit 1", "cp ../../archive/%f %p")
    cluster, primary, standbys = start(
        make_cluster, promotion_timeout=4, postgresql={"recovery_conf": {"restore_command": restore}}
    )
    for node in standbys:
        processes.freeze(lambda: node.backends("walreceiver"))
    primary.sql("insert into t select generate_series(2, 50000)")
    for node in standbys:
        wait_for(lambda: cluster.members(node)[node.name]["lag"] > 2 << 20, f"the lag of {node}")
    primary.kill_all()
    pathlib.Path(cluster.directory, "archive").symlink_to(pathlib.Path(primary.data, "pg_wal"))
    for node in standbys:
        pathlib.Path(node.directory, "stalled").touch()
        node.kill_postmaster()
    for node in standbys:
        wait_for(lambda: "check the WAL archive" in node.log(), f"the suspension on {node}")
        pathlib.Path(node.directory, "stalled").unlink()
    assert cluster.wait_primary(limit=60).value("select count(*) from t") == 50000


def test_slow_archive_commands_are_not_interrupted(make_cluster):
    slow = "while test -e ../slow; do echo >> %p; echo >> ../bytes; sleep 0.2; done; exit 1"
    commands = {"restore_command": f"case %f in *.history) exit 1;; esac; {slow}", "recovery_end_command": "sleep 6"}
    cluster, primary, standbys = start(make_cluster, promotion_timeout=4, postgresql={"recovery_conf": commands})
    postmasters = [node.postmaster() for node in standbys]
    for node in standbys:
        pathlib.Path(node.directory, "slow").touch()
    primary.kill_all()
    for node in standbys:
        wait_for(lambda: pathlib.Path(node.directory, "bytes").stat().st_size > 50, "a long fetch")
        pathlib.Path(node.directory, "slow").unlink()
    cluster.wait_primary()
    assert [node.postmaster() for node in standbys] == postmasters


@pytest.mark.parametrize("titles, dcs", [("on", QUORUM), ("off", {})], ids=["on", "off"])
def test_readers_do_not_block_a_promotion(make_cluster, titles, dcs):
    parameters = {"max_standby_streaming_delay": -1, "max_standby_archive_delay": -1, "update_process_title": titles}
    cluster, primary, standbys = start(make_cluster, postgresql={"parameters": parameters}, **dcs)
    epoch = primary.epoch()
    idle = {node: node.connect() for node in standbys}
    readers = [node.connect() for node in standbys]
    for reader in readers:
        reader.cursor().execute("begin; select * from t; savepoint s")
        with pytest.raises(psycopg2.DataError):  # a failed subtransaction keeps the locks of its parent
            reader.cursor().execute("select 1 / 0")
    primary.sql("alter table t add j int default 7")
    cluster.wait_caught_up(have="receive")
    for node in standbys:
        wait_for(lambda: node.sql("select 1 from pg_locks where not granted"), f"the conflict on {node}")
    primary.kill_all()
    leader = cluster.wait_primary(limit=40)
    assert (leader.value("select j from t"), leader.epoch()) == (7, epoch + 1)
    if titles == "on":
        cluster.wait_healthy(standbys, limit=30)
        idle[leader].cursor().execute("insert into t values (2)")
    wait_for(lambda: leader.value("show max_standby_streaming_delay") == "-1", "the configured delay")


def test_slow_reload_does_not_fail_the_promotion(make_cluster):
    """A stopped postmaster passes no SIGHUP on, while its sessions still answer."""
    cluster, primary, (candidate, _) = start(make_cluster, promotion_timeout=60)
    frozen = processes.freeze(lambda: [candidate.postmaster()])
    with contextlib.suppress(OSError):  # the answer comes only after the promotion
        primary.rest("/switchover", "POST", {"leader": primary.name, "candidate": candidate.name})
    try:
        wait_for(lambda: any(text in candidate.log() for text in ("promotion waits until", "not promoted")), "the wait")
    finally:
        processes.thaw(frozen)
    assert cluster.wait_primary(other_than=primary) is candidate
    assert "not promoted" not in candidate.log()
