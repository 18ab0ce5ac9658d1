"""The faults of the backup profiles. Each one ends a primary while the archive is up, slow or down."""

import signal
from contextlib import suppress

from jepsen.faults.drill import FAILOVER_LIMIT, FailoverDrill
from jepsen.faults.network import both_ways
from jepsen.hosts.backup import DOWN, SLOW, UP
from lab import processes
from lab.processes import Timeout, wait_for

OUTAGE_LIMIT = 15  # seconds for which the previous fault's archive outage can outlast it
HEALTH_LIMIT = 120


class PrimaryChange(FailoverDrill):
    """Returns when a node acknowledges writes again. The archive stays as it is until the next fault."""

    kind = ""
    states: tuple[str, ...] = ()  # of the archive, in turn

    def begin(self) -> str:
        try:
            wait_for(self.ready, "a successor", OUTAGE_LIMIT)
        except Timeout:  # a standby may need WAL that only the archive has
            self.lab.set_archive(UP)
            wait_for(self.ready, f"a healthy cluster before the next {self.kind}", HEALTH_LIMIT)
        earlier = sum(kind == self.kind for kind, _ in self.lab.changes)
        state = self.states[earlier % len(self.states)]
        self.lab.set_archive(state)
        least = 0 if state == UP else self.random.randint(2, 6)
        wait_for(lambda: self.lab.wait_primary().grow_backlog() >= least, f"a backlog of {least} files")
        self.node = self.lab.wait_primary()
        self.strike()
        writer = wait_for(self.new_writer, f"a writable primary after the {self.kind} of {self.node}", FAILOVER_LIMIT)
        self.lab.changes.append((self.kind, state))
        return f"{self.node} to {writer}, the archive is {state}"

    def ready(self) -> bool:
        try:
            primary = self.lab.wait_healthy(limit=0)
        except Timeout:
            return False
        return self.lab.tolerates_loss(primary)

    def strike(self) -> None:
        raise NotImplementedError

    def settle(self) -> None:
        self.lab.set_archive(UP)


class Switchover(PrimaryChange):
    kind = "switchover"
    states = (SLOW, DOWN, UP)

    def ready(self) -> bool:
        """Every second one does not wait for the previous primary to rejoin."""
        return sum(kind == self.kind for kind, _ in self.lab.changes) % 2 == 1 or super().ready()

    def strike(self) -> None:
        wait_for(self.request, f"{self.node} to switch over", FAILOVER_LIMIT)

    def request(self) -> bool:
        with suppress(OSError):
            self.node.rest("/switchover", "POST", {"leader": self.node.name}, timeout=20)
        return self.lab.primary() not in (None, self.node)


class Crash(PrimaryChange):
    kind = "crash"
    states = (UP, SLOW, DOWN)

    def strike(self) -> None:
        self.killed = wait_for(self.node.postmaster, f"the postmaster of {self.node}")
        processes.send([self.killed], signal.SIGKILL)

    def new_writer(self) -> str:
        """The node restarts as the primary if no standby has all of its WAL."""
        if self.node.postmaster() != self.killed and self.node.status("/primary") == 200:
            self.node.sql("select pg_logical_emit_message(true, 'jepsen', '')")
            return str(self.node)
        return super().new_writer()


class HostLoss(PrimaryChange):
    kind = "host loss"
    states = (DOWN, UP, SLOW)

    def strike(self) -> None:
        self.cut(both_ways([self.node], self.lab.hosts))
        self.node.cut_power()


CHANGES = {"switchover-drill": Switchover, "crash-drill": Crash, "host-loss-drill": HostLoss}
