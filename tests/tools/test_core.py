"""The list of files in docs/internals/core.md, against the sources and the mutants."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FILES = (ROOT / "docs/internals/core.md").read_text().partition("\n### ")[2]
LISTED = re.findall(r"`([a-z_/]+(?:\.c|/))`", FILES)
PROPERTIES = set(re.findall(r"S\d+", " ".join(re.findall(r"^Properties: .*", FILES, re.M))))


def is_listed(path):
    return any(path == entry or (entry.endswith("/") and path.startswith(entry)) for entry in LISTED)


def test_each_path_exists_and_is_listed_once():
    assert [entry for entry in LISTED if not (ROOT / "src" / entry).exists()] == []
    assert sorted(LISTED) == sorted(set(LISTED))


def test_each_property_exists():
    described = re.findall(r"^\| (S\d+) \|", (ROOT / "tests/properties.md").read_text(), re.M)
    assert PROPERTIES and PROPERTIES <= set(described)


def test_a_file_that_can_break_a_promise_is_listed():
    missing = set()
    for mutant in (ROOT / "tests/mutants/list").read_text().split("\n\n"):
        broken = " ".join(re.findall(r"^by: (.*)", mutant, re.M)).split()
        if PROPERTIES.intersection(broken):
            missing |= {path for path in re.findall(r"^file: src/(.*\.c)$", mutant, re.M) if not is_listed(path)}
    assert missing == set()
