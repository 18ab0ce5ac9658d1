"""The checkers find what is planted and are silent about sound histories."""

import random

import pytest

import append
import ids
import loss
import register
import slot
from edn import Keyword, Set, dumps, loads
from history import FAIL, NEMESIS, OK, UNKNOWN, Op, load, registers, save


def txn(process, begun, ended, value, outcome=OK):
    asked = [[f, key, element if f == "append" else None] for f, key, element in value]
    return Op(process, "txn", asked, begun, ended, outcome, value if outcome == OK else None)


def a(key, element):
    return ["append", key, element]


def r(key, *elements):
    return ["r", key, list(elements)]


# Each history breaks exactly one thing; times overlap unless the anomaly is about time.
PLANTED = {
    "G0": [
        txn(0, 0, 9, [a("x", 1), a("y", 1)]),
        txn(1, 0, 9, [a("x", 2), a("y", 2)]),
        txn(2, 10, 11, [r("x", 1, 2), r("y", 2, 1)]),
    ],
    "G1a": [txn(0, 0, 9, [a("x", 1)], FAIL), txn(1, 0, 9, [r("x", 1)])],
    "G1b": [txn(0, 0, 9, [a("x", 1), a("x", 2)]), txn(1, 0, 9, [r("x", 1)]), txn(2, 10, 11, [r("x", 1, 2)])],
    "G1c": [txn(0, 0, 9, [a("x", 1), r("y", 1)]), txn(1, 0, 9, [a("y", 1), r("x", 1)])],
    "G-single": [
        txn(0, 0, 9, [a("x", 1), a("y", 1)]),
        txn(1, 0, 9, [r("x", 1), r("y")]),
        txn(2, 10, 11, [r("x", 1), r("y", 1)]),
    ],
    "G2-item": [
        txn(0, 0, 9, [r("x"), a("y", 1)]),
        txn(1, 0, 9, [r("y"), a("x", 1)]),
        txn(2, 10, 11, [r("x", 1), r("y", 1)]),
    ],
    "G-single-realtime": [txn(0, 0, 1, [a("x", 1)]), txn(1, 2, 3, [r("x")]), txn(2, 4, 5, [r("x", 1)])],
    "lost": [txn(0, 0, 1, [a("x", 1)]), txn(1, 2, 3, [r("x")])],
    "internal": [txn(0, 0, 1, [a("x", 1), r("x")])],
    "incompatible-order": [
        txn(0, 0, 9, [a("x", 1)]),
        txn(1, 0, 9, [a("x", 2)]),
        txn(2, 0, 9, [r("x", 1, 2)]),
        txn(3, 0, 9, [r("x", 2)]),
    ],
    "duplicate": [txn(0, 0, 9, [a("x", 1)]), txn(1, 0, 9, [r("x", 1, 1)])],
    "unwritten": [txn(0, 0, 9, [r("x", 7)])],
}

# Seen in a second way, too.
ALSO = {"G1b": ["G-single"], "duplicate": ["G-single"], "G-single-realtime": ["lost"]}


@pytest.mark.parametrize("kind", PLANTED)
def test_planted_anomaly(kind):
    found = append.check(PLANTED[kind])
    assert kind in found, dict(found)
    assert set(found) == {kind, *ALSO.get(kind, ())}, dict(found)


def sound(seed, size, skew=0.0):
    """A serial execution: each transaction takes effect at one instant between its begin and its end. Some fail, some
    are never answered. With `skew`, that share of transactions reads a moment that had passed before its begin."""
    rng = random.Random(seed)
    lists, past, ops, moment, element = {}, [], [], 0.0, 0
    for number in range(size):
        moment += rng.random()
        begun, ended = moment - rng.random() * 3, moment + rng.random() * 3
        stale = past and rng.random() < skew
        source = past[max(0, len(past) - 12)] if stale else lists
        outcome = rng.choices([OK, FAIL, UNKNOWN], [90, 5, 5])[0]
        works = outcome == OK or (outcome == UNKNOWN and rng.random() < 0.5)
        now = {key: list(value) for key, value in source.items()}
        value = []
        for _ in range(rng.randint(1, 4)):
            key = rng.randrange(3) + 3 * (number // 200)
            if rng.random() < 0.5 and not stale:
                element += 1
                value.append(a(key, element))
                now.setdefault(key, []).append(element)
            else:
                value.append(r(key, *now.get(key, [])))
        if works and not stale:
            lists = now
        past.append(lists)
        ops.append(txn(number, begun, ended if outcome != UNKNOWN else None, value, outcome))
    final = [r(key, *value) for key, value in lists.items()]
    return ops + [txn(size, moment + 10, moment + 11, final)]


@pytest.mark.parametrize("seed", range(20))
def test_sound_transactions(seed):
    assert dict(append.check(sound(seed, 500))) == {}


@pytest.mark.parametrize("seed", range(10))
def test_reads_of_the_past(seed):
    assert append.check(sound(seed, 500, skew=0.05)).problems()


def test_part_of_a_history():
    """What another part wrote is known, and only that."""
    before = [txn(0, 0, 1, [a("x", 1)])]
    assert not append.check([txn(1, 2, 3, [r("x", 1)])], elsewhere=before)
    assert "unwritten" in append.check([txn(1, 2, 3, [r("x", 1, 2)])], elsewhere=before)


# ---- registers ----


def reg(f, value, begun, ended, outcome=OK):
    return Op(0, f, ["k", value], begun, ended, outcome, ["k", value] if outcome == OK else None)


STALE = {
    "stale read": [reg("write", 1, 0, 1), reg("write", 2, 2, 3), reg("read", 1, 4, 5)],
    "lost write": [reg("write", 1, 0, 1), reg("read", None, 2, 3)],
    "back and forth": [reg("write", 1, 0, 1), reg("write", 2, 0, 9), reg("read", 2, 2, 3), reg("read", 1, 4, 5)],
    "cas on an old value": [reg("write", 1, 0, 1), reg("write", 2, 2, 3), reg("cas", [1, 3], 4, 5)],
    "two cas": [reg("write", 1, 0, 1), reg("cas", [1, 2], 2, 9), reg("cas", [1, 3], 2, 9)],
    "read what failed": [reg("write", 1, 0, 1, FAIL), reg("read", 1, 2, 3)],
}


@pytest.mark.parametrize("name", STALE)
def test_not_linearizable(name):
    problems, undecided = register.check(STALE[name])
    assert len(problems) == 1 and not undecided


def test_linearizable():
    for seed in range(5):
        rng, value, ops, moment = random.Random(seed), None, [], 0.0
        for number in range(1000):
            moment += rng.random()
            f = rng.choice(["read", "write", "cas"])
            unknown = f != "read" and rng.random() < 0.01
            asked = {"read": value, "write": number, "cas": [value, number]}[f]
            if f != "read" and not (unknown and rng.random() < 0.5):
                value = number
            begun, ended = moment - 3 * rng.random(), moment + 3 * rng.random()
            ops.append(reg(f, asked, begun, None if unknown else ended, UNKNOWN if unknown else OK))
        assert register.check(ops) == ([], []), seed
        reads = [op for op in ops[500:] if op.f == "read"]
        old = rng.choice(reads)
        old.result = ["k", next(op.value[1] for op in ops if op.f == "write")]
        assert register.check(ops)[0], seed


def test_unknown_beginning():
    ops = [reg("read", 5, 0, 1), reg("write", 6, 2, 3), reg("read", 6, 4, 5)]
    assert register.check(ops)[0]
    assert register.check(ops, initial=register.ANY) == ([], [])
    assert register.check(ops + [reg("read", 5, 6, 7)], initial=register.ANY)[0]


# ---- a counter ----


def test_ids():
    def draw(number, begun, ended):
        return Op(0, "next", None, begun, ended, OK, number)

    good = [draw(1, 0, 1), draw(3, 2, 5), draw(2, 2, 6), draw(4, 7, 8)]
    assert ids.check(good) == []
    assert "went back" in ids.check(good + [draw(0, 9, 10)])[0]
    assert "drawn twice" in ids.check(good + [draw(4, 7, 8)])[0]


# ---- what asynchronous replication may lose ----


def add(id_, begun, ended, epoch):
    return Op(id_, "add", id_, begun, ended, OK, id_, f"n{epoch}", epoch, False, lsn=id_ * 1000)


def windows(ops, present, ttl=3, lag_limit=1000):
    return loss.windows(ops, present, ttl, lag_limit)


WRITES = [add(1, 0, 1, 1), add(2, 2, 3, 1), add(3, 4, 5, 1), add(4, 6, 7, 2), add(5, 8, 9, 2)]


def test_loss_within_the_window():
    assert windows(WRITES, [1, 2, 3, 4, 5]) == ([], [])
    found, problems = windows(WRITES, [1, 4, 5])
    assert not problems and [[op.id for op in window.lost] for window in found] == [[2, 3]]
    assert "2 3" in str(found[0])


def test_loss_outside_the_window():
    assert "a hole" in windows(WRITES, [1, 3, 4, 5])[1][0]
    assert "no other epoch" in windows(WRITES, [1, 2, 3, 4])[1][0]
    many = [add(number, number, number + 0.5, 1) for number in range(1, 20)] + [add(20, 30, 31, 2)]
    assert "that the others knew of" in windows(many, [20], lag_limit=10000)[1][0]
    assert windows(many, [20], lag_limit=20000)[1] == []
    assert windows(many, [20], ttl=20, lag_limit=0)[1] == []


# ---- a logical slot ----


def test_slot():
    assert slot.check(WRITES, [1, 2, 3, 4, 5], [1, 2, 3, 2, 3, 4, 5]) == []
    assert slot.check(WRITES, [1, 3, 4, 5], [1, 2, 3, 4, 5]) == []  # 2 was lost after it had been delivered
    assert "never delivered: 3" in slot.check(WRITES, [1, 2, 3, 4, 5], [1, 2, 4, 5])[0]
    assert "out of order" in slot.check(WRITES, [1, 2, 3, 4, 5], [1, 3, 2, 4, 5])[0]


def test_slot_made_anew():
    present = [1, 2, 3, 4, 5]
    told = slot.gaps_told("replication slot jepsen was recreated at 0/FA0 (generation 9 after 4): why. Its consumer has missed what it "
                          "had not read after 0/3E8 and must start over")
    assert told == {slot.Gap(9, 1000, 4000)}
    assert slot.check(WRITES, present, [1, 4, 5], told) == []
    assert "2 changes were never delivered: 2 3" in slot.check(WRITES, present, [1, 4, 5])[0]
    assert "never delivered: 4" in slot.check(WRITES, present, [1, 5], told)[0]  # behind the new slot's begin
    assert "never delivered: 1" in slot.check(WRITES, present, [4, 5], {slot.Gap(9, 2500, 4000)})[0]  # read before
    unknown = slot.Gap(9, 1000, 0)
    assert slot.check(WRITES, present, [1, 5], {unknown}) == []
    assert "never delivered: 4" in slot.check(WRITES, present, [1, 3, 5], {unknown})[0]  # one stretch
    assert slot.check(WRITES, present, [1, 3, 5], {unknown, slot.Gap(12, 3000, 5000)}) == []
    assert "out of order" in slot.check(WRITES, present, [1, 5, 4], told)[0]


# ---- files ----


def test_edn():
    value = {Keyword("f"): Keyword("txn"), Keyword("v"): [[Keyword("r"), 1, None], 2.5, 'a "b"\n\\', True], 3: Set([1, 2])}
    text = dumps(value)
    assert text == '{:f :txn, :v [[:r 1 nil] 2.5 "a \\"b\\"\\n\\\\" true], 3 #{1 2}}'
    assert loads(text) == value
    for wrong in ("", "[1", "1 2", "]", "{1}", "[1)", "{:a #x}"):
        with pytest.raises(ValueError):
            loads(wrong)


def test_saved_history(tmp_path):
    path = tmp_path / "history.edn"
    ops = sound(1, 300)
    for number, op in enumerate(ops):
        op.server, op.epoch = "n1", number
    fault = Op(NEMESIS, "kill", "n1", 5.0, 6.0)
    save(path, ops + [fault])
    again = load(path)
    assert [op for op in again if op.process == NEMESIS][0].value == "n1"
    again = [op for op in again if op.process != NEMESIS]
    assert len(again) == len(ops)
    for old, new in zip(sorted(ops, key=lambda op: op.begun), again):
        assert (old.value, old.result, old.outcome, old.process) == (new.value, new.result, new.outcome, new.process)
        assert abs(old.begun - new.begun) < 1e-8
        if old.outcome == OK:
            assert (new.server, new.epoch) == (old.server, old.epoch)
    assert not append.check(again)


def test_form_that_knossos_and_elle_read(tmp_path):
    """As their documentation shows it: one map an event, an invocation and its end, a register's value without a key."""
    path = tmp_path / "history.edn"

    def lines(ops):
        save(path, ops)
        return path.read_text().splitlines()

    cas = Op(7, "cas", ["x", [2, 3]], 0.0, 1e-9, OK, ["x", [2, 3]])
    lost = Op(8, "write", ["x", 4], 2e-9, 3e-9, UNKNOWN)
    other = Op(9, "read", ["y", None], 4e-9, 5e-9, OK, ["y", 5])
    found = registers([cas, lost, other])
    assert lines(found["x"]) == [
        "{:index 0, :time 0, :process 7, :f :cas, :type :invoke, :value [2 3]}",
        "{:index 1, :time 1, :process 7, :f :cas, :type :ok, :value [2 3]}",
        "{:index 2, :time 2, :process 8, :f :write, :type :invoke, :value 4}",
        "{:index 3, :time 3, :process 8, :f :write, :type :info, :value 4}",
    ]
    assert lines(found["y"])[1] == "{:index 1, :time 5, :process 9, :f :read, :type :ok, :value 5}"
    mops = [[Keyword("append"), 255, 8], [Keyword("r"), 253, None]]
    assert lines([Op(1, "txn", mops, 0.0, 1e-9, OK, [mops[0], [Keyword("r"), 253, [1, 3]]])]) == [
        "{:index 0, :time 0, :process 1, :f :txn, :type :invoke, :value [[:append 255 8] [:r 253 nil]]}",
        "{:index 1, :time 1, :process 1, :f :txn, :type :ok, :value [[:append 255 8] [:r 253 [1 3]]]}",
    ]
