"""A fault that ends only when the cluster has failed over."""

import re
import time
from contextlib import suppress

from jepsen.faults.network import Partition, both_ways
from lab.processes import Timeout, wait_for

SETTLE_LIMIT, FAILOVER_LIMIT = 30, 90  # seconds


class FailoverDrill(Partition):
    """The primary of a healthy cluster is cut off or loses power until another node acknowledges a write.

    Faults that end at a planned time bring the old primary back, which hides standbys that cannot take over."""

    lasts = False
    node = None

    def doctor_passes(self) -> bool:
        doctor = self.lab.cli("doctor", check=False)
        return doctor.returncode == 0 and re.search(r"ok +\d.* could take over", doctor.stdout) is not None

    def begin(self) -> str:
        if len(self.lab.hosts) < 3:
            return "nobody: the other hosts would have no majority"
        # A node that has just returned may not vote or be synchronous yet. A lasting complaint is no excuse.
        with suppress(Timeout):
            wait_for(self.doctor_passes, "doctor to pass", SETTLE_LIMIT)
        self.node = self.lab.wait_primary()
        begun = time.monotonic()
        self.cut(both_ways([self.node], self.lab.hosts))
        if self.random.random() < 0.5:
            self.node.cut_power()
        event = f"{self.node} {'was cut off' if self.node.running() else 'lost power'}"
        writer = wait_for(self.new_writer, f"a writable primary after {event}", FAILOVER_LIMIT)
        return f"{event}; {writer} acknowledged a write after {time.monotonic() - begun:.1f} s"

    def new_writer(self) -> str:
        for node in self.lab.nodes:
            if node is not self.node and node.status("/primary") == 200:
                node.sql("select pg_logical_emit_message(true, 'jepsen', '')")
                return str(node)
        return ""

    def heal(self) -> None:
        super().heal()
        if self.node is not None and not self.node.running():
            self.node.start()
