"""Which cluster tests get the marker `verdict`. Their names are node IDs below tests/cluster/."""

import re
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
PREFIX = "tests/cluster/"
NAMED, COVER = TESTS / "verdict/named.txt", TESTS / "verdict/cover.txt"


def names_in(path: Path) -> set[str]:
    return {line.partition("#")[0].strip() for line in path.read_text().splitlines()} - {""}


def of_mutants() -> set[str]:
    text = (TESTS / "mutants/list").read_text()
    return set(re.findall(r"^unit: (?:pgquorum|copy_driver) (.*)", text, re.MULTILINE))


def named() -> set[str]:
    return names_in(NAMED) | of_mutants()


def marked() -> set[str]:
    return named() | names_in(COVER)


def names_of(node_id: str) -> set[str]:
    """The names that stand for a test: its file's, its function's and its own."""
    name = node_id.removeprefix(PREFIX)
    return {name.partition("::")[0], name.partition("[")[0], name}
