"""A release and this version in one cluster: what an upgrade goes through, and the way back."""

import os

import pytest

from lab import checkers
from lab.cluster import bin_dir
from lab.features.configuration import state, wait_ttl
from lab.features.member_slots import slots
from lab.features.releases import BUILDS, LAST, install, use
from lab.host import Host, token, voters
from lab.processes import run, wait_for


@pytest.mark.parametrize("release", [release for release in BUILDS if release != LAST])  # a scenario has the last
def test_upgrade_node_by_node(make_cluster, release):
    cluster = make_cluster(dcs={"slots": {"stored": 0}})
    old, new = install(cluster, release), cluster.binary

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
        first, second = cluster.standbys()
        # A member can go back until the last one is upgraded.
        for node, program in ((first, new), (second, new), (first, old), (leader, new), (first, new)):
            epoch = cluster.wait_primary().epoch()
            use(node, program)
            assert cluster.wait_primary().epoch() == epoch, "an upgrade is no failover"
            works()
        writers.wait_writes(20)
    cluster.verify(writers, lost_is_allowed=True)
    wait_for(lambda: len(cluster.wait_primary().rest("/cluster")[1]["voters"]) == 3, "three voters")

    # Releases before 0.3.0 stored such a slot entry and ignored it. Sent back with a new one, it still retains no WAL.
    upgraded = next(node for node in cluster.nodes if node.binary == new)
    assert upgraded.rest("/config", "PATCH", {"slots": {"stored": 0, "added": 0}})[0] == 200
    for node in cluster.nodes:
        wait_for(lambda: "added" in slots(node), f"the new slot on {node}")
        assert ("stored" in slots(node)) == (release not in ("0.1.0", "0.2.0"))


def test_cluster_of_init_and_join_grows_and_is_upgraded(make_cluster):
    """Each version joins by a token of the other."""
    cluster = make_cluster(size=0)
    old, new = install(cluster, LAST), cluster.binary
    first, second, third = (Host(cluster, name) for name in ("n1", "n2", "n3"))
    first.binary = third.binary = old
    second.join(first.complete("init", "--address", "127.0.0.1")["token"])
    third.join(token(second, "create")["token"])
    wait_for(lambda: voters(first) == ["n1", "n2", "n3"], "three voters")
    epoch = first.rest("/state")[1]["lock"]["epoch"]
    for node in (third, first):
        postmaster = node.postmaster()
        node.kill_agent()
        node.binary = new
        node.start()
        wait_for(lambda: node.status("/readiness") == 200 and first.status("/primary") == 200, f"{node} to be back")
        assert node.postmaster() == postmaster
    assert state(first)["lock"]["epoch"] == epoch, "an upgrade is no failover"
    cluster.cli("switchover", "--force", "--candidate", wait_for(lambda: successor(first), "a quorum standby"))
    wait_for(lambda: first.status("/replica") == 200, "the former primary to follow")


def successor(node):
    members = node.cluster.members(node)
    return next((name for name in members if members[name]["role"] == "quorum_standby"), None)


def test_format_2_is_switched_on_beside_0_2_0(make_cluster):
    """A later format must not get in its way."""
    cluster = make_cluster(ttl=5)
    older = cluster.nodes[2]
    older.binary = install(cluster, "0.2.0")
    newer = cluster.start().nodes[0]
    cluster.wait_healthy()
    assert state(newer)["cluster"]["format"] == 1
    cluster.patch({"ttl": 3})
    wait_ttl(cluster.nodes, 3)
    created = token(newer, "create")["id"]
    wait_for(lambda: [row["id"] for row in token(older, "list")] == [created], "the token on the older node")
    assert [state(node)["cluster"]["format"] for node in cluster.nodes] == [2, 2, 2]
    use(older, older.binary)  # it reads its Raft directory again


def test_older_release_holds_format_2_back_and_is_refused_later(make_cluster):
    cluster = make_cluster(ttl=5)
    old = install(cluster, "0.1.0")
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
    for node in (newcomer, witness):  # 0.1.0 has its own text for the refusal
        wait_for(lambda: "the versions of pgquorum do not fit together" in node.log(), f"{node} to be refused")
    wait_for(lambda: "upgrade the node with the older one" in leader.log(), "the leader to name the remedy")
    assert "n4" not in cluster.members(leader)
    cluster.drop_node(newcomer)

    run_witness(cluster.binary)
    cluster.patch({"maximum_lag_on_failover": 4712})
    assert cluster.wait_healthy(databases) is leader


def test_requests_are_not_forwarded_to_the_oldest_release(make_cluster):
    cluster = make_cluster()
    old, new, _ = cluster.nodes
    old.binary = install(cluster, "0.1.0")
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


def test_way_back_from_format_2(make_cluster):
    """The steps of "Going back" in docs/upgrades.md."""
    cluster = make_cluster(ttl=5).start()
    old = install(cluster, "0.1.0")
    cluster.wait_healthy()
    cluster.cli("switchover", "--force", "--candidate", cluster.standbys()[-1].name)
    leader = cluster.wait_healthy()
    standbys, system_id = cluster.standbys(), leader.system_id()
    cluster.patch({"ttl": 3})
    wait_ttl(cluster.nodes, 3)
    assert state(leader)["cluster"]["safe_defaults"]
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
