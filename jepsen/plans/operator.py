"""The operator of the production profile.

An interrupted pg_rewind needs `reinit` once a member has used up auto_reinit_per_day (docs/reference/repairs.md).
A primary that loses its Raft directory in pause needs `failover --unfenced`. The operator takes these steps.
Any other lasting request for `reinit` fails the run.
"""

import re
import threading
import time
from typing import Any

INTERRUPTED = "unusable after an unfinished rewind"
AUTOMATIC = re.compile(r"INFO: (.*): replacing the data directory with a base backup")
LOST_IN_PAUSE = re.compile(r"not admitted to the cluster: (\S+) holds the lock .*--unfenced")
# What pg_rewind reports when a fault takes away its source or its disk.
CAUSED_BY_FAULT = re.compile("connection|SSL SYSCALL|SSL error|No space left|Input/output error|Read-only file system")
PATIENCE = 60  # seconds; the agent retries a failed rewind, and the archive may supply missing WAL


def rewind_error(log: str) -> str:
    """The error of the last pg_rewind in an agent's log; empty if it was killed."""
    errors = re.findall("pg_rewind: (?:error|fatal): .*", log.rpartition("running pg_rewind from")[2])
    return str(errors[0]) if errors else ""


def wal_position(status: dict[str, Any]) -> tuple[int, int]:
    """The timeline and the end of the WAL in a standby's answer to GET /patroni."""
    xlog = status["xlog"]
    return status.get("timeline") or 0, max(xlog.get("received_location") or 0, xlog.get("replayed_location") or 0)


class Operator(threading.Thread):
    def __init__(self, nodes: list[Any]) -> None:
        super().__init__(daemon=True)
        self.nodes = nodes
        self.stopping = threading.Event()
        self.steps: list[str] = []
        self.repairs: list[str] = []
        self.read: dict[str, int] = {}  # bytes of each agent's log
        self.problems: list[str] = []
        self.asking_since: dict[str, float] = {}

    def run(self) -> None:
        while not self.stopping.wait(2):
            for node in self.nodes:
                try:
                    self.note_repairs(node)
                    self.attend(node, node.rest("/patroni", timeout=1)[1]["pgquorum"].get("reason", ""))
                except (OSError, ValueError):
                    self.asking_since.pop(node.name, None)

    def attend(self, node: Any, reason: str) -> None:
        if INTERRUPTED in reason:
            error = self.check_rewind(node, node.whole_log())
            if node.rest("/reinitialize", "POST", {})[0] == 200:
                self.steps.append(f"reinit of {node} after an interrupted rewind ({error or 'killed'})")
        elif (lost := LOST_IN_PAUSE.search(reason)) and lost[1] == node.name:
            self.replace_paused_holder(node)
        elif "pgquorum reinit" not in reason:
            self.asking_since.pop(node.name, None)
        elif time.monotonic() > self.asking_since.setdefault(node.name, time.monotonic()) + PATIENCE:
            self.report(f"{node} needs a manual step: {reason}")

    def check_rewind(self, node: Any, log: str) -> str:
        error = rewind_error(log)
        if error and not CAUSED_BY_FAULT.search(error):
            self.report(f"{node}: pg_rewind left the data directory unusable, and no fault explains it: {error}")
        return error

    def note_repairs(self, node: Any) -> None:
        """Counts the base backups that the agent began by itself. They must not hide a pg_rewind that breaks."""
        with open(node.log_path, "rb") as file:
            file.seek(self.read.get(node.name, 0))
            lines = file.read().rpartition(b"\n")[0]
        self.read[node.name] = self.read.get(node.name, 0) + len(lines)
        for cause in AUTOMATIC.findall(lines.decode(errors="replace")):
            self.repairs.append(f"{node} ({cause})")
            if "pg_rewind" in cause:
                self.check_rewind(node, node.whole_log())

    def reinits(self) -> str:
        manual = sum(step.startswith("reinit") for step in self.steps)
        return f"reinit by the operator: {manual}; automatic: {'; '.join(self.repairs) or 'none'}"

    def replace_paused_holder(self, holder: Any) -> None:
        """Fails over to the standby with the most WAL, once the holder's PostgreSQL is down and all standbys answer."""
        if holder.postgres_pids():
            return
        standbys = [node for node in self.nodes if node is not holder]
        statuses = {node: node.rest("/patroni", timeout=1)[1] for node in standbys}
        if not all("xlog" in status for status in statuses.values()):
            return
        best = max(standbys, key=lambda node: wal_position(statuses[node]))
        if best.rest("/failover", "POST", {"candidate": best.name, "unfenced": holder.name})[0] == 200:
            self.steps.append(f"failover to {best} after {holder} was lost in pause")

    def report(self, problem: str) -> None:
        if problem not in self.problems:
            self.problems.append(problem)
