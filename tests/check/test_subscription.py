"""The subscriber's checker finds planted anomalies and excuses only rows skipped after an undone commit."""

import pytest

from history import OK, Op
from subscription import Applied, check

WRITES = [Op(0, "add", id_, id_, id_ + 0.5, OK, lsn=lsn) for id_, lsn in {1: 100, 2: 300, 3: 200, 4: 400}.items()]
POSITIONS = {op.id: op.lsn + 10 for op in WRITES}


@pytest.mark.parametrize(
    "present, applied, expected",
    [
        ([1, 3, 4], [1, 3, 4], None),
        ([1, 3, 4], [1, 2, 4], None),
        ([1, 3, 4], [1, 4], "never delivered: 3"),
        ([1, 3, 4], [1, 2], "never delivered: 4"),
        ([1, 3, 4], [2, 4], "never delivered: 1"),
        ([1, 2, 3, 4], [1, 2, 4], "never delivered: 3"),
        ([1, 3, 4], [1, 3, 3, 4], "applied 2 times"),
        ([1, 3, 4], [1, 3, 4, 9], "never committed"),
        ([1, 3, 4], [1, 4, 3], "out of order"),
    ],
)
def test_subscription(present, applied, expected):
    problems = check(WRITES, present, [Applied(id_, POSITIONS.get(id_, 0)) for id_ in applied])
    assert [expected in problem for problem in problems] == ([True] if expected else [])
