"""scripts/test --record and --changed, in a small C project with the real hook, compiler and ctest."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
TABLE = """from .layer import *
LAYERS = [Layer("unit", Level.GATE, Lane.FRONT, "", Command("false", Counts.STATUS))]
"""
PROJECT = """cmake_minimum_required(VERSION 4.4)
project(small LANGUAGES C)
enable_testing()
if(CMAKE_BINARY_DIR MATCHES "record$")
  add_library(calls STATIC tests/map/calls.c)
  link_libraries(calls)
  add_compile_options(-finstrument-functions)
endif()
file(GLOB sources CONFIGURE_DEPENDS src/*.c)
foreach(name first second)
  add_executable(test_${name} tests/unit/test_${name}.c ${sources})
  set_target_properties(test_${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY tests/unit)
  add_test(NAME test_${name} COMMAND test_${name})
endforeach()
"""
BUILD = """#!/bin/sh
if [ $1 = record ]; then set build-record; else set build; fi
test -f $1/build.ninja || cmake -B $1 -G Ninja
cmake --build $1
"""
ONE = "static int half(void)\n{\n    return 1;\n}\n\nint one(void)\n{\n    return half();\n}\n"
TWO = "\nint two(void)\n{\n    return 2;\n}\n"
# Only a child that is killed calls the function.
KILLED = """#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>
int two(void);
int main(void)
{
    int status;
    if (fork() == 0)
        return two() == 2 && raise(SIGKILL);
    wait(&status);
    return !WIFSIGNALED(status);
}
"""
FILES = {
    "CMakeLists.txt": PROJECT, ".gitignore": "build*/\n__pycache__/\n", "src/numbers.c": ONE + TWO,
    "tests/unit/test_first.c": "int one(void);\nint main(void)\n{\n    return one() != 1;\n}\n",
    "tests/unit/test_second.c": KILLED, "scripts/runner/table.py": TABLE, "scripts/build": BUILD,
    "scripts/install-dependencies": "#!/bin/sh\n", "scripts/lint": '#!/bin/sh\necho "$@" >build/linted\n',
    "scripts/python": f'#!/bin/sh\nexec {sys.executable} "$@"\n',
}


def run(root, *arguments, status=0):
    variables = {"PATH": os.environ["PATH"], "PGQUORUM_CACHE": f"{root}/build/cache"}
    done = subprocess.run([root / "scripts/test", *arguments], env=variables, capture_output=True, text=True)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def ran(output):
    return sorted(re.findall(r"^---- (test_\w+): ", output, re.MULTILINE))


def git(root, *arguments):
    subprocess.run(["git", "-C", root, "-c", "user.name=t", "-c", "user.email=t@localhost", *arguments], check=True)


@pytest.fixture
def project(tmp_path):
    shutil.copytree(ROOT / "scripts/runner", tmp_path / "scripts/runner")
    copies = {path: (ROOT / path).read_text()
              for path in ("scripts/test", "scripts/releases", "scripts/dev/container.sh", "tests/map/calls.c")}
    for path, text in (FILES | copies).items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
        (tmp_path / path).chmod(0o755)
    git(tmp_path, "init", "-q", "--initial-branch=main")
    assert "2 tests recorded" in run(tmp_path, "--record")
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "-q", "-m", "Begin")
    return tmp_path


def test_a_change_runs_the_tests_that_call_it(project):
    source = project / "src/numbers.c"
    assert "nothing has changed" in run(project, "--changed", status=2)
    assert "no commit" in run(project, "--changed", "absent", status=2)

    source.write_text(ONE.replace("return 1", "return 3 - 2") + TWO)
    assert ran(run(project, "--changed")) == ["test_first"]
    assert (project / "build/linted").read_text() == "src/numbers.c\n"

    source.write_text(ONE + TWO.replace("return 2", "return 3"))
    assert ran(run(project, "--changed", status=1)) == ["test_second"]

    source.write_text(ONE)
    (project / "src/moved.c").write_text(TWO)
    git(project, "add", ".")
    git(project, "commit", "-q", "-m", "Move a function")
    (project / "src/moved.c").write_text(TWO.replace("return 2", "return 1 + 1"))
    (project / "notes.txt").write_text("")
    output = run(project, "--changed")
    assert ran(output) == ["test_second"] and "no test was chosen for notes.txt" in output

    git(project, "checkout", "-q", ".")
    (project / "src/new.c").write_text("int three(void)\n{\n    return 3;\n}\n")
    output = run(project, "--changed")
    assert ran(output) == ["test_first", "test_second"] and "a guess: src/new.c" in output


@pytest.fixture
def runner(monkeypatch):
    """This project's own."""
    monkeypatch.syspath_prepend(ROOT / "scripts")
    return __import__("runner.changed")


def test_the_map_keeps_rare_callers_and_withstands_noise(runner):
    testmap, common, rare = runner.testmap.TestMap(), ("src/a.c", "common"), ("src/a.c", "rare")
    testmap.merge({f"test_{number}": (5, {common}) for number in range(10, 30)})
    kept = set(testmap.callers(*common))
    assert len(kept) == runner.testmap.TESTS_PER_FUNCTION
    testmap.merge({f"test_{number}": (7 if f"test_{number}" in kept else 3, {common}) for number in range(10, 30)})
    assert testmap.callers(*common) == kept and {testmap.seconds[test] for test in kept} == {5}
    testmap.merge({"test_slow": (100, {rare}), "tests/a.py::test_other_kind": (100, {common})})
    assert testmap.callers(*rare) == {"test_slow"}
    assert testmap.callers(*common) == kept | {"tests/a.py::test_other_kind"}


def test_a_plan_fits_its_time_and_serves_each_file(runner, monkeypatch):
    monkeypatch.setattr(runner.single, "exists", lambda test, _: test.startswith("test_of"))
    many = {f"test_of_{number}" for number in range(20)}
    files = {"src/base/buf.c": {"f": many}, "src/base/err.c": {"g": {"test_of_one"}}}
    testmap = runner.testmap.TestMap(dict.fromkeys(many, 45) | {"test_of_one": 100}, files)
    plan = runner.changed.Planner(testmap).plan({path: set() for path in files}, workers=2)
    assert "test_of_one" in plan.chosen and len(plan.chosen) < len(plan.seconds) == 21
    assert plan.duration <= runner.changed.BUDGET_SECONDS and plan.untested == []


def test_the_shipped_program_records_nothing():
    program = (ROOT / "build/src/pgquorum").read_bytes()
    assert b"cyg_profile" not in program and b"PGQUORUM_CALLS" not in program
