"""A cluster with a virtual IP: each node has a network namespace, on a bridge in the caller's. The caller must be in a
network namespace of its own (isolation.py)."""

import contextlib
import ctypes
import ipaddress
import json
import os
import socket
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor

from lab.backends.namespaces import Network, command
from lab.cluster import Cluster, Node
from lab.processes import wait_for

IPV4, IPV6 = "192.0.2.100/24", "2001:db8::100/64"
CAPABILITIES = "+net_admin,+net_raw"
RTM_NEWADDR, RTMGRP_IPV4_IFADDR = 20, 0x10


class Machine:
    """A network namespace on the bridge."""

    def __init__(self, network, number):
        self.address = f"{Network.PREFIX}{number}"
        self.keeper = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        own = os.readlink("/proc/self/ns/net")
        wait_for(lambda: os.readlink(f"/proc/{self.keeper.pid}/ns/net") != own, "a new network namespace")
        self.enter = ["nsenter", "--net", "--target", str(self.keeper.pid)]
        network.connect(self.keeper.pid, self.address)
        self.port = network.port_of[self.address]
        self.mac = json.loads(self.ip("-j", "link", "show", "eth0"))[0]["address"]
        self.ip("address", "add", f"2001:db8::{number}/64", "dev", "eth0", "nodad")

    def ip(self, *words):
        return command(*self.enter, "ip", *words)

    def has(self, address):
        """From /proc, which is cheap enough to poll."""
        ip = ipaddress.ip_interface(address).ip
        table, entry = ("fib_trie", f"-- {ip}\n") if ip.version == 4 else ("if_inet6", ip.packed.hex())
        with open(f"/proc/{self.keeper.pid}/net/{table}", encoding="ascii") as file:
            return entry in file.read()

    def _netlink_socket(self):
        """Moves the calling thread into the namespace."""
        with open(f"/proc/{self.keeper.pid}/ns/net", "rb") as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
        return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)

    @contextlib.contextmanager
    def watch(self, address):
        """Yields a function that lists what has happened to an IPv4 address: "set", "removed" or "expired"."""
        seen = []

        def events():
            with contextlib.suppress(BlockingIOError):
                while message := sock.recv(4096):
                    _, kind, _, _, sender = struct.unpack_from("IHHII", message)
                    if ipaddress.ip_interface(address).packed in message:
                        seen.append("set" if kind == RTM_NEWADDR else "removed" if sender else "expired")
            return seen

        with ThreadPoolExecutor(1) as thread:
            sock = thread.submit(self._netlink_socket).result()
        with sock:
            sock.bind((0, RTMGRP_IPV4_IFADDR))
            yield events

    def close(self):
        self.keeper.kill()
        self.keeper.wait()


class VipNode(Node):
    clients = "all"

    def __init__(self, cluster, name, number):
        super().__init__(cluster, name, 5432, 8008, 7008)
        self.machine = Machine(cluster.network, number)
        self.address = self.machine.address
        self.capabilities = CAPABILITIES

    @property
    def launcher(self):
        user = ["--reuid=postgres", "--regid=postgres", "--init-groups"]
        granted = [f"--inh-caps={self.capabilities}", f"--ambient-caps={self.capabilities}"]
        return [*self.machine.enter, "setpriv", *user, *granted]

    def common(self):
        return {"vip": {"address": self.cluster.vip}, "postgresql": {"listen": "*:5432"}}

    def vip(self):
        return self.rest("/patroni")[1]["pgquorum"]["vip"]


class VipCluster(Cluster):
    def __init__(self, vip=IPV4, **options):
        assert [name for _, name in socket.if_nameindex()] == ["lo"], "not in a new network namespace"
        self.vip, self.host = vip, vip.split("/")[0]
        self.network = Network(Network.PREFIX)
        command("ip", "address", "add", "2001:db8::254/64", "dev", "lab", "nodad")
        super().__init__(**options)

    def make_nodes(self, names):
        return [VipNode(self, name, number + 1) for number, name in enumerate(names)]

    def holders(self):
        return [node for node in self.nodes if node.machine.has(self.vip)]

    def isolate(self, node):
        """From the other nodes, not from clients. network.heal(node) ends it."""
        others = [other.address for other in self.nodes if other is not node]
        self.network.cut(node, [pair for other in others for pair in ((node.address, other), (other, node.address))])

    def close(self):
        super().close()
        for node in self.nodes:
            node.machine.close()


def served_by(cluster, node):
    """The address is on this node alone, and a client reaches its server there."""
    wait_for(lambda: cluster.holders() == [node], f"the address on {node} alone")

    def answers():
        with contextlib.closing(node.connect(host=cluster.host)) as connection, connection.cursor() as cursor:
            cursor.execute("show data_directory")
            return cursor.fetchone()[0] == node.data

    wait_for(answers, f"{node} to answer on the address")
