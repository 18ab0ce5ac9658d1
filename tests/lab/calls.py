"""For `scripts/test --record`: gives each test a directory in which its programs note the functions that they call.
scripts/runner/record.py reads it. These hooks run in the test's own mount namespace."""

import os
import tempfile
import time
from pathlib import Path

import pytest

from lab import isolation

RECORDINGS = os.environ.get("PGQUORUM_TEST_CALLS")
LAB_DIRECTORY = "/tmp/pgquorum-calls"  # as in tests/map/calls.c
STARTED = pytest.StashKey[float]()


def pytest_configure():
    if RECORDINGS and isolation.obstacle():
        raise pytest.UsageError(f"recording needs namespaces: {isolation.obstacle()}")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if RECORDINGS:
        for path in (RECORDINGS, LAB_DIRECTORY):
            os.makedirs(path, exist_ok=True)
        directory = tempfile.mkdtemp(dir=RECORDINGS)
        os.chmod(directory, 0o777)
        isolation.bind(directory, LAB_DIRECTORY)
        item.stash[STARTED] = time.monotonic()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    report = (yield).get_result()
    if STARTED in item.stash and not report.passed:
        del item.stash[STARTED]
    if STARTED in item.stash and call.when == "teardown":
        Path(LAB_DIRECTORY, "test").write_text(f"{time.monotonic() - item.stash[STARTED]} {item.nodeid}")
