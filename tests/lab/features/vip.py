"""What hosts, clients and the owner see of the virtual IP."""

import contextlib
import json
import select
import threading

from lab.backends.namespaces import command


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
