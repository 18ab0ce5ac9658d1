"""The layers that have passed, each under a hash of all that could change its result."""

import dataclasses
import functools
import hashlib
import json
import os
import re
import subprocess
from pathlib import Path

from .layer import ROOT, Layer, git
from .results import Result
from .tools import TOOLS, Tools, cache, recipe

# The variables that change what a test does. Those that name a tool's place count only for the layers that need it.
SETTINGS = r"(?!PGQUORUM_TEST_(PATIENCE|KEEP|CACHE|VERSIONS|MINIO|NODE_MODULES|DRIVERS|WAL_E|HAPROXY13)$)"
SETTINGS += r"(PGQUORUM|SIM|LINT)_.*|.*_SEEDS?|HISTORY|POWER_CUTS|.*SAN_OPTIONS"


def digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()


@functools.cache
def packages(*patterns: str) -> str:
    command = ["dpkg-query", "-W", "-f", "${Package} ${Version} ${db:Status-Status}\n", *patterns]
    lines = subprocess.run(command, capture_output=True, text=True).stdout.splitlines()
    return digest([line for line in lines if line.endswith(" installed")])


def key(layer: Layer, tools: Tools) -> str:
    files = {
        path: [hashlib.sha256((ROOT / path).read_bytes()).hexdigest(), os.access(ROOT / path, os.X_OK)]
        for path in layer.input_files()
    }
    if layer.inputs == "HEAD":
        files = {"HEAD": [git("rev-parse", "HEAD^{tree}") or os.urandom(16).hex()]}
    settings = {name: value for name, value in os.environ.items() if re.fullmatch(SETTINGS, name)}
    places = {name: tools.places.get(name) for name in layer.needs.split()}
    recipes = [recipe(name) for name in layer.needs.split() if name in TOOLS]
    system = [packages("base-files", "gcc-[0-9]*", "postgresql-[0-9]*", "libraft-dev"), os.geteuid() == 0]
    return digest([layer.name, layer.command.text, files, settings, places, recipes, system])


def equipment() -> str:
    """Changes when something is installed or fetched that a skipped test may have lacked."""
    programs = [sorted(os.listdir(path)) for path in os.get_exec_path() if os.access(path, os.R_OK)]
    return digest([packages(), programs, git("rev-parse", "--is-shallow-repository")])


def record_of(layer_key: str) -> Path:
    return cache() / "passed" / f"{layer_key}.json"


def recall(layer_key: str) -> Result | None:
    try:
        record = json.loads(record_of(layer_key).read_text())
        result = Result(**record["result"])
    except (OSError, ValueError, TypeError, KeyError):
        return None
    return None if result.skipped and record["equipment"] != equipment() else result


def remember(layer_key: str, result: Result) -> None:
    """A failure also cancels an earlier pass with the same inputs."""
    path = record_of(layer_key)
    path.parent.mkdir(exist_ok=True)
    if result.failed or not result.passed:
        path.unlink(missing_ok=True)
    else:
        path.write_text(json.dumps({"result": dataclasses.asdict(result), "equipment": equipment()}))
