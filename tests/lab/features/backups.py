"""For tests of backups and restores: a cluster made by `init` and `join`, on which `backup setup` has run."""

import json
from pathlib import Path

from lab.host import init_cluster
from lab.processes import wait_for

INIT = ("init", "--address", "127.0.0.1", "--ignore-callers", "--from-backup")
UNSCHEDULED = ("--full-every=0", "--incremental-every=0", "--verify-every=0")


def new_directory(cluster, name="repository"):
    """An empty directory that belongs to the agents' user."""
    path = Path(cluster.directory, name)
    cluster.make_directory(str(path))
    return path


def backup(cluster, *words, node=None, check=True, **more):
    """Runs `pgquorum backup ...` on a member."""
    node = node or next(node for node in cluster.nodes if node.running())
    return cluster.cli("backup", *words, node=node, check=check, limit=300, **more)


def backup_json(cluster, *words, **more):
    return json.loads(backup(cluster, *words, "--format=json", **more).stdout)


def backed_up_cluster(make_cluster, *options, size=3, witness=False):
    """With one full backup in the directory `cluster.repository`. Nothing is scheduled unless `options` say so."""
    cluster = init_cluster(make_cluster, size, witness)
    cluster.repository = new_directory(cluster)
    backup(cluster, "setup", "--repository", str(cluster.repository), *UNSCHEDULED, *options)
    cluster.settle()
    return cluster


def archive(cluster):
    primary = cluster.primary()
    name = primary.value("SELECT pg_walfile_name(pg_switch_wal())")
    done = "SELECT last_archived_wal >= %s FROM pg_stat_archiver"
    wait_for(lambda: primary.value(done, name), f"{name} in the archive")
    return name


def proof_copies(cluster):
    return [path for node in cluster.nodes if (path := Path(f"{node.data}.pgquorum-proof")).exists()]


def failed_proof(cluster):
    result = backup(cluster, "verify", check=False)
    assert result.returncode == 1 and not proof_copies(cluster), result
    return result.stdout + result.stderr


def rows(node):
    return [row[0] for row in node.sql("SELECT n FROM t ORDER BY n")]
