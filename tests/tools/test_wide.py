"""The pure parts of tests/bench/wide, and that its tables cover the program."""

import subprocess
import sys
from pathlib import Path

import pytest

BENCH = Path(__file__).resolve().parents[1] / "bench"
sys.path.append(str(BENCH))
from survey import names, report  # noqa: E402
from survey.clock import Cost  # noqa: E402


@pytest.mark.parametrize("usage, expected", [
    ("list [OPTIONS] [CLUSTER_NAMES]...", ["list"]),
    ("restore psql [OPTIONS] [-- PSQL_OPTIONS...]", ["restore psql"]),
    ("flush [OPTIONS] [MEMBER_NAMES]... {restart|switchover}", ["flush restart", "flush switchover"]),
    ("rotate [OPTIONS] [raft|api]...", ["rotate", "rotate raft", "rotate api"]),
])
def test_subcommands_count_by_themselves(usage, expected):
    assert names.names_in_usage(usage) == expected


def test_each_name_is_either_timed_or_excused():
    present = ["list", "run", "GET /new", "vip"]
    assert names.problems(present, timed={"list", "gone", "vip"}, excused={"run", "vip"}) == [
        "`GET /new` is neither timed nor excused", "`gone` is no command or route", "`vip` is both timed and excused"]


def test_the_tables_cover_the_program():
    listed = subprocess.run([BENCH / "wide", "--list"], capture_output=True, text=True, check=False)
    assert listed.returncode == 0, listed.stderr
    assert "backup verify" in listed.stdout and "GET /cluster" in listed.stdout


def test_the_worst_that_an_owner_notices_comes_first():
    seconds = {"twice": (20, 10), "unnoticed": (0.03, 0.001), "tenfold": (2, 0.2), "faster": (1, 2)}
    results = [report.Result(label, Cost(ours, 0), Cost(by_hand, 0)) for label, (ours, by_hand) in seconds.items()]
    labels = [line.split()[0] for line in report.table(results).splitlines()[1:]]
    assert labels == ["tenfold", "twice", "--", "unnoticed", "faster"]
