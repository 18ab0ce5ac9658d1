"""scripts/test --record: runs layers with the programs of build-record/, and merges what they call into the map.

Each test gets a directory, in which tests/map/calls.c keeps one file for each program. A test that passes adds the
file `test`, with its seconds and its name. tests/lab/calls.py does that for pytest, and main() for the others.
"""

import dataclasses
import functools
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import single
from .layer import ROOT, Command, Counts, Layer
from .sources import definitions
from .testmap import TestMap

BUILD = "build-record"
SLOT_BYTES, HEAD_BYTES = 16, 1024  # as in calls.c
COMPILED = ("unit", "explorations", "simulation")
merging = threading.Lock()


def directory_of(layer: Layer) -> Path:
    return layer.log.with_suffix(".calls")


def can(layer: Layer) -> bool:
    return layer.name in (*COMPILED, "scenarios", "standalone") or layer.name.startswith("cluster-")


def recording(layer: Layer) -> Layer:
    """The layer as --record runs it."""
    if not can(layer):
        return layer
    variables = f'PGQUORUM_TEST_CALLS="$PWD/{directory_of(layer).relative_to(ROOT)}"'
    if layer.name in COMPILED:
        text = f"{variables} PYTHONPATH=scripts scripts/python -u -m runner.record {layer.name}"
        return dataclasses.replace(layer, needs="record", command=Command(text, Counts.LAST_LINE))
    text = f'{variables} PGQUORUM_BINARY="$PWD/{BUILD}/src/pgquorum" {layer.command.text}'
    if layer.name.startswith("cluster-"):  # the whole folder, since a merge replaces a test with all its parameters
        text += " -m 'not gate'"
    command = dataclasses.replace(layer.command, text=text)
    return dataclasses.replace(layer, needs=f"{layer.needs} record", command=command)


def programs() -> dict[str, Path]:
    """By the names that calls.c gives their files."""
    found = {}
    for path in (*ROOT.glob(f"{BUILD}/src/*"), *ROOT.glob(f"{BUILD}/tests/*/*")):
        if path.is_file() and os.access(path, os.X_OK):
            with open(path, "rb") as file:
                number = functools.reduce(lambda sum, byte: (sum * 131 + byte) % 2**64, file.read(HEAD_BYTES), 0)
            found[str(number)] = path
    return found


def slots(program: Path) -> list[tuple[int, tuple[str, str]]]:
    """Where the program notes each function of the product."""
    found, source = [], ""
    for line in subprocess.check_output(["nm", "-ap", "--defined-only", program], text=True).splitlines():
        address, kind, name = [*line.split(), ""][:3]
        if kind == "a":  # the static functions of this file follow
            source = name
        for path, function in definitions().get(name, {}).items():
            in_source = path.endswith((f"/{source}", ".h"))
            if (kind == "t" and function.static and in_source) or (kind == "T" and not function.static):
                found.append((int(address, 16) // SLOT_BYTES, (path, name)))
    return found


def merge(directory: Path) -> int:
    """Returns how many tests the directory held, and removes it."""
    known, slots_of, recorded = programs(), functools.cache(slots), {}
    for note in directory.glob("*/test"):
        seconds, test = note.read_text().split(" ", 1)
        called = set()
        for file in note.parent.iterdir():
            if file.name in known and (flags := file.read_bytes()):
                called |= {function for slot, function in slots_of(known[file.name]) if flags[slot]}
        recorded[test] = (float(seconds), called)
    if recorded:
        with merging:
            testmap = TestMap.read()
            testmap.forget({test for test in testmap.seconds if not single.exists(test, BUILD)})
            testmap.merge(recorded)
            testmap.write()
    shutil.rmtree(directory, ignore_errors=True)
    return len(recorded)


def run_one(test: str) -> bool:
    directory, started = tempfile.mkdtemp(dir=os.environ["PGQUORUM_TEST_CALLS"]), time.monotonic()
    os.chmod(directory, 0o777)
    done = subprocess.run(single.command(test, BUILD).text, shell=True, env=os.environ | {"PGQUORUM_CALLS": directory},
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
    if done.returncode == 0:
        Path(directory, "test").write_text(f"{time.monotonic() - started} {test}")
    print(f"{done.stdout}FAILED {test}\n" if done.returncode else f"ok {test}\n", end="")
    return done.returncode == 0


def main(layer: str) -> int:
    os.makedirs(os.environ["PGQUORUM_TEST_CALLS"], exist_ok=True)
    tests = [test for test, labels in single.ctests(BUILD).items() if bool(labels) == (layer == "explorations")]
    with ThreadPoolExecutor(int(os.environ["CORES"])) as pool:
        passed = list(pool.map(run_one, single.SEEDS if layer == "simulation" else tests))
    print(f"{passed.count(True)} passed, {passed.count(False)} failed")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
