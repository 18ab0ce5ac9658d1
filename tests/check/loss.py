"""What may be lost: nothing under synchronous replication; under asynchronous replication what the old primary had
acknowledged last, when it was lost without a handover.

The documented window (docs/guarantees/safety.md): the lost writes of an epoch are its newest ones, without holes, and another epoch
followed. What the old primary had acknowledged longer ago than a lease was known to the others, who take over only
while they lack no more WAL than maximum_lag_on_failover.
"""

from collections import defaultdict
from dataclasses import dataclass, field

from history import OK


@dataclass
class Window:
    """The acknowledged writes that one epoch lost."""

    epoch: int
    server: str
    lost: list = field(default_factory=list)

    def __str__(self):
        first, last = self.lost[0], max(self.lost, key=lambda op: op.ended)
        ids = [op.id for op in self.lost]
        shown = " ".join(map(str, ids[:20])) + (" ..." if len(ids) > 20 else "")
        return (
            f"epoch {self.epoch} on {self.server}: {len(ids)} acknowledged from {first.ended:.3f} to {last.ended:.3f} s "
            f"({last.ended - first.ended:.3f} s): {shown}"
        )


SLACK = 1.0  # seconds between the ends of a lease and of a position's way to the others


def windows(ops, present, ttl, lag_limit, excused=lambda op: False):
    """Lost writes by epoch, oldest first; and what is wrong about them. `ttl` in seconds, `lag_limit` in bytes of WAL;
    `excused` says of a write that it was answered late by a server that had been frozen."""
    there, by_epoch = set(present), defaultdict(list)
    for op in ops:
        if op.outcome == OK:
            by_epoch[op.epoch].append(op)
    found, problems = [], []
    newest = max((epoch for epoch in by_epoch if epoch is not None), default=None)
    for epoch, some in sorted(by_epoch.items(), key=lambda item: item[0] or 0):
        lost = sorted((op for op in some if op.id not in there), key=lambda op: op.ended)
        if not lost:
            continue
        found.append(Window(epoch, lost[0].server, lost))
        if epoch is None or epoch == newest:
            problems.append(f"lost although no other epoch followed: {found[-1]}")
            continue
        # Kept although it began when a lost one had been acknowledged: a hole, not an end that was cut off.
        kept = [op for op in some if op.id in there and op.begun > lost[0].ended]
        if kept:
            problems.append(f"a hole: {lost[0]} was lost and the later {kept[0]} was not")
        end = max(op.ended for op in some if not excused(op) or op is lost[0])
        old = [op for op in lost if op.ended < end - ttl - SLACK]
        if old and old[-1].lsn - old[0].lsn > lag_limit:
            problems.append(f"{old[-1].lsn - old[0].lsn} bytes of WAL were lost that the others knew of: {found[-1]}")
    return found, problems
