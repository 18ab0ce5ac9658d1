"""The configuration that the harness writes is what the tests believe it is."""

import os

import pytest
import yaml

from lab import cluster as pgquorum_cluster
from lab.cluster import Cluster, merge

pytestmark = pytest.mark.gate


def test_merge():
    assert merge({"a": {"b": 1, "c": 2}, "d": 3}, {"a": {"b": None, "e": 4}, "d": 5}) == {"a": {"c": 2, "e": 4}, "d": 5}


def test_written_configuration(monkeypatch):
    # No binary is needed to look at files.
    monkeypatch.setattr(pgquorum_cluster, "BINARY", "/bin/true")
    with Cluster(scope="x", ttl=5, dcs={"loop_wait": 2}) as cluster:
        ports = set()
        for node in cluster.nodes:
            with open(node.config_path, encoding="utf-8") as file:
                config = yaml.safe_load(file)
            assert config == node.config()
            assert config["scope"] == "x" and config["name"] == node.name
            assert config["bootstrap"]["dcs"]["ttl"] == 5 and config["bootstrap"]["dcs"]["loop_wait"] == 2
            assert config["raft"]["self_addr"] not in config["raft"]["partner_addrs"]
            assert len(config["raft"]["partner_addrs"]) == 2
            ports |= {node.pg_port, node.rest_port, node.peer_port}
        assert len(ports) == 9
        guest = cluster.add_node("n4", raft={"password": None})
        with open(guest.config_path, encoding="utf-8") as file:
            config = yaml.safe_load(file)
        assert "password" not in config["raft"] and len(config["raft"]["partner_addrs"]) == 3
        directory = cluster.directory
    assert not os.path.exists(directory) and cluster not in Cluster.live
