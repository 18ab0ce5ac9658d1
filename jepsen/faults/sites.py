"""Faults of a whole site or of the link, and drills that check on a healthy cluster what `site_mode` promises."""

import math
import re
import threading
import time

from jepsen.faults.network import Partition, both_ways
from jepsen.hosts.sites import SITES
from lab.backends.distant import round_trip
from lab.checkers import Takeover
from lab.processes import wait_for

LIMIT = 90  # seconds; only ends a hopeless wait
DISCARDED = "WARNING: .* discarded .*"


class SiteFault(Partition):
    """`home` are the hosts in the primary's site, and `away` those in the other site."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.old = self.primary()
        self.home = self.lab.hosts_in(self.old.site)
        self.away = self.lab.hosts_in(next(site for site in SITES if site != self.old.site))
        self.off = []

    def separate(self, some, others):
        self.cut(both_ways(some, others))
        if some[0].running() and others[0].running():
            assert round_trip(some[0].init, others[0].address) is None, f"{some[0]} still reaches {others[0]}"
            self.lab.note("cuts that a probe has confirmed", True)

    def lose(self, hosts, power):
        """They are cut off from all other hosts, and perhaps lose power at the same moment."""
        others = [host for host in self.lab.hosts if host not in hosts]
        if not power:
            self.separate(hosts, others)
            return f"{hosts} are cut off"
        self.cut(both_ways(hosts, others))
        self.off = hosts
        for host in hosts:
            host.cut_power()
        return f"{hosts} lose power"

    def heal(self):
        super().heal()
        for host in self.random.sample(self.off, len(self.off)):
            if not host.running():
                host.start()


class LinkCut(SiteFault):
    """The witness still reaches both sites."""

    def begin(self):
        self.separate(self.home, self.away)
        return f"{self.home} | {self.away}"


class SiteLost(SiteFault):
    def begin(self):
        return self.lose(self.random.choice([self.home, self.away]), power=self.random.random() < 0.5)


class HomeOff(SiteFault):
    def begin(self):
        return self.lose(self.home, power=True)


class SiteSwitchover(SiteFault):
    """The command runs while the next faults strike. It may fail."""

    lasts = False

    def switch(self):
        return self.lab.cli("switchover", "--force", "--site", self.away[0].site, node=self.old, check=False, limit=600)

    def begin(self):
        def run():
            self.achieved = self.switch()
            self.lab.observed[f"site switchovers among faults with exit code {self.achieved.returncode}"] += 1

        self.insisting = threading.Thread(target=run, daemon=True)
        self.insisting.start()
        return f"to {self.away[0].site}"

    def complaint(self):
        return "the command has not ended"


def writer_among(hosts):
    """The host that acknowledges a write now, or None."""
    for host in hosts:
        if host.status("/primary") == 200:
            host.sql("select pg_logical_emit_message(true, 'jepsen', '')")
            return host
    return None


class Drill(SiteFault):
    lasts = False

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.begun = time.monotonic()

    def wait_writer(self, hosts, event):
        writer = wait_for(lambda: writer_among(hosts), f"a write on one of {hosts} after: {event}", LIMIT)
        return f"{event}; {writer} acknowledged a write after {time.monotonic() - self.begun:.1f} s"

    def outlast_lease(self):
        time.sleep(3 * self.lab.ttl)


class SwitchoverDrill(SiteSwitchover, Drill):
    def begin(self):
        result = self.switch()
        assert result.returncode == 0, f"switchover --site: {result.stdout}{result.stderr}"
        self.lab.note("site switchovers of a healthy cluster", True)
        return self.wait_writer(self.away, f"to {self.away[0].site}")


class AwayLostDrill(Drill):
    """Without the link or the other site, writes go on. With a standby site the primary even keeps its lease."""

    def begin(self):
        epoch, kind = self.old.epoch(), self.random.choice(["link", "link", "cut off", "power"])
        if kind == "link":
            self.separate(self.home, self.away)
        event = "the link is cut" if kind == "link" else self.lose(self.away, power=kind == "power")
        self.outlast_lease()
        standby = self.lab.site_mode == "standby"
        said = self.wait_writer(self.home if standby or kind != "link" else self.lab.nodes, event)
        assert not standby or self.old.epoch() == epoch, f"{self.old} has lost its lease after: {event}"
        self.lab.note("losses of the link or the other site with writes going on", True)
        return said


class HomeLostDrill(Drill):
    """A standby site waits for the operator. Any other site takes over by itself."""

    def begin(self):
        event = self.lose(self.home, power=self.random.random() < 0.5)
        if self.lab.site_mode != "standby":
            said = self.wait_writer(self.away, event)
            self.lab.note("automatic failovers to the other site", True)
            return said
        self.outlast_lease()
        assert all(host.value("select pg_is_in_recovery()") for host in self.away), f"the standby site leads: {event}"
        self.lab.note("losses of the primary's site that the standby site sat out", True)
        return event


class TakeoverDrill(Drill):
    """The primary's site and the witness are lost, and the operator runs `takeover`. Each member that returns must
    rejoin or keep its commits, and one must keep them if acknowledged commits are missing."""

    power = True

    def begin(self):
        lab, epoch = self.lab, self.old.epoch()
        lab.wait_caught_up()  # so the other site has every commit from before self.begun
        lost, logged = self.home + lab.witnesses, {host: len(host.whole_log()) for host in self.home}
        event = self.lose(lost, self.power)
        override = Takeover(epoch, self.begun, math.inf if not self.power else time.monotonic())
        if lab.site_mode == "standby":
            lab.overrides.append(override)
        self.take_over(lost)
        said = self.wait_writer(self.away, event)
        old_writes = not self.power and writer_among(self.home)
        self.heal()
        wait_for(lambda: all(map(self.has_yielded, self.home)), f"{self.home} to rejoin", LIMIT)
        override.until = min(override.until, time.monotonic())
        keepers = [host for host in self.home if host.give_up_kept_commits()]
        assert keepers or not old_writes, f"{old_writes} has discarded commits that the new primary lacks"
        lab.discarded += [f"{host}: {line}" for host, at in logged.items()
                          for line in re.findall(DISCARDED, host.whole_log()[at:])[:1]]
        override.kept = bool(keepers)
        lab.note("takeovers", True)
        if not self.power:
            lab.note("takeovers while the old site took writes", old_writes)
        return f"{said}; {keepers or 'none'} kept commits"

    def take_over(self, lost):
        wait_for(lambda: not any(host.rest("/cluster")[1]["quorum"] for host in self.away), "the loss of the majority")
        host = self.random.choice(self.away)
        host.execute(self.lab.binary, "-c", host.config_path, "takeover", *(f"--lost={other}" for other in lost),
                     as_root=True, limit=2 * LIMIT)

    def has_yielded(self, host):
        return host.timeline() == self.away[0].timeline()


class WrongTakeoverDrill(TakeoverDrill):
    """The old site is only cut off, and goes on taking writes."""

    power = False


FAULTS = {"link-cut": LinkCut, "site-lost": SiteLost, "site-switchover": SiteSwitchover}
DRILLS = {
    "home-off": HomeOff,
    "site-switchover-drill": SwitchoverDrill,
    "away-lost-drill": AwayLostDrill,
    "home-lost-drill": HomeLostDrill,
    "takeover-drill": TakeoverDrill,
    "wrong-takeover-drill": WrongTakeoverDrill,
}
