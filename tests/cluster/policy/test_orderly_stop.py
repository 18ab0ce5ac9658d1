"""A primary that is stopped in order loses no commit, also when no standby streams at that moment."""

import os
import re
import signal
import socket
import time
from pathlib import Path

import psycopg2.extras
import pytest

from lab import processes
from lab.cluster import PASSWORD
from lab.features.procedures import restart_agent
from lab.processes import wait_for

COPY = "cp %p DIR/.%f && mv DIR/.%f DIR/%f"


def start_with_archive(make_cluster, command, dcs=None, **parameters):
    """Standbys that follow only the archive, and 100 rows that are not in it: (cluster, primary, the archive)."""
    cluster = make_cluster(dcs=dcs)
    archive = os.path.join(cluster.directory, "archive")
    cluster.make_directory(archive)
    parameters = {"archive_mode": "on", "archive_command": command, **parameters}
    for node in cluster.nodes:
        node.extra = {
            "bootstrap": {"initdb": ["data-checksums", {"auth-host": "scram-sha-256"}, {"wal-segsize": "1"}]},
            "postgresql": {
                "parameters": {name: value.replace("DIR", archive) for name, value in parameters.items()},
                "recovery_conf": {"restore_command": f"cp {archive}/%f %p"},
            },
        }
        node.write_config()
    primary = cluster.start().wait_healthy()
    primary.sql("create table t (a int)")
    standbys = cluster.standbys()
    for node in standbys:
        node.extra["tags"] = {"nostream": True}
        node.write_config()
        node.process.send_signal(signal.SIGHUP)
    wait_for(lambda: primary.value("select count(*) from pg_stat_replication") == 0, "the standbys to stop streaming")
    end = primary.value("select pg_switch_wal()")
    for node in standbys:
        wait_for(lambda node=node: node.value("select pg_last_wal_replay_lsn() >= %s", end), f"{node} to restore")
    primary.sql("insert into t select generate_series(1, 100)")
    return cluster, primary, archive


def start_disconnected(make_cluster, **dcs):
    """Standbys that reconnect only when they are thawed, and lack more than a WAL tail: (cluster, primary, thaw)."""
    cluster = make_cluster(dcs=dcs).start()
    primary = cluster.wait_healthy()
    standbys = cluster.standbys()
    if dcs.get("synchronous_mode"):
        cluster.wait_sync_standby()
    primary.sql("create table t (a int)")
    cluster.wait_caught_up()
    frozen = [pid for node in standbys for pid in node.backends("walreceiver")]
    processes.freeze(lambda: frozen)
    primary.sql("select pg_terminate_backend(pid) from pg_stat_replication")
    wait_for(lambda: primary.value("select count(*) from pg_stat_replication") == 0, "the walsenders to exit")
    primary.sql("insert into t select generate_series(1, 5000)")
    return cluster, primary, lambda: processes.thaw(frozen)


def wait_started_again(primary, first_pid):
    wait_for(lambda: primary.postmaster() not in (None, first_pid) and primary.value("select 1"), "a second start")


def assert_no_crash(node):
    assert "PostgreSQL crashed" not in node.log() and "ended unexpectedly" not in node.log()


def rows_after_stop(cluster, primary):
    assert primary.wait_exit(120) == 0
    return cluster.wait_primary(other_than=primary).value("select count(*) from t")


@pytest.mark.parametrize("mode", ["on", "always"])
def test_slow_archive_is_the_only_route(make_cluster, mode):
    """primary_start_timeout = 0 gives up commits after a crash, but not after a shutdown."""
    command = f"test -e DIR/%f || {{ sleep 1; {COPY}; }}"
    cluster, primary, _ = start_with_archive(make_cluster, command, {"primary_start_timeout": 0}, archive_mode=mode)
    primary.process.terminate()
    assert rows_after_stop(cluster, primary) == 100
    assert_no_crash(primary)
    # The successor has the shutdown checkpoint too.
    primary.start()
    wait_for(lambda: primary.timeline() == cluster.wait_primary().timeline(), "the old primary to follow")
    assert "running pg_rewind" not in primary.log()


def test_archive_after_a_crash(make_cluster):
    cluster, primary, _ = start_with_archive(make_cluster, f"sleep 2; {COPY}")
    primary.freeze_agent()  # so that it learns of the crash and of the stop together
    processes.kill(primary.postgres_pids)
    primary.process.terminate()
    primary.process.send_signal(signal.SIGCONT)
    assert rows_after_stop(cluster, primary) == 100


def test_archive_that_fails_for_a_moment(make_cluster):
    cluster, primary, archive = start_with_archive(make_cluster, COPY)
    os.chmod(archive, 0o500)
    primary.process.terminate()
    wait_for(lambda: "cannot archive" in primary.log(), "the agent's first attempt")
    os.chmod(archive, 0o700)
    assert rows_after_stop(cluster, primary) == 100


@pytest.mark.parametrize("fault", ["exit 1", "while test -e DIR/closed; do sleep 1; done"], ids=["fails", "hangs"])
def test_broken_archive_does_not_hold_the_lock(make_cluster, fault):
    command = f"if test -e DIR/closed; then {fault}; fi; {COPY}"
    cluster, primary, archive = start_with_archive(make_cluster, command)
    closed = os.path.join(archive, "closed")
    open(closed, "w", encoding="utf-8").close()
    primary.process.terminate()
    cluster.wait_primary(other_than=primary)
    assert "no standby has fetched the last WAL" in primary.log()
    os.unlink(closed)
    assert primary.wait_exit() == 0


@pytest.mark.postgresql("archive_library")
def test_slow_restore_of_what_a_library_has_archived(make_cluster):
    """The fetch takes longer than a handover waits without progress."""
    library = {"archive_library": "basic_archive", "basic_archive.archive_directory": "DIR"}
    cluster, primary, archive = start_with_archive(make_cluster, "", **library)
    segment = primary.value("select pg_walfile_name(pg_current_wal_insert_lsn())")
    for node in cluster.standbys():
        command = f"test -e {archive}/%f && {{ test %f != {segment} || sleep 20; cp {archive}/%f %p; }}"
        node.extra["postgresql"]["recovery_conf"]["restore_command"] = command
        node.write_config()
        node.process.send_signal(signal.SIGHUP)
        wait_for(lambda node=node: "sleep" in node.value("show restore_command"), "the slow command")
    primary.process.terminate()
    assert rows_after_stop(cluster, primary) == 100
    assert "commits can be lost" not in primary.log()


def stream_without_confirming(primary, name):
    """Returns the connection, once the agent has taken it for that member's WAL receiver."""
    wait_for(lambda: not primary.rest("/patroni")[1].get("replication"), "the agent to see no stream")
    dsn = primary.dsn(user="replicator", password=f"'replication {PASSWORD}'", application_name=name)
    receiver = psycopg2.extras.PhysicalReplicationConnection(dsn)
    receiver.cursor().start_replication(start_lsn=primary.value("select pg_current_wal_flush_lsn()::text"))
    wait_for(lambda: primary.rest("/patroni")[1]["replication"][0]["state"] == "streaming", "the agent to see it")
    return receiver


@pytest.mark.postgresql("archive_library")
@pytest.mark.parametrize("stream", ["none", "ended", "breaks", "stuck"])
def test_slow_archive_library(make_cluster, stream):
    library = {"archive_library": "basic_archive", "basic_archive.archive_directory": "DIR"}
    cluster, primary, _ = start_with_archive(make_cluster, "", **library)
    (archiver,) = primary.backends("archiver")
    processes.freeze(lambda: [archiver])
    if stream != "none":
        receiver = stream_without_confirming(primary, cluster.standbys()[0].name)
    if stream == "ended":
        receiver.close()
        wait_for(lambda: not primary.backends("walsender"), "its walsender to exit")
    primary.process.terminate()
    if stream == "breaks":
        server_log = Path(primary.directory, "pglog/postgresql.log")
        wait_for(lambda: "received fast shutdown" in server_log.read_text(), "the shutdown")
        receiver.close()
    wait_for(lambda: re.search("waiting for archive_library|archiver, which was killed", primary.log()), "the delay")
    processes.thaw([archiver])
    assert rows_after_stop(cluster, primary) == 100
    assert "which was killed" not in primary.log()


def test_switchover_to_a_standby_that_does_not_stream_is_refused(make_cluster):
    cluster, primary, _ = start_with_archive(make_cluster, COPY)
    postmaster = primary.postmaster()
    candidate = next(node for node in cluster.nodes if node is not primary)
    for action in ("switchover", "failover"):
        body = {"leader": primary.name, "candidate": candidate.name}
        assert primary.rest(f"/{action}", "POST", body, timeout=60)[0] != 200
    assert primary.postmaster() == postmaster


def test_reconnecting_standby_gets_the_wal_from_a_read_only_server(make_cluster):
    cluster, primary, thaw = start_disconnected(make_cluster)
    postmaster = primary.postmaster()
    sockets = primary.value("show unix_socket_directories")
    primary.process.terminate()
    wait_started_again(primary, postmaster)
    for host in ("127.0.0.1", sockets):
        connection = primary.connect(host=host)
        with connection.cursor() as cursor:
            cursor.execute("show is_superuser")
            assert cursor.fetchone() == ("on",)
            for statement in ("insert into t values (0)", "begin read write"):
                with pytest.raises(psycopg2.Error, match="read-only transaction|during recovery"):
                    cursor.execute(statement)
        connection.close()
    assert primary.status("/primary") == 503
    thaw()
    assert rows_after_stop(cluster, primary) == 5000
    assert_no_crash(primary)
    primary.start()
    cluster.wait_healthy()
    assert "running pg_rewind" not in primary.log()


def test_synchronous_standby_gets_the_commits_that_did_not_wait(make_cluster):
    cluster, primary, thaw = start_disconnected(
        make_cluster,
        synchronous_mode=True,
        synchronous_mode_strict=True,
        postgresql={"parameters": {"synchronous_commit": "local"}},
    )
    postmaster = primary.postmaster()
    primary.process.terminate()
    wait_started_again(primary, postmaster)
    thaw()
    assert rows_after_stop(cluster, primary) == 5000


def test_standby_reconnects_after_a_long_replay(make_cluster):
    """PostgreSQL starts a walreceiver only when replay has used up the WAL that it has."""
    cluster = make_cluster().start()
    primary = cluster.wait_healthy()
    primary.sql("create table t (a int)")
    cluster.wait_caught_up()
    standbys = cluster.standbys()
    for node in standbys:
        node.extra = {"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "20s"}}}
        node.write_config()
        node.process.send_signal(signal.SIGHUP)
    for node in standbys:
        wait_for(lambda node=node: node.value("show recovery_min_apply_delay") == "20s", "the delay")
    for _ in range(16):  # replay will go through these at the same pace
        primary.sql("insert into t values (0)")
        time.sleep(1)
    primary.sql("select pg_terminate_backend(pid) from pg_stat_replication")
    wait_for(lambda: primary.value("select count(*) from pg_stat_replication") == 0, "the walsenders to exit")
    primary.sql("insert into t select generate_series(1, 5000)")
    primary.process.terminate()
    assert rows_after_stop(cluster, primary) == 5016


def test_cascade_through_a_member_that_may_not_lead(make_cluster):
    cluster = make_cluster().start()
    primary = cluster.wait_healthy()
    relay, successor = cluster.standbys()
    for node, tags in ((relay, {"nofailover": True}), (successor, {"replicatefrom": relay.name})):
        node.extra = {"tags": tags}
        node.write_config()
        node.process.send_signal(signal.SIGHUP)
    wait_for(lambda: relay.value("select count(*) from pg_stat_replication where state = 'streaming'"), "the cascade")
    (sender,) = relay.backends("walsender")
    processes.freeze(lambda: [sender])
    primary.sql("create table t as select generate_series(1, 100000)")  # more than maximum_lag_on_failover
    postmaster = primary.postmaster()
    primary.process.terminate()
    wait_started_again(primary, postmaster)
    os.kill(sender, signal.SIGCONT)
    assert rows_after_stop(cluster, primary) == 100000


def test_primary_that_does_not_start_after_a_restart(make_cluster):
    cluster, primary, _ = start_with_archive(make_cluster, f"sleep 1; {COPY}")
    primary.prevent_start()
    primary.rest("/restart", "POST", {}, timeout=60)
    assert cluster.wait_primary(other_than=primary).value("select count(*) from t") == 100


@pytest.mark.parametrize("server", ["started", "adopted"])
def test_pg_ctl_stop_is_no_crash(make_cluster, server):
    cluster, primary, _ = start_with_archive(make_cluster, COPY, {"primary_start_timeout": 0})
    postmaster = primary.postmaster()
    if server == "adopted":
        restart_agent(cluster, primary)
        assert cluster.wait_primary() is primary and primary.postmaster() == postmaster
    os.kill(postmaster, signal.SIGINT)
    wait_for(lambda: not processes.alive(postmaster), "the shutdown")
    assert wait_for(lambda: [cluster.wait_primary().value("select count(*) from t")], "a primary") == [100]
    assert_no_crash(primary)


def test_immediate_shutdown_is_a_crash(make_cluster):
    """The postmaster exits with status 0 all the same."""
    cluster = make_cluster(dcs={"primary_start_timeout": 0, "crash_handover": False}).start()
    primary = cluster.wait_healthy()
    cluster.wait_caught_up()
    postmaster = primary.postmaster()
    os.kill(postmaster, signal.SIGQUIT)
    wait_for(lambda: not processes.alive(postmaster), "the shutdown")
    assert cluster.wait_primary() is not primary


def test_systemd_is_asked_for_time_while_the_checkpoint_runs(make_cluster):
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    path = os.path.join(cluster.directory, "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        cluster.give(path)
        systemd.setblocking(False)
        messages = []

        def extensions():
            try:
                while True:
                    messages.append(systemd.recv(4096))
            except BlockingIOError:
                return sum(message.startswith(b"EXTEND_TIMEOUT_USEC=") for message in messages)

        node.environ = {"NOTIFY_SOCKET": path}
        cluster.start().wait_healthy()
        (checkpointer,) = node.backends("checkpointer")
        processes.freeze(lambda: [checkpointer])
        assert extensions() == 0
        node.process.terminate()
        wait_for(lambda: extensions() >= 2, "repeated requests for more time")
        os.kill(checkpointer, signal.SIGCONT)
        assert node.wait_exit() == 0
