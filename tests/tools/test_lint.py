"""scripts/lint with the real linters, on a small project that has none of this repository's history."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
UNTYPED = "def twice(value):\n    return 2 * value\n"


@pytest.fixture
def project(tmp_path, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("PGQUORUM_CACHE", str(tmp_path_factory.mktemp("cache")))
    for directory in ("scripts", "build", "tests"):
        (tmp_path / directory).mkdir()
    for name in ("scripts/lint", ".clang-format", ".clang-tidy", ".flake8"):
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "scripts/python").write_text(f'#!/bin/sh\nexec {sys.executable} "$@"\n')
    (tmp_path / "scripts/python").chmod(0o755)
    commands = [{"directory": str(tmp_path), "file": "new.c", "command": "cc -c new.c"}]
    (tmp_path / "build/compile_commands.json").write_text(json.dumps(commands))
    (tmp_path / "old.sh").write_text("#!/bin/sh\necho $1\n")
    (tmp_path / ".lint-exempt").write_text("scripts/lint\nscripts/python\nold.sh\n")
    (tmp_path / ".gitignore").write_text("build/\n")
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    return tmp_path


def failed_checks(project):
    result = subprocess.run([project / "scripts/lint"], capture_output=True, text=True)
    failed = [line.split()[1] for line in result.stdout.splitlines() if line.startswith("FAILED")]
    assert result.returncode == bool(failed), result
    return failed


@pytest.mark.parametrize(
    "path, text, expected",
    [
        ("new.c", "int a;\n", []),
        ("new.c", "int  a;\n", ["clang-format"]),
        ("new.c", f"int {'a' * 120};\n", ["clang-format"]),
        ("new.c", "int f(void)\n{\n    int *p = 0;\n\n    return *p;\n}\n", ["clang-tidy"]),
        ("new.c", "void f(int __reserved);\n", ["clang-tidy"]),
        ("new.h", "#define _Reserved 1\n", ["clang-tidy"]),
        ("new.h", "#define TWICE(a) a * 2\n", ["clang-tidy"]),
        ("scripts/new", "#!/bin/sh\necho $1\n", ["shellcheck"]),
        ("scripts/new", "#!/usr/bin/python3\n" + UNTYPED, ["mypy"]),
        ("tests/new.py", UNTYPED, []),
        ("tests/new.py", "import os\n", ["flake8"]),
    ],
)
def test_new_file(project, path, text, expected):
    (project / path).write_text(text)
    assert failed_checks(project) == expected


def test_a_finding_does_not_depend_on_other_files(project):
    (project / "first.c").write_text("void g(void);\nvoid f(void)\n{\n    g();\n}\n")
    (project / "new.c").write_text("#include <stdarg.h>\n#include <stdio.h>\n"
                                   "void f(int n, ...)\n{\n    va_list unended;\n    va_start(unended, n);\n}\n")
    assert failed_checks(project) == ["clang-tidy"]


def test_a_file_is_checked_again_only_if_something_that_it_reads_has_changed(project, monkeypatch):
    (project / "new.c").write_text('#include "outer.h"\nint f(void)\n{\n    return 1 / DIVISOR;\n}\n')
    (project / "outer.h").write_text('#include "inner.def"\n')
    (project / "inner.def").write_text("#define DIVISOR 2\n")
    assert failed_checks(project) == []

    with monkeypatch.context() as patch:
        broken = project / "build/clang-tidy-22"
        broken.write_text("#!/bin/sh\nexit 1\n")
        broken.chmod(0o755)
        patch.setenv("PATH", str(project / "build"), prepend=":")
        assert failed_checks(project) == []
        patch.setenv("LINT_DEPTH", "medium")
        assert failed_checks(project) == ["clang-tidy"]

    (project / "inner.def").write_text("#define DIVISOR 0\n")
    assert failed_checks(project) == ["clang-tidy"]
    assert failed_checks(project) == ["clang-tidy"]


def test_a_newer_tool_adds_no_check():
    assert (ROOT / ".clang-tidy").read_text().partition("-*,")[2].partition("WarningsAsErrors")[0].count("*") == 0
    selected = (ROOT / ".flake8").read_text().partition("select =")[2].replace(",", " ").split()
    assert {len(code) for code in selected} == {4}  # a shorter one stands for all that begin with it


def test_moved_file_stays_exempt(project):
    (project / "old.sh").rename(project / "moved.sh")
    assert failed_checks(project) == [".lint-exempt", "shellcheck"]
    (project / ".lint-exempt").write_text("scripts/lint\nold.sh -> moved.sh\n")
    assert failed_checks(project) == []


def test_source_archive_without_git(project):
    shutil.rmtree(project / ".git")
    shutil.copy(project / "old.sh", project / "build/generated.sh")
    assert failed_checks(project) == []
    shutil.copy(project / "old.sh", project / "new.sh")
    assert failed_checks(project) == ["shellcheck"]
