"""What hosts, clients and the owner see of the virtual IP."""

import contextlib
import json
import re
import select
import socket
import threading

from lab.backends.namespaces import command
from lab.processes import wait_for


@contextlib.contextmanager
def always(condition, what):
    """The condition holds at every poll during the block."""
    stopping, broken = threading.Event(), []

    def poll():
        while not broken and not stopping.wait(0.005):
            if not condition():
                broken.append(what)

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()
    assert not broken


def never_twice(cluster):
    return always(lambda: len(set(cluster.holders()) & set(cluster.holders())) <= 1, "the address was on two hosts")


def lifetime(cluster, node):
    (link,) = json.loads(node.machine.ip("-j", "address", "show", "dev", "eth0"))
    return next(entry["valid_life_time"] for entry in link["addr_info"] if entry["local"] == cluster.host)


def cached_mac(cluster):
    """Where this namespace sends what is for the address."""
    return json.loads(command("ip", "-j", "neighbour", "show", cluster.host))[0].get("lladdr")


def closed_by_server(connection):
    """Without sending anything: the server has closed it while it still had the address."""
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))


def was_reset(connection):
    """Without sending anything, and without a close."""
    poll = select.poll()
    poll.register(connection, select.POLLERR)
    return any(events & select.POLLERR for _, events in poll.poll(0))


def known_connections(node):
    """How many connections at the address this member has been told of. It needs the log level DEBUG."""
    return int((["0"] + re.findall(r"(\d+) connection\(s\) at the virtual IP are known", node.log()))[-1])


@contextlib.contextmanager
def reported_connections(cluster, number, port=None):
    """Yields sockets that are connected to the address and wait for an answer, once the standbys know of them."""
    for node in cluster.standbys():
        node.edit({"log": {"level": "DEBUG"}})
        wait_for(lambda: node.status("/replica") and "DEBUG: API" in node.log(), f"the log level of {node}")
    logged = {node: node.log().count("at the virtual IP are known") for node in cluster.standbys()}
    with contextlib.ExitStack() as stack:
        address = (cluster.host, port or cluster.primary().pg_port)
        sockets = [stack.enter_context(socket.create_connection(address)) for _ in range(number)]
        for node, before in logged.items():
            wait_for(lambda: node.log().count("at the virtual IP are known") > before and
                     known_connections(node) >= number, f"{node} to hear of the connections")
        yield sockets
