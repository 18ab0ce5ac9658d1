"""scripts/build and tests/CMakeLists.txt, in a project whose targets are empty."""

import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PROJECT = """cmake_minimum_required(VERSION 4.4)
project(small LANGUAGES NONE)
set(CMAKE_FIND_ROOT_PATH ${CMAKE_SOURCE_DIR}/host)
set(CMAKE_FIND_ROOT_PATH_MODE_LIBRARY ONLY)
add_custom_target(pgquorum)
add_custom_target(manual)
add_custom_target(pgquorum-holds)
include(CTest)
add_subdirectory(tests)
"""


def test_cmocka_is_installed_after_the_first_build(tmp_path):
    """As by scripts/test after scripts/demo."""
    targets = {"cluster": "copy_driver upgrade_driver", "model": "model_lock model_election model_commits",
               "sim": "sim_driver", "unit": "unit", "fuzz": "fuzz"}
    for directory, names in targets.items():
        (tmp_path / "tests" / directory).mkdir(parents=True)
        lines = (f"add_custom_target({name})\n" for name in names.split())
        (tmp_path / "tests" / directory / "CMakeLists.txt").write_text("".join(lines))
    for directory in ("scripts/dev", "host/usr/lib"):
        (tmp_path / directory).mkdir(parents=True)
    for name in ("scripts/build", "scripts/dev/compiler", "scripts/dev/tools.sh", "tests/CMakeLists.txt"):
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "CMakeLists.txt").write_text(PROJECT)

    def build(kind):
        return subprocess.run([tmp_path / "scripts/build", kind], capture_output=True, text=True)

    assert build("program").returncode == 0
    assert "unknown target 'sim_driver'" in build("models").stderr
    (tmp_path / "host/usr/lib/libcmocka.so").touch()
    result = build("models")
    assert result.returncode == 0, result.stderr


@pytest.fixture
def compiler(monkeypatch):
    monkeypatch.setenv("CC", subprocess.check_output([ROOT / "scripts/dev/compiler"], text=True).strip())


@pytest.mark.parametrize("versions, expected", [
    ({"gcc": "16.2.0", "clang-22": "22.1.8"}, "gcc\n"),
    ({"gcc": "12", "gcc-16": "16"}, "gcc-16\n"),
    ({"gcc": "14", "clang": "19.1.7", "clang-22": "22.1.8"}, "clang-22\n"),
    ({"gcc": "9", "clang": "14.0.6"}, ""),
])
def test_only_a_compiler_that_is_new_enough_is_chosen(tmp_path, versions, expected):
    for name in ("bash", "dirname", "sort"):
        (tmp_path / name).symlink_to(shutil.which(name))
    for name, version in versions.items():
        (tmp_path / name).write_text(f"#!/bin/sh\necho {version}\n")
        (tmp_path / name).chmod(0o755)
    result = subprocess.run([ROOT / "scripts/dev/compiler"], env={"PATH": tmp_path}, capture_output=True, text=True)
    assert (result.stdout, result.returncode) == (expected, 0 if expected else 1)


def test_debians_default_compiler_is_refused(tmp_path):
    result = subprocess.run(["cmake", "-S", ROOT, "-B", tmp_path, "-G", "Ninja", "-DCMAKE_C_COMPILER=/usr/bin/gcc"],
                            capture_output=True, text=True)
    assert result.returncode != 0 and "GCC 16 or clang 22 is needed" in result.stderr


@pytest.mark.parametrize("kind", ["Debug", "Release", "RelWithDebInfo", "MinSizeRel"])
def test_an_owners_build_keeps_assertions_and_passes_warnings(compiler, tmp_path, kind):
    """This configures the real project."""
    subprocess.run(["cmake", "-S", ROOT, "-B", tmp_path, "-G", "Ninja", "-DBUILD_TESTING=OFF",
                    f"-DCMAKE_BUILD_TYPE={kind}"], check=True, capture_output=True)
    options = set((tmp_path / "compile_commands.json").read_text().split())
    assert options & {"-Wall", "-Werror", "-DNDEBUG"} == {"-Wall"}


def test_the_right_libraft_is_found_after_a_wrong_one(compiler, tmp_path):
    """As on Debian 12 with its own libraft-dev, before and after scripts/install-dependencies."""
    header = tmp_path / "include/raft.h"
    header.parent.mkdir()
    header.write_text("#define RAFT_VERSION_MAJOR 0\n#define RAFT_VERSION_MINOR 15\n#define RAFT_VERSION_RELEASE 0\n")

    def configure(option):
        command = ["cmake", "-S", ROOT, "-B", tmp_path / "build", "-G", "Ninja", "-DBUILD_TESTING=OFF", option]
        return subprocess.run(command, capture_output=True, text=True)

    assert "libraft 0.15.0 found" in configure(f"-DCMAKE_INCLUDE_PATH={header.parent}").stderr
    result = configure("-UCMAKE_INCLUDE_PATH")
    assert result.returncode == 0, result.stderr
