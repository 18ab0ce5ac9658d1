"""Identity is not the address: nodes that move, names, IPv6, and an address that is not the one listened on."""

import socket
import threading

from lab.ports import free_ports
from lab.processes import wait_for


def addresses(node):
    return {server["name"]: server["address"] for server in node.rest("/raft")[1]["servers"]}


def expected(cluster):
    return {node.name: node.peer_address for node in cluster.nodes}


def test_one_after_the_other_moves(make_cluster):
    """The others' files are not touched, and clients notice nothing: one agent is restarted, without PostgreSQL, the others
    take their new address while they run, the leader's as well."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    epoch = leader.epoch()
    ids = {s["name"]: s["id"] for s in leader.rest("/raft")[1]["servers"]}
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        for number, node in enumerate([*cluster.standbys(), leader]):
            node.peer_port = free_ports(1)[0]
            node.write_config()
            if number == 0:
                node.kill_agent()
                node.start()
            else:
                assert f"knows {node} at {node.peer_address}" in cluster.cli("readdress", node=node).stdout
            wait_for(lambda: addresses(leader) == expected(cluster), f"the new address of {node}")
        writers.wait_writes(20, what="writes afterwards")
    assert cluster.wait_healthy() is leader and leader.epoch() == epoch
    assert {s["name"]: s["id"] for s in leader.rest("/raft")[1]["servers"]} == ids
    cluster.verify(writers)


def test_postgresql_moves_with_a_restart(make_cluster):
    """Until then it listens where it did, so there the standbys and its own agent go on."""
    cluster = make_cluster(dcs={"synchronous_mode": "quorum", "synchronous_mode_strict": True}).start()
    leader = cluster.wait_healthy()
    own = lambda: next(m for m in leader.rest("/cluster")[1]["members"] if m["name"] == leader.name)
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        old, new = leader.pg_port, free_ports(1)[0]
        leader.pg_port = new
        leader.write_config()
        assert "knows" in cluster.cli("readdress", node=leader).stdout
        leader.pg_port = old
        wait_for(lambda: own().get("pending_restart"), "the restart to be asked for")
        assert own()["port"] == old
        cluster.wait_healthy()
        writers.wait_writes(20)  # a standby has them
    cluster.verify(writers)
    leader.pg_port = new
    cluster.cli("restart", cluster.scope, leader.name, "--force", node=leader)
    wait_for(lambda: own()["port"] == new, "the new address")
    assert cluster.wait_healthy().pg_port == new


def test_all_move_at_once(make_cluster):
    """A rack that moved: nobody is where the membership says, the files name the new addresses."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    leader.sql("create table kept (a int)")
    cluster.wait_caught_up()
    for node in cluster.standbys() + [leader]:
        assert node.stop() == 0
    ports = free_ports(6)
    for node in cluster.nodes:
        node.peer_port, node.pg_port = ports.pop(), ports.pop()
    for node in cluster.nodes:
        node.write_config()
    shown = cluster.cli("readdress", node=leader).stdout
    assert f"it moves to {leader.peer_address}" in shown and shown.count("not in raft.partner_addrs") == 2, shown
    cluster.start()
    cluster.wait_healthy()
    wait_for(lambda: addresses(cluster.nodes[0]) == expected(cluster), "the new addresses in the membership")
    assert cluster.wait_primary().value("select count(*) from kept") == 0


class Forwarder:
    """What stands at the address that a node gives to the others, as a router does for a host behind it."""

    def __init__(self, target):
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.sockets = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                inside = self.listener.accept()[0]
            except OSError:
                return
            try:
                outside = socket.create_connection(("127.0.0.1", self.target))
            except OSError:  # nobody listens there yet
                inside.close()
                continue
            self.sockets += [inside, outside]
            for source, sink in ((inside, outside), (outside, inside)):
                threading.Thread(target=self.copy, args=(source, sink), daemon=True).start()

    @staticmethod
    def copy(source, sink):
        try:
            while data := source.recv(65536):
                sink.sendall(data)
        except OSError:
            pass
        for end in (source, sink):
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        for end in self.sockets:
            end.close()


def test_name_ipv6_and_forwarded_address(make_cluster):
    """n1 is known by a name, n2 has an IPv6 address, n3 is reached through another address than its own."""
    cluster = make_cluster()
    first, second, third = cluster.nodes
    forwarder = Forwarder(third.peer_port)
    try:
        known = {
            first: f"localhost:{first.peer_port}",
            second: f"[::1]:{second.peer_port}",
            third: f"127.0.0.1:{forwarder.port}",
        }
        for node in cluster.nodes:
            node.extra = {"raft": {"self_addr": known[node], "partner_addrs": [known[n] for n in known if n is not node]}}
        third.extra["raft"]["bind_addr"] = f"127.0.0.1:{third.peer_port}"
        for node in cluster.nodes:
            node.write_config()
        cluster.start()
        cluster.wait_healthy()
        assert addresses(first) == {node.name: address for node, address in known.items()}
    finally:
        for node in cluster.nodes:
            node.kill_all()
        forwarder.close()
