"""Two neighbouring releases in one cluster: what an upgrade goes through, and the way back."""

import os
import shutil
import subprocess

import pytest

from pgquorum_cluster import ROOT
from processes import wait_for


@pytest.fixture
def neighbour():
    """The program of the last release (03f9f78), built from the history of this repository."""
    built = subprocess.run([f"{ROOT}/scripts/build", "released"], capture_output=True, text=True, check=False)
    if built.returncode == 3:
        pytest.skip(built.stderr.strip())
    assert built.returncode == 0, built.stderr
    return f"{ROOT}/build-released/src/pgquorum"


def test_upgrade_node_by_node(make_cluster, neighbour):
    cluster = make_cluster()
    old, new = os.path.join(cluster.directory, "pgquorum-neighbour"), cluster.binary
    shutil.copy(neighbour, old)
    os.chmod(old, 0o755)

    def use(node, binary):
        """As a package does it: PostgreSQL and its guard stay, of whatever release they are."""
        postmaster = node.postmaster()
        node.kill_agent()
        node.binary = binary
        node.start()
        cluster.wait_healthy()
        assert node.postmaster() == postmaster, f"the PostgreSQL of {node} ran on"

    def works():
        """Both can lead, be led, change the configuration and replace a lost node."""
        for node in cluster.standbys():
            assert cluster.cli("switchover", "--force", "--candidate", node.name).returncode == 0
            assert cluster.wait_healthy() is node
        cluster.patch({"maximum_lag_on_failover": 1048576 + len(cluster.wait_primary().log())})
        lost = cluster.wait_primary()
        lost.kill_all()
        cluster.wait_primary(other_than=lost)
        lost.start()
        cluster.wait_healthy()

    for node in cluster.nodes:
        node.binary = old
    cluster.start()
    leader = cluster.wait_healthy()
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        for node in [*cluster.standbys(), leader]:
            epoch = cluster.wait_primary().epoch()
            use(node, new)
            assert cluster.wait_primary().epoch() == epoch, "an upgrade is no failover"
            works()
        # One goes back to the release before.
        use(cluster.standbys()[0], old)
        works()
        writers.wait_writes(20)
    cluster.verify(writers, lost_is_allowed=True)
    wait_for(lambda: len(cluster.wait_primary().rest("/cluster")[1]["voters"]) == 3, "three voters")
