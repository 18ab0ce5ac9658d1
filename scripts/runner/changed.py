"""scripts/test --changed: chooses the tests that exercise a change, best first, until its minutes are used up."""

import math
import re
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path

from . import single
from .layer import ROOT, git, project_files
from .sources import functions, product_files
from .testmap import TestMap, kinship, without_parameters

BUILD = "build"
BUDGET_SECONDS = 150  # of each worker; the rest of three minutes is for the build
REPEAT = 0.7  # the worth of another test of the same function
GUESS = 0.3  # the worth of a test that is not known to call the changed code
MANUAL = "tests/cluster/manual/test_manual.py"
QUICK = ("tests/tools/", "tests/check/", MANUAL)  # they start no cluster
NEARBY = ("tests/cluster/", "tests/scenarios/", *QUICK)  # the others need hosts, or share their clusters

Worth = dict[str, float]  # of each test, for one changed function or file


def changed_lines(base: str) -> dict[str, set[int]] | None:
    """Since this branch has left `base`, committed or not. None if Git does not know `base`."""
    if not (fork := git("merge-base", "--end-of-options", base, "HEAD")):
        return None
    options = ["--no-ext-diff", "--no-color", "--no-prefix", "--find-renames", "--diff-filter=d", fork.strip()]
    changes: dict[str, set[int]] = {}
    for path in (git("diff", "--name-only", "-z", *options) or "").split("\0")[:-1]:
        changes[path] = set()
    for part in re.split(r"^diff --git .*\n", git("diff", "--unified=0", *options) or "", flags=re.MULTILINE):
        if (name := re.search(r"^\+\+\+ (.*?)\t?$", part, re.MULTILINE)) and name[1] in changes:
            for first, count in re.findall(r"^@@ \S+ \+(\d+),?(\d*) @@", part, re.MULTILINE):
                changes[name[1]].update(range(int(first), int(first) + max(int(count or 1), 1)))
    for path in (git("ls-files", "-z", "--others", "--exclude-standard") or "").split("\0")[:-1]:
        changes[path] = set()
    return {path: lines for path, lines in changes.items() if (ROOT / path).is_file()}


@dataclass
class Plan:
    chosen: list[str]  # best first
    duration: int
    seconds: dict[str, int]  # of every test that exercises the change, best first
    guessed: list[str]  # changed files and functions that the map does not know
    untested: list[str]  # changed files for which no test was chosen

    def omissions(self, begun: list[str], listing: Path) -> str:
        """What the run has left out. All such tests go into `listing`."""
        tests = [test for test in self.seconds if test not in begun]
        listing.write_text("".join(f"{test}\n" for test in tests))
        lines = ["==== left out: the sanitizers, Jepsen, and the tests that the map does not keep; the gate has more"]
        if tests:
            reason = "for lack of time" if len(begun) == len(self.chosen) else "after the failure"
            lines.append(f"  {reason}: {len(tests)} tests of {sum(self.seconds[test] for test in tests)} s, "
                         f"listed in {listing.relative_to(ROOT)}; the best is {tests[0]}")
        lines += [f"  not in the map, so its tests are a guess: {name}" for name in self.guessed]
        lines += [f"  no test was chosen for {path}" for path in self.untested]
        return "\n".join(lines)


class Planner:
    def __init__(self, testmap: TestMap) -> None:
        self.map = testmap
        self.map.forget({test for test in testmap.seconds if not single.exists(test, BUILD)})
        self.test_files = [path for path in project_files()
                           if path.startswith(NEARBY) and "/test_" in path and "/endurance/" not in path]
        self.totals: Counter[str] = Counter()  # the seconds of a test with all its parameters
        for test, seconds in testmap.seconds.items():
            self.totals[without_parameters(test)] += seconds
        self.guessed: list[str] = []

    def seconds(self, test: str) -> int:
        usual = 45 if "::" in test and not test.startswith(QUICK) else 3
        return self.map.seconds.get(test) or self.totals[test] or usual

    def of_file(self, path: str) -> Worth:
        """A test is specific to a file if it calls the functions there that few others call."""
        worth: Worth = defaultdict(float)
        for callers in self.map.files.get(path, {}).values():
            for test in sorted(callers):
                worth[test] += 1 / len(callers)
        return {test: kinship(test, path) * math.sqrt(value / max(worth.values())) for test, value in worth.items()}

    def by_name(self, path: str) -> Worth:
        """The tests that are named after the file, or after its folder."""
        stem, folder = Path(path).stem, Path(path).parent.name
        worth = {test: 1.0 for name in (folder, stem) for test in (f"test_{name}", f"test_sim_{name}")
                 if single.exists(test, BUILD)}
        for file in self.test_files:
            if Path(file).stem in (f"test_{stem}", f"test_{folder}") or (file == MANUAL and path.endswith(".md")):
                worth |= dict.fromkeys(single.pytests(file), 1.0)
            elif path.startswith(("src/", "include/")) and file.startswith(f"tests/cluster/{folder}/"):
                worth |= {test: GUESS / 2 * kinship(test, path) for test in single.pytests(file)}
        return worth

    def guess(self, path: str) -> Worth:
        """By its name; else the tests of the sources that include it, or of those beside it."""
        include = re.compile(rf'^#include "(.*/)?{re.escape(Path(path).name)}"', re.MULTILINE)
        users = [other for other in product_files() if include.search((ROOT / other).read_text())]
        users = users or [other for other in product_files() if Path(other).parent == Path(path).parent]
        worth: Worth = defaultdict(float)
        for other in users:
            share = 1 if Path(other).stem == Path(path).stem else GUESS / len(users)
            for test, value in self.of_file(other).items():
                worth[test] += share * value
        return worth | self.by_name(path)

    def of_source(self, path: str, lines: set[int]) -> list[Worth]:
        whole, found = self.of_file(path), []
        if not whole:
            self.guessed.append(path)
            return [self.guess(path)]
        touched = [function for function in functions(path) if lines.intersection(function.lines)]
        for function in touched:
            if callers := self.map.files[path].get(function.name):
                found.append({test: whole[test] for test in callers})
            else:
                self.guessed.append(f"{path}: {function.name}")
                found.append({test: GUESS * value for test, value in whole.items()} | self.by_name(path))
        if lines.difference(*(function.lines for function in touched)) or not touched:  # a table, a type, a comment
            found.append(self.guess(path) if path.endswith(".h") else whole)
        named = self.by_name(path)  # a test that is newer than the map
        return [*found, {test: value for test, value in named.items() if value >= 1 and test not in self.totals}]

    def of_test(self, path: str, lines: set[int]) -> list[Worth]:
        """A changed test comes before all others."""
        name = Path(path).stem
        if path.endswith(".py"):
            touched, test = set(), ""
            for number, line in enumerate((ROOT / path).read_text().splitlines(), 1):
                if definition := re.match(r"(?:def|class) (\w+)", line):
                    test = f"{path}::{definition[1]}"
                if number in lines:
                    touched.add(test)
            return [{test: 100.0 if test in touched else 1.0} for test in single.pytests(path)]
        names = [f"sim_regress_{name}", name]
        if path.startswith("tests/sim/"):
            names.insert(0, name.replace("test_", "test_sim_", 1))
        return [{test: 100.0} for test in names if single.exists(test, BUILD)][:1]

    def wishes(self, path: str, lines: set[int]) -> list[Worth]:
        if path in product_files() or (path.startswith(("src/", "include/")) and path.endswith(".def")):
            return self.of_source(path, lines)
        if path in self.test_files or path.startswith(("tests/unit/", "tests/sim/", "tests/fuzz/")):
            return self.of_test(path, lines) or [self.by_name(path)]
        return [self.by_name(path)]

    def rank(self, wishes: list[Worth]) -> list[str]:
        """A function that has a test counts less for the next one, so that every part of a change has its turn."""
        gains: Worth = defaultdict(float)
        for wish in wishes:
            for test in sorted(wish):
                gains[test] += wish[test]
        weights, ranked = [1.0] * len(wishes), []
        while gains:
            ranked.append(best := max(gains, key=lambda test: gains[test] / math.sqrt(self.seconds(test))))
            del gains[best]
            for index, wish in enumerate(wishes):
                if best in wish:
                    for test in wish.keys() & gains.keys():
                        gains[test] -= (1 - REPEAT) * weights[index] * wish[test]
                    weights[index] *= REPEAT
        return ranked

    def plan(self, changes: dict[str, set[int]], workers: int) -> Plan:
        wishes = {path: self.wishes(path, lines) for path, lines in sorted(changes.items())}
        ranked, chosen, busy = self.rank(sum(wishes.values(), [])), [], [0] * workers
        for test in ranked:
            if min(busy) + self.seconds(test) <= BUDGET_SECONDS:
                busy[busy.index(min(busy))] += self.seconds(test)
                chosen.append(test)
        untested = [path for path in wishes if all(wish.keys().isdisjoint(chosen) for wish in wishes[path])]
        return Plan(chosen, max(busy), {test: self.seconds(test) for test in ranked}, self.guessed, untested)
