"""Installs, builds and tests. Without arguments it runs the CI gate. docs/internals/testing.md describes the layers.

--changed lints what has changed since BASE (default main), and runs three minutes of the tests that exercise it.
--full gives the verdict on a commit. The layers of the search are shards: name those that you want to run.
--commit runs in a tree of its own under build-commits/, so that you can go on working.
PYTEST_ARGS is passed on to pytest.
The last line is "N passed, N failed", with ", N skipped" if there are any. A layer that finds no test fails.
"""

import argparse
import os
import platform
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NoReturn

from . import changed, process, progress, record, single, tree
from .layer import RELEASES, RESULTS, ROOT, Command, Counts, Lane, Layer, Level
from .results import Result, count_junit, count_last_line, quote
from .table import LAYERS
from .testmap import TestMap
from .tools import TOOLS, Tools, is_installed

LIMIT_MINUTES = {Level.GATE: 25, Level.VERDICT: 90, Level.SEARCH: 60}  # these only end a layer that is stuck
FAILED_LOG_LINES = 3000
CORES = min(len(os.sched_getaffinity(0)), 8)
PYTEST_FOUND_NOTHING = 5
LEVELS_OF = {None: (Level.GATE,), "--full": (Level.GATE, Level.VERDICT), "--search": (Level.SEARCH,)}


def needs_of(layers: list[Layer]) -> list[str]:
    return list(dict.fromkeys(word for layer in layers for word in layer.needs.split()))


def builds_of(layers: list[Layer]) -> list[str]:
    return [word for word in needs_of(layers) if not (word in TOOLS or word.startswith("--") or word == "root")]


def build_of(kind: str) -> Layer:
    """Status 3 means that the clone lacks a release's commit. The tests that need it report that as a skip."""
    excuse = " || [[ $? -eq 3 ]]" if kind in RELEASES.split() else ""
    return step(f"build-{kind}", f"scripts/build {kind}{excuse}")


def step(name: str, text: str, needs: str = "") -> Layer:
    return Layer(name, Level.GATE, Lane.FRONT, needs, Command(text, Counts.STATUS))


def can_run_every_test(tools: Tools) -> bool:
    is_debian_12 = platform.freedesktop_os_release().get("VERSION_CODENAME") == "bookworm"
    return os.geteuid() == 0 and is_debian_12 and not tools.missing


class Run:
    def __init__(self, layers: list[Layer], scratch: str, searches: bool) -> None:
        self.layers, self.scratch = layers, scratch
        self.partial = any(os.environ.get(name) for name in ("PYTEST_ARGS", "PYTEST_ADDOPTS"))
        self.tools = Tools([word for word in needs_of(layers) if word in TOOLS])
        self.forbids_skips = searches and not self.partial and can_run_every_test(self.tools)
        self.results: list[Result] = []
        self.front_is_done = threading.Event()
        self.built: set[str] = set()
        self.given_up = False

    def goes_on(self) -> bool:
        return not (self.given_up or process.interrupted.is_set())

    def report(self, name: str, result: Result, words: str) -> None:
        self.results.append(result)
        print("".join(f"{line}\n" for line in result.problems) + f"---- {name}: {result}, {words}\n", end="")

    def obstacle(self, layer: Layer) -> str | None:
        if "root" in layer.needs.split() and os.geteuid() != 0:
            return "it needs root"
        lacking = [name for name in self.tools.missing if f"$TOOL_{name.upper()}" in layer.command.text]
        return f"it needs {lacking[0]}" if lacking else None

    def execute(self, layer: Layer) -> tuple[Result, float]:
        log, junit = layer.log, layer.log.with_suffix(".xml")
        log.write_text("")
        junit.unlink(missing_ok=True)
        variables = {"UBSAN_OPTIONS": "print_stacktrace=1", **os.environ, **self.tools.environment(layer.needs.split())}
        variables |= {"JUNIT": str(junit), "PYTEST_DEBUG_TEMPROOT": self.scratch}
        variables["CORES"] = str(CORES)
        limit = 60 * LIMIT_MINUTES[layer.level] * float(os.environ.get("PGQUORUM_TEST_PATIENCE", 1))
        back, counts = layer.lane is Lane.BACK, layer.command.counts
        result, cpu = Result(), 0.0
        for text in layer.command.text.splitlines() if counts is Counts.STATUS else [layer.command.text]:
            command = ["nice", "-n", "19" if back else "0", "bash", "-o", "pipefail", "-c", text]
            start = log.stat().st_size
            stopped, status, used = process.run(
                command, variables, log, limit, lambda: not back or self.front_is_done.is_set()
            )
            failure = stopped or (f"exited with {status}" if status else None)
            output, cpu = log.read_bytes()[start:].decode(errors="replace"), cpu + used
            if self.partial and layer.command.tests and not stopped and status == PYTEST_FOUND_NOTHING:
                return result, cpu
            if counts is Counts.JUNIT:
                count_junit(layer.name, junit, result)
            elif counts is Counts.LAST_LINE:
                count_last_line(layer.name, output, result)
            elif not failure:
                result.passed += 1
            # Failed tests explain an exit status, but not that the remaining tests never ran.
            if failure and (counts is Counts.STATUS or not result.failed or stopped):
                result.fail(f"{layer.name}: {text if counts is Counts.STATUS else 'it'} {failure}", *quote(output))
        if not (result.passed or result.failed or result.skipped):
            result.fail(f"{layer.name}: it ran no test")
        if result.skipped and self.forbids_skips and not layer.repeats:
            result.fail(f"{layer.name}: it has skipped tests, although this machine has all that they should need")
        if result.failed:  # CI keeps only this output
            print("\n".join(log.read_text(errors="replace").splitlines()[-FAILED_LOG_LINES:]))
        return result, cpu

    def run_layer(self, layer: Layer) -> Result:
        print(f"==== {layer.name}: {layer.log.relative_to(ROOT)}\n", end="")
        started, reason = time.monotonic(), self.obstacle(layer)
        with progress.running(layer):
            result, cpu = (Result().skip(layer.name, reason), 0.0) if reason else self.execute(layer)
        words = f"{time.monotonic() - started:.0f} s" + (f", {cpu:.0f} s of CPU" if layer.lane is Lane.BACK else "")
        if record.directory_of(layer).exists():
            words += f", {record.merge(record.directory_of(layer))} tests recorded"
        self.report(layer.name, result, words)
        return result

    def build_for(self, layers: list[Layer]) -> None:
        for kind in builds_of([layer for layer in layers if not self.obstacle(layer)]):
            if kind not in self.built and self.goes_on():
                self.built.add(kind)
                self.given_up = self.run_layer(build_of(kind)).failed > 0

    def run_lane(self, layers: list[Layer], lane: Lane) -> None:
        for layer in layers:
            if layer.lane is lane:
                self.build_for([layer])
                if self.goes_on():
                    self.run_layer(layer)

    def run(self) -> None:
        # The gate's front lane builds as it goes, so that its first tests run early. A long run builds first, so that
        # later edits do not get into it.
        self.build_for([layer for layer in self.layers if (layer.level, layer.lane) != (Level.GATE, Lane.FRONT)])
        with ThreadPoolExecutor() as pool:
            back = pool.submit(self.run_lane, self.layers, Lane.BACK)
            try:
                self.run_lane(self.layers, Lane.FRONT)
            finally:
                self.front_is_done.set()
            back.result()
        self.run_lane(self.layers, Lane.ALONE)
        if self.partial and not any(result.passed_tests or result.skipped or result.failed for result in self.results):
            self.results.append(Result().fail("PYTEST_ARGS selects no test"))

    def run_changed(self, changes: dict[str, set[int]], base: str) -> None:
        """Its first layer configures the build, without which ctest knows no test."""
        if self.run_layer(self.layers[0]).failed:
            return
        plan = changed.Planner(TestMap.read()).plan(changes, CORES + 2)
        print(f"==== {len(changes)} files have changed since {base}; {len(plan.chosen)} tests take about "
              f"{plan.duration} s after the build")
        targets = " ".join(sorted({target for test in plan.chosen for target in single.targets(test)}))
        if targets and self.run_layer(step("build-tests", f"cmake --build build --target {targets}")).failed:
            return
        begun = []

        def run_test(test: str) -> None:
            if self.goes_on():
                begun.append(test)
                command = single.command(test, changed.BUILD)
                if self.run_layer(Layer(test, Level.GATE, Lane.FRONT, self.layers[0].needs, command)).failed:
                    self.given_up = True

        with ThreadPoolExecutor() as back, ThreadPoolExecutor(CORES + 2) as front:
            lint = back.submit(self.run_layer, step("lint", f"LINT_DEPTH=shallow scripts/lint {shlex.join(changes)}"))
            list(front.map(run_test, plan.chosen))
            lint.result()
        print(plan.omissions(begun, RESULTS / "left-out.txt"))


def choose(parser: argparse.ArgumentParser, levels: tuple[Level, ...], names: list[str]) -> list[Layer]:
    chosen = [] if names else [layer for layer in LAYERS if layer.level in levels]
    for name in names:
        exact = [layer for layer in LAYERS if layer.name == name]
        chosen += exact or [layer for layer in LAYERS if layer.name.startswith(f"{name}-")]
        if not any(f"{layer.name}-".startswith(f"{name}-") for layer in LAYERS):
            parser.error(f"there is no layer {name}; --help lists them")
    return [layer for layer in LAYERS if layer in chosen]


def run_commit(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> NoReturn:
    if arguments.changed is not None or arguments.record:
        parser.error("--changed and --record are for the working tree, and take no --commit")
    try:
        tree.run(arguments.commit, [arguments.kind] if arguments.kind else arguments.names)
    except (tree.TreeError, OSError) as error:
        parser.error(str(error))


def main() -> int:
    parser = argparse.ArgumentParser("scripts/test", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.epilog = "\n".join(
        f"{level.name.lower()}: {' '.join(layer.name for layer in LAYERS if layer.level is level)}" for level in Level
    )
    kinds = parser.add_mutually_exclusive_group()
    kinds.add_argument("--full", dest="kind", action="store_const", const="--full", help="the verdict")
    kinds.add_argument("--search", dest="kind", action="store_const", const="--search", help="every shard")
    parser.add_argument("--changed", metavar="BASE", nargs="?", const="main", help="only what a change needs")
    parser.add_argument("--commit", help="test this commit instead of the working tree")
    parser.add_argument("--record", action="store_true", help="also update the map that --changed uses")
    parser.add_argument("names", metavar="LAYER", nargs="*", help="only these; `cluster` stands for all `cluster-*`")
    arguments = parser.parse_intermixed_args()
    os.umask(0o022)  # PostgreSQL runs as another user
    if arguments.kind and (arguments.names or arguments.record):
        parser.error(f"{arguments.kind} chooses the layers itself, and takes no layer and no --record")
    if arguments.commit is not None:
        run_commit(parser, arguments)
    layers, started = choose(parser, LEVELS_OF[arguments.kind], arguments.names), time.monotonic()
    os.chdir(ROOT)
    changes = None
    if arguments.changed is not None:
        if arguments.names or arguments.record or arguments.kind:
            parser.error("--changed chooses the tests itself, and takes no layer or other option")
        if (changes := changed.changed_lines(arguments.changed)) is None:
            parser.error(f"Git finds no commit that HEAD shares with '{arguments.changed}'")
        if not changes:
            parser.error(f"nothing has changed since {arguments.changed}; name an earlier commit, such as HEAD~1")
        # A download would take too long. A test that lacks its tool skips itself.
        layers = [step("build-program", "scripts/build program", " ".join(filter(is_installed, TOOLS)))]
    elif arguments.record:
        layers = [record.recording(layer) for layer in (layers if arguments.names else filter(record.can, LAYERS))]
    else:
        print(progress.forecast(layers, builds_of(layers), CORES), end="")
    progress.begin()
    options = [word for word in needs_of(layers) if word.startswith("--")]
    if subprocess.run(["scripts/install-dependencies", "--tests", *options]).returncode != 0:
        print("0 passed, 1 failed")
        return 1
    RESULTS.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="pgquorum-test-", ignore_cleanup_errors=True) as scratch:
        os.chmod(scratch, 0o755)
        searches = bool(arguments.names or arguments.kind == "--search") and not arguments.record
        run = Run(layers, scratch, searches)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is not signal.SIG_IGN or number is signal.SIGINT:
                signal.signal(number, lambda *_: process.interrupted.set())
        if changes:
            run.run_changed(changes, arguments.changed)
        else:
            run.run()
    if process.interrupted.is_set():
        run.results.append(Result().fail("the run was interrupted"))
    minutes, seconds = divmod(int(time.monotonic() - started), 60)
    print(f"==== summary after {minutes} min {seconds} s")
    total = Result(problems=[f"  missing: {name}: {reason}" for name, reason in run.tools.missing.items()])
    for result in run.results:
        total.passed += result.passed
        total.failed += result.failed
        total.skipped += result.skipped
        total.problems += result.problems
    print(*total.problems, total, sep="\n")
    return 1 if total.failed else 0


if __name__ == "__main__":
    sys.exit(main())
