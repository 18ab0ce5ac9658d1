"""Which tests are spared work that is not their subject, and their cheap logins. See "Shortcuts" in README.md."""

import os
import shutil
import subprocess
from pathlib import Path

from lab import calls, isolation, store

REAL_FOLDERS = ("setup", "container", "endurance", "debezium")
SAVED_FOLDERS = ("backup", "restore", "scrub")


def wanted(item):
    """A recording must see all that a test depends on, and knows a program by its bytes."""
    if os.environ.get("PGQUORUM_TEST_SHORTCUTS") == "off" or calls.RECORDINGS or item.path.parents[1].name != "cluster":
        return False
    of_set_up = item.path.parent.name in REAL_FOLDERS or "_setup" in item.nodeid
    return not (of_set_up or item.get_closest_marker("gate") or item.get_closest_marker("no_shortcuts"))


def wants_saved_cluster(item):
    has_own_tmpfs = os.environ.get("PGQUORUM_TEST_DIRECTORY") == isolation.IN_MEMORY
    return wanted(item) and item.path.parent.name in SAVED_FOLDERS and has_own_tmpfs


def use_cheap_verifiers(cluster):
    """Unlike LD_PRELOAD, this reaches no other program, and leaves that variable to the tests."""
    if b"libasan" in subprocess.check_output(["patchelf", "--print-needed", cluster.binary]):
        return  # it must be the first library
    with store.entry("cheap_verifiers.so") as library:
        if not library.exists():
            source = Path(__file__).with_name("cheap_verifiers.c")
            subprocess.run(["cc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-o", library, source, "-lcrypto"], check=True)
            library.chmod(0o755)
    subprocess.run(["patchelf", "--add-needed", shutil.copy(library, cluster.directory), cluster.binary], check=True)
