"""Data that is wide instead of large, and a cold cache for it."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from lab.features.configuration import configure
from lab.sql import query

LIMIT_S = 1800
TABLE = "CREATE TABLE t (n int PRIMARY KEY, note text); INSERT INTO t SELECT n, n FROM generate_series(1, 1000) n"


@contextlib.contextmanager
def unsynced(*dsns: str) -> Iterator[None]:
    """One sync at the end of the block takes far less time than one for each file."""
    for dsn in dsns:
        query(dsn, "ALTER SYSTEM SET fsync = off", "SELECT pg_reload_conf()")
    yield
    for dsn in dsns:
        query(dsn, "CHECKPOINT", "ALTER SYSTEM RESET fsync", "SELECT pg_reload_conf()")
    os.sync()


def create_databases(dsn: str, count: int) -> None:
    """Each has the same small table, and about 300 files."""
    query(dsn, "CREATE DATABASE d0")
    query(dsn, TABLE, dbname="d0")
    by_files = " STRATEGY file_copy" if int(query(dsn, "SHOW server_version_num")[0][0]) >= 150000 else ""
    query(dsn, *(f"CREATE DATABASE d{n} TEMPLATE d0{by_files}" for n in range(1, count)), "CHECKPOINT")


def widen(cluster, databases: int) -> None:
    configure(cluster, "-s", "postgresql.allow_alter_system=true")
    with unsynced(*(node.dsn() for node in cluster.nodes)):
        create_databases(cluster.primary().dsn(), databases)
        cluster.wait_caught_up(LIMIT_S)
    configure(cluster, "-s", "postgresql.allow_alter_system=null")


def evict(*directories: Path) -> None:
    """Drops their files from the cache."""
    os.sync()
    for path in (path for directory in directories for path in directory.rglob("*") if path.is_file()):
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
