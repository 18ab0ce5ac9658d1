"""For tests of backups and restores: a cluster made by `init` and `join`, on which `backup setup` has run."""

import json
import shlex
from datetime import datetime
from pathlib import Path

from lab import saved
from lab.features.findings import in_doctor
from lab.host import Host, init_cluster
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
    if saved.may_serve(make_cluster) and not options:
        return saved.cluster_from(make_cluster, backed_up_cluster, size=size, witness=witness)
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


def restorable_to(cluster):
    return datetime.fromisoformat(backup_json(cluster, "list")["restorable_to"])


def assert_restorable(make_cluster, cluster, repository, *options, ledger=rows):
    """`backup list` calls the repository restorable, and a new host restores all of the primary's ledger from it.
    `options` are those of `init --from-backup`, such as the keys."""
    expected = ledger(cluster.wait_primary())
    assert expected, "the test has written nothing"
    archive(cluster)
    archived = cluster.primary().value("SELECT date_trunc('second', last_archived_time) FROM pg_stat_archiver")
    wait_for(lambda: "Restorable from" in backup(cluster, "list").stdout and restorable_to(cluster) >= archived,
             "a restorable window that has the newest commit")
    host = Host(make_cluster(size=0), "spare")
    host.complete(*INIT, str(repository).removeprefix("--repository="), *options)
    assert ledger(host) == expected
    host.stop()


def assert_not_restorable(cluster, code):
    """`doctor` has the finding `code` as wrong, and `backup list` does not promise the newest commits."""
    node = next(node for node in cluster.nodes if node.running())
    wait_for(lambda: (code, "wrong") in {key[:2] for key in in_doctor(node)}, f"{code} in doctor")
    result = backup(cluster, "list", check=False)
    assert "Restorable from" not in result.stdout or "NOT restorable" in result.stdout, result


def printed_restore(output):
    """The arguments of the command for new hosts that `backup setup` has printed."""
    (line,) = (line for line in output.splitlines() if line.strip().startswith("sudo pgquorum init"))
    return shlex.split(line)[2:]
