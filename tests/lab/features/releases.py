"""The programs of earlier releases, and their replacement on a node."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from lab.cluster import ROOT
from lab.processes import run

_ROWS = [line.split() for line in Path(ROOT, "scripts/releases").read_text().splitlines() if line[0] != "#"]
BUILDS = {version: kind for kind, version, _ in _ROWS}  # the kinds of scripts/build, newest first
LAST, TOO_OLD = BUILDS


def build(release):
    """The program of a release, built from the history of this repository."""
    built = subprocess.run([f"{ROOT}/scripts/build", BUILDS[release]], capture_output=True, text=True, check=False)
    if built.returncode == 3:
        pytest.skip(built.stderr.strip())
    assert built.returncode == 0, built.stderr
    return f"{ROOT}/build-{BUILDS[release]}/src/pgquorum"


def source(release):
    """The source tree of a release that has been built."""
    (lists,) = Path(ROOT).glob(f"build-{BUILDS[release]}/*/CMakeLists.txt")
    return lists.parent


@pytest.fixture
def neighbour():
    """The program of the last release."""
    return build(LAST)


def install(cluster, release):
    """A copy of a release's program that the nodes can run."""
    program = shutil.copy(build(release), f"{cluster.directory}/pgquorum-{release}")
    os.chmod(program, 0o755)
    assert release in run([program, "--version"]).stdout
    return program


def use(node, binary):
    """As a package does it: PostgreSQL and its guard stay, of whatever release they are."""
    postmaster = node.postmaster()
    node.kill_agent()
    node.binary = binary
    node.start()
    node.cluster.wait_healthy()
    assert node.postmaster() == postmaster, f"the PostgreSQL of {node} ran on"


def replace_all_in_a_pause(cluster, binary):
    """The way up from a release that is too old. PostgreSQL keeps running, and the cluster stays paused."""
    postmasters = [node.postmaster() for node in cluster.nodes]
    cluster.cli("pause", "--wait")
    for node in cluster.nodes:
        assert node.stop() == 0
    cluster.binary = binary
    for node in cluster.nodes:
        node.binary = binary
        node.start()
    cluster.wait_healthy()
    assert [node.postmaster() for node in cluster.nodes] == postmasters


def upgrade_all_at_once(cluster, binary):
    replace_all_in_a_pause(cluster, binary)
    cluster.cli("resume", "--wait")
