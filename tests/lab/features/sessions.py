"""Sessions that occupy a server."""

import contextlib

import psycopg2

from lab import processes
from lab.processes import wait_for


def start(make_cluster, **dcs):
    cluster = make_cluster(dcs=dcs).start()
    primary = cluster.wait_healthy()
    primary.sql("create table t as select 1 as i")
    cluster.wait_caught_up()
    if dcs.get("synchronous_mode"):
        cluster.wait_quorum()
    return cluster, primary, cluster.standbys()


def overflow_subtransactions(cluster, primary):
    """Returns a session whose transaction had 70 subtransactions at every node's last checkpoint."""
    session = primary.connect()
    session.cursor().execute("begin;" + "savepoint s; insert into t values (0); release s;" * 70)
    primary.sql("checkpoint")
    cluster.wait_caught_up()
    for node in cluster.standbys():
        node.sql("checkpoint")
    return session


def take_all_connections(node):
    pool = [node.connect()]
    limit = int(node.value("show max_connections"))

    def full():
        frozen = node.freeze_agent()
        pool[0].cursor().execute(
            "select pg_terminate_backend(pid) from pg_stat_activity"
            " where backend_type = 'client backend' and application_name <> 'test'"
        )
        with contextlib.suppress(psycopg2.OperationalError):
            pool.append(node.connect())
        processes.thaw(frozen)
        return len(pool) == limit

    with contextlib.suppress(psycopg2.OperationalError):
        while True:
            pool.append(node.connect())
    wait_for(full, f"all connections of {node}")
    wait_for(lambda: "too many clients" in node.rest("/patroni")[1]["pgquorum"]["reason"], f"the error on {node}")
    assert node.status("/replica") == 503
    return pool
