"""The pytest plugin that spares the cluster tests work which is not their subject. README.md says who gets it."""

import fcntl
import os
import shutil
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from lab import calls

STORE = "LAB_STORE"  # the variable that names the directory which the tests of one run share
REAL_FOLDERS = ("setup", "container", "endurance", "debezium")


def pytest_configure(config):
    if not hasattr(config, "workerinput"):
        store = os.environ[STORE] = tempfile.mkdtemp(prefix="pgquorum-store-")
        config.add_cleanup(lambda: shutil.rmtree(store))


def wanted(item):
    """A recording must see all that a test depends on, and knows a program by its bytes."""
    if os.environ.get("PGQUORUM_TEST_SHORTCUTS") == "off" or calls.RECORDINGS or item.path.parents[1].name != "cluster":
        return False
    of_set_up = item.path.parent.name in REAL_FOLDERS or item.path.stem.endswith("_setup")
    return not (of_set_up or item.get_closest_marker("gate") or item.get_closest_marker("no_shortcuts"))


@contextmanager
def stored(name):
    """The path of that name in the store. Other tests wait for the end of the block."""
    with open(Path(os.environ[STORE], f"{name}.lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield Path(os.environ[STORE], name)


def use_cheap_verifiers(cluster):
    """Unlike LD_PRELOAD, this reaches no other program, and leaves that variable to the tests."""
    if b"libasan" in subprocess.check_output(["patchelf", "--print-needed", cluster.binary]):
        return  # it must be the first library
    with stored("cheap_verifiers.so") as library:
        if not library.exists():
            source = Path(__file__).with_name("cheap_verifiers.c")
            subprocess.run(["cc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-o", library, source, "-lcrypto"], check=True)
            library.chmod(0o755)
    subprocess.run(["patchelf", "--add-needed", shutil.copy(library, cluster.directory), cluster.binary], check=True)
