"""The fault of the init profile that leaves a primary running with nothing to fence it."""

import signal
import threading
from contextlib import suppress

import psycopg2

from jepsen.faults.fault import Fault
from jepsen.faults.replay import replay_stands_still
from lab import processes

FAILOVER = "failovers while the former primary ran unfenced"
HELD_FAILOVER = "of those failovers with replay held"


class Unfenced(Fault):
    """Agent and guard of the primary are killed together and stay down. PostgreSQL runs on, and so do its clients."""

    node = None

    def begin(self):
        node = self.lab.primary()
        if node is None:
            return "nobody: there is no primary"
        self.node = node
        node.forbid_agent()
        # Stopped first, so that neither reacts to the end of the other.
        processes.send(processes.freeze(lambda: [pid for pid in (node.agent(), node.guard()) if pid]), signal.SIGKILL)
        self.healed = threading.Event()
        threading.Thread(target=self.watch, daemon=True).start()
        return f"{node}"

    def watch(self):
        held = failover = False
        while not failover and not self.healed.wait(0.3):
            # Looked at before the failover: the election may end the hold.
            held = held or any(replay_stands_still(node) for hold in list(self.lab.holds) for node in hold.nodes)
            with suppress(psycopg2.Error):
                replaced = any(node is not self.node for node in self.lab.primaries())
                failover = replaced and not self.node.value("select pg_is_in_recovery()") and not self.node.agent()
        if failover or self.seconds > 4 * self.lab.ttl:  # a shorter fault may end before the election
            self.lab.note(FAILOVER, failover)
            if held:
                self.lab.note(HELD_FAILOVER, failover)

    def heal(self):
        if self.node is not None:
            self.healed.set()
            self.node.allow_agent()
