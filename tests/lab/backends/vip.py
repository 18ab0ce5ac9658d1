"""Hosts that each have a network namespace, on a bridge in the caller's, and a cluster of them with a virtual IP. The
caller must be in a network namespace of its own (isolation.py)."""

import contextlib
import ipaddress
import os
import socket
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab.backends.namespaces import Network, as_owner, command, enter_network, has_address, inside
from lab.cluster import Cluster, Node
from lab.host import Host
from lab.processes import run, wait_for
from lab.sql import query

IPV4, IPV6 = "192.0.2.100/24", "2001:db8::100/64"
CAPABILITIES = ("net_admin", "net_raw")
RTM_NEWADDR, RTMGRP_IPV4_IFADDR = 20, 0x10


class Machine:
    """A network namespace on the bridge."""

    def __init__(self, network, number=None):
        number = number or next(network.numbers)
        self.address = f"{network.prefix}{number}"
        self.keeper = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        own = os.readlink("/proc/self/ns/net")
        wait_for(lambda: os.readlink(f"/proc/{self.keeper.pid}/ns/net") != own, "a new network namespace")
        self.enter = inside(self.keeper.pid, "net")
        self.mac = network.connect(self.keeper.pid, self.address)
        self.port = network.port_of[self.address]
        self.ip("address", "add", f"2001:db8::{number}/64", "dev", "eth0", "nodad")

    def ip(self, *words):
        return command(*self.enter, "ip", *words)

    def has(self, address):
        return has_address(self.keeper.pid, address)

    def pull_cable(self):
        command("ip", "link", "set", self.port, "nomaster")

    def _netlink_socket(self):
        """Moves the calling thread into the namespace."""
        enter_network(self.keeper.pid)
        return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)

    def listening(self, port, backlog):
        """A socket whose connections the kernel completes and keeps, since nobody accepts them."""
        def listen():
            enter_network(self.keeper.pid)
            Path("/proc/sys/net/core/somaxconn").write_text(str(backlog))
            return socket.create_server(("", port), backlog=backlog)

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(listen).result()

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


class Cabled:
    """Puts a Node or a Host on a Machine of the cluster's network."""

    clients, capabilities = "all", CAPABILITIES

    def __init__(self, cluster, *arguments):
        super().__init__(cluster, *arguments)
        self.machine = Machine(cluster.network)
        self.address = self.machine.address

    @property
    def launcher(self):
        return [*self.machine.enter, *as_owner(*self.capabilities)]

    def boot_again(self):
        """After its cable was pulled."""
        self.kill_all()
        wait_for(lambda: not self.machine.has(self.cluster.vip), "the address to expire")  # a reboot would take it
        command("ip", "link", "set", self.machine.port, "master", "lab")
        self.start()


class CabledHost(Cabled, Host):
    def __init__(self, cluster, name):
        super().__init__(cluster, name)
        self.pg_port = 5440  # the virtual IP needs the same on all

    def run_setup(self, words, **more):
        return run([*self.launcher, *words], check=False, limit=180, as_root=True, cwd="/", **more)

    def setup(self, *arguments, **more):
        """The sockets of the servers, which have the same port, must not meet."""
        result = super().setup(*arguments, "--address", self.address, **more)
        path = Path(self.config_path)
        if result["changed"] and path.exists() and "postgresql" in self.file():
            sockets = self.file()["postgresql"]["parameters"]["unix_socket_directories"]
            path.write_text(path.read_text().replace(f"directories: {sockets}", f"directories: {self.directory}"))
        return result


class VipNode(Cabled, Node):
    def common(self):
        return {"vip": {"address": self.cluster.vip}, "postgresql": {"listen": "*:5432"}}

    def vip(self):
        return self.rest("/patroni")[1]["pgquorum"]["vip"]


class VipCluster(Cluster):
    network_type = Network

    def __init__(self, vip=IPV4, **options):
        assert [name for _, name in socket.if_nameindex()] == ["lo"], "not in a new network namespace"
        self.vip, self.host = vip, vip.split("/")[0]
        self.network = self.network_type()
        command("ip", "address", "add", "2001:db8::254/64", "dev", "lab", "nodad")
        super().__init__(**options)

    def make_nodes(self, names):
        return [VipNode(self, name, 5432, 8008, 7008) for name in names]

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
    wait_for(lambda: query(node.dsn(host=cluster.host), "show data_directory") == [(node.data,)],
             f"{node} to answer on the address")
