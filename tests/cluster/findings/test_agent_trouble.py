"""What the agent lacks is not blamed on PostgreSQL, and neither stalls nor slows it."""

import contextlib
import http.client
import glob
import os
import socket
import subprocess
import time
from pathlib import Path

import pytest

from lab import processes
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for

DCS = {"storage_timeout": 2, "primary_hang_timeout": 2, "synchronous_mode": "quorum"}
WATCH_SECONDS = 7  # both timeouts, and the probes' intervals


def limit(node, **limits):
    """Soft limits of the agent alone."""
    run(["prlimit", "--pid", node.process.pid, *(f"--{name}={value}:" for name, value in limits.items())])


def take_descriptors(node, clients):
    """Lowers the limit to what the agent uses, and fills the gaps below it with connections."""

    def used():
        return {int(name) for name in os.listdir(f"/proc/{node.process.pid}/fd")}

    def connect_until_full():
        clients.enter_context(socket.create_connection((node.address, node.rest_port)))
        return used() >= set(range(count))

    count = max(used()) + 1
    limit(node, nofile=count)
    wait_for(connect_until_full, "every descriptor to be in use")


@contextlib.contextmanager
def undisturbed(cluster, seconds=WATCH_SECONDS):
    leader = cluster.wait_healthy()
    postmaster = leader.postmaster()
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        yield leader
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            writers.wait_writes(20)
        assert leader.running() and leader.postmaster() == postmaster
        assert len(writers.ok()) >= len(writers.history) - 1
    assert not any(words in leader.log() for words in ("the storage of", "killing", "another PostgreSQL"))


def test_no_descriptors(make_cluster):
    cluster = make_cluster(size=2, ttl=10, dcs=DCS).start()
    cluster.wait_healthy()
    (standby,) = cluster.standbys()
    with undisturbed(cluster) as leader:
        limit(leader, nofile=3)
        for port in (leader.rest_port, leader.peer_port):
            socket.create_connection((leader.address, port)).close()
    seen_everywhere(standby, "agent_lacks_descriptors", "wrong", leader)
    limit(leader, nofile=1024)
    gone_everywhere(standby, "agent_lacks_descriptors")
    assert cluster.wait_healthy() is leader
    assert all(f"{port}: new connections have to wait" in leader.log() for port in ("API", "peer port"))


def test_request_that_was_given_up_is_not_run_when_descriptors_return(make_cluster):
    cluster = make_cluster(size=1, ttl=10).start()
    leader = cluster.wait_healthy()
    limit(leader, nofile=3)
    with contextlib.closing(http.client.HTTPConnection(leader.address, leader.rest_port)) as client:
        client.request("PATCH", "/config", '{"loop_wait": 3}', {"Content-Type": "application/json"})
        wait_for(lambda: "API: new connections have to wait" in leader.log(), "the agent to notice it")
    limit(leader, nofile=1024)
    cluster.cli("edit-config", "--force", "--set", "maximum_lag_on_failover=5000000")
    assert leader.rest("/config")[1].get("loop_wait") != 3


def test_lack_of_descriptors_is_not_blamed_on_postgresql(make_cluster):
    cluster = make_cluster(size=2, ttl=10, dcs=DCS).start()
    leader, (standby,) = cluster.settle(), cluster.standbys()
    limit(leader, nofile=3)
    verdicts = {("not_tried", "risk", leader.name), ("session_refused", "wrong", leader.name)}
    found = wait_for(lambda: verdicts & set(in_api(standby)), "a verdict on new sessions", 120)
    assert found == {("not_tried", "risk", leader.name)} and "a new session fails" not in leader.log()


def test_crash_without_descriptors(make_cluster):
    cluster = make_cluster(size=2).start()
    leader = cluster.wait_healthy()
    leader.sql("create table acknowledged ()")
    with contextlib.ExitStack() as clients:
        take_descriptors(leader, clients)
        leader.kill_postmaster()
        wait_for(lambda: "ended unexpectedly" in leader.log(), "the crash to be noticed")
    assert cluster.wait_primary().value("select count(*) from acknowledged") == 0
    assert "survived SIGKILL" not in leader.log()


def test_api_clients_leave_descriptors(make_cluster):
    cluster = make_cluster(size=2, ttl=10, dcs=DCS).start()
    with contextlib.ExitStack() as clients, undisturbed(cluster, 3) as leader:
        limit(leader, nofile=128)
        for _ in range(200):
            clients.enter_context(socket.create_connection((leader.address, leader.rest_port)))
        assert leader.status("/primary") == 200
        cluster.set_parameter("work_mem", "7MB")
    assert "Too many open files" not in leader.log()


def test_no_processes_or_threads(make_cluster):
    cluster = make_cluster(size=2, ttl=10, dcs=DCS).start()
    with undisturbed(cluster) as leader:
        limit(leader, nproc=1)
        cluster.set_parameter("work_mem", "7MB")  # it cannot be checked, which is no reason to refuse it
    assert not leader.rest("/config-status")[1]["refused"]


def test_no_more_memory(make_cluster):
    cluster = make_cluster(size=2, ttl=10, dcs=DCS).start()
    with undisturbed(cluster) as leader:
        limit(leader, data=4096)


@pytest.mark.parametrize("reader", ["stalled", "gone"])
def test_log_that_is_not_read(make_cluster, reader):
    """The agent and PostgreSQL share one pipe, as in a container. The sessions log far more than any pipe holds."""
    cluster = make_cluster(size=1, ttl=10)
    (node,) = cluster.nodes
    node.extra = {"postgresql": {"parameters": {"logging_collector": "off"}}}
    node.write_config()
    with open(node.log_path, "ab") as log, subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=log) as cat:
        try:
            node.start(output=cat.stdin)
            cluster.wait_healthy()
            processes.freeze(lambda: [cat.pid])
            if reader == "gone":
                cat.kill()
            with undisturbed(cluster, 1):
                flood = "do $$ begin for i in 1..10000 loop raise log '%', repeat('x', 10000); end loop; end $$"
                run([f"{bin_dir()}/psql", node.dsn(), "-c", flood], limit=60)
            assert node.status("/primary") == 200
            if reader == "stalled":
                processes.thaw([cat.pid])
                wait_for(lambda: node.sql("do $$ begin raise log 'again'; end $$") or "again" in node.log(), "the log")
        finally:
            cat.kill()


def test_wall_clock_jumps(make_cluster):
    """libfaketime moves the wall clock of the nodes' processes, and leaves the monotonic clocks alone."""
    cluster = make_cluster(size=2, ttl=10, dcs=DCS)
    clock = Path(cluster.directory, "clock")
    clock.write_text("+0\n", encoding="ascii")
    (library,) = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    for node in cluster.nodes:
        node.environ = {"LD_PRELOAD": library, "FAKETIME_TIMESTAMP_FILE": str(clock), "FAKETIME_NO_CACHE": "1",
                        "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}
    cluster.start()
    with undisturbed(cluster, 1) as leader:
        for offset in ("+400d", "-400d", "+0"):
            clock.with_suffix(".new").write_text(offset + "\n", encoding="ascii")
            clock.with_suffix(".new").rename(clock)
            time.sleep(3)
            assert leader.status("/primary") == 200
    assert len({line[:4] for line in leader.log().splitlines() if line[:2] == "20"}) == 3, "the agent saw three years"
