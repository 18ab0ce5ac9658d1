"""Hosts that could become a second primary: a reverted one, a replaced one, a removed one, and a promoted standby.
The owner takes the precautions and the steps of docs/runbooks/recovery.md."""

import time
from contextlib import contextmanager, suppress
from pathlib import Path

import psycopg2
from jepsen.life.faults import Isolated, Mishap
from jepsen.life.forward import run_advised
from jepsen.life.kept import read_kept_commits
from jepsen.life.owner import Violation
from jepsen.life.truth import MINUTE, doctor
from service import Exemption

BOOT = 40  # seconds; more than boot_timeout
MEETING = 20  # seconds in which one of two primaries must stop
SYNCHRONOUS = "select count(*) > 0 from pg_stat_replication where sync_state in ('sync', 'quorum')"


def undisturbed(owner):
    return owner.application.primary() and not (owner.faults or owner.chores or owner.leaving or owner.paused)


def all_well(owner):
    """Every standby streams, one is synchronous, and no procedure is open."""
    standbys = [node for node in owner.lab.nodes if node is not owner.application.host]
    idle = undisturbed(owner) and not (owner.running() or owner.open("restore") or owner.open("upgrade"))
    return idle and all(map(owner.streams, standbys)) and owner.sql(SYNCHRONOUS) == (True,)


def rejoins(owner, host, limit):
    """Whether the application commits, and the host takes part again, within so many seconds."""
    deadline = time.monotonic() + limit
    while time.monotonic() < deadline:
        if owner.application.resumes(2) and host.status("/readiness") == 200:
            if host.verb == "witness" or host is owner.application.host or owner.streams(host):
                return True
        time.sleep(1)
    return False


# ---- snapshots ----


def take_snapshot(owner):
    host = Mishap(owner).someone()
    owner.say(f"  of {host}")
    host.take_snapshot()
    owner.snapshot_of, owner.last_fault = host, time.monotonic()
    return True


class Reverted(Mishap):
    """Only while all members are healthy and can be reached, as docs/internals/exceptions.md demands."""

    lasts = False

    @staticmethod
    def possible(owner):
        return owner.snapshot_of in owner.lab.hosts and all_well(owner)

    def begin(self):
        owner, host = self.owner, self.owner.snapshot_of
        only_voter = self.lab.get("/cluster").get("voters") == [host.name]
        owner.snapshot_of = None
        owner.say(f"  {host} returns to its snapshot; the primary is {owner.application.host}")
        host.revert()
        host.start()
        if rejoins(owner, host, BOOT):
            return f"{host} has caught up"
        owner.check()
        if only_voter:
            survivor = next(node for node in self.lab.nodes if node is not host)
            with host.agent_stopped():
                owner.on_other_side = owner.lineage.rows
                time.sleep(2 * self.lab.ttl)  # until the survivor misses it
                owner.run("takeover", f"--lost={host}", host=survivor)
            if rejoins(owner, host, BOOT):
                return f"{host} has rejoined after a takeover"
        advice = " ".join(row["Advice"] for row in doctor(host) if row["Code"].endswith("_refused"))
        with host.agent_stopped():
            run_advised(owner, advice, ("raft", "reseed"), host)
            if "with -d" in owner.output:  # its Raft directory no longer has the members' addresses
                member = owner.application.host
                run_advised(owner, advice, ("-d", f"{member.address}:{member.rest_port}", "raft", "reseed"), host)
        rejoins(owner, host, BOOT)
        return f"{host} is reseeded"


# ---- takeover ----


def may_take_over(owner):
    """Only the primary's side votes."""
    lab = owner.lab
    one_side_votes = len(lab.hosts) == 2 or lab.site_mode == "standby"
    return undisturbed(owner) and one_side_votes and lab.remote(owner.application.host)


@contextmanager
def cut_off(owner, hosts):
    """Half of the time, the application commits there once more."""
    link = Isolated(owner)
    link.choose = lambda: hosts
    link.begin()
    if owner.random.random() < 0.5:
        owner.application.resumes(15)
    yield
    link.heal()


@contextmanager
def without_power(owner, lost):
    """A single host is sometimes removed before it is repaired."""
    with cut_off(owner, lost):
        for host in lost:
            host.cut_power()
    owner.say(f"  {lost} lose power")
    yield
    if len(lost) == 1 and owner.may_give_up(lost[0]) and owner.random.random() < 0.4:
        if owner.run("remove", lost[0], "--force"):
            owner.leaving.add(lost[0])
            return
    for host in lost:
        host.start()


@contextmanager
def still_running(owner, lost):
    exemption = Exemption("`takeover` while the old primary is only cut off", {host.name for host in lost},
                          time.monotonic())
    owner.probes.exemptions.append(exemption)
    with cut_off(owner, lost):
        owner.application.keep_away_from(lost)
        owner.say(f"  {lost} are cut off")
        yield
    exemption.until = time.monotonic() + MEETING
    time.sleep(MEETING)
    owner.application.keep_away_from([])


def take_over(owner):
    """The primary's side is lost, and returns after the takeover. Only doctor's advice makes the owner give up the
    commits that had not crossed the link."""
    lab = owner.lab
    survivors, rows = lab.remote(owner.application.host), owner.lineage.rows
    owner.application.resumes(2)
    crossed = False
    with suppress(psycopg2.Error):
        crossed = any(rows <= set(node.ids()) for node in survivors)
    if not crossed:
        return False
    owner.on_other_side, lost = rows, [host for host in lab.hosts if host not in survivors]
    with owner.random.choice([without_power, without_power, still_running])(owner, lost):
        time.sleep(2 * lab.ttl)  # until the survivors miss the majority
        former, rows = owner.application.host, owner.lineage.rows
        succeeded = owner.run("takeover", *(f"--lost={host}" for host in lost))
        if succeeded and not owner.application.resumes(MINUTE):
            raise Violation("way-forward", "takeover has succeeded, but no write is acknowledged")
    owner.wait_calm(BOOT)  # an old primary that boots and hears nobody may lead
    owner.last_fault = time.monotonic()
    if succeeded and former in lab.hosts and owner.streams(former):
        check_kept(owner, former, rows - owner.lineage.rows)
    return succeeded


def check_kept(owner, former, missing):
    """The former primary has rejoined. It had to copy its data first, if the new one lacks acknowledged rows."""
    if not missing:
        return
    owner.counts["takeovers that cost rows"] += 1
    if lost := missing - read_kept_commits(owner, former):
        owner.report("contents", f"{former} has rejoined after a takeover, and kept no copy of {len(lost)} rows")


# ---- mistakes ----


class RemovedHostReturns(Mishap):
    """Somebody switches it on, while the members can answer it."""

    lasts = False

    def begin(self):
        host = self.random.choice(self.owner.removed)
        host.start()
        time.sleep(BOOT)
        host.kill_all()
        return f"{host}"


class PromotedStandby(Mishap):
    lasts = False

    def begin(self):
        node = self.random.choice([node for node in self.lab.nodes if node is not self.owner.application.host])
        self.owner.promoted_by_hand = True
        with suppress(psycopg2.Error):  # the agent stops the server
            node.sql("select pg_promote()")
        time.sleep(self.lab.ttl)
        return f"{node}"


class StartedByHand(Mishap):
    """The owner tries a standby without its agent: perhaps once without standby.signal, and then with it."""

    lasts = False

    def begin(self):
        node = self.random.choice([node for node in self.lab.nodes if node is not self.owner.application.host])
        signal = Path(node.inside(node.data), "standby.signal")
        as_primary = self.random.random() < 0.5
        with node.agent_stopped():
            if as_primary:
                self.owner.promoted_by_hand = True
                away = signal.rename(signal.with_name("standby.away"))
                self.try_once(node)
                away.rename(signal)
            opened = self.try_once(node)
        return f"{node}{', first as a primary' * as_primary}{', in vain' * (not opened)}"

    @staticmethod
    def try_once(node):
        opened = node.pg_ctl("restart")
        node.pg_ctl("stop")
        return opened
