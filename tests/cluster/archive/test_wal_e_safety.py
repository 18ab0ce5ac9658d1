"""WAL-E overwrites an archived file, archives the files beside the one that it is given, and prefetches beside %p."""

import glob
from pathlib import Path

import pytest

from lab.cluster import merge
from lab.features.snapshots import Snapshot
from lab.features.wal_e import Store, add, entries, sample
from lab.plain_postgres import bin_dir
from lab.processes import environment, run, wait_for

pytestmark = pytest.mark.postgresql("exclusive_backups")


def by_hand(store, node, action, *options):
    command = [f"{bin_dir()}/pg_ctl", action, "-D", node.data, "-l", f"{node.directory}/by-hand.log", *options]
    run(command, env=environment(**store.variables))


def test_standby_that_is_started_as_a_primary(make_cluster):
    """Even its plain stop archives the current segment, under a name that the primary has used."""
    cluster = make_cluster(ttl=20)
    store = Store(cluster)
    primary, stray = cluster.start().settle(), cluster.standbys()[0]
    add(primary, "on both")
    primary.sql("checkpoint")
    cluster.wait_caught_up()
    stray.stop()
    segments = add(primary, "on the primary 1", "on the primary 2")
    store.wait_holds(segments)
    Path(stray.data, "standby.signal").unlink()
    by_hand(store, stray, "start")
    by_hand(store, stray, "stop")
    assert {name: store.holds(name) for name in segments} == segments
    assert "pgquorum has not promoted this server" in Path(stray.directory, "pglog", "postgresql.log").read_text()


def test_backlog_of_a_reverted_primary(make_cluster):
    """The reverted host completes a segment for the second time, with other records."""
    cluster = make_cluster(ttl=6)
    store = Store(cluster)
    first = cluster.start().settle()
    add(first, "before the snapshot")
    first.sql("insert into entries (entry) values ('in the open segment')")
    store.wait_idle(first)
    snapshot = Snapshot(first)
    segments = add(first, "after it 1", "after it 2", "after it 3")
    store.wait_holds(segments)
    cluster.wait_caught_up()
    snapshot.revert()
    second = cluster.wait_primary(other_than=first)
    by_hand(store, first, "start", "-o", "-c archive_command=false")  # as while the store cannot be reached
    add(first, "on the reverted host 1", "on the reverted host 2")
    by_hand(store, first, "stop")
    (third,) = set(cluster.nodes) - {first, second}
    third.extra["tags"] = {"nofailover": True}
    third.write_config()
    assert third.rest("/reload", "POST", {})[0] == 202
    second.kill_all()  # without a primary, nothing shows that the reverted host's WAL differs
    first.start()
    wait_for(lambda: "the archive has another file of that name" in first.log(), "the agent to refuse")
    assert {name: store.holds(name) for name in segments} == segments

    second.start()
    wait_for(lambda: "run `pgquorum reinit`" in first.log() or "diverged" in first.log(), "the comparison")
    cluster.cli("reinit", first.name, "--force", "--wait", node=cluster.wait_primary())
    cluster.settle()
    wait_for(lambda: "the archive has another file of that name" in cluster.doctor(), "doctor to report the backlog")
    assert {name: store.holds(name) for name in segments} == segments
    for path in glob.glob(f"{first.data}.unarchived-*/0*"):  # as the runbook says
        Path(path).unlink()
    wait_for(lambda: "archiving fails" not in cluster.doctor(), "doctor to be content")


def test_damaged_file_in_a_backlog(make_cluster):
    cluster = make_cluster(size=2, ttl=20)
    store = Store(cluster)
    first = cluster.start().settle()
    store.close(first)
    backlog = add(first, "backlog 1", "backlog 2", "backlog 3")
    cluster.switchover()
    (kept,) = glob.glob(f"{first.data}.unarchived-*")
    damaged = sorted(backlog)[1]
    Path(kept, damaged).unlink()  # it is a hard link
    run(["cp", Path(kept, min(backlog)), Path(kept, damaged)])  # as if PostgreSQL had recycled it
    del backlog[damaged]
    wait_for(lambda: "the file is damaged" in first.log(), "the agent to notice")
    store.open()
    store.wait_holds(backlog)
    wait_for(lambda: first.metric("archive_kept_files") == 1, "the other files to leave the backlog")
    wait_for(lambda: "the file is damaged" in cluster.doctor(), "doctor to report it")
    assert store.holds(damaged) is None


def test_rewind_that_reads_the_archive(make_cluster):
    """pg_rewind fails halfway if a prefetched file disappears from pg_wal while it works."""
    cluster = make_cluster(ttl=10)
    store = Store(cluster)
    first = cluster.start().settle()
    others = cluster.standbys()
    first.sql("checkpoint")
    common = add(first, "common 1")
    first.sql("insert into entries (entry) values ('common 2')")
    cluster.wait_caught_up()
    store.close(first)
    for node in others:
        node.kill_all()
    abandoned = add(first, "abandoned 1", "abandoned 2", "abandoned 3")  # its lease runs for a while
    first.sql("checkpoint")
    first.kill_all()
    store.open()
    for node in others:
        node.start()
    second = cluster.wait_primary(other_than=first)

    # As a primary that is cut off from the others does, if no slot holds its WAL.
    store.run(first, "wal-push", f"{first.data}/pg_wal/{min(abandoned)}")
    store.wait_holds(common | abandoned)
    for name in common | abandoned:
        Path(first.data, "pg_wal", name).unlink()
    first.extra = merge(first.extra, sample("wal-e.yml", first))  # with prefetching
    first.write_config()
    same = first.watch_data()
    first.start()
    wait_for(lambda: "pg_rewind: Done" in first.log() or "half-way" in first.log(), "the end of the rewind")
    assert "half-way" not in first.log()
    cluster.settle()
    assert same() and entries(first) == entries(second) == ["common 1", "common 2"]
