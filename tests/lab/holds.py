"""The test build: hold points, and Raft followers that apply the log late. src/holds/ is the other side."""

import contextlib
import os
import shutil
import zlib
from pathlib import Path

from lab.processes import run, state, wait_for

SEED = os.environ.get("PGQUORUM_TEST_SEED", "1")
WITHOUT_LAG = Path(__file__).with_name("without_lag.txt").read_text().partition("\n")[2].split()


def beside(program):
    """The test build of this program; None if it has none, as a release."""
    return f"{program}-holds" if os.path.exists(f"{program}-holds") else None


def wanted(item):
    """Whether the clusters of this test get the test build."""
    listed = item.path.parents[1].name == "cluster" and item.path.stem.removeprefix("test_") in WITHOUT_LAG
    return not listed or item.get_closest_marker("test_build") is not None


def install(cluster, program, lag):
    """Call it before any node starts."""
    if beside(program):
        os.unlink(cluster.binary)
        shutil.copy(beside(program), cluster.binary)
        os.chmod(cluster.binary, 0o755)
        cluster.test_build, cluster.lag = True, lag and SEED != "off"


def _directory(node):
    return Path(f"{node.directory}.holds")


def variables(node):
    """For the environment of its agent."""
    if not node.cluster.test_build:
        return {}
    seed = {"TEST_LAG_SEED": str(zlib.crc32(f"{SEED} {node.name}".encode()))} if node.cluster.lag else {}
    return {"TEST_HOLDS": str(_directory(node)), **seed}


def _raft(node):
    """Its answer to GET /raft; empty if it is down, frozen, held or cut off."""
    if node.running() and state(node.process.pid) != "T" and not (_directory(node) / "raft.before_apply").exists():
        with contextlib.suppress(OSError):
            status, raft = node.rest("/raft", timeout=1)
            return raft if status == 200 and "leader_id" in raft else {}
    return {}


def wait_out_lag(cluster):
    """Each node that follows a Raft leader applies what that leader has committed, unless it loses that leader."""
    before = {node: raft for node in cluster.nodes if cluster.lag and (raft := _raft(node))}
    for node, raft in before.items():
        leader = raft["leader_id"]
        index = max(other["commit_index"] for other in before.values() if other["leader_id"] == leader)
        if raft["applied_index"] < index:
            wait_for(lambda: (now := _raft(node)).get("leader_id") != leader or now["applied_index"] >= index,
                     f"{node} to apply entry {index}")


class Point:
    def __init__(self, name, nodes):
        self.name, self.paths = name, {node: _directory(node) / name for node in nodes}

    def arm(self):
        for node, path in self.paths.items():
            known = run([node.binary, "hold-points"], check=False)
            assert known.returncode == 0, f"{node} does not run the test build: see tests/lab/README.md"
            assert self.name in known.stdout.split(), f"{self.name} is not a point of src/holds/holds.def"
            assert not path.exists(), f"{self.name} is armed already on {node}"
            node.cluster.make_directory(path.parent)
            node.cluster.make_directory(path.with_name("new"))
            path.with_name("new").rename(path)

    def reached(self, limit=120.0):
        """Waits until a node is held here, and returns it. A held process repeats its report; a dead one does not."""
        for path in self.paths.values():
            (path / "reached").unlink(missing_ok=True)
        return wait_for(lambda: next((node for node, path in self.paths.items() if (path / "reached").exists()), None),
                        f"one of {list(self.paths)} to reach {self.name}", limit)

    def release(self):
        while self.paths:
            _, path = self.paths.popitem()
            shutil.rmtree(path.rename(path.with_name("old")))


@contextlib.contextmanager
def held_at(name, nodes):
    point = Point(name, nodes)
    point.arm()
    try:
        yield point
    finally:
        point.release()
