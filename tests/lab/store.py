"""The pytest plugin for a directory that all tests of one run share, also across its workers."""

import fcntl
import os
import shutil
import tempfile
from contextlib import contextmanager
from pathlib import Path

VARIABLE = "LAB_STORE"


def pytest_configure(config):
    if not hasattr(config, "workerinput"):
        directory = os.environ[VARIABLE] = tempfile.mkdtemp(prefix="pgquorum-store-")
        config.add_cleanup(lambda: shutil.rmtree(directory))


@contextmanager
def entry(name):
    """The path of that name. Other tests that ask for it wait for the end of the block."""
    with open(Path(os.environ[VARIABLE], f"{name}.lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield Path(os.environ[VARIABLE], name)
