"""The checkers must be able to fail: hand-made good and bad histories."""

import pytest

from lab import checkers
from lab.checkers import FAIL, OK, UNKNOWN, Op, Thaw

pytestmark = pytest.mark.gate


def op(id_, begun, ended, epoch=1, server=1, outcome=OK, **more):
    return Op(id=id_, begun=begun, ended=ended, epoch=epoch, server=server, outcome=outcome, in_recovery=False, **more)


GOOD = [
    op(1, 0.0, 0.1),
    op(2, 0.1, 0.2),
    op(3, 0.2, 0.9, outcome=UNKNOWN, epoch=None, server=None),
    op(4, 0.3, 0.4, outcome=FAIL, epoch=None, server=None),
    op(5, 1.0, 1.1, epoch=2, server=2),
    op(6, 1.1, 1.2, epoch=2, server=2),
]


def test_good_history_passes():
    assert checkers.epoch_violations(GOOD) == []
    assert checkers.lost_writes(GOOD, [1, 2, 5, 6]) == []
    assert checkers.lost_writes(GOOD, [1, 2, 3, 5, 6]) == []
    assert checkers.phantom_writes(GOOD, [1, 2, 3, 5, 6]) == []


def test_lost_acknowledged_write_is_found():
    problems = checkers.lost_writes(GOOD, [1, 5, 6])
    assert len(problems) == 1 and "id 2 " in problems[0]


@pytest.mark.parametrize(
    "present, words",
    [([1, 2, 5, 6, 7], "never written"), ([1, 2, 4, 5, 6], "said to have failed"), ([1, 1, 2, 5, 6], "more than once")],
)
def test_phantoms_are_found(present, words):
    problems = checkers.phantom_writes(GOOD, present)
    assert len(problems) == 1 and words in problems[0]


def test_two_primaries_are_found():
    history = GOOD + [op(7, 1.15, 1.3, epoch=1, server=1)]
    problems = checkers.epoch_violations(history)
    assert len(problems) == 1 and "old primary" in problems[0] and "id 7 " in problems[0]


def test_overlap_in_flight_is_no_violation():
    # Begun before the new primary's first acknowledgement: the commit may have come before the end of
    # the old lease and its answer late.
    assert checkers.epoch_violations(GOOD + [op(7, 1.05, 1.3, epoch=1, server=1)]) == []


def test_every_late_write_is_found_not_only_the_first():
    history = GOOD + [op(7 + i, 1.15 + i / 100, 1.3 + i / 100, epoch=1, server=1) for i in range(5)]
    assert len(checkers.epoch_violations(history)) == 5


def test_violation_by_an_epoch_older_than_the_last_is_found():
    history = GOOD + [op(7, 2.0, 2.1, epoch=3, server=1), op(8, 2.2, 2.3, epoch=2, server=2)]
    assert len(checkers.epoch_violations(history)) == 1


def test_same_epoch_on_two_servers_is_found():
    problems = checkers.epoch_violations(GOOD + [op(7, 1.3, 1.4, epoch=2, server=3)])
    assert len(problems) == 1 and "two servers" in problems[0]


def test_write_in_recovery_is_found():
    bad = op(7, 1.3, 1.4, epoch=2, server=2)
    bad.in_recovery = True
    assert "recovery" in checkers.epoch_violations(GOOD + [bad])[0]


def test_write_without_epoch_is_found():
    assert "without an epoch" in checkers.epoch_violations(GOOD + [op(7, 1.3, 1.4, epoch=None, server=2)])[0]


def test_thaw_excuses_only_what_was_queued():
    queued = op(7, 1.15, 2.0, epoch=1, server=1)
    later = op(8, 2.001, 2.01, epoch=1, server=1)
    elsewhere = op(9, 1.15, 2.0, epoch=1, server=3)
    thaw = [Thaw(server=1, frozen=0.5, thawed=1.99)]
    assert checkers.epoch_violations(GOOD + [queued]) != []
    assert checkers.epoch_violations(GOOD + [queued], thaw) == []
    assert checkers.epoch_violations(GOOD + [later], thaw) != []
    assert checkers.epoch_violations(GOOD + [elsewhere], thaw) != []
    assert checkers.lost_writes(GOOD + [queued], [1, 2, 5, 6], thaw) == []
    assert checkers.lost_writes(GOOD + [later], [1, 2, 5, 6], thaw) != []


def test_blow_excuses_only_the_last_instant():
    last = op(7, 1.15, 1.199, epoch=2, server=2)
    blow = [checkers.Blow(server=2, moment=1.2, window=0.02)]
    assert checkers.lost_writes(GOOD + [last], [1, 2, 5, 6], blow) == []
    assert checkers.lost_writes(GOOD + [op(7, 1.1, 1.15, epoch=2, server=2)], [1, 2, 5, 6], blow) != []
    assert checkers.lost_writes(GOOD + [op(7, 1.15, 1.199, epoch=2, server=1)], [1, 2, 5, 6], blow) != []


def test_takeover_excuses_only_the_old_site_until_it_has_stopped():
    takeover = [checkers.Takeover(epoch=1, since=1.3, until=2.0)]
    meanwhile = op(7, 1.4, 1.5, epoch=1, server=1)
    assert checkers.epoch_violations(GOOD + [meanwhile], takeover) == []
    assert checkers.lost_writes(GOOD + [meanwhile], [1, 2, 5, 6], takeover) == []
    for begun, epoch in ((1.21, 1), (2.1, 1), (1.4, 2)):
        other = op(7, begun, begun + 0.05, epoch=epoch, server=epoch)
        assert checkers.lost_writes(GOOD + [other], [1, 2, 5, 6], takeover) != []


def test_write_after_the_lease_is_found():
    assert checkers.acknowledged_after(GOOD, 2, 1.05) != []
    assert checkers.acknowledged_after(GOOD, 2, 1.2) == []
    assert checkers.acknowledged_after(GOOD, 1, 1.05) == []


def test_client_errors_are_found():
    assert len(checkers.unacknowledged(GOOD, 0.0, 2.0)) == 2
    assert checkers.unacknowledged(GOOD, 0.0, 0.15) == []


def test_outage():
    assert checkers.outage(GOOD, 0.15) == pytest.approx(0.9)  # id 2 to id 5
    assert checkers.outage(GOOD, 0.25) == pytest.approx(0.9)
    assert checkers.outage(GOOD, 1.05) == pytest.approx(0.9)  # the gap that the event falls into counts whole
    assert checkers.outage(GOOD, 1.3) is None


@pytest.mark.parametrize(
    "sent, sqlstate, notices, outcome",
    [
        (False, None, (), FAIL),
        (True, "00000", (), OK),
        (True, "00000", ("WARNING:  canceling wait for synchronous replication due to user request",), UNKNOWN),
        (True, "25006", (), FAIL),
        (True, "57P03", (), FAIL),
        (True, "57P01", (), UNKNOWN),
        (True, None, (), UNKNOWN),
        (True, "40003", (), UNKNOWN),
        (True, "08006", (), UNKNOWN),
    ],
)
def test_outcomes(sent, sqlstate, notices, outcome):
    assert checkers.classify(sent, sqlstate, notices) == outcome
