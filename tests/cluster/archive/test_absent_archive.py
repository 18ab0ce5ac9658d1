"""An archive that takes nothing for long: it must not fill the disks by itself, nor keep the cluster down (S231)."""

import contextlib
import os
import re
from datetime import datetime
from pathlib import Path

import pytest

from lab import isolation
from lab.features.archive import Archive
from lab.features.backups import (UNSCHEDULED, archive, assert_restorable, backed_up_cluster, backup, backup_json,
                                  new_directory, rows)
from lab.features.divergence import diverge
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.restore import insert, refused
from lab.features.small_disk import SmallHost
from lab.host import init_cluster
from lab.processes import wait_for

needs_root = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
RESERVE = 64 << 20


@pytest.mark.parametrize("outage", ["test ! -e CLOSED || exit 1", "while test -e CLOSED; do sleep 1; done"],
                         ids=["refuses", "hangs"])
def test_no_segment_is_forced_while_one_waits(make_cluster, outage):
    store = Archive(make_cluster, f"{outage}; cp %p DIR/%f", size=1, archive_timeout="5s")
    primary = store.first
    store.close()
    store.write(primary, 1)
    wait_for(lambda: primary.value("show archive_timeout") == "0", "the end of forced segments", 90)
    primary.kill_agent()
    primary.start()
    store.cluster.wait_healthy()
    wait_for(lambda: "archive_timeout is off" in primary.log() and
             primary.value("show archive_timeout") == "0", "the new agent to find the same", 90)
    primary.sql("insert into t values (2)")
    last = primary.value("select pg_walfile_name(pg_current_wal_lsn())")

    store.open()
    wait_for(Path(store.path, last).exists, "the last commit in the archive, without another write", 120)
    assert primary.value("show archive_timeout") == "5s"


class Box(SmallHost):
    disk_megabytes = 480


def boxes(make_cluster, size, *settings):
    cluster = init_cluster(make_cluster, size, options=["--ttl=10"], host_type=Box)
    cluster.cli("edit-config", "--force", "-p", "wal_keep_size=16MB", "-p", "max_wal_size=48MB", "-p",
                "min_wal_size=32MB", *settings)
    cluster.repository = new_directory(cluster)
    backup(cluster, "setup", "--repository", str(cluster.repository), *UNSCHEDULED)
    cluster.settle()
    insert(cluster, 1)
    archive(cluster)
    return cluster


@contextlib.contextmanager
def repository_away(cluster):
    away = cluster.repository.rename(cluster.repository.with_name("away"))
    yield
    away.rename(cluster.repository)


def free_megabytes(node):
    disk = os.statvfs(node.disk)
    return disk.f_bavail * disk.f_frsize >> 20


def write_segment(primary, written):
    """One row in a segment of its own. It is added to `written` once it is acknowledged."""
    written.append(primary.value("insert into t select max(n) + 1 from t returning n"))
    primary.sql("select pg_switch_wal()")


def fill_until_no_start(cluster, written):
    def no_start():
        failed = r"(did not start|promot.* failed)"
        return all(free_megabytes(node) < 32 for node in cluster.nodes) and any(
            "No space left" in node.log() and re.search(failed, node.log()) for node in cluster.nodes)

    def fill():
        primary = cluster.primary()
        return write_segment(primary, written) if primary else no_start()

    wait_for(fill, "a primary that cannot start", 240)


def wait_reserves(cluster):
    for node in cluster.nodes:
        wait_for(lambda: node.rest("/reserve")[1]["held_bytes"] == RESERVE, f"the whole reserve of {node}")


@needs_root
def test_full_cluster_returns_with_the_repository(make_cluster):
    cluster, written = boxes(make_cluster, 2), []
    with repository_away(cluster):
        fill_until_no_start(cluster, written)
        wait_reserves(cluster)  # S125: nothing is lent for WAL that no checkpoint could remove
        for node in cluster.nodes:  # the new agents have never seen their servers run
            node.kill_all()
        for node in cluster.nodes:
            node.start()
        fill_until_no_start(cluster, written)
    primary = cluster.settle(limit=240)
    assert set(written) <= set(rows(primary))
    assert not any("gave up" in node.whole_log() for node in cluster.nodes)
    wait_reserves(cluster)
    archive(cluster)
    wait_for(lambda: backup_json(cluster, "list").get("gaps") == [], "a window without gaps", 120)
    assert_restorable(make_cluster, cluster, cluster.repository)


def calls_restorable(cluster, moment):
    listed = backup_json(cluster, "list", check=False)
    when = datetime.fromisoformat(moment)

    def within(start, end):
        return start is not None and datetime.fromisoformat(start) <= when and (
            end is None or when <= datetime.fromisoformat(end))

    return within(listed.get("restorable_from"), listed.get("restorable_to")) and not any(
        within(gap["from"], gap.get("to")) for gap in listed.get("gaps", []))


def make_room_short(cluster, written, node):
    """Returns a time in the middle of the segments that this takes."""
    times = []
    while free_megabytes(node) > 100:
        write_segment(cluster.primary(), written)
        cluster.wait_caught_up()
        cluster.primary().sql("checkpoint")
        times.append(cluster.primary().value("select clock_timestamp()::text"))
    return times[len(times) // 2]


@needs_root
def test_service_before_the_archive(make_cluster):
    cluster, written = boxes(make_cluster, 2, "-s", "backup.give_up_wal=true"), []
    first = cluster.primary()
    assert "expected true or false" in cluster.cli("edit-config", "--force", "-s", "backup.give_up_wal=7",
                                                   check=False).stderr
    with repository_away(cluster):
        with cluster.writers(each=False).undisturbed():
            in_gap = make_room_short(cluster, written, first)
            wait_for(lambda: free_megabytes(first) > 150, "room on the primary", 90)
        seen_everywhere(first, "wal_given_up", "wrong", first)
        assert not calls_restorable(cluster, in_gap)

        # A former primary gives up what it has kept, and the alarm outlasts its agent.
        cluster.cli("edit-config", "--force", "-s", "backup.give_up_wal=false")
        make_room_short(cluster, written, first)
        cluster.switchover()
        first.kill_all()
        first.start()
        cluster.settle()
        seen_everywhere(cluster.primary(), "wal_given_up", "wrong", first)
        wait_for(lambda: first.metric("archive_kept_files") > 8, "the kept files")
        cluster.cli("edit-config", "--force", "-s", "backup.give_up_wal=true")
        wait_for(lambda: first.metric("archive_kept_files") < 8, "room on the standby", 90)

    def backed_up():
        if calls_restorable(cluster, in_gap):
            pytest.fail("`backup list` calls a time in the gap restorable")
        return backup_json(cluster, "list", check=False)["count"] == 2

    wait_for(backed_up, "a backup although none is scheduled", 240)
    gone_everywhere(first, "wal_given_up")
    seen_everywhere(first, "backup_window_gap", "note")
    assert not calls_restorable(cluster, in_gap)
    assert "is missing from the archive" in refused(cluster, "--to", in_gap, "--force")
    assert set(written) <= set(rows(cluster.settle()))
    assert_restorable(make_cluster, cluster, cluster.repository)


@needs_root
def test_consent_frees_a_primary_that_is_down_already(make_cluster):
    cluster, written = boxes(make_cluster, 1), []
    (node,) = cluster.nodes
    with repository_away(cluster):
        fill_until_no_start(cluster, written)
        cluster.cli("edit-config", "--force", "-s", "backup.give_up_wal=true")
        assert set(written) <= set(rows(cluster.wait_primary(limit=180)))
        seen_everywhere(node, "wal_given_up", "wrong", node)
        wait_reserves(cluster)


def diverge_with_a_backlog(cluster, written, megabytes):
    """Returns the former primary, which is off. Unarchived WAL leaves so much of its disk free, and the checkpoint of
    its crash recovery needs a new segment."""
    old = cluster.primary()
    make_room_short(cluster, written, old)
    last = old.value("select pg_walfile_name(pg_current_wal_insert_lsn())")
    diverge(cluster)
    for spare in Path(old.data, "pg_wal").glob("?" * len(last)):
        if spare.name > last:
            spare.unlink()
    old.leave_free(megabytes)
    return old


@needs_root
def test_full_former_primary_is_rewound_when_the_repository_returns(make_cluster):
    cluster, written = boxes(make_cluster, 3), []
    with repository_away(cluster):
        old = diverge_with_a_backlog(cluster, written, 8)
        same_data = old.watch_data()
        old.start()
        wait_for(lambda: old.rest("/patroni")[1]["pgquorum"]["reason_code"] == "rewind_lacks_room", "the refusal")
    assert set(written) <= set(rows(cluster.settle(limit=180)))
    assert same_data()
    assert "killed by signal" not in old.log()
    assert not any("gave up" in node.whole_log() for node in cluster.nodes)
    wait_reserves(cluster)


@needs_root
@pytest.mark.parametrize("free", [8, 160], ids=["full", "too_small_for_both_backlogs"])
def test_former_primary_gives_its_backlog_up_for_a_rewind(make_cluster, free):
    cluster, written = boxes(make_cluster, 3), []
    with repository_away(cluster):
        old = diverge_with_a_backlog(cluster, written, free)
        same_data, new = old.watch_data(), cluster.primary()
        for node in cluster.nodes:
            if node is not old:
                node.leave_free(400)
        for _ in range(free // 16 + 1):  # a rewind needs room only for the WAL since the fork
            write_segment(cluster.primary(), written)
        cluster.cli("edit-config", "--force", "-s", "backup.give_up_wal=true", node=new)
        old.start()
        wait_for(lambda: "MB of free space" in old.log(), "the refusal")
        assert set(written) <= set(rows(cluster.settle(limit=180)))
        assert same_data()
        seen_everywhere(new, "wal_given_up", "wrong", old)


def test_a_former_primarys_last_segment_is_only_late(make_cluster):
    """After a switchover, the archive lacks that segment until the former primary has pushed it."""
    cluster = backed_up_cluster(make_cluster, size=2)
    cluster.cli("edit-config", "--force", "-s", "backup.give_up_wal=true")
    former = cluster.settle()
    for _ in range(2):
        former.sql("create table if not exists late (i int); insert into late values (1)")
        primary = cluster.switchover()
        archive(cluster)
        wait_for(lambda: "NOT restorable" not in backup(cluster, "list").stdout, "a window without a gap")
        former = primary
    assert not [node for node in cluster.nodes if "backup_unrestorable" in node.log()]
