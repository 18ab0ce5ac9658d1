"""Clients that use what `pgquorum dsn` prints (docs/connect/address.md). tests/bench/clients measures the times."""

import contextlib
import io
import os
import time
from pathlib import Path

import psycopg2
import pytest

from lab import isolation
from lab.features.drivers import (HAS_JDBC, NODE_MODULES, Client, application_cluster, jdbc_clients, libpq_clients,
                                  node_clients, printed, pull_cable, write_through)
from lab.processes import wait_for


@pytest.fixture
def cluster():
    if os.geteuid() != 0 or isolation.obstacle():
        pytest.skip("needs root and namespaces")
    with application_cluster() as made:
        yield made
        assert not made.crashes()


def test_libpq_writes_again_after_a_pulled_cable(cluster):
    pull_cable(cluster, libpq_clients())


@pytest.mark.skipif(not HAS_JDBC, reason="needs PGQUORUM_TEST_DRIVERS and pgJDBC")
def test_pgjdbc_writes_again_after_a_pulled_cable(cluster):
    pull_cable(cluster, jdbc_clients())


@pytest.mark.skipif(not HAS_JDBC, reason="needs PGQUORUM_TEST_DRIVERS and pgJDBC")
def test_logical_stream_follows_the_virtual_ip(cluster):
    cluster.cli("edit-config", "--force", "-p", "wal_level=logical")
    wait_for(lambda: all(host.rest("/patroni")[1].get("pending_restart") for host in cluster.nodes), "the setting")
    cluster.cli("restart", "--rolling", "--pending", "--force")
    cluster.settle().sql("alter role app replication")
    cluster.cli("edit-config", "--force", "-s", "slots.cdc={type: logical, database: app, plugin: test_decoding}")
    cluster.cli("slots", "wait")
    pull_cable(cluster, [Client("jdbc", "--via=vip", modes=("stream",)), Client("libpq", modes=("busy",))])


@pytest.mark.skipif(NODE_MODULES is None, reason="PGQUORUM_TEST_NODE_MODULES is not set")
def test_node_postgres_writes_again_after_a_pulled_cable(cluster):
    pull_cable(cluster, node_clients())


def test_clients_leave_the_pooler_of_a_member_that_is_cut_off(cluster):
    """It is the first in their strings, and they still reach it: at first as a former primary, then as a standby."""
    first = cluster.settle()
    clients = [Client("libpq", "--via=pgbouncer")] + [Client("jdbc", "--via=pgbouncer")] * HAS_JDBC
    everyone, own = (printed(cluster, "-f", "uri", "--via=pgbouncer", *more) for more in ((), ("--member", first.name)))
    assert everyone.startswith(f"postgresql://app@{first.address}:")

    def writes(uri, seconds=0):
        with contextlib.closing(psycopg2.connect(uri, password=cluster.password)) as connection, connection:
            connection.cursor().execute("insert into writes select now() from pg_sleep(%s)", (seconds,))
            return connection.info.host

    def pooler():
        return first.rest("/patroni")[1]["pgquorum"]["pgbouncer"][0]

    def heal():
        cluster.network.heal(first)
        cluster.settle()
        wait_for(first.pooler_is_well, "the pooler to resume")
        wait_for(lambda: writes(own), "a login")  # PgBouncer remembers one that failed before the pause
        assert writes(own, seconds=4) == first.address  # its timeouts are as before

    write_through(cluster, clients, first, lambda: cluster.isolate(first))
    wait_for(lambda: first.value("select pg_is_in_recovery()"), "a read-only server")
    assert writes(everyone) != first.address
    heal()

    cluster.isolate(first)
    wait_for(lambda: pooler()["state"] == "paused", "the pause")
    assert writes(everyone) != first.address

    # A pooler that cannot drop its short timeouts would end every session, so it stays paused.
    ini = Path(first.directory, "pgbouncer.ini")
    text = ini.read_text()
    ini.write_text("a syntax error\n" + text)
    cluster.network.heal(first)
    wait_for(lambda: "RELOAD" in pooler()["error"], "the failed reload")
    assert writes(everyone) != first.address and pooler()["state"] == "paused"
    ini.write_text(text)
    heal()

    # An agent that starts cut off cannot write the timeouts. With a pause alone, queries would hang.
    first.kill_agent()
    cluster.isolate(first)
    first.start()
    wait_for(first.pooler_is_well, "the agent")
    time.sleep(5)  # more than ttl
    assert first.pooler_is_well() and "pausing PgBouncer" not in first.log()


def test_a_copy_that_waits_for_a_lock_is_ended(cluster):
    """The price of tcp_user_timeout. A statement that waits as long is not ended, nor a COPY without that option."""
    uri = printed(cluster, "-f", "uri")

    def connect(**more):
        connection = psycopg2.connect(uri, password=cluster.password, **more)
        connection.autocommit = True
        return contextlib.closing(connection)

    def copy(connection):
        connection.cursor().copy_expert("copy loaded from stdin", io.StringIO(32000 * (1000 * "x" + "\n")))

    with connect() as holder:
        holder.cursor().execute("""
            create table loaded (line text);
            create function wait() returns trigger language plpgsql as
                'begin perform pg_advisory_xact_lock_shared(1); return null; end';
            create trigger wait before insert on loaded for each row execute function wait();
            select pg_advisory_lock(1)""")
        with connect() as loader, pytest.raises(psycopg2.OperationalError, match="SSL SYSCALL error"):
            copy(loader)
        with connect(options="-c lock_timeout=6s") as patient, pytest.raises(psycopg2.errors.LockNotAvailable):
            patient.cursor().execute("insert into loaded values ('x')")
        with connect(options="-c lock_timeout=6s", tcp_user_timeout=0) as loader:
            with pytest.raises(psycopg2.errors.LockNotAvailable):
                copy(loader)
