"""All faults by name, the seeded plan of them, and who carries it out."""

import random
import time
from dataclasses import dataclass

import fault_backup
import fault_disk
import fault_drill
import fault_emptied
import fault_hosts
import fault_network
import fault_orders
import fault_raft
import fault_replay
import fault_sites
import fault_unfenced
import fault_wal
from history import NEMESIS, OK, Op
from single_fault import SingleFaults

FAULTS = {
    "primary-isolated": fault_network.PrimaryIsolated,
    "halves": fault_network.Halves,
    "ring": fault_network.Ring,
    "one-way": fault_network.OneWay,
    "flapping": fault_network.Flapping,
    "loss": fault_network.Loss,
    "slow-link": fault_network.SlowLink,
    "delay": fault_network.Delay,
    "kill-agent": fault_hosts.KillAgent,
    "kill-guard": fault_hosts.KillGuard,
    "kill-postmaster": fault_hosts.KillPostmaster,
    "kill-backend": fault_hosts.KillBackend,
    "kill-host": fault_hosts.Host,
    "power-cut": fault_hosts.PowerCut,
    "all-power-cut": fault_hosts.AllPowerCut,
    "torn-log": fault_raft.TornLog,
    "damaged-log": fault_raft.DamagedLog,
    "wipe": fault_hosts.Wipe,
    "replace": fault_hosts.Replace,
    "freeze-agent": fault_hosts.AgentFrozen,
    "freeze-postgres": fault_hosts.PostgresFrozen,
    "freeze-host": fault_hosts.HostFrozen,
    "busy": fault_hosts.Busy,
    "clock": fault_hosts.Clock,
    "disk-full": fault_disk.DiskFull,
    "disk-hangs": fault_disk.DiskHangs,
    "disk-slow": fault_disk.DiskSlow,
    "switchover": fault_orders.Switchover,
    "restart": fault_orders.Restart,
    "config": fault_orders.ChangeConfiguration,
    "pause": fault_orders.Pause,
    "storm": fault_orders.Storm,
}
PRODUCTION_FAULTS = {"freeze-postmaster": fault_hosts.PostmasterFrozen}
INIT_FAULTS = {
    **fault_replay.HOLDS,
    "kill-on-held": fault_replay.KillOnHeld,
    "unfenced": fault_unfenced.Unfenced,
    "kill-unsent": fault_hosts.KillUnsent,
}
SITE_FAULTS = fault_sites.FAULTS
DRILLS = {  # never drawn: they need a healthy cluster
    "failover-drill": fault_drill.FailoverDrill,
    "emptied": fault_emptied.Emptied,
    "emptied-founder": fault_emptied.EmptiedFounder,
    "emptied-founder-first": fault_emptied.EmptiedFounderFirst,
    "reinstalled": fault_emptied.Reinstalled,
}
EVERY_FAULT = dict(**FAULTS, **PRODUCTION_FAULTS, **INIT_FAULTS, **SITE_FAULTS, **DRILLS, **fault_backup.CHANGES,
                   **fault_wal.DAMAGES, **fault_sites.DRILLS)  # unlike `|`, this refuses a name that two of them have


@dataclass(frozen=True)
class Step:
    after: float  # seconds since the begin of the step before
    name: str
    lasts: float
    seed: int


def make_plan(seed, names, seconds, ttl, lasts=None):
    """Faults one after the other, and now and then two at once. They last from a tenth of a lease to ten, or `lasts`
    seconds."""
    always = lasts
    rng, steps, total = random.Random(f"plan {seed}"), [], 0.0
    while total < seconds:
        lasts = always or ttl * 0.1 * 10 ** rng.uniform(0, 2)
        # The next begins while this one lasts, or when there was time to recover.
        pause = lasts * rng.random() if rng.random() < 0.4 else lasts + rng.uniform(1, 3 * ttl)
        steps.append(Step(pause, rng.choice(names), lasts, rng.getrandbits(32)))
        total += pause
    return steps


def make_backup_plan(seed, count, names, ttl, lasts=None):
    """`count` switchovers, crashes and host losses in equal shares. One of the faults `names`, if any, follows each."""
    rng, drills, steps = random.Random(f"plan {seed}"), [], []
    while len(drills) < count:
        drills += rng.sample(list(fault_backup.CHANGES), len(fault_backup.CHANGES))
    for drill in drills[:count]:
        steps.append(Step(rng.random(), drill, 0, rng.getrandbits(32)))
        if names:
            seconds = lasts or rng.uniform(0.1, 2) * ttl
            steps.append(Step(seconds + 0.1, rng.choice(names), seconds, rng.getrandbits(32)))
    return steps


def rounds(steps, seconds, drills):
    """The plan in parts of about `seconds` each, which begin with the named drills."""
    parts, total = {}, 0.0
    for step in steps:
        parts.setdefault(total // seconds, []).append(step)
        total += step.after
    return [[Step(5, name, 0, part[0].seed) for name in drills] + part for part in parts.values()] or [[]]


class Nemesis:
    """Carries out a plan."""

    def __init__(self, lab, say):
        self.lab, self.say = lab, say
        self.ops, self.faults = [], []
        self.active = []  # (until when, fault, its operation)
        self.single_faults = SingleFaults(lab)

    def run(self, steps):
        """Everything is healed afterwards, whatever happens."""
        try:
            for step in steps:
                self.begin(step)
                self.wait(step.after)
        finally:
            while self.active:
                _, fault, op = self.active.pop(0)
                self.heal(fault, op)
        for fault in self.faults:
            fault.settle()

    def begin(self, step):
        # No fault of a kind at the same time as another of it.
        if any(op.f == step.name for _, _, op in self.active):
            return
        fault = EVERY_FAULT[step.name](self.lab, random.Random(step.seed), step.lasts)
        self.single_faults.check()
        op = Op(NEMESIS, step.name, begun=time.monotonic())
        self.ops.append(op)
        self.single_faults.faults.append(op)
        self.faults.append(fault)
        seconds = step.lasts + fault.longer
        self.active.append((op.begun + seconds if fault.lasts else 0, fault, op))
        op.value = fault.begin()
        self.say(f"{step.name}{f' for {seconds:.1f} s' if fault.lasts else ''}: {op.value}")

    def wait(self, seconds):
        """Meanwhile faults end whose time has come."""
        end = time.monotonic() + seconds
        while True:
            for item in [item for item in self.active if item[0] <= time.monotonic()]:
                self.active.remove(item)
                self.heal(item[1], item[2])
            now = time.monotonic()
            if now >= end:
                return
            time.sleep(min([end, *(until for until, _, _ in self.active if until > now)]) - now)

    def heal(self, fault, op):
        fault.heal()
        op.ended, op.outcome = time.monotonic(), OK
