"""Faults of the init profile in which a host loses its data and Raft directories.

A commit survives only while one of the disks that had to store it survives, and without synchronous_mode_strict a
primary may commit alone. So a host is emptied only if every acknowledged commit is known to be on a second host.
These faults therefore open a round, when the cluster is healthy.
"""

import time

from jepsen.faults.fault import Fault
from jepsen.faults.network import both_ways
from lab.processes import freeze, wait_for

SILENCE = 2.0  # seconds; a silent standby stays in the synchronous set at least that long (docs/operate/replication.md)
WRITE = "set synchronous_commit = local; select pg_logical_emit_message(true, 'jepsen', '')::text"
CONFIRMED = """
select count(*) filter (where flush_lsn >= %s::pg_lsn), current_setting('synchronous_standby_names') <> ''
from pg_stat_replication
"""


class Emptied(Fault):
    """A host loses power and returns with its file and empty disks. Half of the time it first boots cut off."""

    situation = "emptied hosts"
    node = None
    down = ()  # the hosts that lost power

    def begin(self):
        primary, confirmed = wait_for(self.replicated, "all standbys to confirm a write")
        node = self.victim(primary)
        # The primary goes first: afterwards nothing can be committed alone.
        self.down = sorted(self.losing_power(node), key=lambda host: host is not primary)
        # A primary's agent that outlived its disks would leave the synchronous set empty: a manual step in safety.md.
        freeze(lambda: list(filter(None, [self.down[0].agent()])))
        self.down[0].cut_power()
        in_time = node is not primary or time.monotonic() - confirmed < SILENCE
        for host in self.down[1:]:
            host.cut_power()
        self.lab.note(self.situation, in_time)
        if not in_time:
            return f"{node} keeps its disks: it may have committed alone"
        self.node = node
        node.new_disks()
        role = "the primary" if node is primary else "a witness" if node in self.lab.witnesses else "a standby"
        return f"{node}, {role}{self.proceed()}"

    def replicated(self):
        """The primary, and a moment after which all standbys confirmed all its WAL while commits waited for them."""
        primary = self.primary_if_well()
        if primary is None:
            return None
        begun = time.monotonic()
        position = primary.value(WRITE)
        while time.monotonic() - begun < SILENCE / 2:
            if primary.sql(CONFIRMED, position) == [(len(self.lab.nodes) - 1, True)]:
                return primary, begun
            time.sleep(0.02)
        return None

    def victim(self, primary):
        return primary if self.random.random() < 0.5 else self.random.choice(self.lab.hosts)

    def losing_power(self, victim):
        return [victim]

    def proceed(self):
        """What follows the emptying; returns the end of the fault's description."""
        if self.random.random() < 0.5:
            return ""
        self.lab.network.cut(self, [(a.address, b.address) for a, b in both_ways([self.node], self.lab.hosts)])
        self.node.start()
        return ", boots cut off"

    def heal(self):
        self.lab.network.heal(self)
        for host in self.random.sample(self.down, len(self.down)):
            if not host.running():
                host.start()


class EmptiedFounder(Emptied):
    """The host that ran `init`. Its file names no other member."""

    situation = "emptied first hosts"

    def victim(self, _primary):
        return self.lab.founder


class EmptiedFounderFirst(EmptiedFounder):
    """All hosts lose power. The host that ran `init` returns at once and empty, the others when the fault ends."""

    situation = "emptied first hosts that returned before the others"

    def losing_power(self, _victim):
        return self.lab.hosts

    def proceed(self):
        self.node.start()
        return ", boots alone"


class Reinstalled(Emptied):
    """The file is lost too, and the operator runs `pgquorum join` with the lost member's name and address."""

    situation = "reinstalled hosts"
    lasts = False

    def proceed(self):
        self.lab.join(self.node, self.lab.wait_primary())
        return ", joined with a token"
