"""Faults after which a server refuses every new session, while the open ones go on."""

import contextlib
import re
from pathlib import Path


def remove_shared_memory(node):
    """As logind does when the user logs out. It matters from PostgreSQL 15 on."""
    maps = ""
    for pid in node.postgres_pids():
        with contextlib.suppress(OSError):  # it has ended
            maps += Path(f"/proc/{pid}/maps").read_text()
    for path in set(re.findall(r"/dev/shm/PostgreSQL\.\d+", maps)):
        Path(path).unlink()


def hide_database(node):
    """Returns a function that undoes it."""
    oid = node.value("select oid from pg_database where datname = current_database()")
    path = Path(node.data, "base", str(oid), "PG_VERSION")
    hidden = path.rename(Path(node.directory, "hidden"))
    return lambda: hidden.rename(path)
