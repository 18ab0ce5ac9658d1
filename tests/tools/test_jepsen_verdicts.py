"""A Jepsen run that ends early must not report that its logical consumers received nothing. A control passes only for
the finding that it names, and the plan of the init profile has the overlaps that it promises."""

import json
import pathlib
import subprocess
import sys

import pytest

RUN = pathlib.Path(__file__).resolve().parents[2] / "jepsen" / "run"

# A separate interpreter, because jepsen/run changes sys.path and the harness's polling interval.
JUDGE = """
import runpy, sys, types
script = runpy.run_path(sys.argv.pop(1))
run = script["Run"](script["arguments"]())
lab = types.SimpleNamespace(multi_dsn=lambda **_: "", overrides=())
run.workloads = [run.profile.workloads["slot"](lab, True, {"set": types.SimpleNamespace(ops=[])})]
for run.finished in (set(), {"slot"}):
    run.judge(lab)
    print("verdict:", *run.verdicts["slot"])
"""


def test_missing_final_reads_are_named(tmp_path):
    output = subprocess.check_output([sys.executable, "-c", JUDGE, RUN, "--out", tmp_path], text=True)
    assert [line for line in output.splitlines() if line.startswith("verdict:")] == [
        "verdict: not checked: the run ended before the final reads",
        "verdict: only 0 operations succeeded: nothing was tested",
    ]


def evaluate(code, *arguments):
    """The JSON value of `result` after `code` has run with jepsen/run as `script`."""
    program = f"import json, runpy, sys\nscript = runpy.run_path(sys.argv.pop(1))\n{code}\nprint(json.dumps(result))"
    return json.loads(subprocess.check_output([sys.executable, "-B", "-c", program, RUN, *arguments], text=True))


def test_control_needs_its_own_finding():
    verdicts = {"set": ["only 5 operations succeeded: nothing was tested"], "database": ["n1 served another database"]}
    code = f"result = script['not_found'](['acknowledged and lost', 'another database'], {verdicts})"
    assert evaluate(code) == ["acknowledged and lost"]


@pytest.mark.parametrize(
    "last_line, status, of_database, of_witness",
    [("", 139, 1, 1), ("", 137, 0, 0), ("", 1, 0, 1), ("No space left on device", 1, 0, 0)],
)
def test_death_without_a_fault(last_line, status, of_database, of_witness):
    log = f"{last_line}\n---- the agent ended with {status}; started again in a second\n"
    code = "from jepsen.hosts.plain import deaths\n"
    code += f"result = [len(deaths({log!r}, witness)) for witness in (False, True)]"
    assert evaluate(code) == [of_database, of_witness]


ROUNDS = """
result = []
for steps in script["PROFILES"]["init"].make_rounds(script["arguments"]()):
    result.append([(step.name, sum(s.after for s in steps[:n]), step.lasts) for n, step in enumerate(steps)])
"""


@pytest.mark.parametrize("seed", ["1", "2", "3"])
def test_init_plan(seed):
    rounds = evaluate(ROUNDS, "--profile", "init", "--time", "1200", "--seed", seed)
    held_through_failover, emptyings = set(), set()
    damages = [faults for faults in rounds if any(name.startswith("wal-") for name, _, _ in faults)]
    # A second fault could take the other copy, or keep its host away for longer than boot_timeout.
    assert all(len(faults) == 1 and faults[0][2] < 30 for faults in damages)
    assert len({faults[0][0] for faults in damages}) == 3 * 4  # roles and events
    for faults in (faults for faults in rounds if faults not in damages):
        (first, _, held), (second, begin, lasts) = faults[:2]
        if second == "unfenced" and min(held - begin, lasts) > 4 * 3:  # four leases
            held_through_failover.add(first)
        for number, (name, _, _) in enumerate(faults):
            if name.startswith("emptied") or name == "reinstalled":
                emptyings.add(name)
                # Any other fault could have left the host with the only copy of a commit.
                assert all(earlier.startswith("replay-") for earlier, _, _ in faults[:number])
    assert held_through_failover >= {"replay-paused", "replay-delayed", "replay-conflict", "replay-stopped"}
    assert emptyings == {"emptied", "emptied-founder", "emptied-founder-first", "reinstalled"}


SINGLE_FAULTS = """
from types import SimpleNamespace
from jepsen.plans import single_fault
copies, steps = [], []
node = SimpleNamespace(name="n1", kept_commits=lambda: copies)
judge = single_fault.SingleFaults(SimpleNamespace(operator=SimpleNamespace(steps=steps), running=lambda: [node]))
for event in [*sys.argv[1:], "whole"]:
    judge.is_whole = lambda: event == "whole"
    judge.check()
    if event in script["FAULTS"]:
        judge.faults.append(SimpleNamespace(f=event, value="n1"))
    elif event != "whole":
        {"copy": copies, "reinit": steps}[event].append(event)
assert single_fault.COVERED <= set(sys.modules["jepsen.plans.nemesis"].EVERY_FAULT)
result = len(judge.problems)
"""


@pytest.mark.parametrize("events, problems", [
    ("power-cut reinit whole kill-agent copy", 2),
    ("power-cut power-cut reinit copy whole power-cut whole wipe reinit", 0),
    ("power-cut power-cut reinit whole power-cut reinit", 1),
])
def test_a_single_fault_must_not_need_the_operator(events, problems):
    assert evaluate(SINGLE_FAULTS, *events.split()) == problems


UNAIDED = """
from unittest.mock import MagicMock
from jepsen.life import forward
forward.POLL, result = 0, []
for complaints, limit in ((["n1 does not stream", None], 3600), (["doctor: commits_kept"], -1)):
    owner, forward.first_complaint = MagicMock(), MagicMock(side_effect=complaints)
    forward.recover_unaided(owner, "power cut", limit)
    result.append([call.args[0] for call in owner.report.call_args_list])
assert set(sys.modules["jepsen.life.table"].SINGLE_FAULTS) <= set(script["ROWS"])
"""


def test_a_single_fault_must_not_need_the_owner():
    assert evaluate(UNAIDED) == [[], ["single-fault"]]
