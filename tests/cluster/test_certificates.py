"""Nodes that know each other by certificates instead of a shared secret (`raft.certfile`)."""

import os

import pytest

from processes import run, wait_for


class Authority:
    """Signs certificates for nodes."""

    def __init__(self, cluster, name, days=2):
        self.days = str(days)
        self.cluster, self.directory = cluster, os.path.join(cluster.directory, name)
        cluster.make_directory(self.directory)
        self.certificate, self.key = self.path("ca.crt"), self.path("ca.key")
        run(["openssl", "req", "-x509", "-days", self.days, "-subj", f"/CN={name}", *self.new(self.key), "-out", self.certificate])
        cluster.give(self.certificate)

    def path(self, name):
        return os.path.join(self.directory, name)

    @staticmethod
    def new(key):
        return ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", key]

    def section(self, name):
        """`raft` of a node's configuration, with a certificate for this name."""
        certificate, key, request = (self.path(name + end) for end in (".crt", ".key", ".csr"))
        run(["openssl", "req", "-subj", f"/CN={name}", *self.new(key), "-out", request])
        signer = ["-CA", self.certificate, "-CAkey", self.key, "-set_serial", "1", "-days", self.days]
        run(["openssl", "x509", "-req", "-in", request, *signer, "-out", certificate])
        for path in (certificate, key):
            self.cluster.give(path)
        return {"password": None, "certfile": certificate, "keyfile": key, "cafile": self.certificate}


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
