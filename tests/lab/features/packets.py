"""What crosses the network unencrypted."""

import contextlib
import os
import socket
import threading

import pytest

from lab import isolation
from lab.processes import wait_for

ETH_P_ALL = 3


@contextlib.contextmanager
def packets_with(secret):
    """Collects the packets of this test's own network namespace that hold `secret`."""
    if os.geteuid() != 0 or isolation.obstacle():
        pytest.skip("needs root and a network namespace")
    found, end = [], b"the last packet of this recording"

    def record():
        while end not in (packet := tap.recv(1 << 17)):
            found.extend([packet] * (secret in packet))

    def ended():
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.sendto(end, ("127.0.0.1", 9))
        return not recorder.is_alive()

    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)) as tap:
        tap.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
        recorder = threading.Thread(target=record, daemon=True)
        recorder.start()
        try:
            yield found
        finally:
            wait_for(ended, "the end of the recording")
