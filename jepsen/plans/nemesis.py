"""All faults by name, the seeded plan of them, and who carries it out."""

import random
import time
from dataclasses import dataclass

from jepsen.faults import backup, disk, emptied, hosts, network, orders, raft, replay, sites, unfenced, wal
from jepsen.faults.drill import FailoverDrill
from jepsen.plans.single_fault import SingleFaults
from history import NEMESIS, OK, Op

FAULTS = {
    "primary-isolated": network.PrimaryIsolated,
    "halves": network.Halves,
    "ring": network.Ring,
    "one-way": network.OneWay,
    "flapping": network.Flapping,
    "loss": network.Loss,
    "slow-link": network.SlowLink,
    "delay": network.Delay,
    "kill-agent": hosts.KillAgent,
    "kill-guard": hosts.KillGuard,
    "kill-postmaster": hosts.KillPostmaster,
    "kill-backend": hosts.KillBackend,
    "kill-host": hosts.Host,
    "power-cut": hosts.PowerCut,
    "all-power-cut": hosts.AllPowerCut,
    "torn-log": raft.TornLog,
    "damaged-log": raft.DamagedLog,
    "wipe": hosts.Wipe,
    "replace": hosts.Replace,
    "freeze-agent": hosts.AgentFrozen,
    "freeze-postgres": hosts.PostgresFrozen,
    "freeze-host": hosts.HostFrozen,
    "busy": hosts.Busy,
    "clock": hosts.Clock,
    "disk-full": disk.DiskFull,
    "disk-hangs": disk.DiskHangs,
    "disk-slow": disk.DiskSlow,
    "switchover": orders.Switchover,
    "restart": orders.Restart,
    "config": orders.ChangeConfiguration,
    "pause": orders.Pause,
    "storm": orders.Storm,
}
PRODUCTION_FAULTS = {"freeze-postmaster": hosts.PostmasterFrozen}
INIT_FAULTS = {
    **replay.HOLDS,
    "kill-on-held": replay.KillOnHeld,
    "unfenced": unfenced.Unfenced,
    "kill-unsent": hosts.KillUnsent,
}
SITE_FAULTS = sites.FAULTS
DRILLS = {  # never drawn: they need a healthy cluster
    "failover-drill": FailoverDrill,
    "emptied": emptied.Emptied,
    "emptied-founder": emptied.EmptiedFounder,
    "emptied-founder-first": emptied.EmptiedFounderFirst,
    "reinstalled": emptied.Reinstalled,
}
EVERY_FAULT = dict(**FAULTS, **PRODUCTION_FAULTS, **INIT_FAULTS, **SITE_FAULTS, **DRILLS, **backup.CHANGES,
                   **wal.DAMAGES, **sites.DRILLS)  # unlike `|`, this refuses a name that two of them have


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
        drills += rng.sample(list(backup.CHANGES), len(backup.CHANGES))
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
