"""Each checker of the life profile finds what it is for, and excuses nothing else."""

import pytest
from life import Deadlines, Lineage, Loss, SecondCopy, Symptom, Target, printed_commands


def written(count):
    lineage = Lineage()
    for number in range(1, count + 1):
        lineage.write(number, number, range(1, number), 13)
    return lineage


def upto(last):
    return Target.exactly(frozenset(range(1, last + 1)))


def test_unknown_writes_may_come_and_go():
    lineage = written(2)
    lineage.write(4, 4, [1, 2, 3], 13)
    lineage.write(5, 5, [1, 2, 4], 13)
    assert (lineage.problems, lineage.rows) == ([], {1, 2, 4, 5})


def test_a_loss_is_found():
    lineage = written(3)
    lineage.write(4, 4, [1, 2], 13)
    assert lineage.problems == ["before write 4: 1 acknowledged rows are lost, from 3 to 3"]


def test_a_restore_and_its_undo_are_excused():
    lineage = written(3)
    lineage.permit("restore switch", upto(1))
    lineage.write(4, 4, [1, 2, 3], 13)
    lineage.write(5, 5, [1], 13)
    lineage.permit("restore undo", Target.exactly(lineage.replaced["restore switch"]))
    lineage.write(6, 6, [1, 2, 3, 4], 13)
    assert lineage.problems == []


@pytest.mark.parametrize("seen", [[1], [1, 2, 3]])
def test_a_restore_must_hit_its_target(seen):
    lineage = written(4)
    lineage.permit("restore switch", upto(2))
    lineage.write(5, 5, seen, 13)
    assert "not the target of `restore switch`" in lineage.problems[0]


def test_discarded_rows_must_not_come_back():
    lineage = written(3)
    lineage.permit("restore switch", upto(1))
    lineage.write(4, 4, [1], 13)
    lineage.write(5, 5, [1, 2, 3, 4], 13)
    assert lineage.problems == ["before write 5: 2 acknowledged rows have come back, from 2 to 3"]


def test_a_permit_excuses_one_loss():
    lineage = written(3)
    lineage.permit("restore switch", upto(1))
    lineage.write(4, 4, [1], 13)
    lineage.write(5, 5, [1], 13)
    assert len(lineage.problems) == 1


def test_a_refused_command_excuses_no_later_loss():
    lineage = written(3)
    lineage.permit("restore switch", upto(1))
    lineage.end_permits(3.5)
    lineage.write(4, 4, [1, 2, 3], 13)
    assert lineage.problems == []
    lineage.write(5, 5, [1], 13)
    assert len(lineage.problems) == 1


def test_success_without_an_effect_is_found():
    lineage = written(3)
    lineage.permit("upgrade rollback", upto(1)).promised = True
    lineage.end_permits(3.5)
    lineage.write(4, 4, [1, 2, 3], 13)
    assert lineage.problems == ["`upgrade rollback` reported success, but write 4 did not see its target"]


def test_a_copy_is_compared_with_its_target():
    lineage = written(4)
    newest = Target(frozenset({1, 2}))
    assert lineage.compare([1, 2, 3], newest) == []
    assert lineage.compare([1], newest) == ["1 acknowledged rows are lost, from 2 to 2"]
    assert lineage.compare([1, 2, 3], upto(2)) == ["1 acknowledged rows have come back, from 3 to 3"]


def test_three_hosts_acknowledge_no_commit_alone():
    judge = SecondCopy()
    judge.write(1, 1, alone=True)
    judge.healthy(2, hosts=2)
    judge.write(2, 3, alone=True)
    judge.healthy(5, hosts=3)
    judge.write(3, 4, alone=True)  # was under way
    judge.write(4, 6, alone=False)
    judge.write(5, 7, alone=True)
    judge.suspend()
    judge.write(6, 8, alone=True)
    assert (judge.judged, judge.alone) == (2, [5])


LOSS = Loss("n1", "n1", frozenset(), frozenset({"n2", "n3"}), frozenset({"n1", "n2", "n3"}))


@pytest.mark.parametrize("commits, broken", [
    ([(3, 4, "n2")], False),
    ([], True),
    ([(3, 61, "n2")], True),  # too late
    ([(0.1, 0.2, "n1")], True),  # by the lost host, before it was fenced
    ([(-0.1, 0.1, "n2")], True),  # was under way
])
def test_a_primary_must_follow_a_loss(commits, broken):
    assert bool(LOSS.problems(commits, 60)) == broken


@pytest.mark.parametrize("change, excused", [
    ({"down": {"n3"}}, True),
    ({"synchronous": set()}, True),
    ({"paused": True}, True),
    ({"voters": {"n1"}}, True),
    ({"voters": {"n1", "n2"}}, True),
    ({"excluded": {"n2", "n3"}}, True),
    ({"excluded": {"n2"}}, False),
    ({"synchronous": {"n3"}}, False),
    ({"host": "n2"}, False),
    ({"host": "n2", "voters": {"n1"}}, False),
    ({"host": "n2", "excluded": {"n2", "n3"}}, False),
])
def test_only_the_documented_exceptions_excuse_a_missing_primary(change, excused):
    assert bool(LOSS._replace(**change).problems([], 60)) != excused


OFF = Symptom("n2 is off", "unreachable", "n2")


def finding(code, level="wrong", member="n2"):
    return {"Code": code, "Level": level, "Member": member, "Finding": ""}


@pytest.mark.parametrize("findings, late", [
    ([finding("member_unreachable")], False),
    ([], True),
    ([finding("member_unreachable", member="n3")], True),
    ([finding("member_unreachable", level="note")], True),
    ([finding("disk_full")], True),
])
def test_doctor_has_a_minute(findings, late):
    deadlines = Deadlines(60)
    deadlines.see(0, [OFF])
    deadlines.hear(59, [])
    deadlines.see(61, [OFF])
    assert deadlines.problems == []
    deadlines.hear(60, findings)
    assert (bool(deadlines.problems), deadlines.unreported()) == (late, [])


def test_a_symptom_that_returns_has_a_new_minute():
    deadlines = Deadlines(60)
    for moment, symptoms in ((0, [OFF]), (30, []), (50, [OFF])):
        deadlines.see(moment, symptoms)
    deadlines.hear(70, [])
    assert (deadlines.problems, deadlines.unreported()) == ([], [OFF])


@pytest.mark.parametrize("advice, commands", [
    ("pgquorum restore finish, or pgquorum restore undo", ["restore finish", "restore undo"]),
    ("run `pgquorum backup now --full`, which shows the cause", ["backup now --full"]),
    ("run pgquorum rotate on a member, and see what it names", ["rotate"]),
    ("if its data is lost: pgquorum reinit n2. Then wait", ["reinit n2"]),
    ("run `pgquorum rotate`, and `pgquorum reinit` only if that calls the primary clean", ["rotate"]),
    ("start pgquorum or the host", []),
    ("pgquorum backup setup --repository DIRECTORY", []),
])
def test_commands_are_read_as_printed(advice, commands):
    found = printed_commands(advice, {"restore", "backup", "rotate", "reinit"})
    assert [" ".join(words) for words in found] == commands
