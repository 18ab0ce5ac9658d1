"""S193: a new primary archives the segments that it has received, and that the lost primary had not archived."""

import fcntl
import hashlib
import os
from pathlib import Path

import pytest

from lab import isolation
from lab.features.backups import (UNSCHEDULED, archive, assert_not_restorable, assert_restorable, backed_up_cluster,
                                  backup, backup_json, new_directory, rows)
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.received_wal import archived, complete_segment, hang_archiver
from lab.features.restore import insert, prepare, restore
from lab.features.small_disk import SmallHost
from lab.host import init_cluster
from lab.processes import wait_for


class RoomyHost(SmallHost):
    disk_megabytes = 700  # the unarchived segments alone must not fill it


def wal_file(node, name):
    return Path(node.data, "pg_wal", name)


def keeps_all_wal(node):
    return node.value("select setting = '2097151' from pg_settings where name ~ '^wal_keep_'")


def three_unarchived_segments(cluster):
    """Rows 1 to 3 are in one each, and no member slot keeps them. Returns their names, and a time before row 3."""
    cluster.cli("edit-config", "--force", "-p", "archive_timeout=0", "-p", "wal_keep_size=16MB",
                "-p", "max_wal_size=1GB")
    hang_archiver(cluster)
    names, times = [], []
    for number in (1, 2, 3):
        times.append(insert(cluster, number))
        names.append(complete_segment(cluster))
    for _ in range(5):
        complete_segment(cluster)
    primary = cluster.primary().name
    for standby in cluster.standbys():
        wait_for(lambda: "archive" in cluster.members(standby)[primary], f"the report of the backlog on {standby}")
    return names, times[1]


def lose_primary(cluster):
    former = cluster.primary()
    former.kill_all()
    return former, cluster.wait_primary(other_than=former)


def test_host_that_does_not_return(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    names, target = three_unarchived_segments(cluster)
    unfinished = cluster.primary().value("select pg_walfile_name(pg_current_wal_lsn())")
    former, primary = lose_primary(cluster)
    (standby,) = (node for node in cluster.nodes if node not in (former, primary))
    assert keeps_all_wal(primary) and not keeps_all_wal(standby)
    for _ in range(3):  # these would recycle all three
        primary.sql("select pg_logical_emit_message(true, '', ''); select pg_switch_wal()")
        primary.sql("checkpoint")

    wait_for(lambda: all(archived(cluster, name) for name in names), "the three segments in the archive")
    for name in names:
        (path,) = archived(cluster, name)
        assert hashlib.sha1(wal_file(former, name).read_bytes()).hexdigest() in path.name
    wait_for(lambda: not keeps_all_wal(primary), "the release of the WAL")
    assert not archived(cluster, unfinished)
    wait_for(lambda: backup_json(cluster, "list", node=primary).get("gaps") == [], "a window without gaps")
    gone_everywhere(primary, "archive_gap")
    worker = prepare(cluster, target)
    assert restore(cluster, "psql", "--", "-Atc", "select max(n) from t", node=worker).stdout.strip() == "2"
    restore(cluster, "cancel", "--force")

    former.start()
    cluster.settle()
    wait_for(lambda: all(f"archived {name}" in former.log() for name in names), "the former primary's backlog")
    gone_everywhere(primary, "unarchived_wal_kept")
    assert "cannot archive" not in former.log() and all(len(archived(cluster, name)) == 1 for name in names)
    insert(cluster, 4)
    assert_restorable(make_cluster, cluster, cluster.repository)


def test_a_restart_of_the_agent_keeps_the_wal(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    names, _ = three_unarchived_segments(cluster)
    cluster.repository.rename(away := cluster.repository.with_name("away"))
    _, primary = lose_primary(cluster)
    primary.kill_agent()
    primary.start()
    assert cluster.wait_primary() is primary
    cluster.cli("edit-config", "--force", "-p", "work_mem=5MB", node=primary)
    wait_for(lambda: primary.value("show work_mem") == "5MB", "the new agent's settings")
    assert keeps_all_wal(primary)

    away.rename(cluster.repository)
    wait_for(lambda: all(archived(cluster, name) for name in names), "the three segments in the archive", 120)
    wait_for(lambda: not keeps_all_wal(primary), "the release of the WAL")


def test_the_job_shares_no_lock_with_the_procedures(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=2, witness=True)
    names, _ = three_unarchived_segments(cluster)
    (successor,) = set(cluster.databases()) - {cluster.primary()}
    with Path(successor.raft, "backup", "job.lock").open("rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        lose_primary(cluster)
        wait_for(lambda: all(archived(cluster, name) for name in names), "the three segments in the archive")


def test_damaged_segment_is_left_out_and_reported(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    (first, second, damaged), _ = three_unarchived_segments(cluster)
    for standby in cluster.standbys():
        with wal_file(standby, damaged).open("r+b") as file:
            file.seek(70)  # in the first record
            byte = file.read(1)[0]
            file.seek(70)
            file.write(bytes([byte ^ 1]))
    former, primary = lose_primary(cluster)
    insert(cluster, 4)
    archive(cluster)
    wait_for(lambda: archived(cluster, first) and archived(cluster, second), "the sound segments in the archive")
    assert f"not archiving {damaged}" in primary.log() and not archived(cluster, damaged)
    seen_everywhere(primary, "archive_gap", "risk", former)
    # After a failover, a gap is only a risk for a minute.
    wait_for(lambda: ("backup_unrestorable", "wrong", None) in in_api(primary), "the grace period", 240)
    seen_everywhere(primary, "backup_unrestorable", "wrong", words=damaged)
    assert_not_restorable(cluster, "backup_unrestorable")

    former.start()
    wait_for(lambda: archived(cluster, damaged), "the former primary to fill the gap")
    cluster.settle()
    assert_restorable(make_cluster, cluster, cluster.repository)


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_wal_is_released_when_space_runs_short(make_cluster):
    cluster = init_cluster(make_cluster, host_type=RoomyHost)
    cluster.repository = new_directory(cluster)
    backup(cluster, "setup", "--repository", str(cluster.repository), *UNSCHEDULED)
    cluster.settle()
    names, _ = three_unarchived_segments(cluster)
    cluster.repository.rename(away := cluster.repository.with_name("away"))
    _, primary = lose_primary(cluster)
    for _ in range(2):
        primary.sql("select pg_logical_emit_message(true, '', ''); select pg_switch_wal()")
    primary.sql("checkpoint")
    wait_for(lambda: "job archive_received:" in primary.log(), "a failed attempt")
    assert keeps_all_wal(primary) and wal_file(primary, names[0]).exists()

    disk = os.statvfs(primary.disk)
    Path(primary.disk, "filler").write_bytes(bytes(disk.f_bavail * disk.f_frsize - (36 << 20)))
    wait_for(lambda: not wal_file(primary, names[0]).exists(), "the removal of the oldest segment")
    assert not keeps_all_wal(primary) and "because disk space is low" in primary.log()
    away.rename(cluster.repository)
    assert rows(primary) == [1, 2, 3]
