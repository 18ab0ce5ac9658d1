"""A network of three distant places. The caller is close to all of them, and routes between them through `distance`."""

import os
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from lab.backends.namespaces import Network, command, enter_network, inside

DISTANCE = os.path.join(os.path.dirname(os.path.realpath(__file__)), "distance")
PLACES = {"east": 0, "west": 64, "": 128}  # each has the 64 addresses from this number on
ROUND_TRIP = 0.05  # seconds


class DistantNetwork(Network):
    def __init__(self, prefix=Network.PREFIX):
        assert [name for _, name in socket.if_nameindex()] == ["lo"], "not in a new network namespace"
        super().__init__(prefix)
        self.relay = subprocess.Popen(["nice", "-n", "-10", DISTANCE, "far"], stdin=subprocess.PIPE,
                                      stdout=subprocess.PIPE, text=True, start_new_session=True)
        self.set_round_trip(0)
        for name, value in (("ip_forward", 1), ("conf/all/rp_filter", 0), ("conf/far/rp_filter", 0)):
            Path("/proc/sys/net/ipv4", name).write_text(f"{value}\n")  # of this network namespace only
        command("ip", "-batch", "-", input="link set far txqueuelen 20000 up\nrule add iif lab lookup 100\n"
                                           "route add default dev far table 100\n")

    def set_round_trip(self, seconds):
        print(seconds / 2, file=self.relay.stdin, flush=True)
        assert self.relay.stdout.readline(), "the relay has ended"

    def connect(self, pid, address):
        hardware = super().connect(pid, address)
        own = int(address.rsplit(".", 1)[1]) // 64 * 64
        routes = [f"route add {self.prefix}{at}/26 via {self.prefix}254\n" for at in PLACES.values() if at != own]
        command(*inside(pid, "net"), "ip", "-batch", "-", input="".join(routes))
        return hardware

    def close(self):
        self.relay.communicate()
        command("ip", "rule", "del", "iif", "lab", "lookup", "100")


def round_trip(pid, address):
    """Seconds until the host of that process gets an answer from `address`; None if it gets none in a second."""
    def measure():
        enter_network(pid)
        begun = time.monotonic()
        try:
            with suppress(ConnectionRefusedError):
                socket.create_connection((address, 9), 1).close()
        except OSError:
            return None
        return time.monotonic() - begun

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(measure).result()
