"""What a consumer of a logical slot must have got: every change that is there in the end, at least once, and those of
later transactions later. What the cluster has said to be lost, because the slot had to be made anew, may be missing: one
stretch of changes for each new generation, and only where it said so."""

import bisect
import itertools
import re
from dataclasses import dataclass

import ids
from history import OK, Op

SAID = re.compile(r"recreated at (\S+) \(generation (\d+) after (\d+)\): .* had not read after (\S+) and must")


@dataclass(frozen=True, order=True)
class Gap:
    """What the slot of this generation has not, in bytes of WAL: changes committed behind `begin` and before `end`.
    An end of 0 was not known when it was said."""

    generation: int
    begin: int
    end: int


def lsn(text):
    high, low = text.split("/")
    return (int(high, 16) << 32) + int(low, 16)


def gaps_told(log):
    """What a node's log says of one slot."""
    return {Gap(int(generation), lsn(begin), lsn(end)) for end, generation, _, begin in SAID.findall(log)}


class Earliest:
    """Of operations that began after an instant: the smallest value of something."""

    def __init__(self, ops, value):
        ops = sorted(ops, key=lambda op: op.begun)
        self.begun = [op.begun for op in ops]
        self.least = [*itertools.accumulate(map(value, reversed(ops)), min, initial=float("inf"))][::-1]

    def after(self, instant):
        return self.least[bisect.bisect_right(self.begun, instant)]


def unexplained(writes, present, delivered, gaps):
    """Acknowledged writes that are there and were not delivered, though no gap excuses them."""
    there = [op for op in writes if op.outcome == OK and op.id in present]
    delivered_by = Earliest([op for op in there if op.id in delivered], lambda op: op.ended)
    lsn_of_later = Earliest(there, lambda op: op.lsn)
    missed = sorted((op for op in there if op.id not in delivered), key=lambda op: op.begun)
    for gap in sorted(gaps):
        stretch = []
        for op in missed:
            # op.lsn is that of the insert. What was asked for after the answer stands behind the commit.
            inside = lsn_of_later.after(op.ended) > gap.begin and (gap.end == 0 or op.lsn < gap.end)
            if inside and (not stretch or delivered_by.after(stretch[0].ended) >= op.begun):
                stretch.append(op)
        excused = {op.id for op in stretch}
        missed = [op for op in missed if op.id not in excused]
    return missed


def check(writes, present, delivered, gaps=()):
    """`writes` are operations of the set workload, `present` the ids that are there in the end, `delivered` what the
    consumer got, in order, again when it came again."""
    first = {}
    for number, id_ in enumerate(delivered):
        first.setdefault(id_, number)
    present = set(present)
    missed = present - set(first)
    if gaps:  # of a write that nobody knows the end of, nobody knows the place
        missed = {op.id for op in unexplained(writes, present, set(first), gaps)}
    problems = []
    if missed:
        problems.append(f"{len(missed)} changes were never delivered: {' '.join(map(str, sorted(missed)[:50]))}")
    # The order of delivery is a counter from which each write has drawn its place.
    drawn = [
        Op(op.process, op.f, op.value, op.begun, op.ended, OK, first[op.id])
        for op in writes
        if op.outcome == OK and op.id in first and op.id in present
    ]
    return problems + [f"delivered out of order: {problem}" for problem in ids.check(drawn)]
