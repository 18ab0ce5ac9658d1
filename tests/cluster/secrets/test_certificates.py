"""Nodes that know each other by certificates instead of a shared secret (`raft.certfile`)."""

import os

import pytest

from lab.features.certificates import Authority
from lab.processes import wait_for


@pytest.fixture
def certified(make_cluster):
    cluster = make_cluster()
    cluster.authority = Authority(cluster, "ours")
    for node in cluster.nodes:
        node.extra = {"raft": cluster.authority.section(node.name)}
        node.write_config()
    cluster.start()
    cluster.wait_healthy()
    return cluster


def test_certificates(certified):
    """They form a cluster, fail over, and take in who has one of the same authority in its own name. Nobody else."""
    leader = certified.wait_primary()
    fourth = certified.add_node("n4", raft=certified.authority.section("n4"))
    fourth.start()
    certified.wait_healthy()
    leader.kill_all()
    certified.wait_primary(other_than=leader)
    leader.start()
    certified.wait_healthy()
    members = set(certified.members())

    misnamed = certified.add_node("n5", raft=certified.authority.section("n4"))
    misnamed.start()
    wait_for(lambda: "the name in the certificate is not the name of the node" in misnamed.log(), "the refusal of a certificate with another name")
    stranger = certified.add_node("n6", raft=Authority(certified, "theirs").section("n6"))
    stranger.start()
    wait_for(lambda: "the certificate of the other end is not accepted" in stranger.log(), "the refusal of a certificate of somebody else")
    assert not os.path.exists(misnamed.data) and not os.path.exists(stranger.data)
    for node in (misnamed, stranger):
        certified.drop_node(node)
    assert set(certified.members()) == members
