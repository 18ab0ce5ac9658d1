"""A connection that arrives during a shutdown and sends nothing does not hold it up."""

import contextlib
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2
import pytest

from lab import processes
from lab.features.configuration import configure
from lab.processes import wait_for
from lab.story import step, with_long_lease


def shut_down_with_silent_clients(node, shut_down):
    """PostgreSQL has no hold points. A frozen background writer keeps the shutdown open until the clients are in."""
    postmaster = node.postmaster()
    pid_file = Path(node.data, "postmaster.pid")
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as clients:
        with processes.thawing(processes.freeze(lambda: node.backends("background writer"))):
            command = pool.submit(shut_down)
            wait_for(lambda: "stopping" in pid_file.read_text(encoding="utf-8"), "the shutdown to begin")
            for first_bytes in (b"", b"", b"\0\0"):
                clients.enter_context(socket.create_connection((node.address, node.pg_port))).sendall(first_bytes)
            # Connections are accepted in order, so the silent ones have their processes after this.
            with pytest.raises(psycopg2.OperationalError, match="shutting down"):
                node.connect()
        wait_for(lambda: not processes.alive(postmaster), "the postmaster to exit", 10)
        return command.result()


def test_no_shutdown_waits_for_them(cluster):
    with_long_lease(cluster)
    configure(cluster, "-p", "authentication_timeout=10min")
    first = cluster.settle()

    with cluster.writers() as writers:
        with step("switchover"):
            shut_down_with_silent_clients(first, lambda: cluster.cli("switchover", "--force"))
            second = cluster.settle()
            assert second is not first
            writers.wait_writes()

        for node, role in ((second, "primary"), (first, "standby")):
            with step(f"restart of the {role}"):
                shut_down_with_silent_clients(node, lambda node=node: cluster.cli("restart", node.name, "--force"))
                assert cluster.settle() is second

        with step("a smart shutdown by somebody else, which the agent makes a fast one"):
            shut_down_with_silent_clients(first, lambda: processes.send([first.postmaster()], signal.SIGTERM))
            assert cluster.settle() is second

        with step("stop of the agent"):
            assert shut_down_with_silent_clients(second, second.stop) == 0
            cluster.wait_primary(other_than=second)
            second.start()
            cluster.settle()
            writers.wait_writes()
    cluster.verify(writers)

    for node in (first, second):
        log = node.whole_log()
        assert "database system is shut down" in log
        assert "abnormal database system shutdown" not in log
        assert "database system was interrupted; last known up" not in log.split("database system is shut down", 1)[1]


def test_with_a_logging_collector(make_cluster):
    """The logger outlives the postmaster, so the agent must not wait for its exit."""
    cluster = make_cluster(size=1, ttl=30, dcs={"postgresql": {"parameters": {"authentication_timeout": "10min"}}})
    cluster.start()
    node = cluster.wait_primary()
    assert node.backends("logger")
    assert shut_down_with_silent_clients(node, node.stop) == 0
    assert "database system is shut down" in Path(node.directory, "pglog/postgresql.log").read_text(encoding="utf-8")
