"""A reinstalled host: `init` creates no second cluster there, and the commands do not mistake one for their own."""

import contextlib
import json
import shutil
import socket
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import isolation
from lab.host import Host, token, voters
from lab.processes import wait_for

UNDECIDED = 3
IGNORED = "belongs to another cluster"


class Machine(Host):
    """Has an address of its own, and the same Raft and REST ports as the others, like a real host."""

    def __init__(self, cluster, number):
        super().__init__(cluster, f"n{number}")
        self.address = f"127.0.0.1{number}"
        self.rest_port, self.peer_port = 8008, 7008
        subprocess.run(["ip", "address", "add", f"{self.address}/8", "dev", "lo"], check=True)

    def setup(self, *arguments, **more):
        return super().setup(*arguments, "--address", self.address, **more)

    def init(self):
        """Without listening first."""
        return self.complete("init", "--ignore-callers")

    def reinstall(self):
        self.cluster.drop_node(self)
        shutil.rmtree(self.directory)
        self.cluster.make_directory(self.directory)

    def cli(self, *arguments, check=True):
        return self.cluster.cli(*arguments, node=self, check=check)


def build(make_cluster, size):
    if isolation.obstacle():
        pytest.skip("needs namespaces")
    cluster = make_cluster(size=0)
    machines = [Machine(cluster, number + 1) for number in range(size)]
    text = machines[0].init()["token"]
    for machine in machines[1:]:
        machine.join(text)
    return machines


def lose(lost, others):
    lost.reinstall()
    wait_for(lambda: all(lost.cluster.members(other)[lost.name]["state"] == "unreachable" for other in others),
             f"{lost} to be unreachable")


def system_id(machine):
    return machine.rest("/state")[1]["initialize"]


def test_init_refuses_and_its_advice_works(make_cluster):
    """The members call the first host every second, and the second host only every five."""
    machines = build(make_cluster, 3)
    for lost in machines[:2]:
        others = [machine for machine in machines if machine is not lost]
        lose(lost, others)
        result = lost.setup("init")
        assert (result["code"], result["changed"], lost.files()) == (UNDECIDED, False, []), result
        assert "pgquorum token create" in result["error"] and "--ignore-callers" in result["error"]
        wait_for(lost.cluster.primary, "a primary")
        assert lost.join(token(others[-1], "create")["token"])["voter"]
        assert system_id(lost) == system_id(others[-1])


def test_other_connections_are_no_calls(make_cluster):
    host = Host(make_cluster(size=0), "n1")
    with ThreadPoolExecutor() as pool:
        init = pool.submit(host.setup, "init", "--address", "127.0.0.1")
        with wait_for(lambda: socket.create_connection(("127.0.0.1", host.peer_port)), "init to listen"):
            with contextlib.suppress(OSError):
                urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{host.peer_port}/")
            assert init.result()["code"] == 0


def test_commands_reject_a_second_cluster(make_cluster):
    first, second, third = build(make_cluster, 3)
    real, everyone = system_id(second), ",".join(f"{machine.address}:8008" for machine in (first, second, third))
    lose(first, [second, third])
    wait_for(first.cluster.primary, "a primary")
    first.init()
    assert system_id(first) in first.cli("list").stdout

    for _ in range(10):
        for arguments in ((), ("-d", everyone)):
            assert real in second.cli("list", *arguments).stdout
            assert first.address not in second.cli("dsn", "-f", "uri", *arguments).stdout
    wait_for(lambda: IGNORED in second.cli("list").stderr, "the warning")
    assert "another cluster answers at the address of n1" in second.cli("doctor", check=False).stdout
    started = first.rest("/patroni")[1]["postmaster_start_time"]
    refused = second.cli("restart", "n1", "--force", check=False)
    assert "the request was not sent" in refused.stdout + refused.stderr
    assert first.rest("/patroni")[1]["postmaster_start_time"] == started

    # The second cluster is now the only one with a majority.
    third.stop()
    wait_for(lambda: not second.rest("/cluster")[1]["quorum"], "the loss of the majority")
    assert real in second.cli("list").stdout
    second.stop()
    for command in (("list",), ("pause",), ("raft", "reseed")):
        result = second.cli(*command, check=False)
        assert result.returncode == 1 and "another cluster answers there" in result.stderr, result
    second.start()
    third.start()
    wait_for(lambda: second.status("/primary") == 200 or third.status("/primary") == 200, "a primary")

    # The way back that the warning names.
    first.stop()
    first.cluster.nodes.remove(first)
    assert json.loads(first.cli("reset", "--force", "--dissolve", "-f", "json").stdout)["changed"]
    assert first.join(token(second, "create")["token"])["voter"]
    assert second.cli("list").stderr == ""


def test_two_unrelated_addresses_are_not_guessed_between(make_cluster):
    cluster = make_cluster(size=0)
    hosts = [Host(cluster, name) for name in ("a", "b")]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: host.complete("init", "--address", "127.0.0.1", "--ignore-callers"), hosts))
    result = cluster.cli("pause", "-d", ",".join(f"127.0.0.1:{host.rest_port}" for host in hosts), check=False)
    assert result.returncode == 1 and "belong to different clusters" in result.stderr


def test_the_survivor_of_two_is_recovered_beside_a_second_cluster(make_cluster):
    first, second = build(make_cluster, 2)
    lose(first, [second])
    assert "pgquorum takeover" in first.setup("init")["error"]
    first.init()
    second.stop()
    assert "Another cluster answers at the address of n1" in second.cli("recover", "--lost", "n1").stdout
    second.start()
    wait_for(lambda: second.status("/primary") == 200, "n2 to be the primary", 90)

    first.stop()
    first.cluster.nodes.remove(first)
    first.cli("reset", "--force", "--dissolve")
    assert not first.join(token(second, "create")["token"])["voter"]
    assert voters(second) == ["n2"]
