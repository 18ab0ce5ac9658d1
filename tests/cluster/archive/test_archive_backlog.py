"""Every complete segment of a primary reaches the archive whole, however that node stops being the primary."""

import glob
import os
import re

import pytest

from lab.backends.disks import Disk
from lab.features.archive import Archive, digest
from lab.processes import run, wait_for


def test_switchover_lets_a_running_command_finish(make_cluster):
    """The command copies in place and refuses a file that differs, so an interruption would block the archive."""
    slow = "head -c 4096 %p > DIR/%f; while test -e CLOSED; do sleep 0.1; done; cp %p DIR/%f"
    archive = Archive(make_cluster, f"test -e DIR/%f || {{ {slow}; }}; cmp %p DIR/%f")
    archive.close()
    running = os.path.join(archive.path, archive.write(archive.first, 3)[0])
    wait_for(lambda: os.path.getsize(running) == 4096, "the command to begin")
    archive.switch_over()
    assert os.path.getsize(running) == 4096
    archive.open()
    archive.wait_complete()
    assert "running pg_rewind" not in archive.first.log()


def test_backlog_survives_restartpoints_restarts_and_reinit(make_cluster):
    archive = Archive(make_cluster)
    cluster, old = archive.cluster, archive.first
    archive.close()
    names = archive.write(old, 30)
    new = archive.switch_over()

    old.kill_agent()  # the next agent adopts the standby
    old.start()
    cluster.wait_healthy()

    def removed():
        archive.write(new, 10)
        new.sql("checkpoint")
        cluster.wait_caught_up()
        old.sql("checkpoint")
        return not set(names) & set(os.listdir(os.path.join(old.data, "pg_wal")))

    wait_for(removed, "restartpoints to remove the backlog from pg_wal")
    archive.write(new, 10)  # these would overwrite recycled segments
    cluster.wait_caught_up()
    same = old.watch_data()
    cluster.cli("reinit", cluster.scope, old.name, "--force")
    wait_for(lambda: not same(), "a new base backup")
    cluster.wait_healthy()
    assert old.stop() == 0
    old.start()
    cluster.wait_healthy()

    for node in (old, new):
        wait_for(lambda: f"archiving fails on {node.name}" in archive.doctor(), f"doctor to report {node}")
        assert node.metric("archive_failing") == 1
    assert f"the former primary {old.name} keeps 31 unarchived" in archive.doctor()
    assert (old.metric("archive_kept_files"), old.metric("archive_kept_bytes")) == (31, 31 << 20)
    assert old.metric("archive_age_seconds") > 0 and new.metric("archive_pending_files") >= 20
    assert "pgquorum cannot run" not in archive.doctor()

    archive.open()
    archive.write(new, 1)  # wakes the archiver
    archive.wait_complete()
    wait_for(lambda: "archiv" not in archive.doctor(), "doctor to be content")
    wait_for(lambda: old.value("show wal_recycle") == "on", "recycling")
    assert not glob.glob(f"{old.data}.unarchived-*")
    assert "was killed" not in old.whole_log()  # an idle archiver exits by itself


@pytest.mark.parametrize("mode, filtered", [("on", True), ("on", False), ("always", True)])
def test_backlog_survives_a_power_cut_and_a_rewind(make_cluster, mode, filtered):
    """The .ready files are lost as well, since PostgreSQL does not sync them.
    Without slots, pg_rewind copies all WAL."""
    archive = Archive(make_cluster, archive_mode=mode)
    cluster, old = archive.cluster, archive.first
    cluster.patch({"postgresql": {"use_slots": filtered}})
    archive.close()
    names = archive.write(old, 5)
    cluster.wait_caught_up()
    others = cluster.standbys()
    for node in others:
        node.kill_all()
    old.sql("insert into t values (2)")  # its lease runs for a while
    old.kill_all()
    for name in names[3:]:
        os.unlink(os.path.join(old.data, "pg_wal", "archive_status", f"{name}.ready"))
    for node in others:
        node.start()
    cluster.wait_primary(other_than=old)
    old.start()
    cluster.wait_healthy()
    assert "running pg_rewind" in old.log()
    (kept,) = glob.glob(f"{old.data}.unarchived-*")
    assert {name: digest(os.path.join(kept, name)) for name in names} == archive.expected
    if filtered:  # pg_rewind has not overwritten the links in pg_wal, and PostgreSQL must not either
        assert "has skipped" in old.log() and old.value("show wal_recycle") == "off"
    else:
        assert all(os.stat(os.path.join(kept, name)).st_nlink == 1 for name in names)
    archive.open()
    archive.wait_complete()
    wait_for(lambda: not os.path.exists(kept), "an empty backlog")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_data_directory_that_is_a_mount_point(make_cluster, disks):
    """No hard link leads out of it. With a full disk beside it, reinit waits rather than lose the backlog."""
    archive = Archive(make_cluster, size=2, prepare=disks.for_data)
    cluster, old = archive.cluster, archive.first
    archive.close()
    archive.write(old, 5)
    archive.switch_over()
    (inside,) = glob.glob(f"{old.data}/pg_wal/unarchived-*")
    name = os.path.basename(inside)
    beside = f"{old.data}.{name}"
    cluster.make_directory(beside)
    disks.append(Disk(f"{old.directory}/small", beside, megabytes=64))
    os.symlink(beside, os.path.join(old.raft, name))

    same = old.watch_data()
    cluster.cli("reinit", cluster.scope, old.name, "--force")
    wait_for(lambda: re.search("cannot keep unarchived WAL.*No space left", old.log()), "a refusal")
    assert same()
    disks.pop().close()
    wait_for(lambda: not same(), "a new base backup")
    cluster.wait_healthy()
    assert old.metric("archive_kept_files") == 6
    archive.open()
    archive.wait_complete()


def test_stopping_agent_archives_the_last_segment(make_cluster):
    archive = Archive(make_cluster, size=1)
    archive.first.sql("insert into t values (1)")
    last = archive.first.value("select pg_walfile_name(pg_current_wal_insert_lsn())")
    assert archive.first.stop() == 0
    assert digest(os.path.join(archive.path, last)) == digest(os.path.join(archive.first.data, "pg_wal", last))


@pytest.mark.postgresql("archive_library")
def test_backlog_of_an_archive_library_is_kept_and_reported(make_cluster):
    library = {"archive_command": "", "archive_library": "basic_archive", "basic_archive.archive_directory": "DIR"}
    archive = Archive(make_cluster, **library)
    old = archive.first
    archive.close()
    os.chmod(archive.path, 0o500)
    archive.write(old, 3)
    new = archive.switch_over()
    wait_for(lambda: "cannot run archive_library" in archive.doctor(), "doctor to report the backlog")
    os.chmod(archive.path, 0o700)

    # The procedure of the runbook.
    kept = archive.cluster.members()[old.name]["archive"]["kept_directory"]
    for path in glob.glob(f"{kept}/0*"):
        target = f"{new.data}/pg_wal/{os.path.basename(path)}"
        run(["cp", path, f"{new.data}/pg_wal/incoming"])
        run(["mv", f"{new.data}/pg_wal/incoming", target])
        status = f"{new.data}/pg_wal/archive_status/{os.path.basename(path)}"
        run(["sh", "-c", f"rm -f {status}.done; touch {status}.ready"])
    archive.write(new, 1)
    archive.wait_complete()
    run(["rm", "-r", kept])
    wait_for(lambda: "archiv" not in archive.doctor(), "doctor to be content")


def test_standby_that_lives_on_the_archive_retries_at_the_default_interval(make_cluster):
    archive = Archive(make_cluster, restore_command="cp DIR/%f %p")
    cluster = archive.cluster
    streaming, restoring = cluster.standbys()

    def interval(node):
        return node.value("show wal_retrieve_retry_interval")

    def set_nostream(value):
        restoring.extra["tags"] = {"nostream": value}
        restoring.write_config()
        assert restoring.rest("/reload", "POST")[0] == 202

    set_nostream(True)
    wait_for(lambda: interval(restoring) == "5s", "the default interval")
    assert (interval(archive.first), interval(streaming)) == ("5s", "200ms")
    set_nostream(False)
    wait_for(lambda: interval(restoring) == "200ms", "the short interval for a new upstream")
