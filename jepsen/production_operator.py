"""The operator of the production profile.

The sample configuration never lets pgquorum delete a data directory, so an interrupted pg_rewind needs `reinit`
(docs/safety.md). The operator takes that step. Any other lasting request for `reinit` fails the run.
"""

import re
import threading
import time
from typing import Any

INTERRUPTED = "a rewind of this data directory was interrupted"
# What pg_rewind reports when a fault takes away its source or its disk.
CAUSED_BY_FAULT = re.compile("connection|SSL SYSCALL|SSL error|No space left|Input/output error|Read-only file system")
PATIENCE = 60  # seconds; the agent retries a failed rewind, and the archive may supply missing WAL


def rewind_error(log: str) -> str:
    """The error of the last pg_rewind in an agent's log; empty if it was killed."""
    errors = re.findall("pg_rewind: (?:error|fatal): .*", log.rpartition("running pg_rewind from")[2])
    return str(errors[0]) if errors else ""


class Operator(threading.Thread):
    def __init__(self, nodes: list[Any]) -> None:
        super().__init__(daemon=True)
        self.nodes = nodes
        self.stopping = threading.Event()
        self.steps: list[str] = []
        self.problems: list[str] = []
        self.asking_since: dict[str, float] = {}

    def run(self) -> None:
        while not self.stopping.wait(2):
            for node in self.nodes:
                try:
                    self.attend(node, node.rest("/patroni", timeout=1)[1]["pgquorum"].get("reason", ""))
                except (OSError, ValueError):
                    self.asking_since.pop(node.name, None)

    def attend(self, node: Any, reason: str) -> None:
        if INTERRUPTED in reason:
            error = rewind_error(node.whole_log())
            if error and not CAUSED_BY_FAULT.search(error):
                self.report(f"{node}: pg_rewind left the data directory unusable, and no fault explains it: {error}")
            if node.rest("/reinitialize", "POST", {})[0] == 200:
                self.steps.append(f"{node} after an interrupted rewind ({error or 'killed'})")
        elif "pgquorum reinit" not in reason:
            self.asking_since.pop(node.name, None)
        elif time.monotonic() > self.asking_since.setdefault(node.name, time.monotonic()) + PATIENCE:
            self.report(f"{node} needs a manual step: {reason}")

    def report(self, problem: str) -> None:
        if problem not in self.problems:
            self.problems.append(problem)
