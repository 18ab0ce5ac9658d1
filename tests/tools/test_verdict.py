"""Each cluster test belongs to the verdict or to one shard, and tests/verdict/ names only tests that exist."""

import json
import runpy
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from lab import verdict

ROOT = Path(__file__).resolve().parents[2]
# A collection for each layer would take minutes. So this collects once, and lets pytest apply each layer's -m and -k.
COLLECT = """
import json, shlex, sys, pytest
from runner.table import LAYERS

class Selections:
    def pytest_collection_finish(self, session):
        config, found = session.config, {"all": [item.nodeid for item in session.items]}
        for layer in LAYERS:
            items = [item for item in session.items if item.nodeid.partition("::")[0] in layer.command.tests]
            if items and not layer.repeats:
                words = shlex.split(layer.command.text.partition("-m pytest")[2])
                options = dict(zip(words, words[1:]))
                config.option.markexpr, config.option.keyword = options.get("-m", ""), options.get("-k", "")
                config.pluginmanager.get_plugin("mark").pytest_collection_modifyitems(items, config)
                found[layer.name] = [item.nodeid for item in items]
        with open(sys.argv[1], "w") as file:
            json.dump(found, file)

sys.exit(pytest.main(["--collect-only", "-qq", "../tests/cluster"], [Selections()]))
"""


def test_each_cluster_test_has_one_layer_and_each_marked_name_exists(tmp_path):
    subprocess.run([sys.executable, "-c", COLLECT, tmp_path / "found"], cwd=ROOT / "scripts", check=True)
    layers = json.loads((tmp_path / "found").read_text())
    tests = layers.pop("all")
    runs = Counter(test for selected in layers.values() for test in selected)
    assert [test for test in tests if runs[test] != 1] == []
    assert [name for name, selected in layers.items() if not selected] == []
    of_verdict = set().union(*map(verdict.names_of, layers["standalone"] + layers["marked"]))
    assert verdict.marked() - of_verdict == set(), "correct these names in tests/verdict/ or tests/mutants/list"


@pytest.fixture
def cover(monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    return runpy.run_path(str(ROOT / "tests/verdict/cover"))["cover"]


def test_the_cover_calls_every_function_with_no_needless_test(cover):
    reach = {"quick": {"a"}, "wide": {"a", "b", "c"}, "slow": {"b", "c"}, "rare": {"d"}, "named": {"d", "e"}}
    seconds = {"quick": 1, "wide": 10, "slow": 100, "rare": 1, "named": 100}
    assert cover(reach, seconds, given={"named", "unmapped"}) == ["wide"]
    assert cover(reach, seconds, given=set()) == ["named", "wide"]
    assert cover(reach, seconds | {"wide": 200}, given={"named"}) == ["quick", "slow"]
