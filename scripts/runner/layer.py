"""What a layer is, and which files the project has."""

import enum
import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RESULTS = ROOT / "build/test-results"
RELEASES = " ".join(line.split()[0] for line in (ROOT / "scripts/releases").read_text().splitlines() if line[0] != "#")
UNMATCHED: list[str] = []  # the patterns for which pytest_files() has found nothing; a test looks at them


class Level(enum.Enum):
    """The kind of run to which a layer belongs. The verdict also runs the gate's. A layer of the search is a shard."""

    GATE = enum.auto()
    VERDICT = enum.auto()
    SEARCH = enum.auto()


class Lane(enum.Enum):
    FRONT = "depends on real time, and often waits"
    BACK = "only computes: runs beside the front lane, at the lowest priority"
    ALONE = "needs the whole machine: runs last"


class Counts(enum.Enum):
    JUNIT = "the command writes $JUNIT"
    LAST_LINE = "its output ends with 'N passed, N failed, ...'"
    STATUS = "each line of the command is one test"


@dataclass(frozen=True)
class Command:
    text: str  # for bash, in the project's root
    counts: Counts
    tests: tuple[str, ...] = ()  # the pytest files that it runs


@dataclass(frozen=True)
class Layer:
    name: str
    level: Level
    lane: Lane
    needs: str  # kinds of scripts/build, options of scripts/install-dependencies, tools of tools.py, and "root"
    command: Command
    repeats: bool = False  # it runs tests of other layers again in another configuration, and may skip some

    @property
    def log(self) -> Path:
        return RESULTS / (re.sub(r"[^\w-]+", "-", self.name.removeprefix("tests/"))[:200] + ".log")


def git(*arguments: str, root: Path = ROOT) -> str | None:
    """None in a source archive."""
    if not (root / ".git").exists():
        return None
    try:
        command = ["git", "-c", f"safe.directory={root}", "-C", str(root), *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return None


def project_files() -> list[str]:
    if (listed := git("ls-files", "-z", "--cached", "--others", "--exclude-standard")) is not None:
        return sorted({path for path in listed.split("\0") if (ROOT / path).is_file()})
    found = []
    for directory, below, names in os.walk(ROOT):
        unwanted = r"build.*|\.git" if directory == str(ROOT) else "__pycache__"
        below[:] = [name for name in below if not re.fullmatch(unwanted, name)]
        found += [os.path.relpath(os.path.join(directory, name), ROOT) for name in names]
    return sorted(found)


def pytest_files(directory: str, patterns: str = "*", without: tuple[str, ...] = ()) -> tuple[str, ...]:
    """The files test_PATTERN.py in tests/DIRECTORY."""
    found: set[str] = set()
    for pattern in patterns.split():
        paths = {str(path.relative_to(ROOT)) for path in ROOT.glob(f"tests/{directory}/test_{pattern}.py")}
        if not paths:
            UNMATCHED.append(f"tests/{directory}/test_{pattern}.py")
        found |= paths
    return tuple(sorted(found - set(without)))
