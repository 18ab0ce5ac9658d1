"""The events, and the choice of those that a run measures."""

import itertools
import random
from collections import Counter
from fnmatch import fnmatchcase
from typing import NamedTuple

LAYOUTS = {  # and the hosts that differ in each
    "equal": ("primary", "standby"),
    "slow-link": ("primary", "standby", "slow"),
    "slow-replay": ("primary", "standby", "slow"),
    "witness": ("primary", "standby", "witness"),
}
WORK = ("switchover", "upgrade", "restart")
HOST_FAULTS = ("crash", "power-cut", "partition")
PROCESS_FAULTS = ("backend-crash", "agent-crash", "agent-lost", "agent-stop", "freeze")  # of the primary only
JOBS = ("copy", "index")
MOMENTS = (0.3, 2.5)  # seconds after a job's start, which is about as long as it lasts

SHORT = (
    "equal/none",
    "equal/switchover",
    "equal/crash:primary",
    "equal/partition:primary",
    "equal/power-cut:standby:for-good",
    "equal/upgrade+power-cut:primary",
    "slow-link/power-cut:primary:for-good",
    "slow-replay/switchover-to-slow",
    "witness/restart",
    "witness/switchover+power-cut:primary",
)


class Event(NamedTuple):
    layout: str
    work: str = ""  # planned
    fault: str = ""
    host: str = ""  # that the fault hits, by its role after the planned work
    for_good: bool = False  # it never returns

    @property
    def name(self):
        fault = self.fault and f"{self.fault}:{self.host}"
        if self.for_good:
            fault += ":for-good"
        return f"{self.layout}/{'+'.join(filter(None, (self.work, fault))) or 'none'}"


class Round(NamedTuple):
    event: Event
    job: str
    moment: float  # seconds from the job's start to the event
    delay: float  # seconds from the end of the planned work to the fault
    fill: float  # the share of its WAL segment that is written when the round begins

    def fields(self):
        """That name it in a result."""
        return {**self._asdict(), "event": self.event.name}


def all_events():
    for layout, hosts in LAYOUTS.items():
        for work in ("", *WORK):
            yield Event(layout, work)
            for fault, host in itertools.product(HOST_FAULTS, hosts):
                yield Event(layout, work, fault, host)
                if fault == "power-cut":
                    yield Event(layout, work, fault, host, for_good=True)
        if "slow" in hosts:
            yield Event(layout, "switchover-to-slow")
        for fault in PROCESS_FAULTS:
            yield Event(layout, "", fault, "primary")


def matching(patterns):
    """The events whose names match any of these shell patterns."""
    events = []
    for pattern in patterns:
        found = [event for event in all_events() if fnmatchcase(event.name, pattern)]
        if not found:
            raise ValueError(f"no event matches {pattern}; --list --only '*' prints their names")
        events += found
    return list(dict.fromkeys(events))


def weight(event):
    """About half of the faults hit the primary, and about half follow planned work."""
    if event.fault in PROCESS_FAULTS:
        return 1
    return (2 if event.host == "primary" else 1) * (1 if event.work else len(WORK))


def shuffled_for_ever(events, rng):
    while True:
        left = list(events)
        while left:
            (event,) = rng.choices(left, list(map(weight, left)))
            left.remove(event)
            yield event


def single_faults(events, count, seed):
    """Draws from each layout in turn. A larger count begins with the same faults."""
    decks = []
    for layout in LAYOUTS:
        if faults := [event for event in events if event.layout == layout and event.fault]:
            decks.append(shuffled_for_ever(faults, random.Random(f"{seed} {layout}")))
    if not decks:
        raise ValueError("none of these events has a fault")
    return [next(deck) for deck in itertools.islice(itertools.cycle(decks), count)]


def rounds(events, seed):
    """An event's job and moment do not depend on the other events, so that it can be repeated alone.

    The rounds with a witness come last, since all others can share a cluster."""
    found, seen = [], Counter()
    for event in events:
        seen[event] += 1
        rng = random.Random(f"{seed} {event.name} {seen[event]}")
        found.append(Round(event, job=rng.choice(JOBS), moment=round(rng.uniform(*MOMENTS), 2),
                           delay=round(rng.random(), 2), fill=round(rng.random(), 2)))
    return sorted(found, key=lambda each: each.event.layout == "witness")


def unmeasured(planned, results):
    return [each for each in planned if not any(each.fields().items() <= result.items() for result in results)]
