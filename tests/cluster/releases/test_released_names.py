"""No name of the last release disappears, and none that a stored procedure can have."""

import shutil
from pathlib import Path

import pytest

import released_names
import released_procedures
from lab.cluster import BINARY

pytestmark = pytest.mark.gate


def test_released_names_are_present():
    released = released_names.released()
    kinds = {"command", "option", "key", "variable", "route", "metric", "obstacle", "reason", "finding"}
    assert {name.split()[0] for name in released} == kinds
    assert sorted(released - released_names.present(BINARY)) == []


def test_a_renamed_name_is_noticed(tmp_path):
    renamed = {
        "command show-config": "show-config",
        "option edit-config --no-check": "no-check",
        "key raft.partner_addrs": "raft.partner_addrs",
        "route POST /sigterm": "sigterm",
        "metric patroni_postgres_running": "patroni_postgres_running",
        "reason released_data_empty": "released_data_empty",
        "finding watchdog_nowayout": "watchdog_nowayout",
    }
    program = Path(shutil.copy(BINARY, tmp_path))
    content = program.read_bytes()
    for word in renamed.values():
        content = content.replace(word.encode() + b"\0", word[:-1].encode() + b"x\0")
    program.write_bytes(content)
    assert renamed.keys() <= released_names.released() - released_names.present(program)


def test_names_in_procedures_are_present():
    assert sorted(released_procedures.released() - released_procedures.present()) == []


def test_a_renamed_name_in_a_procedure_is_noticed():
    def missing(old, new):
        present = released_procedures.present(lambda path: path.read_text().replace(old, new))
        return released_procedures.released() - present

    assert missing('"ready"', '"prepared"') == {("restore", "step", "ready"), ("upgrade", "step", "ready")}
    assert missing("X(COUNT, planned_us)", "X(COUNT, stamp)") == {("restore", "plan", "planned_us")}
    assert missing("X(JSON, plan)", "X(JSON, route)") == {("restore", "data", "plan")}
