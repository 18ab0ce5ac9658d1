"""What applications see of a major upgrade and a restore: the virtual IP and the PgBouncer of `init --pgbouncer`."""

import os

import pytest

from lab import isolation
from lab.backends.vip import served_by
from lab.features.backups import UNSCHEDULED, backup, new_directory
from lab.features.drivers import application_cluster
from lab.features.major_upgrade import assert_version, to, upgrade
from lab.features.restore import restore
from lab.postgres_versions import programs_of
from lab.processes import run
from lab.sql import query
from lab.writer import CREATE, Writers

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


def writers_of(cluster):
    """One for each host's PgBouncer."""
    query(cluster.primary().dsn(dbname="app"), "set role app", CREATE.format(table="ids"))
    return Writers([f"host={host.address} port={host.pooler_port} dbname=app user=app password={cluster.password} "
                    "sslmode=require" for host in cluster.nodes], "ids", limit=120)


def stored(node):
    return {row[0] for row in query(node.dsn(dbname="app"), "select id from ids")}


@pytest.mark.parametrize("rebuild", [False, True], ids=["plain", "with a rebuild"])
def test_no_transaction_fails_in_an_upgrade(rebuild):
    with application_cluster(bin_dir=programs_of(15)) as cluster:
        if rebuild:
            cluster.primary().sql("create table names (name text); create index on names (normalize(name))")
        with writers_of(cluster).undisturbed() as writers:
            assert ("1 index(es) are rebuilt" in upgrade(cluster, *to(17), "--yes").stdout) == rebuild
            writers.wait_writes(10)
            upgrade(cluster, "finish", "--yes")
            primary = assert_version(cluster, 17)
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
        with writers_of(cluster).undisturbed() as writers:
            kept, target = {op.id for op in writers.ok()}, former.value("select clock_timestamp()::text")
            writers.wait_writes(10)
            restore(cluster, "--to", target, "--force", "--switch")
        primary = cluster.wait_primary(other_than=former)
        assert primary.value("show lock_timeout") == "77s"
        assert kept < stored(primary) < {op.id for op in writers.history}
        served_by(cluster, primary)
