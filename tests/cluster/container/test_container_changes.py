"""Containers that come, go and change their addresses, and hosts that go by names."""

import json
import os
from pathlib import Path

from lab.backends.containers import (PROGRAM, Container, Containers, host_of, needs_namespaces, settled_three,
                                     wait_logged)
from lab.host import voters
from lab.plain_postgres import bin_dir, cluster_state
from lab.processes import wait_for

pytestmark = needs_namespaces


def test_scale_from_three_to_five_and_back(make_cluster):
    cluster = settled_three(make_cluster)
    kept = list(cluster.nodes)
    added = [Container(cluster, name) for name in ("n4", "n5")]
    cluster.nodes += added
    all_names, kept_names = [node.name for node in cluster.nodes], [node.name for node in kept]
    cluster.scale(all_names, "--force")  # before their names resolve
    cluster.declare(cluster.nodes)
    cluster.publish()
    for node in added:
        node.start()
    wait_for(lambda: voters(kept[0]) == all_names, "five voters")
    cluster.settle()
    kept[0].cli("switchover", "--force", "--candidate", "n5")
    cluster.settle()

    assert cluster.scale(kept_names, check=False).returncode == 1  # nobody confirms it
    mistyped = kept[0].cli("container", "scale", "--force", check=False, PGQUORUM_MEMBERS=f"x={kept[0].address}")
    assert "lists none" in mistyped.stderr
    with cluster.writers(each=False) as writers:
        writers.wait_writes()
        cluster.scale(kept_names, "--force")
        assert voters(cluster.wait_primary()) == kept_names
        for node in added:  # their own lists still name them
            wait_logged(node, "this member was removed")
            assert node.stop() == 0
        added[0].start()
        wait_logged(added[0], "this member was removed")
        standby = next(node for node in kept if node is not cluster.settle(kept))
        assert standby.stop() == 0
        writers.wait_writes()
        cluster.scale(kept_names, "--force")
        early = cluster.scale(kept_names, "--force", "--before-update", "--timeout=5", check=False)
        assert early.returncode == 1 and "Waiting until any one member may stop" in early.stdout
        standby.start()
        cluster.scale(kept_names, "--force", "--before-update")
        assert voters(cluster.settle(kept)) == kept_names and not added[0].healthy()

        same_data = added[0].watch_data()
        cluster.scale(all_names, "--force")
        added[1].start()
        wait_for(lambda: voters(kept[0]) == all_names, "five voters again")
        cluster.settle()
        assert same_data()
        cluster.verify(writers)


def test_rolling_update_with_stale_names(make_cluster):
    """Two members restart at new addresses, while their names lead to the former ones."""
    cluster = settled_three(make_cluster)
    last, moved = cluster.wait_primary(), cluster.standbys()
    for node in moved:
        assert node.stop() == 0
        node.move()
        node.start()
        wait_for(lambda: node.healthy("settled"), f"{node} to settle")
        assert last.status("/may-stop") == 200
    with cluster.writers(each=False) as writers:
        writers.wait_writes()
        assert last.stop() == 0
        assert cluster.wait_healthy(moved) in moved
        writers.wait_writes()
        assert all(node.healthy("settled") for node in moved)
        cluster.verify(writers)

    (standby,) = (node for node in moved if node is not cluster.wait_primary())
    assert standby.stop() == 0
    standby.start()
    wait_for(standby.healthy, "it to stream")
    assert not standby.healthy("settled")  # no other member may stop yet
    last.start()
    wait_for(lambda: standby.healthy("settled") and last.healthy("settled"), "both to settle")


def test_a_cluster_does_not_outgrow_its_lists(make_cluster):
    """S61. With the list of one, the first member's emptied volume would bootstrap a second cluster."""
    cluster = make_cluster(kind=Containers, size=1)
    first, second = cluster.nodes[0], Container(cluster, "n2")
    first.environ = {"PGQUORUM_MEMBERS": host_of("n1")}
    cluster.start().wait_primary().sql("create table kept as select 1 as id")
    cluster.nodes.append(second)
    cluster.declare(cluster.nodes)
    cluster.publish()
    second.start()
    wait_logged(second, "does not list n2")
    assert list(cluster.members(first)) == ["n1"]

    assert first.stop() == 0
    first.environ = {"PGQUORUM_MEMBERS": f"{host_of('n1')}, n2={host_of('n2')}"}
    first.start()
    cluster.wait_healthy()
    assert second.value("select id from kept") == 1

    for node in cluster.nodes:
        node.kill_all()
    first.empty()
    first.start()
    wait_logged(first, "waiting to connect to all initial members")
    assert not os.path.exists(first.data)


def test_init_and_join_by_name(make_cluster):
    """The containers serve as hosts here. No address resolves back to its member's name."""
    cluster = make_cluster(kind=Containers, size=2)
    first, second = cluster.nodes
    volume = "/var/lib/pgquorum"
    file = f"{volume}/pgquorum.yml"

    def set_up(node, *words):
        options = [f"--data-dir={volume}/data", f"--raft-data-dir={volume}/raft", f"--bin-dir={bin_dir()}"]
        options += ["--no-start", "--memory=256MB", "--format=json", "--address", host_of(node.name)]
        return json.loads(node.cli("-c", file, *words, *options).stdout)

    cluster.variables = {}
    hosts = Path(cluster.directory, "hosts")
    hosts.write_text(hosts.read_text().replace(" n", " other n"))
    for node in cluster.nodes:
        node.uid = 65534  # `init` needs a user with a name
        node.words = ("sh", "-c", f"until [ -e {file} ]; do sleep 0.1; done; exec {PROGRAM} run {file}")
        node.start()
    set_up(first, "init", "--ignore-callers")
    wait_for(lambda: first.status("/primary") == 200, "the primary")
    set_up(second, "join", set_up(first, "init")["token"])
    wait_for(lambda: cluster.members()[second.name]["state"] == "streaming", "the standby")
    assert [member["host"] for member in cluster.members().values()] == [host_of(node.name) for node in cluster.nodes]
    settings = Path(second.data, "postgresql.conf").read_text()
    assert f"host={host_of(first.name)}" in settings  # a host's PostgreSQL may listen only there

    first.cli("-c", file, "pause", "--wait")  # `run` as process 1 (S60)
    assert second.stop() == 0
    assert cluster_state(second) == "shut down in recovery"
    second.start()
    wait_for(lambda: second.rest("/patroni")[1]["replication_state"] == "streaming", "it to start in pause")
