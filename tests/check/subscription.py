"""What a logical subscriber must have applied: what slot.py asks of any consumer, and no row twice.

A subscriber keeps its own position. If it applied a commit that a failover undid, that position is ahead of the new
primary's WAL, and PostgreSQL skips the commits before it (docs/reference/slots.md, clause 5). Only those rows are
excused.
"""

from collections import Counter
from typing import NamedTuple

import slot
from history import FAIL, OK


class Applied(NamedTuple):
    id: int
    position: int  # of the subscriber in the publisher's WAL, after it applied this row


def skipped(writes, present, applied):
    """IDs that are missing because the subscriber was ahead of a new primary."""
    by_id = {op.id: op for op in writes}
    undone = [(by_id[row.id], row.position) for row in applied if row.id not in present and row.id in by_id]
    missing = [by_id[id_] for id_ in set(present) - {row.id for row in applied} if id_ in by_id]
    return {
        op.id
        for op in missing
        for cause, position in undone
        # The position of a write that was not acknowledged is unknown.
        if op.ended > cause.begun and (op.outcome != OK or op.lsn < position)
    }


def check(writes, present, applied, gaps=()):
    """`applied` is in the order of arrival; the other arguments are those of slot.check()."""
    ids = [row.id for row in applied]
    possible = {op.id for op in writes if op.outcome != FAIL}
    problems = [f"row {id_} was applied {count} times" for id_, count in Counter(ids).items() if count > 1]
    problems += [f"row {id_} was applied but never committed" for id_ in ids if id_ not in possible]
    return problems + slot.check(writes, set(present) - skipped(writes, present, applied), ids, gaps)
