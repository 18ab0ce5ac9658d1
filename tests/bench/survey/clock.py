"""Elapsed time, and the CPU time of this process and all that it has started, the idle members' included."""

import contextlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from lab.backends import cgroups

CALM_S, CALM_SHARE, CALM_TRIES = 0.1, 0.1, 20


class Cost(NamedTuple):
    elapsed: float
    cpu: float


class Clock:
    def __init__(self, group: Path) -> None:
        self.group = group

    def cpu_seconds(self) -> float:
        counters = dict(line.split() for line in (self.group / "cpu.stat").read_text().splitlines())
        return int(counters["usage_usec"]) / 1e6

    def measure(self, action: Callable[[], object]) -> Cost:
        begun, used = time.monotonic(), self.cpu_seconds()
        action()
        return Cost(time.monotonic() - begun, self.cpu_seconds() - used)

    def wait_calm(self) -> None:
        """Lets the agents end what an earlier step has left them to do, or that would count for the next one."""
        for _ in range(CALM_TRIES):
            cost = self.measure(lambda: time.sleep(CALM_S))
            if cost.cpu < CALM_SHARE * cost.elapsed:
                return


@contextlib.contextmanager
def own_clock() -> Iterator[Clock]:
    """A control group also counts the processes that have ended, and those that left their parent."""
    (parent,) = cgroups.own("cgroup2")
    group = parent / f"pgquorum-wide-{os.getpid()}"
    group.mkdir()
    (group / "cgroup.procs").write_text(str(os.getpid()))
    try:
        yield Clock(group)
    finally:
        (parent / "cgroup.procs").write_text(str(os.getpid()))
        cgroups.remove(group)
