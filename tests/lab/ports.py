"""Free TCP ports on loopback."""

import collections
import os
import random
import socket

# Below the range that the kernel hands to clients: else a client could sit on the port of a node that is down at the
# moment. Nor may another test have it: each of the processes that run tests at the same time (pytest-xdist names them
# gw0, gw1, ...) draws from its own part, and gives no port twice in a row of many.
_FIRST, _LAST = 12000, 32000
_PGBACKREST_OFFSET = 8432 - 7008  # a member's pgBackRest listens so far above its Raft port
_recent = collections.deque(maxlen=1000)


def _range():
    count = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    part = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:])
    size = (_LAST - _FIRST) // count
    return range(_FIRST + part * size, _FIRST + (part + 1) * size)


def _free(port):
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            sock.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def reserve(*ports):
    _recent.extend(ports)


def free_ports(count):
    ports = []
    while len(ports) < count:
        port = random.choice(_range())
        related = (port, port - _PGBACKREST_OFFSET, port + _PGBACKREST_OFFSET)
        if not any(other in _recent for other in related) and _free(port):
            ports.append(port)
            _recent.append(port)
    return ports
