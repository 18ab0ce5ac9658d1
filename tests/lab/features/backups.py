"""For tests of backups and restores: a cluster made by `init` and `join`, on which `backup setup` has run."""

import json
from pathlib import Path

from lab.host import InitHost, token, wait_settled
from lab.processes import wait_for

INIT = ("init", "--address", "127.0.0.1", "--ignore-callers", "--from-backup")
UNSCHEDULED = ("--full-every=0", "--incremental-every=0", "--verify-every=0")


def new_directory(cluster, name="repository"):
    """An empty directory that belongs to the agents' user."""
    path = Path(cluster.directory, name)
    cluster.make_directory(str(path))
    return path


def databases(cluster):
    return [node for node in cluster.nodes if node.verb != "witness"]


def plain_cluster(make_cluster, size=3, witness=False, host_type=InitHost):
    """`size` database hosts n1, n2 ..., and perhaps the witness w1, without backups."""
    cluster = make_cluster(size=0)
    first, *others = (host_type(cluster, f"n{number + 1}") for number in range(size))
    cluster.token = first.complete("init", "--address", "127.0.0.1", "--ignore-callers")["token"]
    for number, host in enumerate(others):  # the first token is for two hosts
        host.join(cluster.token if number < 2 else token(first, "create")["token"])
    if witness:
        host_type(cluster, "w1").join(token(first, "create", "--witness")["token"])
    if size == 3 and not witness:
        wait_settled(cluster)
    else:
        cluster.wait_healthy(databases(cluster))
    return cluster


def backup(cluster, *words, node=None, check=True, **more):
    """Runs `pgquorum backup ...` on a member."""
    node = node or next(node for node in cluster.nodes if node.running())
    return cluster.cli("backup", *words, node=node, check=check, limit=300, **more)


def backup_json(cluster, *words, **more):
    return json.loads(backup(cluster, *words, "--format=json", **more).stdout)


def backed_up_cluster(make_cluster, *options, size=3, witness=False):
    """With one full backup in the directory `cluster.repository`. Nothing is scheduled unless `options` say so."""
    cluster = plain_cluster(make_cluster, size, witness)
    cluster.repository = new_directory(cluster)
    backup(cluster, "setup", "--repository", str(cluster.repository), *UNSCHEDULED, *options)
    cluster.wait_healthy(databases(cluster))
    return cluster


def archive(cluster):
    primary = cluster.primary()
    name = primary.value("SELECT pg_walfile_name(pg_switch_wal())")
    done = "SELECT last_archived_wal >= %s FROM pg_stat_archiver"
    wait_for(lambda: primary.value(done, name), f"{name} in the archive")


def rows(node):
    return [row[0] for row in node.sql("SELECT n FROM t ORDER BY n")]
