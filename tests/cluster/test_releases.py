"""Two neighbouring releases in one cluster: what an upgrade goes through, and the way back."""

import os
import shutil
import subprocess

import pytest

import checkers
from pgquorum_cluster import ROOT, bin_dir
from processes import run, wait_for
from test_lowered_ttl import state, wait_ttl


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


def test_older_release_holds_format_2_back_and_is_refused_later(make_cluster, neighbour):
    cluster = make_cluster(ttl=5)
    old = shutil.copy(neighbour, os.path.join(cluster.directory, "pgquorum-neighbour"))
    os.chmod(old, 0o755)
    witness = cluster.nodes[2]
    databases = cluster.nodes[:2]
    witness.verb, witness.binary = "witness", old
    cluster.start()
    leader = cluster.wait_healthy(databases)

    cluster.patch({"ttl": 3})
    wait_for(lambda: f"{witness.name} has not reported support for command format 2" in leader.log(), "the reason")
    assert (state(leader)["cluster"]["format"], state(leader)["lock"]["ttl_ms"]) == (1, 5000)
    assert "ttl 3, 5 until" in cluster.cli("list").stdout
    cluster.patch({"maximum_lag_on_failover": 4711})  # the older node still follows the log

    def run_witness(binary):
        witness.kill_all()
        witness.binary = binary
        witness.start()

    run_witness(cluster.binary)
    wait_ttl(cluster.nodes, 3)

    newcomer = cluster.add_node("n4")
    newcomer.binary = old
    newcomer.start()
    run_witness(old)
    for node in (newcomer, witness):
        wait_for(lambda: "the versions of pgquorum do not fit together" in node.log(), f"{node} to be refused")
    assert "n4" not in cluster.members(leader)
    cluster.drop_node(newcomer)

    run_witness(cluster.binary)
    cluster.patch({"maximum_lag_on_failover": 4712})
    assert cluster.wait_healthy(databases) is leader


def test_requests_are_not_forwarded_to_the_last_release(make_cluster, neighbour):
    cluster = make_cluster()
    old, new, _ = cluster.nodes
    old.binary = shutil.copy(neighbour, os.path.join(cluster.directory, "pgquorum-neighbour"))
    os.chmod(old.binary, 0o755)
    for node in cluster.nodes:
        node.extra = {"restapi": {"allowlist": ["192.0.2.1"]}, "tags": {"nofailover": node is not old}}
        node.write_config()
    assert cluster.start().wait_healthy() is old
    answer = cluster.cli("reload", "--force", node=new, check=False)
    assert answer.returncode == 1
    assert "n1 runs an older pgquorum" in answer.stdout
    assert answer.stdout.count("Reload request received") == 2
    cluster.cli("pause", node=new)  # the old leader refuses, and this member takes it
    wait_for(lambda: old.rest("/config")[1].get("pause"), "the pause on the old member")
    assert "a frame is of a kind" not in old.whole_log()


def test_way_back_from_format_2(make_cluster, neighbour):
    """The steps of "Going back" in docs/upgrades.md."""
    cluster = make_cluster(ttl=5).start()
    old = shutil.copy(neighbour, os.path.join(cluster.directory, "pgquorum-neighbour"))
    os.chmod(old, 0o755)
    cluster.wait_healthy()
    cluster.cli("switchover", "--force", "--candidate", cluster.standbys()[-1].name)
    leader = cluster.wait_healthy()
    standbys, system_id = cluster.standbys(), leader.system_id()
    cluster.patch({"ttl": 3})
    wait_ttl(cluster.nodes, 3)
    assert state(leader)["cluster"]["format"] == 2
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        cluster.cli("pause", "--wait")
        for node in cluster.nodes:
            assert node.stop() == 0
        for node in (leader, *standbys):
            run([f"{bin_dir()}/pg_ctl", "stop", "-D", node.data])
        for node in (*standbys, leader):
            os.rename(node.raft, node.raft + ".old")
            node.binary = old
            node.start()
        assert cluster.wait_healthy() is leader
        writers.wait_writes(20)
    cluster.wait_caught_up()
    for node in cluster.nodes:  # not verify(): the epochs have started again
        assert not checkers.lost_writes(writers.history, node.value(f"select array_agg(id) from {writers.table}"))
    config = leader.rest("/config")[1]
    assert (leader.system_id(), state(leader)["cluster"]["format"]) == (system_id, 1)
    assert (config["ttl"], config.get("pause")) == (3, None)
