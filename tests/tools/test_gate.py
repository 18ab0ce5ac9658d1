"""A renamed or deleted test cannot drop out of the gate unnoticed."""

import runpy
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def test_every_listed_test_is_selected():
    command = [sys.executable, "-m", "pytest", "-q", "--collect-only", "-m", "gate", "tests/cluster"]
    lines = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()
    selected = {*lines, *(line.partition("[")[0] for line in lines)}
    listed = runpy.run_path(str(ROOT / "tests/cluster/gate.py"))["read_list"]()
    files = {path.name for path in ROOT.glob("tests/cluster/test_*.py")}
    assert listed.keys() - files == set()
    assert {f"tests/cluster/{file}::{name}" for file in listed for name in listed[file]} - selected == set()
    assert {f"tests/cluster/{file}" for file in files - listed.keys()} <= {line.partition("::")[0] for line in lines}
