"""Trouble is named before it costs anything: each state is real, and every member reports it."""

import os
import signal
import subprocess
import threading
from pathlib import Path

import psycopg2
import pytest

from lab import isolation, processes
from lab.cluster import PASSWORD, merge
from lab.features.findings import seen_everywhere
from lab.features.pgbouncers import PROGRAM, configure, one_per_node, running, switch_over, wait_routed
from lab.processes import wait_for

needs_mounts = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


def findings(node, code):
    return [finding for finding in node.rest("/findings")[1]["findings"] if finding["code"] == code]


def seen(cluster, code, level, member=None):
    """The text of the finding, as another member shows it if there is one."""
    observer = next((node for node in cluster.nodes if node is not member), member)
    return seen_everywhere(observer, code, level, member)


def wait_gone(cluster, code):
    wait_for(lambda: not any(findings(node, code) for node in cluster.nodes if node.running()),
             f"the end of {code}", 90)


def measured(cluster, node):
    """As another member shows it."""
    return cluster.members(next(other for other in cluster.nodes if other is not node))[node.name]["pgquorum"]


def start(cluster, **extra):
    for node in cluster.nodes:
        node.extra = merge(node.extra, extra)
        node.write_config()
    return cluster.start().wait_healthy()


def reload(node, **extra):
    node.extra = merge(node.extra, extra)
    node.write_config()
    node.process.send_signal(signal.SIGHUP)


def mount_tmpfs(cluster, path, megabytes):
    os.makedirs(path, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m,mode=700", "tmpfs", path], check=True)
    cluster.give(path)


def leave_free(path, megabytes):
    filler = Path(path, "filler")
    filler.unlink(missing_ok=True)
    space = os.statvfs(path)
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - (megabytes << 20))
    return filler


def write_segments(primary, count):
    for _ in range(count):
        primary.sql("select pg_logical_emit_message(true, 'test', 'x'), pg_switch_wal()")


def test_each_member_shows_its_measurements(make_cluster):
    cluster = make_cluster(size=2, ttl=20)
    primary = start(cluster, postgresql={"parameters": {"archive_mode": "on", "archive_command": "true"}})
    standby, = cluster.standbys()
    write_segments(primary, 1)

    def archived():
        return measured(cluster, primary).get("last_archived", {}).get("wal")

    wait_for(lambda: archived() and archived() == primary.value("select last_archived_wal from pg_stat_archiver"),
             "the WAL")
    wait_for(lambda: {"data", "wal", "raft"} == set(measured(cluster, standby)["disks"]), "the standby's disks")
    shown, space = measured(cluster, standby), os.statvfs(standby.data)
    assert shown["disks"]["wal"]["size_bytes"] == space.f_blocks * space.f_frsize > shown["disks"]["wal"]["free_bytes"]
    assert (shown["upstream"], shown["server_version"]) == (primary.name, int(standby.value("show server_version_num")))
    assert shown["version"] == standby.rest("/patroni")[1]["pgquorum"]["version"] and "operation" not in shown
    wait_for(lambda: [(slot["name"], slot["active"]) for slot in measured(cluster, primary)["slots"]] ==
             [(standby.name, True)], "the slot of a standby that has just begun to stream")


def test_wal_that_slots_retain(make_cluster):
    cluster = make_cluster(ttl=20)
    primary = start(cluster)
    if int(primary.value("show server_version_num")) < 130000:
        assert not findings(primary, "slot_wal_unlimited")
        return
    seen(cluster, "slot_wal_unlimited", "risk")
    cluster.set_parameter("max_slot_wal_keep_size", "128MB")
    wait_gone(cluster, "slot_wal_unlimited")

    # Undeclared, and on a standby.
    standby, other = cluster.standbys()
    cluster.patch({"ignore_slots": [{"name": "forgotten"}]})
    standby.sql("select pg_create_physical_replication_slot('forgotten', true)")
    write_segments(primary, 5)
    seen_everywhere(primary, "slot_near_limit", "risk", standby, "forgotten")  # at first a member's may keep as much
    standby.sql("select pg_drop_replication_slot('forgotten')")
    wait_gone(cluster, "slot_near_limit")

    # A member's.
    receiver = other.value("select pid from pg_stat_wal_receiver")
    stopped = processes.freeze(lambda: [receiver])
    write_segments(primary, 5)
    assert f"slot {other.name} retains" in seen(cluster, "slot_near_limit", "risk", primary)
    processes.thaw(stopped)
    wait_gone(cluster, "slot_near_limit")


@needs_mounts
def test_disks_that_run_low(make_cluster):
    cluster = make_cluster(size=1, ttl=20)
    node, = cluster.nodes
    space = os.path.join(node.directory, "space")
    for path, megabytes in ((node.data, 700), (node.raft, 200), (space, 100)):
        mount_tmpfs(cluster, path, megabytes)
    start(cluster)
    node.sql(f"create tablespace extra location '{space}'")

    for path, megabytes, code, level, words in ((node.raft, 15, "disk_low", "risk", "raft.data_dir"),
                                                (space, 1, "disk_nearly_full", "wrong", "a tablespace")):
        filler = leave_free(path, megabytes)
        assert words in seen(cluster, code, level, node)
        filler.unlink()
        wait_gone(cluster, code)
    subprocess.run(["mount", "-o", "remount,nr_inodes=50", space], check=True)
    assert "a tablespace" in seen(cluster, "disk_nearly_full", "wrong", node)
    subprocess.run(["mount", "-o", "remount,nr_inodes=5000", space], check=True)
    wait_gone(cluster, "disk_nearly_full")

    cluster.patch({"ignore_slots": [{"name": "forgotten"}]})
    node.sql("select pg_create_physical_replication_slot('forgotten', true)")
    write_segments(node, 10)
    seen(cluster, "slot_fills_disk", "risk", node)
    leave_free(node.data, 60)
    seen(cluster, "slot_fills_disk", "wrong", node)
    assert ["the data directory" in finding["what"] for finding in findings(node, "disk_low")] == [True]


@pytest.mark.parametrize("log", ["collector", "stderr", "unreadable"])
def test_a_standbys_streaming_error_is_quoted(make_cluster, log):
    cluster = make_cluster(size=2, ttl=20)
    parameters = {"collector": {}, "stderr": {"logging_collector": "off"},
                  "unreadable": {"logging_collector": "off", "log_min_messages": "panic"}}[log]
    primary = start(cluster, postgresql={"parameters": parameters})
    standby, = cluster.standbys()
    primary.sql("alter role replicator password 'changed'")
    primary.sql("select pg_terminate_backend(pid) from pg_stat_replication")

    what = seen(cluster, "streaming_fails", "wrong", standby)
    assert "password authentication failed for user" in what
    assert "replicator" not in what and cluster.directory not in what
    assert ("could not connect to the primary server" in what) == (log != "unreadable")

    primary.sql("alter role replicator password %s", "replication " + PASSWORD)
    wait_gone(cluster, "streaming_fails")
    wait_for(lambda: "streaming_error" not in measured(cluster, standby), "a status without the error")


@needs_mounts
@pytest.mark.parametrize("line, directory", [("0::/limited/agent", "limited"), ("4:cpu,cpuacct:/docker/1f", "cpu")])
def test_a_throttled_cgroup(make_cluster, line, directory):
    """The kernel's files are imitated, in the test's mount namespace. The quota is that of an ancestor."""
    cluster = make_cluster(size=1, ttl=20)
    node, = cluster.nodes
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/sys/fs/cgroup"], check=True)
    stat = Path("/sys/fs/cgroup", directory, "cpu.stat")
    stat.parent.mkdir()
    start(cluster)
    Path(node.directory, "cgroup").write_text(f"9:name=systemd:/\n{line}\n")
    subprocess.run(["mount", "--bind", Path(node.directory, "cgroup"), f"/proc/{node.process.pid}/cgroup"], check=True)
    throttling, done = threading.Event(), threading.Event()

    def count():
        periods = throttled = 1000
        while not done.wait(0.1):
            periods, throttled = periods + 1, throttled + throttling.is_set()
            stat.with_suffix(".new").write_text(f"usage_usec 7\nnr_periods {periods}\nnr_throttled {throttled}\n")
            stat.with_suffix(".new").rename(stat)

    threading.Thread(target=count, daemon=True).start()
    throttling.set()
    seen(cluster, "cpu_throttled", "risk", node)
    throttling.clear()
    wait_gone(cluster, "cpu_throttled")
    done.set()


def idle_ms(cluster, node):
    return measured(cluster, node).get("operation", {}).get("idle_ms", 0)


def test_a_command_that_waits_and_one_that_works(make_cluster):
    cluster = make_cluster(size=2, ttl=20)
    primary = start(cluster)
    waiting, = cluster.standbys()
    gate = Path(cluster.directory, "gate")
    wait = f"sh -c 'until test -e {gate}; do sleep 1; done'"
    work = f"sh -c 'until test -e {gate}; do head -c 1000000 /dev/zero >/dev/null; sleep 0.3; done; exit 1'"
    working = cluster.add_node("n3", postgresql={"create_replica_methods": ["slow", "basebackup"],
                                                 "slow": {"command": work, "no_params": True}})
    working.start()
    wait_for(lambda: cluster.members(primary).get(working.name, {}).get("state") == "creating replica", "the command")
    reload(waiting, postgresql={"before_stop": wait, "pg_ctl_timeout": 600})
    wait_for(lambda: "reloaded the configuration" in waiting.log(), "the reload")
    threading.Thread(target=waiting.rest, args=("/restart", "POST", {}, 600), daemon=True).start()

    assert '"restart" has made no progress' in seen(cluster, "operation_stalled", "risk", waiting)
    assert measured(cluster, working)["operation"]["name"] == "bootstrap from leader"
    assert [finding["member"] for finding in findings(primary, "operation_stalled")] == [waiting.name]
    gate.touch()
    wait_gone(cluster, "operation_stalled")


def test_a_transfer_and_a_stop_show_when_they_last_advanced(make_cluster):
    cluster = make_cluster(size=1, ttl=20)
    primary = start(cluster)
    standby = cluster.add_node("n2", postgresql={"basebackup": [{"max-rate": "2M"}, {"checkpoint": "fast"}]})
    standby.start()
    wait_for(lambda: 0 < cluster.members(primary).get(standby.name, {}).get("task_percent", 0) < 100, "the transfer")
    sender = primary.value("select pid from pg_stat_replication where state = 'backup'")
    stopped = processes.freeze(lambda: [sender])

    def stalled_although_wal_arrives():
        primary.sql("select pg_logical_emit_message(true, 'test', repeat('x', 50000))")
        return idle_ms(cluster, standby) > 5000

    wait_for(stalled_although_wal_arrives, "the transfer to stand still")
    processes.thaw(stopped)
    wait_for(lambda: idle_ms(cluster, standby) < 5000, "the transfer to go on")
    cluster.wait_healthy()

    checkpointer = standby.value("select pid from pg_stat_activity where backend_type = 'checkpointer'")
    stopped = processes.freeze(lambda: [checkpointer])
    standby.process.send_signal(signal.SIGTERM)
    wait_for(lambda: idle_ms(cluster, standby) > 3000, "the stop to stand still")
    assert measured(cluster, standby)["operation"]["name"] == "stop"
    processes.thaw(stopped)
    assert standby.wait_exit() == 0


def test_a_poolers_real_state(make_cluster):
    cluster = make_cluster(size=2, ttl=20)
    poolers = one_per_node(cluster)
    with running(poolers.values()):
        old = wait_routed(cluster.start(), poolers)
        new, = cluster.standbys()
        reload(new, pgbouncer={"databases": {"app": "dbname=postgres"}})
        wait_for(lambda: "app|" in poolers[new].admin("SHOW DATABASES"), "the new include file")
        for command, undo, code in (("PAUSE app", "RESUME app", "pgbouncer_database_held"),
                                    ("DISABLE app", "ENABLE app", "pgbouncer_database_held"),
                                    ("PAUSE", "RESUME", "pgbouncer_paused_by_operator")):
            poolers[new].admin(command)
            seen(cluster, code, "risk", new)
            poolers[new].admin(undo)
            wait_gone(cluster, code)

        # PgBouncer would keep the former `*`. On the other host pgbouncer.ini has one of its own, which no client uses.
        poolers[old].wait_serves(old)
        reload(old, pgbouncer={"databases": {"template1": ""}})
        wait_for(lambda: "template1" in poolers[old].admin("SHOW DATABASES"), "the new include file")
        sample = poolers[new].ini.read_text()
        poolers[new].ini.write_text(f"{sample}[databases]\n* = host=127.0.0.1 port={old.pg_port}\n")
        switch_over(cluster)
        cluster.wait_healthy()
        poolers[old].wait_serves(new, "template1")
        with pytest.raises(psycopg2.OperationalError, match="not_in_pgbouncer_databases"):
            poolers[old].connect().cursor().execute("select 1")
        assert f"leads to {old.name}" in seen(cluster, "pgbouncer_failing", "wrong", new)
        poolers[new].ini.write_text(sample)
        poolers[new].kill()
        poolers[new].start()
        wait_gone(cluster, "pgbouncer_failing")

        # A reload that fails after the include file.
        poolers[old].ini.write_text((sample := poolers[old].ini.read_text()) + "no_such_setting = 1\n")
        reload(old, pgbouncer={"databases": {"template1": "pool_size=3"}})
        assert "stopped at an error" in seen(cluster, "pgbouncer_failing", "wrong", old)
        poolers[old].ini.write_text(sample)
        poolers[old].admin("RELOAD")
        wait_gone(cluster, "pgbouncer_failing")

        new.extra.pop("pgbouncer")
        reload(new)
        seen(cluster, "pgbouncer_missing", "risk", new)
        configure(new, **poolers[new].section())
        reload(new)
        wait_gone(cluster, "pgbouncer_missing")


def test_a_pooler_exits_after_sigterm(make_cluster):
    """From 1.23 on, PgBouncer waits for its clients, and the agent is one."""
    cluster = make_cluster(size=1, ttl=20)
    node, = cluster.nodes
    pooler = one_per_node(cluster)[node]
    with running([pooler]):
        wait_routed(cluster.start(), {node: pooler})
        if "PgBouncer 1.18" not in pooler.admin("SHOW VERSION"):
            wait_for(lambda: "pgquorum" not in pooler.admin("SHOW CLIENTS"), "the agent to leave the console")
        pooler.process.terminate()
        wait_for(lambda: pooler.process.poll() is not None, f"the end of {PROGRAM}")
        seen(cluster, "pgbouncer_failing", "wrong", node)
