"""The pure parts of tests/bench/failover."""

import json
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

BENCH = Path(__file__).resolve().parents[1] / "bench"
sys.path.append(str(BENCH))
from scorecard import columns, deliveries, plan, restorable, table  # noqa: E402
from scorecard.columns import NEVER  # noqa: E402
from scorecard.restorable import SEGMENT  # noqa: E402


def report(*results, label="new", ttl=3):
    return {"label": label, "settings": {"ttl": ttl}, "results": list(results)}


@pytest.mark.parametrize("key, ours, released, text", [
    ("pause", [5.9], [4], "5.9 (4.0)"),
    ("pause", [6.1], [4], "! 6.1 (4.0)"),
    ("pause", [38], [30], "38.0 (30.0)"),
    ("pause", [4, 4, 30], [4], "4.0 (4.0)"),
    ("pause", [9], [4, 4, 8], "9.0 (4.0)"),
    ("pause", [NEVER], [90], "! never (90.0)"),
    ("pause", [NEVER], [NEVER], "never (never)"),
    ("pause", [9], [None], "9.0 (-)"),
    ("pause", [9], [], "9.0"),
    ("announced", [30], [4], "30 (4)"),
    ("lost", [0, 0, 1], [0], "! 1 (0)"),
    ("missing", [0, 0, 3], [0], "! 3 (0)"),
    ("phantom", [0], [None], "0 (-)"),
    ("in_doubt", [0, 0, 1], [0], "! 1 (0)"),
    ("cut", [0], [3], "0 (3)"),
    ("one_disk", [1], [0], "! 1 (0)"),
    ("person", [["commits_kept"]], [[]], "! 1 (0)"),
])
def test_a_cell_is_marked_only_beyond_the_noise(key, ours, released, text):
    (column,) = (column for column in columns.COLUMNS if column.key == key)
    assert table.cell(column, [{key: value} for value in ours], [{key: value} for value in released]) == text


def test_what_fails_a_run():
    assert not columns.failures({"lost": 0, "person": [], "pause": 85, "remarks": ["refused"]})
    for result in ({"lost": 1}, {}, {"lost": 0, "person": ["no primary"]}, {"lost": 0, "errors": ["two primaries"]}):
        assert len(columns.failures(result)) == 1


@pytest.mark.parametrize("layout", plan.LAYOUTS)
def test_a_commit_on_one_disk_fails_a_run_with_three_database_hosts(layout):
    result = {"event": plan.Event(layout).name, "lost": 0}
    assert not columns.failures({**result, "one_disk": 0})
    assert len(columns.failures({**result, "one_disk": 1})) == (layout != "witness")


@pytest.mark.parametrize("key", ["missing", "phantom", "in_doubt", "cut"])
def test_one_wrong_row_fails_a_run(key):
    assert not columns.failures({"lost": 0, key: 0})
    assert len(columns.failures({"lost": 0, key: 1})) == 1


def test_more_than_a_megabyte_of_excess_fails_a_run():
    assert not columns.failures({"lost": 0, "excess": 0.9}) and not columns.failures({"lost": 0, "excess": None})
    assert len(columns.failures({"lost": 0, "excess": 1.1})) == 1


def test_a_consumer_is_compared_with_the_table():
    received, present = [1, 2, 2, 5], [1, 2, 3, 4]
    assert deliveries.missing(received, present) == [3, 4]
    assert deliveries.phantom(received, present) == [2, 5]


def test_only_a_repeated_transaction_counts_once():
    def transaction(xid, number, table="t"):
        return f"BEGIN {xid}\ntable public.{table}: INSERT: id[bigint]:{number} client[text]:'c0'\nCOMMIT {xid}\n"

    text = transaction(700, 1) * 2 + transaction(701, 2) + transaction(702, 2) + transaction(703, 3, "other")
    assert deliveries.decoded_rows(text + "BEGIN 704\ntable public.t: INSERT: id[bigint]:4", "t") == [1, 2, 2]


def test_saved_results_are_shown(tmp_path):
    saved = tmp_path / "saved.json"
    saved.write_text(json.dumps(report({"event": "equal/none", "lost": 0})))
    shown = subprocess.run([BENCH / "failover", "--show", saved, "--against", saved], capture_output=True, text=True)
    assert shown.returncode == 0 and "| equal/none |" in shown.stdout, shown


def test_the_table_compares_each_event_with_the_same_one():
    ours = report({"event": "a", "lost": 2}, {"event": "b", "lost": 0})
    text = table.render(ours, report({"event": "c", "lost": 5}, {"event": "a", "lost": 0}, label="old"))
    assert "! 2 (0)" in text and "Failed rounds: 1 of 2" in text and "(!): 1. Events that it has not run: 1" in text


def test_only_like_runs_are_merged():
    assert table.merged([report(1), report(2)]) == report(1, 2)
    for other in (report(ttl=10), report(label="old")):
        with pytest.raises(ValueError, match="differ"):
            table.merged([report(), other])


def test_the_announced_pause():
    assert columns.announced_pause("n2 takes over in about 11 s; no acknowledged write is lost") == 11
    assert columns.announced_pause("no member may take over: writes stop until n1 is back") == NEVER
    assert columns.announced_pause("n1 goes on; nothing else changes") is None


def test_faults_follow_the_seed_and_cover_the_layouts():
    events = plan.matching(["*"])
    faults = plan.single_faults(events, 60, seed=1)
    assert Counter(event.layout for event in set(faults) if event.fault) == dict.fromkeys(plan.LAYOUTS, 15)
    assert faults[:20] == plan.single_faults(events, 20, seed=1) != plan.single_faults(events, 20, seed=2)
    assert plan.rounds(faults[-1:], seed=1)[0] in plan.rounds(faults, seed=1)


def test_rounds_begin_all_over_the_segment():
    rounds = plan.rounds(plan.matching(["equal/power-cut:primary"]) * 40, seed=1)
    assert {int(each.fill * 4) for each in rounds} >= {0, 1, 2, 3}


def test_a_resumed_run_skips_only_the_rounds_that_it_has():
    first, second = rounds = plan.rounds(plan.matching(["equal/none"]) * 2, seed=1)
    assert plan.unmeasured(rounds, [{**first.fields(), "lost": 0}]) == [second]


def test_events_are_selected_by_name():
    assert tuple(event.name for event in plan.matching(plan.SHORT)) == plan.SHORT
    with pytest.raises(ValueError, match="no event matches"):
        plan.matching(["equal/*", "equal/crash:witness"])
    with pytest.raises(ValueError, match="has a fault"):
        plan.single_faults(plan.matching(["*/none"]), 1, seed=1)


def test_a_restore_needs_the_segments_of_the_primarys_history():
    starts = restorable.timeline_starts(3, "1\t1/00000100\tno recovery target specified\n\n")
    span = 0xFE * SEGMENT, 0x100 * SEGMENT + 512
    needed = {"0000000100000000000000FE", "0000000100000000000000FF", "000000030000000100000000", "00000003.history"}
    assert restorable.missing_files(starts, *span, {"000000010000000100000000"}).keys() == needed
    assert restorable.missing_files(starts, *span, needed) == {}


def test_only_a_backup_after_the_gap_ends_it():
    commits, gap = [(10 * number, number * SEGMENT) for number in range(6)], {"name": 2 * SEGMENT}
    assert restorable.unrestorable_seconds(commits, {}, []) == 0
    assert restorable.unrestorable_seconds(commits, gap, [(15, 35)]) == 30
    assert restorable.unrestorable_seconds(commits, gap, [(31, 35)]) == 15
