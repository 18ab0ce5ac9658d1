"""Histories of client writes and what must hold for them. Pure: no I/O, no clock.

Every write inserts one unique id in a statement of its own (autocommit). Times are CLOCK_MONOTONIC
seconds of the one machine that all clients run on, taken before the statement is sent and after its
answer was read, so an interval always covers the moment of the commit.
"""

from dataclasses import dataclass
from typing import Iterable, List, Optional, Sequence, Union

OK = "ok"  # acknowledged
FAIL = "fail"  # certainly not committed
UNKNOWN = "info"  # may be committed or not; the words are those of Jepsen

# What the server says when the transaction certainly did not commit: serialization failure, deadlock,
# read-only, starting up or shutting down before it took the session, too many connections, duplicate
# key, lock timeout.
CERTAIN_FAILURES = {"40001", "40P01", "25006", "57P03", "53300", "23505", "55P03"}


@dataclass
class Op:
    id: int
    begun: float
    ended: Optional[float] = None  # None: never answered
    outcome: str = UNKNOWN
    client: str = ""
    server: Union[int, str, None] = None  # that acknowledged: its port or its name
    in_recovery: Optional[bool] = None
    epoch: Optional[int] = None
    error: str = ""

    def __str__(self):
        ended = "-" if self.ended is None else f"{self.ended:.4f}"
        return (
            f"id {self.id} {self.outcome} [{self.begun:.4f}, {ended}] client {self.client} "
            f"server {self.server} epoch {self.epoch} {self.error}".rstrip()
        )


def classify(sent: bool, sqlstate: Optional[str], notices: Sequence[str] = ()) -> str:
    """Outcome of a write. sqlstate None with sent: the connection was lost; "00000": success.

    A commit whose wait for synchronous replication was cancelled succeeds with a warning: committed
    locally, perhaps nowhere else."""
    if not sent:
        return FAIL
    if sqlstate == "00000":
        return UNKNOWN if any("synchronous replication" in n for n in notices) else OK
    if sqlstate in CERTAIN_FAILURES:
        return FAIL
    return UNKNOWN


def acknowledged(history: Iterable[Op]) -> List[Op]:
    return [op for op in history if op.outcome == OK]


@dataclass
class Thaw:
    """A frozen server was set going again: what was queued in it may still be answered before the guard
    has killed it. Documented for asynchronous replication; impossible with a synchronous standby."""

    server: Union[int, str]
    frozen: float
    thawed: float

    def excuses(self, op: Op) -> bool:
        return (
            op.server == self.server
            and op.begun <= self.thawed
            and op.ended is not None
            and op.ended >= self.thawed
        )


@dataclass
class Blow:
    """A server and all it needs stopped at this moment. With asynchronous replication a commit is answered and
    sent to the standbys at the same time: what was answered in the last instant may not have left the host."""

    server: Union[int, str]
    moment: float
    window: float = 0.25  # on a busy machine the WAL sender gets its turn late

    def excuses(self, op: Op) -> bool:
        return op.server == self.server and op.ended is not None and op.ended >= self.moment - self.window


@dataclass
class Takeover:
    """The operator has made a standby site take over from the primary of `epoch`. That site had every commit from
    before `since`, and by `until` the old site had stopped. Between them the old site's commits may be lost."""

    epoch: int
    since: float
    until: float
    kept: bool = False  # a member of the old site has reported commits that the new primary lacks

    def excuses(self, op: Op) -> bool:
        return op.epoch == self.epoch and op.ended is not None and op.ended >= self.since and op.begun <= self.until


def excused(op: Op, thaws: Sequence[Thaw]) -> bool:
    return any(thaw.excuses(op) for thaw in thaws)


def lost(history: Sequence[Op], present: Iterable[int]) -> List[Op]:
    """Acknowledged writes that are not in the table at the end."""
    there = set(present)
    return [op for op in acknowledged(history) if op.id not in there]


def lost_writes(history: Sequence[Op], present: Iterable[int], thaws: Sequence[Thaw] = ()) -> List[str]:
    return [f"acknowledged and lost: {op}" for op in lost(history, present) if not excused(op, thaws)]


def phantom_writes(history: Sequence[Op], present: Iterable[int]) -> List[str]:
    """Ids in the table that nobody wrote, that failed for certain, or that are there twice."""
    ids = list(present)
    problems = []
    if len(ids) != len(set(ids)):
        problems.append(f"{len(ids) - len(set(ids))} ids are in the table more than once")
    outcome = {op.id: op for op in history}
    for id_ in sorted(set(ids)):
        if id_ not in outcome:
            problems.append(f"id {id_} is in the table and was never written")
        elif outcome[id_].outcome == FAIL:
            problems.append(f"said to have failed, yet in the table: {outcome[id_]}")
    return problems


def epoch_violations(history: Sequence[Op], thaws: Sequence[Thaw] = ()) -> List[str]:
    """Two primaries: a write acknowledged under a lower epoch although it began after one of a higher
    epoch had been acknowledged; one epoch on two servers; a write that a standby acknowledged; a write
    without an epoch."""
    problems = []
    home = {}
    ops = acknowledged(history)
    for op in ops:
        if op.in_recovery:
            problems.append(f"acknowledged by a server in recovery: {op}")
        if op.epoch is None:
            problems.append(f"acknowledged without an epoch: {op}")
        elif home.setdefault(op.epoch, op).server != op.server:
            problems.append(f"epoch {op.epoch} on two servers: {home[op.epoch]} and {op}")
    # Going through the operations by their begin, with the greatest epoch acknowledged so far in hand.
    with_epoch = [op for op in ops if op.epoch is not None and op.ended is not None]
    by_end = sorted(with_epoch, key=lambda op: op.ended)
    newest = None
    done = 0
    for op in sorted(with_epoch, key=lambda op: op.begun):
        while done < len(by_end) and by_end[done].ended < op.begun:
            if newest is None or by_end[done].epoch > newest.epoch:
                newest = by_end[done]
            done += 1
        if newest is not None and newest.epoch > op.epoch and not excused(op, thaws):
            problems.append(f"old primary still writes: {op} after {newest}")
    return problems


def acknowledged_after(history: Sequence[Op], server: Union[int, str], moment: float) -> List[str]:
    """Writes that `server` acknowledged although they began after `moment`, when its lease
    could no longer run."""
    return [
        f"acknowledged after the lease: {op} (lease over at {moment:.4f})"
        for op in acknowledged(history)
        if op.server == server and op.begun > moment
    ]


def unacknowledged(history: Sequence[Op], begun_from: float, begun_to: float) -> List[str]:
    """Writes begun in a span in which every single one should have been acknowledged."""
    return [
        f"client saw an error: {op}"
        for op in history
        if begun_from <= op.begun <= begun_to and op.outcome != OK
    ]


def outage(history: Sequence[Op], event: float) -> Optional[float]:
    """The longest time without an acknowledgement from `event` on (the last one before it opens the first
    gap), in seconds: what a client notices of the event. None when nothing was acknowledged after it."""
    ends = sorted(op.ended for op in acknowledged(history))
    after = [end for end in ends if end > event]
    if not after:
        return None
    last = max((end for end in ends if end <= event), default=event)
    return max(b - a for a, b in zip([last] + after, after))
