"""The next holder of the virtual IP ends the connections that a lost host had there."""

import contextlib
import functools
import os
import resource
import socket

import pytest

from lab import isolation
from lab.backends.namespaces import command
from lab.backends.vip import IPV4, IPV6, CabledHost, VipCluster, served_by
from lab.features import drivers
from lab.features.vip import known_connections, reported_connections, was_reset
from lab.host import init_cluster
from lab.processes import wait_for

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


def vip_cluster(make_cluster, vip=IPV4):
    options = ("--vip", vip, "--allow", "2001:db8::/64")
    cluster = init_cluster(functools.partial(make_cluster, VipCluster, vip=vip), options=options, host_type=CabledHost)
    served_by(cluster, cluster.settle())
    return cluster


def lose(cluster, host):
    host.machine.pull_cable()
    others = [node for node in cluster.nodes if node is not host]
    return wait_for(lambda: next((node for node in others if node.machine.has(cluster.vip)), None), "the next holder")


@pytest.mark.parametrize("vip", [IPV4, IPV6])
def test_only_former_connections_at_the_database_end(make_cluster, vip):
    cluster = vip_cluster(make_cluster, vip)
    former = cluster.primary()
    with contextlib.ExitStack() as stack:
        at_own_address = stack.enter_context(socket.create_connection((former.address, former.pg_port)))
        waiting = stack.enter_context(reported_connections(cluster, 20))
        assert {known_connections(node) for node in cluster.standbys()} <= {20, 21}  # with that of served_by()
        primary = lose(cluster, former)
        live = stack.enter_context(contextlib.closing(wait_for(lambda: primary.connect(host=cluster.host), "a login")))
        wait_for(lambda: all(map(was_reset, waiting)), "the reset of the connections")
        assert not was_reset(at_own_address)
        live.cursor().execute("select 1")
    assert [node for node in cluster.nodes if "that they have ended" in node.log()] == [primary]


def test_behind_a_stateful_firewall(make_cluster):
    cluster = vip_cluster(make_cluster)
    command("nft", "add table inet client; add chain inet client in { type filter hook input priority 0; };"
                   f"add rule inet client in ip saddr {cluster.host} ct state != established drop")
    with reported_connections(cluster, 40) as waiting:  # what passes depends on each connection's random numbers
        lose(cluster, cluster.primary())
        wait_for(lambda: all(map(was_reset, waiting)), "the reset of the connections")


@pytest.mark.parametrize("dropped", ["ack", "syn | ack"])
def test_behind_a_firewall_that_drops_one_kind_of_packet(make_cluster, dropped):
    """Linux 5.10 takes every tickle ACK for invalid. The rule knows pgquorum's packets by their window."""
    cluster = vip_cluster(make_cluster)
    with reported_connections(cluster, 10) as waiting:
        command("nft", "add table inet client; add chain inet client in { type filter hook input priority 0; };"
                       f"add rule inet client in ip saddr {cluster.host} tcp window 1024 tcp flags == {dropped} drop")
        lose(cluster, cluster.primary())
        wait_for(lambda: all(map(was_reset, waiting)), "the reset of the connections")


def test_the_successor_remembers_the_same_client_port(make_cluster):
    """It has closed that connection first, so it keeps a socket in TIME_WAIT."""
    cluster = vip_cluster(make_cluster)
    first = cluster.primary()
    address = (cluster.host, first.pg_port)
    with socket.create_connection(address) as earlier:
        source = earlier.getsockname()
        earlier.send(b"\0\0\0\1")
        assert earlier.recv(100) == b""
    second = cluster.switchover()
    served_by(cluster, second)
    first.edit({"tags": {"failover_priority": 2}})
    with socket.create_connection(address, source_address=source) as waiting, reported_connections(cluster, 2):
        cluster.wait_caught_up()
        assert lose(cluster, second) is first
        wait_for(lambda: was_reset(waiting), "the reset of the connection")


def test_restarted_agents_hear_of_old_connections(make_cluster):
    cluster = vip_cluster(make_cluster)
    with reported_connections(cluster, 3) as waiting:
        for node in cluster.standbys():
            node.kill_agent()
            node.start()
            wait_for(lambda: known_connections(node) == 3, f"{node} to hear of them again")
        lose(cluster, cluster.settle())
        wait_for(lambda: all(map(was_reset, waiting)), "the reset of the connections")


def test_many_connections_at_pgbouncer():
    resource.setrlimit(resource.RLIMIT_NOFILE, (16384, 16384))
    with drivers.application_cluster() as cluster:
        former = cluster.settle()
        served_by(cluster, former)
        epoch = former.epoch()
        former.pooler.kill()  # another listener stands in, which keeps connections that never log in
        former.pooler.wait()
        with former.machine.listening(former.pooler_port, 8192), \
                reported_connections(cluster, 5000, former.pooler_port) as waiting:
            assert cluster.settle() is former and former.epoch() == epoch
            lose(cluster, former)
            wait_for(lambda: all(map(was_reset, waiting)), "the reset of the connections")
