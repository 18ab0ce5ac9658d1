"""Faults of the init profile that stop replay on standbys while they go on receiving and confirming WAL."""

import signal
import time
from contextlib import suppress

import psycopg2

from jepsen.faults.fault import Fault
from lab import processes

POSITIONS = "select pg_last_wal_receive_lsn() - '0/0', pg_last_wal_replay_lsn() - '0/0' where pg_is_in_recovery()"


def replay_stands_still(node):
    """Whether the standby has WAL that it does not replay."""
    with suppress(psycopg2.Error, ValueError, TypeError):  # it is down, promoted, or has not streamed yet
        ((received, replayed),) = node.sql(POSITIONS)
        time.sleep(0.3)
        ((_, later),) = node.sql(POSITIONS)
        return later == replayed < received
    return False


def received_wal(node):
    """How far the standby has received WAL; None if it is down, promoted, or has not streamed yet."""
    with suppress(psycopg2.Error, ValueError):
        ((received, _),) = node.sql(POSITIONS)
        return received
    return None


class Hold(Fault):
    """Holds replay on one standby, or on all of them a quarter of the time."""

    situation = ""
    nodes = ()

    def begin(self):
        standbys = [node for node in self.lab.nodes if node.status("/replica") == 200]
        if not standbys:
            return "nobody: no standby runs"
        self.nodes = self.choose(standbys)
        self.lab.holds.append(self)
        try:
            self.hold()
        except (OSError, ValueError, psycopg2.Error) as error:
            return f"{self.nodes}: {error}".strip()
        before = [received_wal(node) for node in self.nodes]
        observed = any(replay_stands_still(node) for _ in range(5) for node in self.nodes)
        if not observed and not any(old and (received_wal(node) or 0) > old for node, old in zip(self.nodes, before)):
            return f"{self.nodes}: no WAL arrived"  # a drawn fault may strike during a failover
        self.lab.note(self.situation, observed)
        return f"{self.nodes}{'' if observed else ': no effect seen'}"

    def choose(self, standbys):
        return standbys if self.random.random() < 0.25 else [self.random.choice(standbys)]

    def hold(self):
        raise NotImplementedError

    def heal(self):
        if self.nodes:
            self.lab.holds.remove(self)
            self.release()

    def release(self):
        raise NotImplementedError


class Paused(Hold):
    situation = "pauses of replay"

    def hold(self):
        for node in self.nodes:
            node.sql("select pg_wal_replay_pause()")

    def release(self):
        self.insist(lambda: all([self.resume(node) for node in self.nodes]))

    @staticmethod
    def resume(node):
        try:
            node.sql("select pg_wal_replay_resume() where pg_is_in_recovery()")
        except psycopg2.Error:
            return not node.postgres_pids()  # a pause does not survive a restart
        return True


class Delayed(Hold):
    """The dynamic configuration delays every standby. Delaying only one would take an edit of its file."""

    situation = "delays of replay"

    def choose(self, standbys):
        return standbys

    def hold(self):
        self.set_delay("1h")

    def release(self):
        self.insist(lambda: self.set_delay(None))

    def set_delay(self, delay):
        change = {"postgresql": {"recovery_conf": {"recovery_min_apply_delay": delay}}}
        with suppress(OSError, ValueError):
            return self.random.choice(self.lab.nodes).rest("/config", "PATCH", change)[0] == 200
        return False


class Conflict(Hold):
    """A reader holds a lock that replay needs. PostgreSQL waits for max_standby_streaming_delay, 30 s."""

    situation = "recovery conflicts"

    def hold(self):
        self.readers = []
        for node in self.nodes:
            self.readers.append(node.connect(options="'-c statement_timeout=2s'"))
            self.readers[-1].cursor().execute("begin; select from jepsen_conflict")
        self.primary().sql("set synchronous_commit = local; truncate jepsen_conflict")

    def release(self):
        for reader in self.readers:
            reader.close()


class StartupStopped(Hold):
    """SIGSTOP to the startup process, as when it waits for a disk. It reacts to no reload and no request."""

    situation = "stopped startup processes"

    def hold(self):
        self.stopped = {node: processes.freeze(lambda: node.backends(" startup")) for node in self.nodes}

    def release(self):
        for node, pids in self.stopped.items():
            processes.thaw(set(pids) & set(node.pids()))


class KillOnHeld(Fault):
    """SIGKILL to the agent, postmaster or walreceiver of a held standby. It must not return to a former primary."""

    lasts = False

    def begin(self):
        held = [node for hold in self.lab.holds for node in hold.nodes]
        if not held:
            return "nobody: replay is not held"
        node = self.random.choice(held)
        name = self.random.choice(["agent", "postmaster", "walreceiver"])
        found = node.backends(name) if name == "walreceiver" else [getattr(node, name)()]
        pids = [pid for pid in found if pid]
        processes.send(pids, signal.SIGKILL)
        return f"{node}: {name}{'' if pids else ' is not running'}"


HOLDS = {
    "replay-paused": Paused,
    "replay-delayed": Delayed,
    "replay-conflict": Conflict,
    "replay-stopped": StartupStopped,
}
