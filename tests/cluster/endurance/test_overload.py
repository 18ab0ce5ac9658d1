"""Overload never causes a failover. Each load lasts PGQUORUM_TEST_DURATION (600), and touches only the test's own
processes and files."""

import contextlib
import os
import socket
import subprocess
import time
from pathlib import Path

import psycopg2
import pytest

from lab import processes
from lab.backends.disks import Disk
from lab.features.configuration import set_in_auto_conf
from lab.processes import popen_user, run_user, wait_for

SECONDS = float(os.environ.get("PGQUORUM_TEST_DURATION", "600"))

STORM = """
import socket, sys
while True:
    clients = [socket.socket() for _ in range(200)]
    for client in clients:
        client.setblocking(False)
        client.connect_ex((sys.argv[1], int(sys.argv[2])))
    for client in clients:
        client.close()
"""


def spawn(stack, command, **options):
    process = stack.enter_context(subprocess.Popen(command, cwd="/", **popen_user(), **options))
    stack.callback(process.kill)
    return process


def times_out(node):
    try:
        node.connect().close()
    except psycopg2.OperationalError as error:
        return "timeout expired" in str(error)
    return False


def cpu_hog(stack, node):
    """The postmaster shares one CPU with the hogs, in the lowest scheduling class."""
    cpu, postmaster = {max(os.sched_getaffinity(0))}, node.postmaster()
    os.sched_setaffinity(postmaster, cpu)
    os.sched_setscheduler(postmaster, os.SCHED_IDLE, os.sched_param(0))
    # Linux shares the CPU between sessions first, if it has autogroups.
    with contextlib.suppress(OSError):
        Path(f"/proc/{postmaster}/autogroup").write_text("19", encoding="ascii")
    for _ in range(8):
        os.sched_setaffinity(spawn(stack, ["sh", "-c", "while :; do :; done"], start_new_session=True).pid, cpu)
    storm(stack, node, 1)


def storm(stack, node, clients=3):
    for _ in range(clients):
        spawn(stack, ["/usr/bin/python3", "-c", STORM, node.address, str(node.pg_port)])


def max_connections(stack, node):
    """The agent loses its connection too."""

    def takes_its_slot():
        own.execute("select pg_terminate_backend(pid) from pg_stat_activity where application_name ~ '^pgquorum'")
        own.execute("select count(*) from pg_stat_activity where application_name ~ '^pgquorum'")
        if own.fetchone()[0]:
            return False
        try:
            while True:
                stack.callback(node.connect().close)
        except psycopg2.OperationalError as error:
            return "too many clients" in str(error)  # a timeout leaves slots free

    own = stack.enter_context(contextlib.closing(node.connect())).cursor()
    with processes.thawing(node.freeze_agent()):
        wait_for(takes_its_slot, "every connection slot to be taken")
    wait_for(lambda: "too many clients" in node.log(), "the agent to be refused")


def saturated_disk(stack, node):
    script = "import os, sys\nfd = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_DSYNC)\n"
    script += "while True: os.pwrite(fd, bytes(16 << 20), 0)"
    for number in range(8):
        spawn(stack, ["/usr/bin/python3", "-c", script, f"{node.data}/load{number}"])


def slow_authentication(stack, node):
    """Clients that never finish theirs, a delay before every other, and an agent that has to connect again."""
    own = stack.enter_context(contextlib.closing(node.connect())).cursor()
    for _ in range(20):
        stack.enter_context(socket.create_connection((node.address, node.pg_port)))
    set_in_auto_conf(node, "pre_auth_delay", "30")  # the agent could not apply its removal
    own.execute("select pg_reload_conf()")
    stack.callback(own.execute, "select pg_reload_conf()")
    stack.callback(own.execute, "alter system reset pre_auth_delay")
    wait_for(lambda: times_out(node), "authentication to be slow")
    own.execute("select pg_terminate_backend(pid) from pg_stat_activity where application_name ~ '^pgquorum'")


@pytest.mark.parametrize("load", [cpu_hog, storm, max_connections, saturated_disk, slow_authentication])
def test_no_failover(make_cluster, load):
    """The timeout is far below its default. The long lease keeps the other tests' load from ending the primary."""
    cluster = make_cluster(size=2, ttl=20, dcs={"primary_hang_timeout": 2})
    with contextlib.ExitStack() as disks:
        if load is saturated_disk:
            if run_user() is None:
                pytest.skip("mounting a file system needs root")
            for node in cluster.nodes:
                cluster.make_directory(node.data)
                disks.callback(Disk(f"{node.directory}/image", node.data).close)
                disks.callback(node.kill_all)
        leader = cluster.start().wait_healthy()
        postmaster = leader.postmaster()
        with cluster.writers(each=False, limit=60) as writers:
            writers.wait_writes(20)
            with contextlib.ExitStack() as stack:
                load(stack, leader)
                end = time.monotonic() + SECONDS
                while time.monotonic() < end:
                    assert leader.postmaster() == postmaster
                    time.sleep(1)
            writers.wait_writes(20)
        assert cluster.wait_healthy() is leader and leader.postmaster() == postmaster
        cluster.verify(writers)
