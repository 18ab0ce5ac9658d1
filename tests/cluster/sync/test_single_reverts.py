"""Where three hosts vote, one of them can be reverted to a snapshot without the loss of a commit."""

import pytest

from lab.features.findings import in_api
from lab.features.kept_commits import rescue
from lab.features.snapshots import Snapshot
from lab.host import init_cluster, voters
from lab.processes import wait_for


def rejoin(node, primary):
    """Starts it, and reseeds it if the cluster refuses it."""
    cluster = node.cluster

    def refused():
        findings = primary.rest("/findings")[1]["findings"]
        return any("reseed" in row["advice"] for row in findings if row["member"] == node.name)

    def admitted():
        return node.rest("/cluster")[1]["quorum"] and ("member_unreachable", "wrong", node.name) not in in_api(primary)

    if not node.running():
        node.start()
    wait_for(lambda: refused() or admitted(), f"{node} to be admitted or refused")
    if refused():
        node.stop()
        cluster.cli("raft", "reseed", node=node)
        node.start()


def three_voters(make_cluster, witness):
    cluster = init_cluster(make_cluster, size=3 - witness, witness=witness)
    wait_for(lambda: all(len(voters(node)) == 3 for node in cluster.nodes), "all to vote")
    return cluster


@pytest.mark.parametrize("witness", [False, True])
def test_each_host_in_turn(make_cluster, witness):
    cluster = three_voters(make_cluster, witness)
    first, _, third = cluster.nodes
    with cluster.writers() as writers:
        for node in (third, first, first):  # the first as the primary, and then as a standby
            snapshot = Snapshot(node)
            cluster.cli("token", "create")  # an entry of the Raft log that the snapshot lacks
            writers.wait_writes()
            snapshot.revert()
            node.start()
            primary = cluster.wait_primary(other_than=node)
            rejoin(node, primary)
            assert cluster.settle() is primary
            wait_for(lambda primary=primary: len(voters(primary)) == 3, "all to vote again")
            writers.wait_writes()
    cluster.verify(writers)


def test_a_reverted_witness_elects_a_stale_standby(make_cluster):
    """That takes two more faults. The former primary then has the only copy of its last commits."""
    cluster = three_voters(make_cluster, True)
    primary, standby, witness = cluster.nodes
    primary.sql("create table t as select 1 as n")
    snapshot = Snapshot(witness)
    standby.kill_all()
    primary.sql("insert into t values (2)")
    primary.kill_all()
    snapshot.revert()
    witness.start()
    standby.start()
    assert cluster.wait_primary() is standby
    rejoin(primary, standby)
    assert rescue(primary, standby) == [1, 2]
