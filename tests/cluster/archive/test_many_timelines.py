"""Hosts that are switched off every night get a new timeline every day. Their pg_wal must not grow with that."""

from contextlib import closing
from pathlib import Path

from lab.cluster import PASSWORD
from lab.features.streams import MEGABYTE, streamed
from lab.host import init_cluster
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.processes import run, wait_for
from lab.sql import query

SEGMENT = 16 << 20
TIMELINES = 600


def position(node):
    return int(node.value("select pg_current_wal_flush_lsn() - '0/0'"))


def histories(node):
    return sorted(int(path.stem, 16) for path in Path(node.data, "pg_wal").glob("*.history"))


def test_the_segment_of_repeated_promotions_is_ended(make_cluster):
    cluster = init_cluster(make_cluster)
    cluster.settle().sql("select pg_switch_wal()")
    for _ in range(3):
        cluster.switchover()
    segment = position(cluster.settle()) // SEGMENT
    assert not any("ending the WAL segment" in node.log() for node in cluster.nodes)

    cluster.switchover()
    primary = cluster.settle()
    wait_for(lambda: position(primary) // SEGMENT == segment + 1, "the next segment")
    assert all(streamed(node, primary) < MEGABYTE for node in cluster.standbys()), "commits waited for the padding"


def age(node, timelines):
    """Gives a stopped primary the files that so many promotions would have left."""
    wal, text = Path(node.data, "pg_wal"), ""
    run([f"{bin_dir()}/pg_resetwal", "-l", f"{timelines:08X}{0x40:016X}", node.data])
    for timeline in range(2, timelines + 1):
        text += f"{timeline - 1}\t0/{0x3000000 + timeline * 0x10000:X}\tno recovery target specified\n\n"
        path = wal / f"{timeline:08X}.history"
        path.write_text(text[:-1], encoding="ascii")
        node.cluster.give(path)
    for waiting in ("00000005.history.ready", "00000006.history.done"):
        (wal / "archive_status" / waiting).touch()


def test_old_history_files_are_removed(make_cluster):
    cluster = make_cluster()
    first, second, third = cluster.nodes
    with closing(PlainPostgres(first.directory, first.pg_port)) as plain:
        plain.create()
        plain.start()
        query(plain.dsn(), f"alter role postgres password '{PASSWORD}'",
              f"create role replicator login replication password 'replication {PASSWORD}'")
        plain.stop()
    age(first, TIMELINES)
    cluster.start()
    assert cluster.settle() is first
    kept = list(range(TIMELINES - 128, TIMELINES + 1))
    wait_for(lambda: histories(first) == [5, *kept], "the removal of all files but the unarchived one")
    assert not Path(first.data, "pg_wal/archive_status/00000006.history.done").exists()

    with cluster.writers() as writers:
        third.stop()
        cluster.switchover(to=second)
        second.kill_all()
        third.start()
        second.start()
        cluster.settle()
        writers.wait_writes()
    cluster.verify(writers)
    for node in (second, third):
        wait_for(lambda node=node: set(kept) <= set(histories(node)), f"the recent files on {node}")
        assert len(histories(node)) < len(kept) + 10
