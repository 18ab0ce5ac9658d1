"""Block-level backups, which need a newer pgBackRest than Debian 12's."""

import os
import re

import pytest

from lab.features.backups import backup_json
from lab.processes import run

SYSTEM_PATH = "/usr/local/bin:/usr/bin:/bin"


def knows_blocks(program="pgbackrest", **more):
    version = re.search(r"(\d+)\.(\d+)", run([program, "version"], **more).stdout)
    return (int(version[1]), int(version[2])) >= (2, 55)


def newer_directory():
    """For PGQUORUM_TEST_PATH, or None without Debian 13's pgBackRest."""
    program = os.environ.get("PGQUORUM_TEST_PGBACKREST13")
    return program and os.path.dirname(program)


@pytest.fixture
def with_blocks(monkeypatch):
    """Every host has a pgBackRest with block-level backups."""
    if not knows_blocks():
        directory = newer_directory() or pytest.skip("PGQUORUM_TEST_PGBACKREST13 is not set")
        monkeypatch.setenv("PGQUORUM_TEST_PATH", directory)


def kinds(cluster):
    """The type of each backup, and whether it is block-level."""
    return [(row["type"], row.get("blocks", False)) for row in backup_json(cluster, "list")["backups"]]


def fill(node, table, rows):
    """Rows that compress badly. They are frozen, so that only a write changes their pages."""
    node.sql(f"CREATE TABLE {table} WITH (autovacuum_enabled = off) AS "
             f"SELECT n, md5(n::text) || md5((-n)::text) AS words FROM generate_series(1, {rows}) n")
    node.sql("VACUUM FREEZE ANALYZE")
