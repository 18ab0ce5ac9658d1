"""Clients that know one address: a PgBouncer, HAProxy or the virtual IP."""

import contextlib
import functools
import json
import os
from pathlib import Path

import psycopg2
import pytest

from lab import isolation
from lab.backends.vip import IPV4, IPV6, CabledHost, Machine, VipCluster, command
from lab.checkers import OK
from lab.features.drivers import PooledHost
from lab.features.haproxy import PRIMARY_PORT, haproxy
from lab.features.notifications import Receiver
from lab.features.pgbouncers import records
from lab.features.scripts import capabilities
from lab.features.vip import cached_mac, closed_by_server, lifetime, never_twice, reported_connections, was_reset
from lab.host import init_cluster
from lab.ports import free_ports
from lab.processes import wait_for
from lab.sql import query
from lab.story import INTERVAL, SOME, quiesce, taken_over, under_load, with_long_lease
from lab.writer import Writers

TTL = 5  # of the cluster with the virtual IP, whose lifetime is the lease


def test_pgbouncer(make_cluster):
    cluster = with_long_lease(init_cluster(make_cluster, host_type=PooledHost))
    with Receiver() as cluster.receiver:
        cluster.receiver.subscribe(cluster)
        under_load(cluster, every_host_gets_a_pooler, a_database_is_imported, maintenance_fails_no_transaction,
                   the_poolers_and_haproxy_follow_a_failover)

    for node in (*cluster.standbys(), cluster.primary()):  # without a successor, clients have nothing to wait for
        log = Path(node.directory, "pgbouncer.log")
        before = log.read_text().count("PAUSE command issued")
        assert node.stop() == 0 and log.read_text().count("PAUSE command issued") == before


def pooled(node, password="secret"):
    return (f"host={node.address} port={node.pooler_port} dbname=postgres user=app password={password} "
            f"sslmode=verify-full sslrootcert={node.directory}/postgresql-ca.crt connect_timeout=30")


def wait_routed(cluster, primary):
    def server(node):
        with contextlib.closing(psycopg2.connect(pooled(node))) as connection, connection.cursor() as cursor:
            cursor.execute("select inet_server_port()")
            return cursor.fetchone()[0]

    for node in cluster.nodes:
        wait_for(lambda: node.pooler_is_well() and server(node) == primary.pg_port and not records(node),
                 f"the pooler of {node} to lead to {primary}")


def every_host_gets_a_pooler(cluster, leader, writers):
    leader.sql("create role app login password 'secret'")
    for node, port in zip(cluster.nodes, free_ports(3)):
        node.pooler_port = port
        made = cluster.cli("pgbouncer", "setup", "--format=json", "--pgbouncer-port", port,
                           "--pool-mode=transaction", node=node)
        assert json.loads(made.stdout)["pgbouncer_ini"] == f"{node.directory}/pgbouncer.ini"
        node.start_pooler()
    wait_routed(cluster, leader)
    with pytest.raises(psycopg2.OperationalError, match="authentication failed"):
        psycopg2.connect(pooled(leader, password="wrong"))
    wait_for(lambda: all(f":{node.pooler_port}" in cluster.cli("dsn", "-f", "uri", "--via=pgbouncer").stdout
                         for node in cluster.nodes), "every pooler in the connection string")


def a_database_is_imported(cluster, leader, writers):
    leader.sql("create database old owner app")
    source = f"postgresql://app@{leader.address}:{leader.pg_port}/old"
    query(source, "create table orders (id serial primary key); insert into orders default values", password="secret")
    cluster.cli("database", "import", source, "--dbname=shop", "--check", input="secret\n")
    done = cluster.cli("database", "import", source, "--dbname=shop", "--format=json", input="secret\n",
                       node=cluster.standbys()[0])
    uri = json.loads(done.stdout)["uri"]
    assert query(uri, "insert into orders default values", "table orders", password="secret") == [(1,), (2,)]


def maintenance_fails_no_transaction(cluster, leader, writers):
    """A switchover, a rolling restart, a restart of the primary, and a stop of its agent. Only the last, a
    failover, is worth a message."""
    def complaints():
        return {line for node in cluster.nodes for line in node.complaints() if "PgBouncer" in line}

    table, before = cluster.new_table(), complaints()  # until a pooler was started, its agent could not reach it
    leader.sql(f"grant all on {table} to app")
    with Writers([pooled(node) for node in cluster.nodes], table, interval=INTERVAL, limit=60) as clients:
        clients.wait_writes(3 * SOME)
        wait_routed(cluster, cluster.switchover())
        cluster.cli("restart", "--rolling", "--force")
        leader = cluster.settle()
        wait_routed(cluster, leader)
        cluster.cli("restart", leader.name, "--force")
        wait_routed(cluster, cluster.settle())
        assert cluster.receiver.events() == []
        assert leader.stop() == 0
        cluster.receiver.wait("failover", "recent_failover", taken_over(leader, clients, "stop").name)
        leader.start()
        wait_routed(cluster, cluster.settle())
    assert [str(op) for op in clients.history if op.outcome != OK] == []
    cluster.verify(clients)
    for node in cluster.nodes:
        log = Path(node.directory, "pgbouncer.log").read_text()
        assert log.count("RESUME command issued") == 4 and "KILL" not in log
    assert complaints() <= before


def the_poolers_and_haproxy_follow_a_failover(cluster, leader, writers):
    quiesce(cluster, writers)
    cluster.receiver.messages.clear()
    proxied = leader.dsn(port=PRIMARY_PORT, connect_timeout=0)
    with haproxy(cluster):
        assert query(proxied, "select inet_server_port()") == [(leader.pg_port,)]
        leader.kill_postmaster()
        new = taken_over(leader, writers, "crash")
        wait_for(lambda: query(proxied, "select inet_server_port()") == [(new.pg_port,)], "HAProxy to follow")
    wait_routed(cluster, new)
    cluster.receiver.wait("failover", "recent_failover", new.name)


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="the virtual IP needs root and namespaces")
def test_virtual_ip(make_cluster):
    options = ("--vip", IPV4, "--allow", "2001:db8::/64", "--ttl", TTL)
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), options=options, host_type=CabledHost)
    with never_twice(cluster):
        under_load(
            cluster,
            the_primary_has_the_address,
            a_switchover_moves_the_address,
            a_primary_that_is_cut_off_removes_it,
            a_client_that_waits_for_a_lost_host_is_freed,
            another_machine_takes_the_address,
            one_command_changes_it_to_ipv6,
            the_primary_has_the_address,
            a_switchover_moves_the_address,
            another_machine_takes_the_address,
        )


def session_at_the_address(cluster, node):
    """Waits until only `node` has the address, and its server answers there."""
    def session():
        connection = node.connect(host=cluster.host)
        with connection.cursor() as cursor:
            cursor.execute("show data_directory")
            return cursor.fetchone() == (node.data,) and connection

    wait_for(lambda: cluster.holders() == [node], f"the address on {node} alone")
    return wait_for(session, f"{node} to answer on the address")


def the_primary_has_the_address(cluster, leader, writers):
    session_at_the_address(cluster, leader)
    assert cluster.host in cluster.cli("dsn", "-f", "uri", "--via=vip", node=leader).stdout
    assert lifetime(cluster, leader) <= TTL
    route = leader.machine.ip("route", "get", cluster.host.replace("100", "101"))
    assert " src " in route and f"src {cluster.host} " not in route
    assert capabilities(Path(f"/proc/{leader.postmaster()}/status").read_text()) == [0] * 4


def a_switchover_moves_the_address(cluster, leader, writers):
    idle = session_at_the_address(cluster, leader)
    new = cluster.switchover()
    # No traffic goes to the address meanwhile, so only an announcement can change the cache.
    wait_for(lambda: cached_mac(cluster) == new.machine.mac, "the announcement")
    session_at_the_address(cluster, new)
    assert closed_by_server(idle)
    expected = {node.name: {"address": cluster.vip, "interface": "eth0", "held": node is new} for node in cluster.nodes}
    wait_for(lambda: {name: row["vip"] for name, row in cluster.members(leader).items()} == expected, "GET /cluster")
    assert (leader.metric("vip_held"), new.metric("vip_held")) == (0, 1)
    assert f"ok     the virtual IP {cluster.vip} is on {new} (eth0)" in cluster.doctor()


def a_primary_that_is_cut_off_removes_it(cluster, leader, writers):
    """From the other members, but not from the clients."""
    idle = session_at_the_address(cluster, leader)
    cluster.isolate(leader)
    new = taken_over(leader, writers, "lease_expired")
    session_at_the_address(cluster, new)
    assert closed_by_server(idle)
    # As on the other side of the partition, where the announcements were not heard.
    command("ip", "neighbour", "replace", cluster.host, "lladdr", leader.machine.mac, "dev", "lab", "nud", "stale")
    cluster.network.heal(leader)
    wait_for(lambda: cached_mac(cluster) == new.machine.mac, "another announcement")


def a_client_that_waits_for_a_lost_host_is_freed(cluster, leader, writers):
    with reported_connections(cluster, 1) as (waiting,):
        leader.machine.pull_cable()
        taken_over(leader, writers, "lease_expired")
        wait_for(lambda: was_reset(waiting), "the reset of the connection")
    leader.boot_again()


def another_machine_takes_the_address(cluster, leader, writers):
    with contextlib.closing(Machine(cluster.network)) as stranger:
        stranger.ip("address", "add", cluster.vip, "dev", "eth0", *["nodad"] * (cluster.vip == IPV6))
        wait_for(lambda: f"another machine ({stranger.mac}) answers" in cluster.doctor(), "the conflict")
        assert leader.metric("vip_conflict") == 1 and cluster.holders() == [leader]


def one_command_changes_it_to_ipv6(cluster, leader, writers):
    cluster.cli("vip", "set", IPV6, "--force")
    assert cluster.holders() == []
    cluster.vip, cluster.host = IPV6, IPV6.split("/")[0]
    assert cluster.holders() == [leader]
    wait_for(lambda: [row["vip"]["address"] for row in cluster.members(leader).values()] == [IPV6] * 3, "the reports")
