"""What a server has in its caches. No function leaves an extension in a database."""

import os
from contextlib import closing
from pathlib import Path

from lab.processes import run


def make_hot(primary, *relations, dbname="postgres"):
    """Reads the relations into shared buffers."""
    with closing(primary.connect(dbname=dbname)) as connection, connection.cursor() as cursor:
        cursor.execute("begin; create extension if not exists pg_prewarm")
        cursor.execute("select sum(pg_prewarm(name::regclass))::int from unnest(%s) name", [list(relations)])
        (blocks,) = cursor.fetchone()
        cursor.execute("rollback")
    return blocks


def evict(*directories):
    """Drops the files from the kernel's cache."""
    assert "tmpfs" not in run(["stat", "--file-system", "--format=%T", *directories]).stdout, "it needs a disk"
    for path in (path for directory in directories for path in Path(directory).rglob("*") if path.is_file()):
        with open(path, "rb") as file:
            os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def loaded(standby):
    """The blocks of its last round."""
    return standby.metric("warm_buffer_blocks") + standby.metric("warm_file_blocks")
