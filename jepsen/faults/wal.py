"""Faults of the init profile that damage acknowledged commits in the WAL of one member.

They stay within docs/guarantees/safety.md: every damaged commit is on a second disk, and every host returns
within boot_timeout.
Another fault could break either condition, so each has a round of its own. InitLab.wait_healthy() ends that round only
when no member needs the damaged WAL any more.
"""

import os
import signal
import subprocess
import time
from contextlib import closing
from functools import partial

from jepsen.faults.emptied import SILENCE
from jepsen.faults.fault import Fault
from jepsen.faults.orders import Switchover
from jepsen.faults.replay import Paused
from lab import processes
from lab.plain_postgres import bin_dir
from lab.processes import wait_for

ROLES = ("primary", "successor", "standby")
SEGMENT = 16 << 20  # bytes
RESTARTS = (("postmaster", signal.SIGKILL), ("agent", signal.SIGKILL), ("agent", signal.SIGTERM))
COMMITS, COMMITS_APART = 20, 0.05  # seconds; the clients' commits come between
# A primary writes its last page again with each commit, which would undo the damage. Ten of these fill a page.
COMMIT = "select pg_logical_emit_message(true, 'jepsen', repeat('x', 1000)) - '0/0'"


def flip(file, offset, rng):
    file.seek(offset)
    byte = file.read(1)[0]
    file.seek(offset)
    file.write(bytes([byte ^ 1 << rng.randrange(8)]))


def zero(file, offset, rng):
    """One sector, one block, or the rest of the segment."""
    size = rng.choice([512, 4096, SEGMENT])
    begin = offset if size == SEGMENT else offset - offset % size
    file.seek(begin)
    file.write(bytes(size - begin % size))


def truncate(file, offset, _rng):
    file.truncate(offset)


KINDS = (flip, zero, truncate)


def hits(what):
    return f"WAL hits ({what})"


def lsn(position):
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


class WalDamage(Fault):
    """The victim is the primary, the standby that is ahead of the others, or any standby."""

    event = ""
    down = ()  # the hosts that heal() boots

    def __init__(self, role, *arguments):
        super().__init__(*arguments)
        self.role, self.paused, self.stopped = role, [], []

    def begin(self):
        self.lab.patch({"auto_reinit_per_day": 1000})  # a run has the damage of years
        self.leader = wait_for(self.primary_if_well, "a primary that all standbys follow")
        standbys = [node for node in self.lab.nodes if node is not self.leader]
        self.ahead = self.random.choice(standbys)
        self.node = self.leader if self.role == "primary" else self.ahead
        self.spoil = min(self.random.sample(KINDS, len(KINDS)), key=lambda kind: self.lab.observed[hits(kind.__name__)])
        self.state = self.hold_back([node for node in standbys if node is not self.ahead])
        try:
            self.write()
            return f"{self.node}: {self.strike()}"
        finally:
            processes.thaw(set(self.stopped) & set(self.leader.pids()))

    def hold_back(self, others):
        """Decides who receives and who replays the coming commits. Returns the state of the victim's WAL."""
        unreplayed = self.role != "primary" and self.random.random() < 0.67
        if self.role == "successor" and self.random.random() < 0.5:
            self.pause(others)  # they receive everything, and rank lower
        elif self.role == "successor" or (self.role == "primary" and self.random.random() < 0.5):
            self.stopped = processes.freeze(lambda: self.leader.walsenders(others))  # exactly two copies
        if unreplayed:
            self.has("replay", self.leader.value(COMMIT))
            self.pause([self.node])
        return "a primary's" if self.role == "primary" else "unreplayed" if unreplayed else "replayed"

    def pause(self, nodes):
        self.paused += nodes
        for node in nodes:
            node.sql("select pg_wal_replay_pause()")

    def has(self, what, position):
        query = f"select pg_last_wal_{what}_lsn() - '0/0' >= %s"
        return wait_for(lambda: self.ahead.value(query, position), f"{self.ahead} to {what} {lsn(int(position))}")

    def write(self):
        """Commits, and chooses a place in their first half. A standby has all WAL up to self.end."""
        with closing(self.leader.connect(options="'-c statement_timeout=20s'")) as connection:
            cursor, ends = connection.cursor(), []
            for _ in range(COMMITS):
                cursor.execute(COMMIT)
                ends.append(int(cursor.fetchone()[0]))
                time.sleep(COMMITS_APART)
            self.start = ends[0]
            # Inside a message, because no checksum covers the padding between records and in page headers.
            places = [end - back for end in ends[5:10] for back in (100, 500)]
            self.place = self.random.choice([place for place in places if place % 8192 >= 40])
            cursor.execute("select pg_walfile_name('0/0'::pg_lsn + %s)", (self.place,))
            (self.segment,) = cursor.fetchone()
            if self.switches():
                cursor.execute("select pg_switch_wal()")
            cursor.execute(COMMIT)
            self.end = int(cursor.fetchone()[0])
        self.has("replay" if self.state == "replayed" else "receive", self.end)
        self.confirmed = wait_for(self.waits_for_standby, "commits to wait for a standby")

    def switches(self):
        """Whether the damaged segment is no longer the last one."""
        return self.random.random() < 0.25

    def waits_for_standby(self):
        """A moment at which the primary had a synchronous standby. It cannot commit alone for SILENCE seconds."""
        begun = time.monotonic()
        self.has("receive", self.leader.value(COMMIT))
        return self.leader.value("show synchronous_standby_names") and begun

    def strike(self):
        """Calls damage(), and returns in words what was done."""
        raise NotImplementedError

    def in_time(self):
        """To be called when the primary has just stopped: all its acknowledged commits have a second copy."""
        return self.node is not self.leader or time.monotonic() - self.confirmed < SILENCE

    def damage(self, allowed=True):
        hit = 0
        if allowed:
            self.lab.damaged_wal = True
            with self.node.data_directory() as data:
                wal = os.path.join(data, "pg_wal")
                before = self.readable_commits(wal)
                with open(os.path.join(wal, self.segment), "r+b", buffering=0) as file:
                    self.spoil(file, self.place % SEGMENT, self.random)
                    os.fsync(file.fileno())
                hit = before - self.readable_commits(wal)
            for what in (self.spoil.__name__, f"{self.state} WAL", self.event):
                self.lab.note(hits(what), hit)
        self.lab.note(hits(self.role), hit)
        self.lab.hidden_commits.append(hit)
        if not allowed:
            return "no damage, it may have committed alone"
        lagging = ", only one standby has them" if self.stopped else ""
        return f"{self.spoil.__name__} at {lsn(self.place)} in {self.state} WAL hides {hit} commits{lagging}"

    def readable_commits(self, wal):
        """How many of the commits that a standby has confirmed pg_waldump finds before its first error."""
        words = [os.path.join(bin_dir(), "pg_waldump"), "--path", wal, "--timeline", str(int(self.segment[:8], 16))]
        words += ["--start", lsn(self.start), "--end", lsn(self.end), "--rmgr", "Transaction"]
        return subprocess.run(words, capture_output=True, text=True, timeout=60).stdout.count("desc: COMMIT")

    def cut_power(self, hosts):
        """The primary goes first, and its agent must not see the disks fail: as in Emptied."""
        processes.freeze(lambda: list(filter(None, [self.leader.agent()])))
        self.leader.cut_power()
        in_time = self.in_time()
        for host in hosts:
            host.cut_power()
        self.down = [host for host in self.lab.hosts if not host.running()]
        return in_time

    def heal(self):
        for host in self.down:
            if not host.running():
                host.start()
        self.insist(lambda: all([Paused.resume(node) for node in self.paused]))


class Running(WalDamage):
    """Nothing stops. Half of the time a switchover follows."""

    event = "while it ran"

    def switches(self):
        # The end of a running primary's segment may hold WAL that it has yet to send.
        return (self.node is self.leader and self.spoil is not flip) or super().switches()

    def strike(self):
        done = self.damage()
        if self.random.random() < 0.5:
            return done
        processes.thaw(self.stopped)
        return f"{done}; {Switchover(self.lab, self.random, 0).begin()}"


class Crash(WalDamage):
    """The victim's PostgreSQL is killed. Its agent finds the damage."""

    event = "with a crash"

    def strike(self):
        processes.freeze(self.node.postgres_pids)
        pids = self.node.postgres_pids()  # with the WAL senders that were stopped before
        try:
            return self.damage(self.in_time())
        finally:
            processes.send(pids, signal.SIGKILL)


class Failover(WalDamage):
    """The primary's host loses power until the fault ends. Sometimes a damaged standby restarts meanwhile."""

    event = "with the loss of the primary"

    def strike(self):
        done = f"{self.damage(self.cut_power([]))}; {self.leader} is down"
        if self.node is self.leader or self.random.random() < 0.5:
            return done
        name, number = self.random.choice(RESTARTS)
        processes.send(list(filter(None, [getattr(self.node, name)()])), number)
        return f"{done}; {number.name} to the {name} of {self.node}"


class Outage(WalDamage):
    """All hosts lose power. One boots only when the fault ends: mostly the one that surely has the other copy."""

    event = "across a power cut of all hosts"

    def strike(self):
        done = self.damage(self.cut_power(self.lab.hosts))
        self.random.shuffle(self.down)
        if self.random.random() < 0.67:
            self.down.sort(key=lambda host: host is (self.ahead if self.node is self.leader else self.leader))
        for host in self.down[:-1]:
            host.start()
            time.sleep(self.random.choice([0, self.random.uniform(0, self.seconds / len(self.down) / 2)]))
        return f"{done}; boot order {self.down}{self.interrupt()}"

    def interrupt(self):
        """Sometimes the victim starts twice. It must still know that its WAL may be short."""
        if not self.node.running() or self.random.random() < 0.67:
            return ""
        time.sleep(2)
        if self.random.random() < 0.5:
            processes.send(list(filter(None, [self.node.agent()])), signal.SIGKILL)
            return f"; the agent of {self.node} was killed"
        self.node.cut_power()
        self.node.start()
        return f"; {self.node} booted twice"


EVENTS = {"running": Running, "crash": Crash, "failover": Failover, "outage": Outage}
DAMAGES = {f"wal-{role}-{event}": partial(fault, role) for role in ROLES for event, fault in EVENTS.items()}
