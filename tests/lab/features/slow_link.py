"""A standby that is far behind, because its link is slow. Its host is a CabledHost."""

import contextlib

from lab.backends.namespaces import command
from lab.processes import wait_for

RECEIVED = "select pg_last_wal_receive_lsn() - '0/0'"


@contextlib.contextmanager
def slow_links(standbys, rate):
    devices = [("dev", standby.machine.port, "root") for standby in standbys]
    for device in devices:
        command("tc", "qdisc", "add", *device, "tbf", "rate", rate, "burst", "32kb", "latency", "100ms")
    try:
        yield
    finally:
        for device in devices:
            command("tc", "qdisc", "del", *device)


@contextlib.contextmanager
def far_behind(cluster, standby, megabytes=48):
    """At 1 Mbit/s, each megabyte takes eight seconds. Yields a function that tells whether it is still behind."""
    primary = cluster.settle()
    with slow_links([standby], "1mbit"):
        end = primary.value("select pg_logical_emit_message(true, '', repeat('x', %s)) - '0/0'", megabytes << 20)
        others = set(cluster.databases()) - {primary, standby}
        wait_for(lambda: all(node.value(RECEIVED) >= end for node in others), "the other standbys")
        yield lambda: wait_for(lambda: standby.value(RECEIVED), f"the position of {standby}") < end
