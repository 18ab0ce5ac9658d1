"""Puts the marker `gate` on the tests that gate.txt lists. scripts/test runs them with `-m gate`."""

from pathlib import Path

import pytest

LIST = Path(__file__).with_name("gate.txt")


def pytest_configure(config):
    config.addinivalue_line("markers", "gate: runs for every change; set from tests/cluster/gate.txt")


def read_list():
    """Maps the name of each test file to the names of its tests in the gate."""
    listed = {}
    for line in LIST.read_text().splitlines():
        if words := line.partition("#")[0].split():
            listed.setdefault(f"test_{words[0]}.py", set()).update(f"test_{word}" for word in words[1:])
    return listed


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    listed = read_list()
    for item in items:
        if item.path.name not in listed or {item.name, item.originalname} & listed[item.path.name]:
            item.add_marker("gate")
