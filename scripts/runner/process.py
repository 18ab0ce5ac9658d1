"""Runs a command with its output in a log, and ends it when it is stuck or the run is interrupted."""

import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path

from .layer import ROOT

TEARDOWN_SECONDS = 120
POLL_SECONDS = 0.1

interrupted = threading.Event()


def run(
    command: list[str], variables: dict[str, str], log: Path, limit: float, counting: Callable[[], bool]
) -> tuple[str | None, int, float]:
    """Returns why it was stopped, if it was, its exit status and its CPU seconds.

    Time counts towards the limit only while counting() holds.
    """
    with open(log, "a") as file:
        child = subprocess.Popen(
            command, cwd=ROOT, env=variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file, process_group=0
        )
    deadline, stopped = time.monotonic() + limit, None
    while (ended := os.wait4(child.pid, os.WNOHANG))[0] == 0:
        if not stopped and not counting():
            deadline = time.monotonic() + limit
        if not stopped and (interrupted.is_set() or time.monotonic() > deadline):
            stopped = "was interrupted" if interrupted.is_set() else f"did not end within {limit / 60:.0f} minutes"
            os.killpg(child.pid, signal.SIGINT)  # so that its tests tear down
            deadline = time.monotonic() + TEARDOWN_SECONDS
        elif time.monotonic() > deadline:
            os.killpg(child.pid, signal.SIGKILL)
        time.sleep(POLL_SECONDS)
    if stopped:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
    child.returncode = os.waitstatus_to_exitcode(ended[1])
    return stopped, child.returncode, ended[2].ru_utime + ended[2].ru_stime
