"""A Jepsen run that ends early must not report that its logical consumers received nothing."""

import pathlib
import subprocess
import sys

RUN = pathlib.Path(__file__).resolve().parents[2] / "jepsen" / "run"

# A separate interpreter, because jepsen/run changes sys.path and the harness's polling interval.
JUDGE = """
import runpy, sys, types
script = runpy.run_path(sys.argv.pop(1))
run = script["Run"](script["arguments"]())
lab = types.SimpleNamespace(multi_dsn=lambda **_: "")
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
