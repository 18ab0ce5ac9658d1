"""The life profile's judges of one writer, of the verdict, and of the advice."""

import re
from dataclasses import dataclass
from typing import NamedTuple

# ---- one writer ----


class Commit(NamedTuple):
    host: str
    postmaster: str  # its start time; a primary must restart to become a standby
    begun: float
    ended: float


@dataclass
class Exemption:
    """A row of "Two primaries" in docs/guarantees/safety.md, which the test has brought about."""

    name: str
    hosts: set
    since: float
    until: float = float("inf")

    def covers(self, commit):
        return commit.host in self.hosts and self.since <= commit.ended and commit.begun <= self.until


def second_writers(commits, exemptions=()):
    """A server must not commit between two commits of one postmaster on another host. This trusts no epoch."""
    commits = [commit for commit in commits if not any(exemption.covers(commit) for exemption in exemptions)]
    spans = {}
    for commit in commits:
        first, last = spans.get((commit.host, commit.postmaster), (commit.ended, commit.begun))
        spans[commit.host, commit.postmaster] = min(first, commit.ended), max(last, commit.begun)
    problems = []
    for (host, _), (first, last) in spans.items():
        others = [other.host for other in commits if other.host != host and first < other.begun and other.ended < last]
        if others:
            problems.append(f"{', '.join(sorted(set(others)))} acknowledged {len(others)} commits while {host} did too")
    return problems


# ---- the verdict ----


class Signals(NamedTuple):
    """What the owner's monitoring shows at one moment."""

    verdicts: list  # the status of /verdict on each member that answers
    events: list  # all that were notified so far, as (event, code, member)
    heartbeat: float  # the time of the last one

    def standing_alarms(self, first):
        last = {(code, member): event for event, code, member in self.events[first:]}
        return [key for key, event in last.items() if event == "began"]


class Alarms:
    """The owner must learn of an outage of `limit` seconds, and hear nothing of a cluster that was left alone."""

    SILENCE = 70  # seconds; a heartbeat is due each minute

    def __init__(self, limit):
        self.limit = limit
        self.planned = 0.0  # when planned work was last seen
        self.judged = None  # the last commit before the last outage that has been judged
        self.good_since = None  # every member's verdict
        self.outdated = 0  # so many events are older than the last good period
        self.delays, self.problems = [], []

    def see_outage(self, moment, last_commit, signals, planned):
        if planned:
            self.planned = moment
        if planned or self.judged == last_commit:
            return
        lasted = moment - max(last_commit, self.planned)
        alarms = signals.standing_alarms(self.outdated)
        told = 503 in signals.verdicts and alarms
        if told or moment - signals.heartbeat > self.SILENCE:
            self.judged = last_commit
            self.delays.append(lasted)
        elif lasted >= self.limit:
            self.judged = last_commit
            self.problems.append(f"the application could not commit for {lasted:.0f} s, but the heartbeat goes on; "
                                 f"/verdict: {signals.verdicts}, notified: {alarms}")

    def see_service(self, moment, signals):
        """An old alarm, or a heartbeat that never returns, must not excuse every later outage."""
        if set(signals.verdicts) != {200}:
            self.good_since = None
        elif self.good_since is None:
            self.good_since = moment
        elif moment - self.good_since >= self.limit:
            self.outdated = len(signals.events)
            # A short loss of the majority leaves the verdict good, but delays the heartbeat.
            if moment - max(signals.heartbeat, self.good_since) >= 2 * self.limit:
                self.good_since = moment
                self.problems.append(f"/verdict has been good for {2 * self.limit} s, but no heartbeat has come")

    def see_untouched(self, moment, signals):
        silence = moment - signals.heartbeat
        if set(signals.verdicts) != {200} or signals.events or silence > self.limit:
            self.problems.append(f"an alarm, although nothing was done to the cluster; /verdict: {signals.verdicts}, "
                                 f"notified: {signals.events}, the last heartbeat {silence:.0f} s ago")


# ---- the advice ----

LOSS = re.compile(r"\b((data|commits|writes|rows)\b.* (is|are|be) lost"
                  r"|loses?|discard\w*|gives? up|undone|undoes)\b", re.I)
NO_WARNING = re.compile(r"\b(no|not|nothing|never|without|if)\b", re.I)


def silent_loss(said, before, after):
    """What a command has lost, unless its advice or its output says that it loses something. `before` and `after` are
    the sets of things that some member had. A denial is no warning,
    nor is a lost host, or "if its data is lost"."""
    warned = any(LOSS.search(clause) and not NO_WARNING.search(clause) for clause in re.split(r"[.,;:\n]", said))
    return set() if warned else before - after
