"""Single tests by their names in the map: a test of ctest, `seeds-FIRST-LAST` of the simulator, or pytest's ID."""

import functools
import json
import re
import shlex
import subprocess
from typing import Any

from .layer import ROOT, Command, Counts
from .testmap import without_parameters

SEEDS = [f"seeds-{first}-{first + 9}" for first in range(1, 100, 10)]


@functools.cache
def ctests(directory: str) -> dict[str, list[str]]:
    """The tests of ctest that the gate runs, with their labels."""
    command = ["ctest", "--test-dir", directory, "--show-only=json-v1", "-LE", "^(model|exploration)-"]
    tests: list[dict[str, Any]] = json.loads(subprocess.check_output(command, cwd=ROOT))["tests"]
    labels = {test["name"]: [p["value"] for p in test.get("properties", []) if p["name"] == "LABELS"] for test in tests}
    return {name: sum(values, []) for name, values in labels.items()}


@functools.cache
def pytests(path: str) -> list[str]:
    """Without their parameters."""
    text = (ROOT / path).read_text() if (ROOT / path).is_file() else ""
    return [f"{path}::{name}" for name in re.findall(r"^def (test_\w+)", text, re.MULTILINE)]


def exists(test: str, directory: str) -> bool:
    if "::" in test:
        return without_parameters(test) in pytests(test.partition("::")[0])
    return test in SEEDS or test in ctests(directory)


def targets(test: str) -> list[str]:
    """What must be built for it."""
    if "::" in test:
        return ["pgquorum", "manual", "copy_driver", "upgrade_driver"]
    if test.startswith(("seeds-", "sim_")):
        return ["sim_driver"]
    if test.startswith("model_"):
        return ["model_lock" if test.startswith("model_lock") else "model_election"]
    return [test] if test.startswith(("test_", "fuzz_")) else []


def command(test: str, directory: str) -> Command:
    if "::" in test:
        pytest = 'PGQUORUM_TEST_DURATION=60 scripts/python -m pytest -q --junitxml="$JUNIT"'
        # Status 4 means that the test no longer has these parameters.
        again = f"{{ test $? = 4 && {pytest} {shlex.quote(without_parameters(test))}; }}"
        return Command(f"{pytest} {shlex.quote(test)} || {again}", Counts.JUNIT)
    if test in SEEDS:
        return Command(f"{directory}/tests/sim/sim --jobs 1 --seeds {test.removeprefix('seeds-')}", Counts.LAST_LINE)
    options = f"--output-on-failure --no-tests=error -R '^{test}$'"
    return Command(f"PGQUORUM_TEST_SHORT=1 ctest --test-dir {directory} {options}", Counts.STATUS)
