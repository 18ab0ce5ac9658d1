"""Faults of processes and whole hosts."""

import os
import signal
import subprocess
import threading
import time

from jepsen.faults.fault import Fault
from jepsen.faults.network import both_ways
from lab import processes
from lab.checkers import Thaw


class Kill(Fault):
    """SIGKILL to one process. Who started it starts it again."""

    lasts = False

    def find(self, node):
        raise NotImplementedError

    def begin(self):
        node = self.someone()
        pid = self.find(node)
        processes.send([pid] if pid else [], signal.SIGKILL)
        return f"{node}" if pid else f"{node}: none there"


class KillAgent(Kill):
    def find(self, node):
        return node.agent()


class KillGuard(Kill):
    def find(self, node):
        return node.guard()


class KillPostmaster(Kill):
    def find(self, node):
        return node.postmaster()


class KillUnsent(Fault):
    """The primary's PostgreSQL crashes with WAL that no standby has, so that its agent publishes a WAL tail."""

    lasts = False

    def begin(self):
        node = self.lab.primary()
        if node is None:
            return "nobody: there is no primary"
        processes.freeze(lambda: node.backends("walsender"))
        time.sleep(0.3)  # the clients commit, and wait
        processes.kill(node.postgres_pids)
        return f"{node}"


class KillBackend(Kill):
    """PostgreSQL restarts by itself after that."""

    def find(self, node):
        children = processes.children(node.postmaster() or 0)
        return self.random.choice(children) if children else None


class Host(Fault):
    """A whole host is away, and boots when the fault is healed."""

    node = None

    def begin(self):
        self.node = self.someone()
        # Before anything on it can say good-bye to the others.
        pairs = both_ways([self.node], self.lab.hosts)
        self.lab.network.cut(self, [(a.address, b.address) for a, b in pairs])
        self.end_host()
        return f"{self.node}"

    def end_host(self):
        self.node.kill_all()

    def heal(self):
        self.lab.network.heal(self)
        if self.node is not None and not self.node.running():
            self.node.start()


class PowerCut(Host):
    """And what was written and not synced is lost."""

    def end_host(self):
        self.node.cut_power()


class AllPowerCut(Fault):
    """The power of the whole room. The hosts boot in any order, some seconds apart."""

    def begin(self):
        for node in self.lab.hosts:
            node.cut_power()
        return "all"

    def heal(self):
        for node in self.random.sample(self.lab.hosts, len(self.lab.hosts)):
            if not node.running():
                node.start()
                time.sleep(self.random.random() * 3)


class Wipe(Host):
    """A standby's or witness's disks are replaced by empty ones."""

    def begin(self):
        primary = self.primary_if_well()
        if primary is None:  # two empty disks at a time could be the only ones with what was acknowledged
            return "nobody: not all standbys are well"
        self.node = self.random.choice([node for node in self.lab.hosts if node is not primary])
        self.node.kill_all()
        self.node.new_disks()
        return f"{self.node}"


class Replace(Wipe):
    """A standby's host is lost for good; the operator puts the member out and sets up a new one of its name."""

    def heal(self):
        # Refused until the others have given the host up. Without the removal it is a wiped one, and is let in as well.
        # If the end of another fault has booted it, it is a member again, and not to be removed.
        deadline = time.monotonic() + 10
        while self.node is not None and not self.node.running() and time.monotonic() < deadline:
            try:
                asked = self.random.choice(self.lab.nodes)
                if asked is not self.node and asked.rest(f"/members/{self.node}", "DELETE", timeout=5)[0] in (200, 404):
                    break
            except (OSError, ValueError):
                pass
            time.sleep(0.2)
        super().heal()


class Frozen(Fault):
    """SIGSTOP: as when a machine swaps, a hypervisor is busy, a disk hangs."""

    node = pids = begun = None

    def find(self):
        raise NotImplementedError

    def begin(self):
        self.node, self.begun = self.someone(), time.monotonic()
        self.pids = processes.freeze(self.find)
        return f"{self.node}"

    def heal(self):
        if self.node is not None:
            thawed = time.monotonic()
            processes.thaw([pid for pid in self.pids if pid in self.node.pids()])
            # What was queued may be answered before the guard runs: see docs/guarantees/safety.md.
            self.lab.thaws.append(Thaw(self.node.name, self.begun, thawed))


class AgentFrozen(Frozen):
    def find(self):
        return [pid for pid in [self.node.agent()] if pid]


class PostgresFrozen(Frozen):
    def find(self):
        return self.node.postgres_pids()


class PostmasterFrozen(Frozen):
    """Open sessions go on, and no new client gets in. It outlasts primary_hang_timeout."""

    longer = 20

    def someone(self):
        return self.primary() if self.random.random() < 0.75 else self.random.choice(self.lab.nodes)

    def find(self):
        return [pid for pid in [self.node.postmaster()] if pid]

    def heal(self):
        """No Thaw: the sessions never stood still, so nothing excuses a late answer."""
        if self.node is not None:
            processes.thaw([pid for pid in self.pids if pid in self.node.pids()])


class HostFrozen(Frozen):
    def find(self):
        return self.node.pids()


class Busy(Fault):
    """More work than the machine has processors for."""

    def begin(self):
        loop = ["sh", "-c", "while :; do :; done"]
        self.loops = [subprocess.Popen(loop, start_new_session=True) for _ in range(2 * os.cpu_count())]
        return f"{len(self.loops)} loops"

    def heal(self):
        for process in self.loops:
            process.kill()
            process.wait()


class Clock(Fault):
    """A host's wall clock jumps by up to a day, there and back, again and again."""

    def begin(self):
        self.node = self.someone()
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.jump, daemon=True)
        self.thread.start()
        return f"{self.node}"

    def jump(self):
        while not self.stopping.is_set():
            self.node.set_clock(self.random.choice([-1, 1]) * 10 ** self.random.uniform(0, 4.9))
            self.stopping.wait(self.random.uniform(0.2, 3))

    def heal(self):
        self.stopping.set()
        self.thread.join()
        self.node.set_clock(0)
