"""A standby whose WAL is damaged before its minimum recovery point comes back without an operator."""

import os
import re
from pathlib import Path

import pytest

from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for

SEGMENT = 16 << 20


def position(node, label):
    """The segment's path and the offset in it, of a position in pg_control."""
    text = run([f"{bin_dir()}/pg_controldata", node.data]).stdout
    high, low = (int(part, 16) for part in re.search(rf"{label}: +(\w+)/(\w+)", text).groups())
    return Path(node.data, "pg_wal", f"{1:08X}{high:08X}{low // SEGMENT:08X}"), low % SEGMENT


def overwrite(path, offset, change, length=1):
    with path.open("r+b") as file:
        file.seek(offset)
        old = file.read(length)
        file.seek(offset)
        file.write(bytes(map(change, old)))


def flip(byte):
    return byte ^ 0x40


CHECKPOINT, REDO, MINIMUM = "Latest checkpoint location", "REDO location", "Minimum recovery ending location"
DAMAGES = {
    "checkpoint_bit": (CHECKPOINT, lambda path, at: overwrite(path, at + 30, flip)),
    "checkpoint_missing": (CHECKPOINT, lambda path, at: path.unlink()),
    "redo_bit": (REDO, lambda path, at: overwrite(path, at + 30, flip)),
    "length_bit": (REDO, lambda path, at: overwrite(path, at + 3, flip)),
    "header_bit": (CHECKPOINT, lambda path, at: overwrite(path, 33, flip)),
    "zeroes": (MINIMUM, lambda path, at: overwrite(path, at - 20000, lambda byte: 0, 8192)),
    "truncated": (MINIMUM, lambda path, at: os.truncate(path, at - 20000)),
    "missing": (MINIMUM, lambda path, at: path.unlink()),
}


@pytest.mark.parametrize("damage, kept", [("checkpoint_bit", False), ("zeroes", False), ("truncated", True),
                                          ("missing", False), ("redo_bit", False), ("checkpoint_missing", True),
                                          ("length_bit", True), ("header_bit", True)])
def test_damaged_standby_returns(make_cluster, damage, kept):
    """With `kept`, the other members still have the damaged segment."""
    cluster = init_cluster(make_cluster)
    primary, (damaged, other) = cluster.wait_primary(), cluster.standbys()
    cluster.cli("edit-config", "--force", "-p", f"wal_keep_size={'1GB' if kept else '16MB'}",
                "-s", "postgresql.pg_ctl_timeout=20")
    primary.sql("checkpoint")
    for _ in range(2):
        primary.sql("select pg_logical_emit_message(false, '', ''), pg_switch_wal()")
    primary.sql("create table t as select generate_series(1, 5000) i")
    cluster.wait_caught_up()
    same_data = damaged.watch_data()
    damaged.stop()
    label, spoil = DAMAGES[damage]
    path, offset = position(damaged, label)
    spoil(path, offset)

    def removed():
        primary.sql("select pg_logical_emit_message(false, '', ''), pg_switch_wal()")
        for node in (primary, other):
            node.sql("select pg_replication_slot_advance(slot_name, %s) from pg_replication_slots where not active"
                     " and restart_lsn is not null", primary.value("select pg_current_wal_lsn()"))
            node.sql("checkpoint")
        return not any(Path(node.data, "pg_wal", path.name).exists() for node in (primary, other))

    if not kept:
        wait_for(removed, "the removal of WAL")
    damaged.start()
    cluster.wait_healthy(limit=200)
    assert damaged.value("select count(*) from t") == 5000
    assert kept or not same_data()
    if damage == "truncated":  # replay must be able to read the last page that the standby has confirmed
        assert path.stat().st_size == SEGMENT and same_data()
