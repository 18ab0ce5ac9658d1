"""What applications see of a major upgrade and a restore: the virtual IP and the PgBouncer of `init --pgbouncer`."""

import os

import pytest

from lab import isolation
from lab.backends.vip import served_by
from lab.checkers import OK
from lab.features.backups import UNSCHEDULED, backup, new_directory
from lab.features.drivers import application_cluster
from lab.features.major_upgrade import assert_version, to, upgrade
from lab.features.restore import restore
from lab.processes import run, wait_for
from lab.writer import Writers

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


def writers_of(cluster):
    """One for each host's PgBouncer."""
    with cluster.primary().connect(dbname="app") as connection:
        connection.cursor().execute("set role app; create table ids (id bigint primary key, client text)")
    connection.close()
    return Writers([f"host={host.address} port={host.pooler_port} dbname=app user=app password={cluster.password} "
                    "sslmode=require" for host in cluster.nodes], "ids", limit=120)


def write_more(writers):
    before = len(writers.history)
    wait_for(lambda: len(writers.history) > before + 9, "further commits")


def stored(node):
    with node.connect(dbname="app") as connection, connection.cursor() as cursor:
        cursor.execute("select id from ids")
        return {row[0] for row in cursor}


def test_no_transaction_fails_in_an_upgrade():
    with application_cluster() as cluster:
        with writers_of(cluster) as writers:
            write_more(writers)
            upgrade(cluster, *to(17), "--yes")
            write_more(writers)
            upgrade(cluster, "finish", "--yes")
            primary = assert_version(cluster, 17)
            write_more(writers)
        assert [str(op) for op in writers.history if op.outcome != OK] == []
        assert stored(primary) == {op.id for op in writers.history}
        served_by(cluster, primary)


def test_no_transaction_fails_in_the_switch_of_a_restore():
    with application_cluster() as cluster:
        backup(cluster, "setup", "--repository", str(new_directory(cluster)), *UNSCHEDULED)
        former = cluster.settle()
        for node in cluster.nodes:  # as after the upgrade of an adopted cluster; the backup lacks them
            run(["sh", "-ec", """mkdir conf.d site.d empty.d tuning; echo lock_timeout = 77s >tuning/own.conf
                echo "include '../tuning/own.conf'" >site.d/more; echo "include 'site.d/more'" >site.conf
                echo "include '../site.conf'" >conf.d/own.conf; echo "include_dir 'empty.d'" >>site.conf
                echo "include_dir 'conf.d'" >>postgresql.base.conf"""], cwd=node.data)
        with writers_of(cluster) as writers:
            write_more(writers)
            kept, target = {op.id for op in writers.ok()}, former.value("select clock_timestamp()::text")
            write_more(writers)
            restore(cluster, "--to", target, "--force", "--switch")
            write_more(writers)
        assert [str(op) for op in writers.history if op.outcome != OK] == []
        primary = cluster.wait_primary(other_than=former)
        assert primary.value("show lock_timeout") == "77s"
        assert kept < stored(primary) < {op.id for op in writers.history}
        served_by(cluster, primary)
