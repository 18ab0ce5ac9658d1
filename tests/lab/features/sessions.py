"""Sessions that occupy a server, and faults after which it refuses every new one."""

import contextlib
import re
from pathlib import Path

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


def remove_shared_memory(node):
    """As logind does when the user logs out. It matters from PostgreSQL 15 on."""
    maps = ""
    for pid in node.postgres_pids():
        with contextlib.suppress(OSError):  # it has ended
            maps += Path(f"/proc/{pid}/maps").read_text()
    for path in set(re.findall(r"/dev/shm/PostgreSQL\.\d+", maps)):
        Path(path).unlink()


def hide_database(node):
    """Returns a function that undoes it."""
    oid = node.value("select oid from pg_database where datname = current_database()")
    path = Path(node.data, "base", str(oid), "PG_VERSION")
    hidden = path.rename(Path(node.directory, "hidden"))
    return lambda: hidden.rename(path)
