"""A primary whose archiver is behind when its host is lost."""

import os
import signal
from pathlib import Path

from lab.features.backups import archive
from lab.processes import wait_for


def archived(cluster, name):
    return list(cluster.repository.glob(f"archive/*/*/*/{name}-*"))


def hang_archiver(cluster):
    archive(cluster)
    os.kill(cluster.primary().value("select pid from pg_stat_activity where backend_type = 'archiver'"), signal.SIGSTOP)


def complete_segment(cluster):
    """Returns the name of a segment with a commit, which all standbys have replayed."""
    primary = cluster.primary()
    primary.sql("select pg_logical_emit_message(true, '', '')")
    name = primary.value("select pg_walfile_name(pg_switch_wal())")
    primary.sql("select pg_logical_emit_message(true, '', '')")
    cluster.wait_caught_up()
    return name


def outgrow(cluster, primary, name):
    """Writes WAL until a checkpoint has removed the segment, or has queued it for the archive."""
    wal = Path(primary.data, "pg_wal")

    def step():
        primary.sql("select pg_logical_emit_message(true, '', ''); select pg_switch_wal()")
        cluster.wait_caught_up()
        primary.sql("checkpoint")
        return not (wal / name).exists() or (wal / "archive_status" / f"{name}.ready").exists()

    wait_for(step, f"a checkpoint to reach {name}", 180)
