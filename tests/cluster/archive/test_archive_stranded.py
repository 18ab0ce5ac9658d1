"""The archive backlog of a former primary that does not rejoin in the usual way, and WAL past the fork."""

import glob
import os
import re

import pytest

from lab.backends.disks import Disk
from lab.features.archive import Archive
from lab.processes import wait_for


def lose_primary(archive, abandoned=0):
    """Fails over, so that the dead primary has diverged by a commit and `abandoned` complete segments."""
    cluster, old = archive.cluster, archive.first
    cluster.wait_caught_up()
    others = cluster.standbys()
    for node in others:
        node.kill_all()
    old.sql("insert into t values (2); select pg_switch_wal();" * abandoned + "insert into t values (2)")
    old.kill_all()
    for node in others:
        node.start()
    return cluster.wait_primary(other_than=old)


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_backlog_that_cannot_be_kept_drains_after_a_reboot(make_cluster, disks):
    archive = Archive(make_cluster, prepare=disks.for_data)
    old = archive.first
    name = f"unarchived-{old.system_id()}"
    archive.cluster.make_directory(f"{old.data}.{name}")
    disks.append(Disk(f"{old.directory}/small", f"{old.data}.{name}", megabytes=64))
    os.symlink(f"{old.data}.{name}", os.path.join(old.raft, name))
    archive.close()
    archive.write(old, 3)
    lose_primary(archive)
    old.start()
    wait_for(lambda: re.search("cannot keep unarchived WAL.*No space left", old.log()), "a refusal")
    assert "archive_command is not set" not in archive.doctor()
    archive.open()
    archive.wait_complete()
    archive.cluster.wait_healthy()


def test_backlog_drains_on_a_diverged_node_that_may_not_be_rewound(make_cluster):
    archive = Archive(make_cluster)
    archive.cluster.patch({"postgresql": {"use_pg_rewind": False}})
    archive.close()
    archive.write(archive.first, 3)
    lose_primary(archive)
    archive.open()
    archive.first.start()
    archive.wait_complete()


def test_adopted_standby_keeps_its_backlog(make_cluster):
    """As after an upgrade without a restart of PostgreSQL: .ready files in the pg_wal of a running standby."""
    archive = Archive(make_cluster)
    cluster, primary = archive.cluster, archive.first
    standby = cluster.standbys()[0]
    archive.close()
    names = archive.write(primary, 3)
    primary.sql("insert into t values (1)")
    cluster.wait_caught_up()
    standby.kill_agent()
    for name in names:
        status = os.path.join(standby.data, "pg_wal", "archive_status", name)
        os.rename(f"{status}.done", f"{status}.ready")
    standby.start()
    cluster.wait_healthy()
    wait_for(lambda: standby.metric("archive_kept_files") == 3, "the files to be out of a restartpoint's reach")
    wait_for(lambda: standby.value("show wal_recycle") == "off", "recycling to end")
    archive.open()
    wait_for(lambda: not glob.glob(f"{standby.data}.unarchived-*"), "an empty backlog")
    archive.wait_complete()


def test_lost_backlog_is_reported_and_abandoned_wal_is_superseded(make_cluster):
    """Recovery takes a segment of the old timeline, even past the fork, if the archive lacks it on the new one."""
    archive = Archive(make_cluster)
    cluster, old = archive.cluster, archive.first
    archive.close()
    archive.write(old, 1)
    old.sql("insert into t values (1)")
    fork_segment = old.value("select pg_walfile_name(pg_current_wal_insert_lsn())")
    new = lose_primary(archive, abandoned=2)
    old.start()
    cluster.wait_healthy()
    wait_for(lambda: cluster.members(new)[old.name]["archive"]["kept_files"] >= 3, "the report of the backlog")

    old.kill_all()
    lost = rf"{old.name} had \d+ unarchived WAL file\(s\) at its last contact"
    wait_for(lambda: re.search(lost, cluster.cli("doctor", node=new, check=False).stdout), "doctor to report the gap")

    archive.open()
    old.start()
    wait_for(lambda: os.path.exists(f"{archive.path}/{fork_segment}"), "the abandoned segment")
    superseding = f"{archive.path}/{new.timeline():08X}{fork_segment[8:]}"
    wait_for(lambda: os.path.exists(superseding), "the first segment of the new timeline", 90)


def test_demoted_cluster_archives_the_end_of_its_wal_before_it_runs(make_cluster):
    archive = Archive(make_cluster, command="sleep 0.3; cp %p DIR/%f", size=1)
    node = archive.first
    archive.cluster.cli("demote-cluster", "--restore-command", f"cp {archive.path}/%f %p", "--force")
    archived = os.listdir(archive.path)
    assert node.value("select redo_wal_file from pg_control_checkpoint()") in archived
