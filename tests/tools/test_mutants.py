"""The gate does not run the mutants, but a change of the code must not leave their lists behind."""

import runpy
from pathlib import Path

import pytest

MUTANTS = Path(__file__).resolve().parents[1] / "mutants"
CONTROLS = sorted(MUTANTS.parents[1].glob("jepsen/controls/*.mutant"))


@pytest.fixture(scope="module")
def read_list():
    """It exits if a mutant's text is not in its file exactly once."""
    return runpy.run_path(str(MUTANTS / "run"))["read_list"]


@pytest.mark.parametrize("name", ["list", "procedures"])
def test_every_mutant_fits_the_code(read_list, name):
    assert len(read_list(MUTANTS / name)) == (MUTANTS / name).read_text().count("\nid: ")


@pytest.mark.parametrize("path", CONTROLS, ids=lambda path: path.stem)
def test_every_control_of_jepsen_fits_the_code(read_list, path):
    assert [mutant.name for mutant in read_list(path)] == [path.stem]


def test_a_mutant_whose_text_is_gone_is_refused(read_list, tmp_path):
    (tmp_path / "list").write_text("id: a\nwhat: b\nby: S1\nfile: README.md\n- no such text\n+ other text\n")
    with pytest.raises(SystemExit, match="0 times"):
        read_list(tmp_path / "list")
