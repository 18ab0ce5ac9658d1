"""A primary whose archiver is behind when its host is lost."""

import os
import signal

from lab.features.backups import archive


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
