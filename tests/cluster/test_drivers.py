"""Clients that use what `pgquorum dsn` prints (docs/clients.md). tests/bench/clients measures the times."""

import contextlib
import io
import os
import shutil

import psycopg2
import pytest

import isolation
from drivers import (JDBC, NODE_MODULES, application_cluster, jdbc_clients, libpq_clients, node_clients, printed,
                     pull_cable)


@pytest.fixture
def cluster():
    if os.geteuid() != 0 or isolation.obstacle():
        pytest.skip("needs root and namespaces")
    with application_cluster() as made:
        yield made
        assert not made.crashes()


def test_libpq_writes_again_after_a_pulled_cable(cluster):
    pull_cable(cluster, libpq_clients())


@pytest.mark.skipif(not os.path.exists(JDBC) or not shutil.which("javac"), reason="needs pgJDBC and a JDK")
def test_pgjdbc_writes_again_after_a_pulled_cable(cluster):
    pull_cable(cluster, jdbc_clients())


@pytest.mark.skipif(NODE_MODULES is None, reason="PGQUORUM_TEST_NODE_MODULES is not set")
def test_node_postgres_writes_again_after_a_pulled_cable(cluster):
    pull_cable(cluster, node_clients())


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
