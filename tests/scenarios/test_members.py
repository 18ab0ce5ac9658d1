"""A cluster grows from one host, changes its members, and is recovered after the loss of its majority."""

import os
import shutil
from pathlib import Path

from lab.features.blows import power_cut
from lab.features.configuration import configure
from lab.features.findings import seen_everywhere
from lab.features.procedures import procedures
from lab.features.reboot import calls, stand_in
from lab.features.replicas import says
from lab.features.reset import reset, stop, targets
from lab.features.synchronous import names
from lab.host import CHECK_FAILED, REFUSED, Host, init_cluster, token, voters
from lab.processes import environment, wait_for
from lab.story import SOME, quiesce, taken_over, under_load, unnoticed


def test_members(make_cluster):
    """The recovery waits for one `ttl`."""
    under_load(
        init_cluster(make_cluster, size=1, options=("--ttl", "10")),
        a_refused_join_changes_nothing,
        a_second_host_joins_without_a_vote,
        the_second_host_takes_over,
        the_primary_reboots,
        a_witness_completes_the_cluster,
        the_witness_gives_the_standby_a_majority,
        a_third_host_joins,
        a_member_becomes_a_standby_site,
        the_witness_leaves_and_is_reset,
        a_running_member_is_replaced,
        a_lost_host_is_replaced,
        an_emptied_host_is_admitted_again,
        a_survivor_goes_on_without_the_majority,
    )


def wait_voters(cluster, *names):
    wait_for(lambda: all(voters(node) == sorted(names) for node in cluster.nodes), f"the voters {names}")


def a_refused_join_changes_nothing(cluster, leader, writers):
    host, revoked = Host(cluster, "stranger"), token(leader, "create")
    assert token(leader, "revoke", revoked["id"])["state"] == "revoked"
    Path(host.directory, "postgresql.key").write_text("mine")
    assert "pgquorum did not write it" in host.setup("join", cluster.token)["error"]
    os.unlink(f"{host.directory}/postgresql.key")
    for arguments, code, words in (([revoked["token"]], REFUSED, "was revoked"),
                                   ([cluster.token[:-2]], REFUSED, "not copied exactly"),
                                   ([cluster.token, "--memory=200MB"], CHECK_FAILED, "need twice")):
        result = host.setup("join", *arguments)
        assert (result["code"], result["changed"]) == (code, False) and words in result["error"], result
    assert host.files() == [] and list(cluster.members()) == ["n1"]
    assert [row["used"] for row in token(leader, "list")] == [0, 0]


def a_second_host_joins_without_a_vote(cluster, leader, writers):
    with unnoticed(leader, writers):
        result = Host(cluster, "n2").join(cluster.token)
    assert (result["voter"], result["failures_tolerated"]) == (False, 0)
    assert "cannot spare a host yet" in result["stderr"] and voters(leader) == ["n1"]


def the_second_host_takes_over(cluster, leader, writers):
    """The lost host returns as its standby."""
    (survivor,) = cluster.standbys()
    quiesce(cluster, writers)
    leader.kill_all()
    wait_for(lambda: not survivor.rest("/cluster")[1]["quorum"], "the survivor to miss the majority")
    assert "n2 is the primary" in cluster.cli("takeover", f"--lost={leader}", node=survivor).stdout
    writers.resume()
    writers.wait_writes(SOME)
    leader.start()
    assert cluster.settle() is survivor
    wait_voters(cluster, "n2")


def the_primary_reboots(cluster, leader, writers):
    """The primary and the vote move first, so writes go on while the host is off."""
    cluster.cli("reboot", node=leader, input="y\n", env=environment(PATH=stand_in(leader)))
    assert calls(leader) == ["reboot"] and cluster.wait_primary() is not leader
    assert leader.stop() == 0
    writers.wait_writes(SOME)
    leader.start()
    wait_voters(cluster, "n1")
    wait_for(lambda: all(row["state"] == "succeeded" for row in procedures(leader)), "the end of its turn")


def a_witness_completes_the_cluster(cluster, leader, writers):
    witness = Host(cluster, "w")
    with unnoticed(leader, writers):
        assert witness.join(token(cluster.node("n2"), "create", "--witness")["token"])["failures_tolerated"] == 1
    wait_voters(cluster, "n1", "n2", "w")
    assert "postgresql" not in witness.file() and not os.path.exists(witness.data)
    assert (witness.status("/liveness"), witness.status("/replica")) == (200, 503)
    assert "Witness" in cluster.cli("list").stdout
    assert leader.sql("select slot_name from pg_replication_slots") == [("n2",)]


def the_witness_gives_the_standby_a_majority(cluster, leader, writers):
    leader.kill_all()
    taken_over(leader, writers, "lease_expired")
    leader.start()


def a_third_host_joins(cluster, leader, writers):
    """The takeover has revoked the token that `init` has printed."""
    third = Host(cluster, "n3")
    assert third.setup("join", cluster.token)["code"] == REFUSED
    cluster.token = token(leader, "create")["token"]
    with unnoticed(leader, writers):
        assert third.join(cluster.token)["voter"]
    wait_voters(cluster, "n1", "n2", "n3", "w")
    again = third.setup("join", cluster.token)
    assert (again["code"], again["changed"]) == (0, False)
    assert "used up" in Host(cluster, "stranger").setup("join", cluster.token)["error"]


def a_member_becomes_a_standby_site(cluster, leader, writers):
    """It then neither votes nor confirms commits."""
    remote = cluster.node("n3")
    undo = [node.edit({"site": "west" if node is remote else "east"}) for node in cluster.nodes]
    line = " Site east (primary): if lost, writes stop until `pgquorum takeover`"
    wait_for(lambda: line in cluster.cli("list").stdout, "the forecast for the primary's site")
    configure(cluster, "-s", "site_mode=standby")
    wait_voters(cluster, "n1", "n2", "w")
    wait_for(lambda: "n1" in names(leader) and "n3" not in names(leader), "a synchronous set in the primary's site")
    assert "Site west (standby)" in cluster.cli("list").stdout
    writers.wait_writes(SOME)
    configure(cluster, "-s", "site_mode=labels")
    wait_voters(cluster, "n1", "n2", "n3", "w")
    for restore in undo:
        restore()


def the_witness_leaves_and_is_reset(cluster, leader, writers):
    witness = cluster.node("w")
    assert "is the leader" in reset(leader, "--force", "--dissolve", "--ignore-cluster", code=REFUSED)["error"]
    assert "pgquorum leave" in reset(witness, "--force", code=REFUSED)["error"]
    with unnoticed(leader, writers):
        cluster.cli("leave", "--force", node=witness)
        assert "--force" in reset(witness, code=3)["error"]
        assert "the agent is running" in reset(witness, "--force", code=1)["error"]
        stop(witness)
    assert set(targets(reset(witness, "--force"))) == {"configuration", "Raft directory"}
    wait_voters(cluster, "n1", "n2", "n3")


def a_running_member_is_replaced(cluster, leader, writers):
    """Its host is then reset, which deletes nothing."""
    old = cluster.node("n3")
    refused = cluster.cli("remove", leader.name, "--force", check=False)
    assert refused.returncode == 1 and "switch over first" in refused.stdout
    assert "n4 replaces" in cluster.cli("replace", "n3", "n4", "--force").stdout
    Host(cluster, "n4").join(token(leader, "create")["token"])
    wait_for(lambda: "was removed from the cluster" in old.log(), "n3 to learn of its removal")
    stop(old)
    wait_voters(cluster, "n1", "n2", "n4")
    seen_everywhere(leader, "secrets_not_rotated", "risk", words="n3")

    control = Path(old.data, "global/pg_control").read_bytes()
    moved = targets(reset(old, "--force"))
    assert (moved["data directory"] / "global/pg_control").read_bytes() == control
    assert {"pgquorum.yml", "postgresql-ca.key"} <= set(os.listdir(moved["configuration"]))
    assert os.listdir(old.data) == os.listdir(old.raft) == [] and not reset(old, "--force")["changed"]


def a_lost_host_is_replaced(cluster, leader, writers):
    with unnoticed(leader, writers):
        cluster.drop_node(cluster.node("n4"))
        for node in cluster.nodes:
            wait_for(lambda: {("state", "unreachable"), ("role", "replica")} <= cluster.members(node)["n4"].items(),
                     "n4 to be unreachable, and out of the synchronous set")
    assert Host(cluster, "n5").join(token(leader, "create")["token"], "--replace", "n4")["voter"]
    wait_voters(cluster, "n1", "n2", "n5")


def an_emptied_host_is_admitted_again(cluster, leader, writers):
    """It has run `init`, so its file names no other member. It must not create a second cluster."""
    def node_id():
        return leader.rest("/state")[1]["members/n1"]["node_id"]

    first, before = cluster.node("n1"), node_id()
    first.kill_all()
    for directory in (first.data, first.raft):
        shutil.rmtree(directory)
    first.start()
    wait_for(lambda: node_id() != before, "a new node ID")
    assert cluster.settle() is leader and first.system_id() == leader.system_id()
    wait_voters(cluster, "n1", "n2", "n5")


def a_survivor_goes_on_without_the_majority(cluster, leader, writers):
    """The lost hosts return together, are refused, and join again after `raft reseed`."""
    survivor, epoch = cluster.standbys()[0], leader.epoch()
    lost = [node for node in cluster.nodes if node is not survivor]
    quiesce(cluster, writers)
    power_cut(lost)
    assert "stop it first" in cluster.cli("recover", node=survivor, check=False).stderr
    assert survivor.stop() == 0
    assert "missing as well" in cluster.cli("recover", "--lost", leader.name, node=survivor, check=False).stderr
    refused = cluster.cli("recover", node=survivor, check=False, input="yes\n")
    assert refused.returncode == 1 and all(f"{node}: MISSING" in refused.stdout for node in lost), refused
    phrase = refused.stdout.split("To go on, type: ")[1].split(" [")[0]
    assert "raft reseed" in cluster.cli("recover", node=survivor, input=phrase + "\n").stdout
    survivor.start()
    assert cluster.wait_primary() is survivor and survivor.epoch() > epoch
    writers.resume()

    for node in lost:
        node.start()
    for node in lost:
        says(node, "raft reseed")
    assert cluster.primaries() == [survivor]
    assert "stop it first" in cluster.cli("raft", "reseed", node=leader, check=False).stderr
    for node in lost:
        assert node.stop() == 0
        assert "Moved to" in cluster.cli("raft", "reseed", node=node).stdout
        node.start()
    wait_voters(cluster, "n1", "n2", "n5")
