"""A postmaster that hangs, and stops that make no progress. test_overload.py has what must not count as a hang."""

import os
import re
import subprocess
import threading
import time
from pathlib import Path

import pytest

from lab import isolation, processes
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.plain_postgres import cluster_state
from lab.processes import alive, wait_for

TIMEOUT = 3
DCS = {"primary_hang_timeout": TIMEOUT}


def freeze_postmaster(node):
    (pid,) = processes.freeze(lambda: [node.postmaster()])
    return pid


def server_log(node):
    return Path(node.directory, "pglog", "postgresql.log").read_text(encoding="utf-8")


def wait_reported(node, hung):
    seen_everywhere(node, "primary_hung", "wrong", hung)


@pytest.mark.parametrize("mode, socket", [("off", False), ("quorum", True)], ids=["off", "quorum"])
@pytest.mark.test_build
def test_hung_primary_is_replaced(make_cluster, mode, socket):
    """Open sessions commit until the kill. primary_start_timeout must not turn it into a lossy failover."""
    cluster = make_cluster(dcs={**DCS, "synchronous_mode": mode, "primary_start_timeout": 0})
    for node in cluster.nodes:
        node.extra = {"postgresql": {"use_unix_socket": socket}}
        node.write_config()
    old = cluster.start().settle()
    with cluster.writers() as writers:
        writers.wait_writes(20)
        epoch = writers.epoch()
        pid = freeze_postmaster(old)
        writers.wait_writes(20, above_epoch=epoch, limit=40)
    assert not alive(pid) and "for primary_hang_timeout" in old.log()
    assert cluster.wait_healthy() is not old
    cluster.verify(writers)


@pytest.mark.parametrize("verb", ["switchover", "failover"])
def test_requested_handover(make_cluster, verb):
    """Also in a cluster that does not replace a hung primary by itself."""
    cluster = make_cluster().start()
    old = cluster.wait_healthy()
    cluster.patch({"primary_hang_timeout": 0})
    other, candidate = cluster.standbys()
    with cluster.writers() as writers:
        writers.wait_writes(20)
        freeze_postmaster(old)
        wait_reported(other, old)
        cluster.cli(verb, "--candidate", candidate.name, "--force", node=other)
        assert cluster.wait_healthy() is candidate
        writers.wait_writes(20)
    cluster.verify(writers)


def test_pause_then_restart(make_cluster):
    cluster = make_cluster(size=2, dcs=DCS).start()
    old = cluster.wait_healthy()
    cluster.cli("pause", "--wait")
    pid = freeze_postmaster(old)
    wait_reported(old, old)  # which takes longer than TIMEOUT
    assert alive(pid)
    assert old.rest("/restart", "POST", {}, timeout=60)[0] == 200
    assert not alive(pid) and cluster.wait_healthy() is old


def test_no_successor(make_cluster):
    cluster = make_cluster(size=1, dcs=DCS).start()
    node = cluster.wait_healthy()
    pid = freeze_postmaster(node)
    wait_reported(node, node)
    processes.thaw([pid])
    gone_everywhere(node, "primary_hung")
    assert node.postmaster() == pid


def test_standby_and_stopping_agents(make_cluster):
    cluster = make_cluster(dcs=DCS).start()
    old = cluster.wait_healthy()
    restarted, stopped = cluster.standbys()
    pids = [freeze_postmaster(restarted), freeze_postmaster(stopped)]
    stopped.process.terminate()
    assert restarted.rest("/restart", "POST", {}, timeout=60)[0] == 200
    assert stopped.wait_exit() == 0 and not any(map(alive, pids))
    stopped.start()
    cluster.wait_healthy()
    with cluster.writers() as writers:
        writers.wait_writes(20)
        freeze_postmaster(old)
        assert old.stop() == 0 and not old.postgres_pids()
        writers.wait_writes(20)
    cluster.verify(writers)


@pytest.mark.parametrize("victim", ["checkpointer", "walwriter"])
def test_stop_that_a_child_holds_up(make_cluster, victim):
    """The postmaster answers. The one holds up the checkpoint before the stop, the other the stop itself."""
    cluster = make_cluster(dcs={"postgresql": {"pg_ctl_timeout": 15}}).start()
    old = cluster.wait_healthy()
    old.sql("create table acknowledged ()")
    assert processes.freeze(lambda: old.backends(victim))
    assert old.stop() == 0
    assert "no progress for pg_ctl_timeout" in old.log()
    assert cluster.wait_primary(other_than=old).value("select count(*) from acknowledged") == 0


def test_long_shutdown_checkpoint_is_progress(make_cluster):
    """before_stop dirties the buffers, and the checkpointer then runs for only a moment each second."""
    cluster = make_cluster(size=1, dcs={"postgresql": {"pg_ctl_timeout": 15}})
    (node,) = cluster.nodes
    fill = Path(node.directory, "fill")
    fill.write_text(
        f"#!/bin/sh\npsql -h {node.directory} -p {node.pg_port} -U postgres"
        " -c 'create table t (v text) with (fillfactor = 10)'"  # CREATE TABLE AS would leave only 16 MB dirty
        " -c 'insert into t select repeat($$x$$, 900) from generate_series(1, 40000)'\n"
        f"touch {fill}.done\nwhile [ -e {fill}.done ]; do sleep 0.05; done\n",
        encoding="utf-8",
    )
    fill.chmod(0o755)
    node.extra = {"postgresql": {"before_stop": str(fill), "parameters": {"shared_buffers": "512MB"}}}
    node.write_config()
    cluster.start().wait_healthy()
    checkpointer = node.backends("checkpointer")
    node.process.terminate()
    wait_for(Path(f"{fill}.done").exists, "before_stop")
    processes.freeze(lambda: checkpointer)
    os.unlink(f"{fill}.done")

    def written():
        return int(Path(f"/proc/{checkpointer[0]}/io").read_text(encoding="ascii").split()[3])

    for _ in range(5):  # longer than pg_ctl_timeout in all
        time.sleep(4)
        before, deadline = written(), time.monotonic() + 60
        processes.thaw(checkpointer)
        while written() < before + 100000:  # wait_for() would let it finish
            assert time.monotonic() < deadline
        processes.freeze(lambda: checkpointer)
    processes.thaw(checkpointer)
    assert node.wait_exit() == 0
    # The logging collector may end with the node's namespace before it has written the server's last line.
    assert cluster_state(node) == "shut down" and "killing" not in node.log()


def test_shared_freeze_is_no_hang(make_cluster):
    cluster = make_cluster(size=2, ttl=60, dcs={"primary_hang_timeout": 6}).start()
    leader = cluster.wait_healthy()
    pid = freeze_postmaster(leader)
    time.sleep(3)  # the agent tries to connect
    frozen = leader.freeze_all()
    time.sleep(8)
    processes.thaw(frozen)
    threading.Timer(0.5, processes.thaw, [[pid]]).start()
    assert cluster.wait_healthy() is leader and leader.postmaster() == pid


@pytest.mark.parametrize("dropped", ["syn", "fin"], ids=["firewall", "slow_session"])
def test_idle_postmaster_is_no_hang(make_cluster, dropped):
    """The agent's attempt gets no answer, and no client makes the postmaster work. Without the FIN, the session waits
    as for a reverse DNS lookup."""
    if isolation.obstacle():
        pytest.skip("needs namespaces")
    cluster = make_cluster(size=2, dcs={"primary_hang_timeout": 8, "postgresql": {"parameters": {"autovacuum": "off"}}})
    leader = cluster.start().wait_healthy()
    time.sleep(5)  # for the agents' other connections after a start
    rule = f"tcp dport {leader.pg_port} tcp flags {dropped} drop"
    table = f"table ip cut {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"
    subprocess.run(["nft", "-f", "-"], input=table, text=True, check=True)
    pid = freeze_postmaster(leader)
    time.sleep(3)  # the agent tries to connect
    processes.thaw([pid])
    time.sleep(12)
    subprocess.run(["nft", "delete", "table", "ip", "cut"], check=True)
    assert alive(pid) and cluster.wait_healthy() is leader


@pytest.mark.parametrize("log_connections", ["off", "on"])
def test_connection_attempts_leave_the_log_quiet(make_cluster, log_connections):
    """An idle server gets no attempt for a minute, and a hung one a single attempt."""
    cluster = make_cluster(size=1, dcs={**DCS, "postgresql": {"parameters": {"log_connections": log_connections}}})
    node = cluster.start().wait_healthy()

    def attempts():
        """Connections whose client has closed its sending side."""
        rows = [line.split() for line in Path("/proc/net/tcp").read_text(encoding="ascii").splitlines()]
        return [row for row in rows if row[2].endswith(f":{node.pg_port:04X}") and row[3] == "05"]

    time.sleep(3)  # for the messages of the start
    before = server_log(node)
    time.sleep(5)
    pid = freeze_postmaster(node)
    wait_for(attempts, "the agent's attempt")
    processes.thaw([pid])
    wait_for(lambda: not attempts(), "the answer")
    time.sleep(3)
    lines = server_log(node).removeprefix(before).splitlines()
    time.sleep(1)
    sessions = set(re.findall(r"\[\d+\](?= LOG:  connection authorized)", server_log(node)))
    lines = [line for line in lines if line.split()[3] not in sessions]
    assert len(lines) == (log_connections == "on") and all("connection received" in line for line in lines), lines
