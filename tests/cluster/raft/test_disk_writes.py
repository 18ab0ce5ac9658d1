"""What the cluster asks of its disks: few syncs, small WAL segments if wanted, and nothing for an idle archive."""

from pathlib import Path

import pytest

from lab.backends.namespaces import as_owner
from lab.features.backups import UNSCHEDULED, archive, assert_restorable, backup, new_directory
from lab.features.configuration import configure
from lab.features.divergence import diverge
from lab.features.major_upgrade import assert_version, to, upgrade
from lab.features.restore import assert_everywhere, insert, prepare, restore
from lab.features.warm import make_hot
from lab.host import Host, init_cluster
from lab.postgres_versions import programs_of
from lab.processes import run_user, wait_for

FILES = 900  # of a new database, at least
MARKER = ".pgquorum-unfinished"


def traced_start(node):
    """The syncs and deletions of the agent and its programs, until the node is a standby."""
    trace = Path(node.directory, "calls")
    node.launcher = [*as_owner(), "strace", "-DDD", "-fqqy", "--seccomp-bpf", "-o", trace, "-e", "signal=none",
                     "-E", "ASAN_OPTIONS=detect_leaks=0", "-e", "trace=fsync,fdatasync,syncfs,?unlink,unlinkat"]
    node.start()
    node.cluster.settle()
    return trace


def assert_synced_at_once(node, calls):
    """S128. The copy that a member keeps of its diverged commits is no part of the rewind."""
    lines = calls.splitlines()
    assert sum("sync(" in line and ".pgquorum-copying" not in line for line in lines) < FILES / 2
    unmarked = max(number for number, line in enumerate(lines) if "unlink" in line and MARKER in line)
    threads = {path.name for path in Path(f"/proc/{node.process.pid}/task").iterdir()}
    assert [line for line in lines[:unmarked] if "syncfs(" in line and line.split()[0] in threads]


@pytest.mark.skipif(run_user() is None, reason="the launcher needs root")
@pytest.mark.postgresql("syncfs")
def test_files_are_not_synced_singly_unless_the_owner_wants_that(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    node, _ = diverge(cluster)
    trace = traced_start(node)
    assert "running pg_rewind" in node.log()
    assert_synced_at_once(node, trace.read_text())

    def calls_of_reinit():
        offset = len(trace.read_text())
        cluster.cli("reinit", node.name, "--force", "--wait")
        cluster.settle()
        return trace.read_text()[offset:]

    assert_synced_at_once(node, calls_of_reinit())

    with open(Path(node.data, "postgresql.base.conf"), "a", encoding="utf-8") as file:
        file.write("recovery_init_sync_method = fsync\n")
    node.sql("select pg_reload_conf()")
    wait_for(lambda: node.value("show recovery_init_sync_method") == "fsync", "the owner's own file to win")

    configure(cluster, "-p", "recovery_init_sync_method=fsync")
    calls = calls_of_reinit()
    assert "syncfs(" not in calls and calls.count("fsync(") > 2 * FILES  # by the agent, and at the start


def test_an_idle_archive_is_not_read_at_each_check(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    backup(cluster, "setup", "--repository", str(new_directory(cluster)), *UNSCHEDULED)
    configure(cluster, "-s", "backup.check_every=1s")
    (result,) = wait_for(lambda: list(Path(cluster.settle().raft).rglob("gaps.json")), "a check")
    scratch = result.parent / "check" / "plan"

    def checks_leave_it_alone():
        changed, first = scratch.stat().st_mtime_ns, result.stat().st_mtime
        wait_for(lambda: result.stat().st_mtime > first + 3, "more checks")
        return scratch.stat().st_mtime_ns == changed

    wait_for(checks_leave_it_alone, "checks that fetch nothing", 15)
    changed = scratch.stat().st_mtime_ns
    insert(cluster, 1)
    archive(cluster)
    wait_for(lambda: scratch.stat().st_mtime_ns != changed, "a check that reads the new segment")
    assert "Restorable from" in backup(cluster, "list").stdout


def test_init_refuses_other_segment_sizes(make_cluster):
    host = Host(make_cluster(size=0), "n1")
    for words in (["0"], ["3"], ["32"], ["small"], ["1", "--from-backup", "/nowhere"]):
        result = host.setup("init", "--address", host.address, "--wal-segsize", *words)
        assert result["code"] == 2 and "--wal-segsize" in str(result) and not host.files(), result


def wait_warming(primary):
    primary.sql("create table if not exists hot as select generate_series(1, 450000)")
    make_hot(primary, *["hot"] * 600)
    primary.cluster.cli("reload", "--force")  # before PostgreSQL 15, the primary then reads its statistics
    wait_for(lambda: primary.value("select to_regproc('information_schema.pgquorum_buffers')"), "a round of warming")


def test_small_segments_and_warming_outlast_a_restore_and_an_upgrade(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True, options=["--wal-segsize=1", "--ttl=20"],
                           bin_dir=programs_of(13))
    assert "--wal-segsize is not applied" in str(cluster.primary().setup("init", "--wal-segsize=2"))
    repository = new_directory(cluster)
    assert "disk-wear" in backup(cluster, "setup", "--repository", str(repository), *UNSCHEDULED).stderr
    wait_warming(cluster.settle())
    target = insert(cluster, 1)
    insert(cluster, 2)
    prepare(cluster, target, "--switch")
    restore(cluster, "finish", "--force")
    assert_everywhere(cluster, [1])

    cluster.settle()
    upgrade(cluster, *to(15), "--yes", "--no-keeper")
    wait_warming(assert_version(cluster, 15))
    assert [node.value("show wal_segment_size") for node in cluster.databases()] == ["1MB"] * 2
    insert(cluster, 3)
    backup(cluster, "verify")
    assert_restorable(make_cluster, cluster, repository, "--bin-dir", programs_of(15))
