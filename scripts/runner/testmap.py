"""Which tests call which functions: the file tests/map/map.txt.

For each source file it keeps only a few tests, which between them call every function several times. For those tests
it is exact. So a new recording can compete with them, and no earlier recording is needed.
"""

import hashlib
import math
import re
from dataclasses import dataclass, field
from pathlib import Path

from .layer import ROOT
from .sources import definitions

PATH = ROOT / "tests/map/map.txt"
HEAD = """# Written by `scripts/test --record`. After a conflict, take either side.
# test ID SECONDS NAME; file PATH ID...; then for each of these tests whether it calls the functions of the line
"""
# Each kind of test finds other faults, so a test competes only with its own kind: the first pattern that fits.
KINDS = ("tests/", "seeds-", "sim_", "test_sim", "")
TESTS_PER_FUNCTION = 4  # of each kind
SECONDS = (1, 2, 3, 5, 8, 12, 20, 30, 45, 70, 100, 150, 250, 400)  # coarse, so that noise does not change the file
LONGEST = 150  # seconds of a test that is still of use
KEPT_BONUS = 2  # a new test must be this much better to replace one

Calls = dict[str, set[str]]  # for each function of a file, the tests that call it


def kind_of(test: str) -> str:
    return next(kind for kind in KINDS if test.startswith(kind))


def without_parameters(test: str) -> str:
    return test.partition("[")[0]


def short_id(test: str) -> str:
    return hashlib.sha256(test.encode()).hexdigest()[:8]


def kinship(test: str, path: str) -> float:
    """Many tests pass through a file. The one that checks it is often named after it, or after its folder."""
    words = set(re.findall(r"[a-z]{3,}", test)) - {"test", "tests"}
    shared = [word in words for word in Path(path).stem.split("_")]
    return 1 + 2 * sum(shared) / len(shared) + (Path(path).parent.name in words)


@dataclass
class TestMap:
    seconds: dict[str, int] = field(default_factory=dict)
    files: dict[str, Calls] = field(default_factory=dict)

    @classmethod
    def read(cls) -> "TestMap":
        """A function that has moved to another file keeps its tests. One that is gone is dropped."""
        result, names, path, tests = cls(), {}, "", []
        for line in PATH.read_text().splitlines() if PATH.exists() else []:
            first, *words = line.split(" ")
            if first == "test":
                names[words[0]] = " ".join(words[2:])
                result.seconds[names[words[0]]] = int(words[1])
            elif first == "file":
                path, tests = words[0], [names[word] for word in words[1:]]
            elif first != "#":
                for name in words:
                    places = list(definitions().get(name, ()))
                    if len(places) > 1:
                        places = [place for place in places if Path(place).name == Path(path).name]
                    for place in [path] if path in places else places:
                        result.callers(place, name).update(test for test, mark in zip(tests, first) if mark == "x")
        return result

    def callers(self, path: str, function: str) -> set[str]:
        return self.files.setdefault(path, {}).setdefault(function, set())

    def forget(self, tests: set[str]) -> None:
        self.seconds = {test: seconds for test, seconds in self.seconds.items() if test not in tests}
        for calls in self.files.values():
            for callers in calls.values():
                callers -= tests

    def merge(self, recorded: dict[str, tuple[float, set[tuple[str, str]]]]) -> None:
        """`recorded` has each test's seconds, and the files and functions that it has called."""
        before = {path: set().union(*calls.values()) for path, calls in self.files.items()}
        earlier, renewed = self.seconds, {without_parameters(test) for test in recorded}
        self.forget({test for test in earlier if without_parameters(test) in renewed})
        for test, (seconds, called) in recorded.items():
            similar = test in earlier and 0.6 < max(seconds, 1) / earlier[test] < 1.7
            self.seconds[test] = earlier[test] if similar else min(SECONDS, key=lambda step: abs(step - seconds))
            for path, function in called if self.seconds[test] <= LONGEST else ():
                self.callers(path, function).add(test)
        for path, calls in self.files.items():
            kept = set().union(*(self.cover(path, kind, before.get(path, set())) for kind in KINDS))
            for callers in calls.values():
                callers &= kept

    def cover(self, path: str, kind: str, before: set[str]) -> set[str]:
        """Takes tests until each function has enough: first the one that adds most for its time."""
        reach: dict[str, list[str]] = {}
        for function, callers in self.files[path].items():
            for test in callers:
                reach.setdefault(test, []).append(function)
        worth = {test: kinship(test, path) * (KEPT_BONUS if test in before else 1) / math.sqrt(self.seconds[test])
                 for test in sorted(reach) if kind_of(test) == kind}
        lacking, taken = dict.fromkeys(self.files[path], TESTS_PER_FUNCTION), set()
        while gains := {test: gain * worth[test] for test in worth
                        if test not in taken and (gain := sum(2 ** lacking[name] - 1 for name in reach[test]))}:
            best = max(gains, key=gains.__getitem__)
            taken.add(best)
            for name in reach[best]:
                lacking[name] = max(lacking[name] - 1, 0)
        return taken

    def write(self) -> None:
        assert len(set(map(short_id, self.seconds))) == len(self.seconds), "two tests have one ID"
        lines = []
        for path, calls in sorted(self.files.items()):
            tests, groups = sorted(set().union(*calls.values())), dict[str, list[str]]()
            for function in sorted(function for function in calls if calls[function]):
                groups.setdefault("".join(".x"[test in calls[function]] for test in tests), []).append(function)
            if tests:
                lines.append(" ".join(["file", path, *map(short_id, tests)]))
                lines += [" ".join([marks, *names]) for marks, names in groups.items()]
        head = [f"test {short_id(test)} {seconds} {test}" for test, seconds in sorted(self.seconds.items())]
        PATH.write_text(HEAD + "".join(f"{line}\n" for line in head + lines))
