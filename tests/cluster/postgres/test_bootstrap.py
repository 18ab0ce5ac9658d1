"""A new cluster, replication, and a cluster of one."""

import os
from concurrent.futures import ThreadPoolExecutor

from lab.processes import wait_for


def test_configuration_elsewhere(make_cluster):
    """With config_dir a copy of the data directory brings no pg_hba.conf along."""
    cluster = make_cluster(size=2)
    for node in cluster.nodes:
        lines = node.config()["postgresql"]["pg_hba"]
        config_dir = os.path.join(node.directory, "etc")
        cluster.make_directory(config_dir)
        node.extra = {"postgresql": {"config_dir": config_dir, "pg_hba": None}, "bootstrap": {"pg_hba": lines}}
        node.write_config()
    cluster.start()
    cluster.wait_healthy()


def test_nodes_that_start_one_after_the_other(make_cluster):
    """Nobody forms a cluster alone or with a majority only: all listed nodes must be there, empty."""
    cluster = make_cluster()
    first, second, third = cluster.nodes
    first.start()
    wait_for(lambda: first.status("/patroni") == 200, "the API of a waiting node")
    wait_for(lambda: third.peer_address in first.log(), "the waiting node to name who is missing")
    second.start()
    wait_for(lambda: third.peer_address in second.log(), "the waiting node to name who is missing")
    assert first.postmaster() is None and second.postmaster() is None
    third.start()
    cluster.wait_healthy()
    assert len({node.system_id() for node in cluster.nodes}) == 1


def test_configuration_changed_during_initdb(make_cluster):
    """Whoever is that quick must not cost the cluster its roles."""
    cluster = make_cluster().start()
    node = cluster.nodes[0]
    wait_for(lambda: "ttl" in node.rest("/config")[1], "the first configuration")
    cluster.patch({"loop_wait": 2}, node)
    assert node.rest("/patroni")[1]["state"] != "running", "it came too late to test anything"
    cluster.wait_healthy()


def test_restart_during_post_bootstrap(make_cluster):
    """It waits for the end of what does not last, instead of being refused."""
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    script = os.path.join(cluster.directory, "script")
    with open(script, "w", encoding="utf-8") as file:
        file.write(f"#!/bin/sh\nuntil test -e {script}.go; do sleep 0.1; done\n")
    os.chmod(script, 0o755)
    node.extra["bootstrap"] = {"post_bootstrap": script}
    node.write_config()
    node.start()
    wait_for(lambda: "running post_bootstrap" in node.log(), "the script to run")
    before = node.postmaster()
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(node.rest, "/restart", "POST", timeout=60)
        wait_for(lambda: "POST /restart" in node.log(), "the order to arrive")
        open(f"{script}.go", "x", encoding="utf-8").close()
        assert answer.result() == (200, "restarted successfully")
    assert node.postmaster() != before


def test_one_node(make_cluster):
    cluster = make_cluster(size=1)
    (leader,) = cluster.nodes
    told = os.path.join(cluster.directory, "told")
    leader.extra = {
        "bootstrap": {"post_init": f"sh -c 'echo $0 > {told}'"},  # the former name of post_bootstrap
        "postgresql": {"proxy_address": "proxy.example:6432"},
    }
    leader.write_config()
    cluster.start()
    cluster.wait_healthy()
    with open(told, encoding="utf-8") as file:
        assert f"port={leader.pg_port}" in file.read()
    assert leader.rest("/state")[1][f"members/{leader.name}"]["proxy_url"] == "postgres://proxy.example:6432/postgres"
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        leader.kill_postmaster()
        writers.wait_writes(20, what="writes after the local restart")
    cluster.verify(writers)
