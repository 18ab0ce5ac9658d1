"""pg_rewind copies only the WAL segment with the fork, and the standby streams the rest."""

import contextlib
import os
import re
from pathlib import Path

import pytest

from lab import isolation
from lab.features.configuration import configure
from lab.features.divergence import diverge, remove_wal
from lab.features.findings import seen_everywhere
from lab.features.scripts import script
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.postgres_versions import programs_of
from lab.processes import freeze, preload, run, wait_for
from lab.story import step

SEGMENT_MB = 16
ROWS = "select count(*), sum(balance), sum(hashtext(concat(ctid, xmin, n))) from accounts"
FILTERED = r"pg_rewind has copied (\d+) MB, and has skipped (\d+) MB of WAL files"
UNFILTERED = r"pg_rewind has copied \d+ MB, with the source's WAL files"

# A process waits before it opens the file that $GATE links to for writing, for as long as that link exists.
GATE = r"""
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int is_closed(const char *path)
{
    char name[64] = "";

    return getenv("GATE") != NULL && readlink(getenv("GATE"), name, sizeof(name) - 1) > 0 && strstr(path, name) != NULL;
}

static int gated_open(const char *path, int flags, mode_t mode)
{
    if ((flags & O_ACCMODE) != O_RDONLY && is_closed(path)) {
        close(openat(AT_FDCWD, getenv("GATE_REACHED"), O_WRONLY | O_CREAT, 0600));
        while (is_closed(path))
            usleep(10000);
    }
    return openat(AT_FDCWD, path, flags, mode);
}
__asm__(".globl open, open64; .set open, gated_open; .set open64, gated_open");
void *keep_gated_open = gated_open;
"""


def write_segments(primary, count):
    """Returns their names."""
    return [primary.value("select pg_walfile_name(pg_logical_emit_message(true, '', '')), pg_switch_wal()")
            for _ in range(count)]


def diverged(cluster):
    """Returns the former primary, its successor, and the segments that only the successor has."""
    primary = cluster.settle()
    primary.sql("drop table if exists accounts, diverged")
    primary.sql("create table accounts as select n, 100 balance from generate_series(1, 5000) n")
    primary.sql("checkpoint")
    write_segments(primary, 1)  # the last common checkpoint is not in the segment with the fork
    old, new = diverge(cluster, "update accounts set balance = 0 where n % 100 = 0")
    wait_for(lambda: new.sql("update accounts set balance = 1 where n = 1 returning n"), "a commit")
    return old, new, write_segments(new, 4)


def assert_rejoins(node, limit=120):
    primary = node.cluster.settle(limit=limit)
    node.cluster.wait_caught_up()
    assert primary is not node and node.sql(ROWS) == primary.sql(ROWS)
    assert node.value("select to_regclass('diverged') is null")


def two_hosts(make_cluster, **options):
    return init_cluster(make_cluster, size=2, witness=True, **options)


@pytest.mark.parametrize("major", range(13, 20))
def test_old_and_recycled_segments_are_not_copied(make_cluster, major):
    cluster = two_hosts(make_cluster, bin_dir=programs_of(major))
    write_segments(cluster.settle(), 4)
    old, new, _ = diverged(cluster)
    has_same_data = old.watch_data()
    segments = len(list(Path(new.data, "pg_wal").glob("?" * 24)))
    old.start()
    assert_rejoins(old)
    copied, skipped = map(int, re.search(FILTERED, old.log()).groups())
    assert has_same_data() and copied < 2 * SEGMENT_MB and skipped >= (segments - 1) * SEGMENT_MB > 100


def test_the_programs_that_pg_rewind_runs_get_only_the_owners_library(make_cluster):
    """It runs restore_command for a segment that is missing."""
    cluster = two_hosts(make_cluster)
    archive = Path(cluster.directory, "archive")
    cluster.make_directory(archive)
    fetch = script(cluster, "fetch", f'[ -f {archive}/$1 ]\nenv > {archive}/environment\nmv {archive}/$1 "$2"\n')
    configure(cluster, "-s", f"postgresql.recovery_conf.restore_command={fetch} %f %p")
    old, new, _ = diverged(cluster)
    old.environ = preload(cluster.directory, "owners", "int owners;")
    fork = Path(new.data, "pg_wal", "00000002.history").read_text().split()[1]
    before = "00000001" + new.value("select pg_walfile_name(%s::pg_lsn - 16777216)", fork)[8:]
    recover_by_hand(old)
    Path(old.data, "pg_wal", before).rename(archive / before)
    with stopped_at("start", old):
        environment = (archive / "environment").read_text()
    assert f"LD_PRELOAD={old.environ['LD_PRELOAD']}\n" in environment and "PGQUORUM_REWIND_FILTER" not in environment
    assert_rejoins(old)
    assert re.search(FILTERED, old.log())


def recover_by_hand(node):
    """So that the agent's crash recovery needs no WAL."""
    run([f"{bin_dir()}/postgres", "--single", "-D", node.data, "-c", "wal_keep_size=1GB", "postgres"], input="")


def assert_all_is_copied(old, because):
    has_same_data = old.watch_data()
    old.start()
    assert_rejoins(old)
    assert has_same_data() and re.search(f"copies all of the source's WAL files, because .*{because}", old.log())
    assert re.search(UNFILTERED, old.log())


def test_a_slot_that_may_not_keep_the_wal(make_cluster):
    cluster = two_hosts(make_cluster)
    configure(cluster, "-p", "wal_keep_size=160MB")

    with step("it begins after the fork, as one that was created again"):
        old, new, _ = diverged(cluster)
        new.sql("select pg_replication_slot_advance(%s, pg_current_wal_lsn())", old.name)
        assert_all_is_copied(old, "no slot keeps this member's WAL")

    with step("it is near its bound"):
        configure(cluster, "-p", "max_slot_wal_keep_size=160MB")
        old, new, _ = diverged(cluster)
        write_segments(new, 2)
        assert_all_is_copied(old, "half of max_slot_wal_keep_size")


def test_an_unknown_query(make_cluster):
    cluster = two_hosts(make_cluster)
    old, _, _ = diverged(cluster)
    program = Path(bin_dir(), "pg_rewind")
    programs = Path(old.directory, "bin")
    cluster.make_directory(programs)
    for path in program.parent.iterdir():
        (programs / path.name).symlink_to(path)
    (programs / "pg_rewind").unlink()
    (programs / "pg_rewind").write_bytes(program.read_bytes().replace(b"WITH RECURSIVE files", b"with recursive files"))
    (programs / "pg_rewind").chmod(0o755)
    old.edit({"postgresql": {"bin_dir": str(programs)}})
    assert_all_is_copied(old, "lists files with an unknown query")


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_noexec(make_cluster):
    old, _, _ = diverged(two_hosts(make_cluster))
    run(["mount", "--bind", "-o", "noexec", old.raft, old.raft], as_root=True)
    try:
        assert_all_is_copied(old, "cannot load the WAL filter")
    finally:
        run(["umount", "--lazy", old.raft], as_root=True)


def test_the_check_for_room_counts_only_what_is_copied(make_cluster):
    """A sparse file stands for more old segments than the disk holds."""
    old, new, _ = diverged(two_hosts(make_cluster))
    disk = os.statvfs(old.data)
    huge = Path(new.data, "pg_wal", "0000000100000FFF00000000")
    huge.touch()
    old.cluster.give(huge)
    os.truncate(huge, 2 * disk.f_bavail * disk.f_frsize)
    old.start()
    assert_rejoins(old)
    assert re.search(FILTERED, old.log()) and "free space" not in old.log()


def test_the_wal_of_a_declared_slot_is_copied(make_cluster):
    """The standby's copy of that slot needs it, and would fetch at most 128 MB."""
    cluster = two_hosts(make_cluster)
    configure(cluster, "-p", "wal_level=logical")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    cluster.settle()
    configure(cluster, "-s", "slots.reader={type: logical, database: postgres, plugin: test_decoding}")
    position = "select restart_lsn from pg_replication_slots where slot_name = 'reader'"
    wait_for(lambda: all(node.value(position) for node in cluster.databases()), "the slot and its copy", 120)
    write_segments(cluster.settle(), 10)
    old, new, _ = diverged(cluster)
    old.start()
    assert_rejoins(old)
    assert re.search(FILTERED, old.log()) and "replication slot reader: copied from the primary" in old.log()
    assert old.value(position) == new.value(position)


# ---- faults ----


@contextlib.contextmanager
def gate(node, name):
    """Yields a function that waits until a process of this node is about to write that file."""
    link, reached = Path(node.directory, "gate"), Path(node.directory, "gate-reached")
    node.environ = {**preload(node.cluster.directory, "gate", GATE), "GATE": str(link), "GATE_REACHED": str(reached)}
    link.symlink_to(name)
    try:
        yield lambda: wait_for(reached.exists, f"{node} to write {name}")
    finally:
        link.unlink()


@contextlib.contextmanager
def stopped_at(moment, node, segments=()):
    """Starts the diverged node, and keeps it at that moment of its rejoin."""
    if moment in ("copy", "stream"):
        with gate(node, "pg_wal/" + segments[0 if moment == "copy" else 2]) as reached:
            node.start()
            reached()
            yield
    else:
        with node.held_at({"check": "rewind.before_rewind", "start": "start.before_start"}[moment]) as point:
            node.start()
            point.reached()
            yield


def assert_is_no_copy(node, primary):
    assert {node.status(path) for path in ("/primary", "/replica", "/read-only", "/quorum")} == {503}
    wait_for(lambda: node.name not in primary.value("show synchronous_standby_names"), "the synchronous set")


@pytest.mark.parametrize("moment", ["check", "copy", "start", "stream"])
@pytest.mark.parametrize("lost", ["member", "source"])
def test_a_host_is_lost_before_the_member_is_consistent(make_cluster, lost, moment):
    """Only an interrupted pg_rewind costs a base backup."""
    cluster = init_cluster(make_cluster)
    old, new, segments = diverged(cluster)
    (third,) = set(cluster.nodes) - {old, new}
    has_same_data = old.watch_data()
    with cluster.writers() as writers:
        with stopped_at(moment, old, segments):
            assert_is_no_copy(old, new)
            cluster.wait_known_caught_up([third])
            if lost == "member":
                old.kill_all()
                writers.wait_writes()
            else:
                new.kill_all()
                assert cluster.wait_primary(other_than=new) is third  # whose commits wait for the member
        if lost == "member":
            old.start()
        cluster.settle(limit=240)
        writers.wait_writes()
    cluster.verify(writers)
    assert_rejoins(old)
    assert has_same_data() == (moment != "copy")
    assert old.whole_log().count("pg_rewind: need to copy") == 1


@contextlib.contextmanager
def within_a_large_record(node, primary):
    """If its WAL ends there, the startup process reads that record again and again."""
    primary.sql("select pg_logical_emit_message(true, '', repeat('x', 56 << 20))")
    with gate(node, "pg_wal/" + primary.value("select pg_walfile_name(pg_current_wal_lsn() + (-16 << 20))")) as reached:
        node.start()
        reached()
        yield


def test_the_source_removes_the_wal_while_the_member_streams(make_cluster):
    cluster = two_hosts(make_cluster)
    configure(cluster, "-p", "wal_keep_size=16MB")
    old, new, _ = diverged(cluster)
    with within_a_large_record(old, new):
        old.kill_all()
    remove_wal(new, [new])
    old.start()
    assert_rejoins(old, limit=300)
    seen_everywhere(new, "auto_reinit", "note", old)


def test_the_primary_changes_while_the_member_streams(make_cluster):
    cluster = init_cluster(make_cluster)
    old, new, _ = diverged(cluster)
    (third,) = set(cluster.nodes) - {old, new}
    has_same_data = old.watch_data()
    with within_a_large_record(old, new):
        cluster.wait_known_caught_up([third])
        cluster.cli("switchover", "--force", "--candidate", third.name, node=new)
    assert_rejoins(old)
    assert has_same_data() and cluster.primary() is third


def test_a_member_that_is_not_consistent_becomes_no_new_cluster(make_cluster):
    cluster = two_hosts(make_cluster)
    old, _, segments = diverged(cluster)
    with stopped_at("stream", old, segments):
        for node in cluster.nodes:
            node.kill_all()
    result = run([old.binary, "-c", f"{old.directory}/new.yml", "init", "--adopt", old.data, "--original-gone",
                  "--no-start", "--bin-dir", bin_dir(), "--raft-data-dir", f"{old.directory}/new-raft"], check=False)
    assert result.returncode != 0 and "has not finished" in result.stderr


def test_the_member_waits_for_its_only_source(make_cluster):
    cluster = two_hosts(make_cluster)
    configure(cluster, "-s", "synchronous_mode=off", "-s", "maximum_lag_on_failover=10000000000")
    old, new, segments = diverged(cluster)
    has_same_data = old.watch_data()
    with stopped_at("stream", old, segments):
        new.kill_all()
    wait_for(lambda: "finding no_primary began" in old.log(), "the cluster to lack a primary")
    assert not cluster.primaries()
    new.start()
    assert_rejoins(old)
    assert has_same_data() and "promoted self" not in old.log()


@pytest.mark.parametrize("moment", ["start", "stream"])
def test_a_member_that_cannot_become_consistent_is_not_rewound_again(make_cluster, moment):
    """The next primary lacks changes that pg_rewind has copied, and whose WAL the member has not received."""
    cluster = init_cluster(make_cluster)
    configure(cluster, "-s", "synchronous_mode=off")
    old, new, segments = diverged(cluster)
    (third,) = set(cluster.nodes) - {old, new}
    cluster.wait_caught_up()
    freeze(lambda: new.backends("walsender"))
    new.sql("update accounts set balance = 7 where n % 100 = 0")
    new.sql("checkpoint")
    with stopped_at(moment, old, segments):
        new.kill_all()
        assert cluster.wait_primary(other_than=new) is third
    assert_rejoins(old, limit=240)
    assert "had not become consistent since its last rewind" in old.log()
    assert "the last rewind could not be finished" in old.log()
    assert old.log().count("pg_rewind: connected to server") == 1
