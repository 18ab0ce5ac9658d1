"""GitHub's workflows leave all work to the project's scripts, which run anywhere. The layer `lint-deep` lints them."""

import importlib
import os
import re
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]


def test_each_command_is_one_script_of_the_project():
    workflows = [yaml.safe_load(path.read_text()) for path in ROOT.glob(".github/workflows/*")]
    jobs = [job for workflow in workflows for job in workflow["jobs"].values()]
    commands = [step["run"] for job in jobs for step in job.get("steps", []) if "run" in step]
    assert commands
    for command in commands:
        assert re.fullmatch(r"scripts/[^\n;&|]+", command) and os.access(ROOT / command.split()[0], os.X_OK), command
        assert "${{" not in command, "pass it in a variable: the shell would run what the expression contains"


def jobs_of(name):
    return yaml.safe_load((ROOT / f".github/workflows/{name}.yml").read_text())["jobs"]


def test_a_release_needs_the_verdict_and_the_nightly_shards(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "scripts")
    table = importlib.import_module("runner.table")
    shards = {layer.name for layer in table.LAYERS if layer.level is table.SEARCH}
    nightly = jobs_of("nightly")
    assert nightly["verdict"]["with"]["layer"] == "--full"
    searched = set(nightly["search"]["strategy"]["matrix"]["layer"])
    assert {name for name in shards if name.startswith("cluster-")} <= searched <= shards
    # The verdict lets a test skip itself. A layer that is named does not.
    of_verdict = {layer.name for layer in table.LAYERS if layer.level is not table.SEARCH and layer.command.tests}
    assert set(nightly["skips"]["strategy"]["matrix"]["layer"]) == of_verdict
    release = jobs_of("release")
    assert "./.github/workflows/nightly.yml" in [release[name]["uses"] for name in release["packages"]["needs"]]
