"""One member takes the place of another, and `join` tells how far a new one is."""

import shutil

from lab.processes import wait_for


def voters(cluster):
    return sorted(cluster.wait_primary().rest("/cluster")[1]["voters"])


def test_replace_under_load_while_nodes_die(make_cluster):
    """The order outlives every Raft leader; the old member goes last; nothing that was acknowledged is lost."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    old, other = cluster.standbys()
    fourth = cluster.add_node("n4")
    answer = cluster.cli("replace", old.name, "n4", "--force", node=leader)
    assert "n4 replaces" in answer.stdout
    again = leader.rest("/replace", "POST", {"old": old.name, "new": "n4"})
    assert again[0] == 202, "asked twice, ordered once"
    assert leader.rest("/replace", "POST", {"old": other.name, "new": "n5"})[0] == 409
    wait_for(lambda: "as soon as it joins" in cluster.cli("list", node=leader).stdout, "what it waits for")
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        fourth.start()
        wait_for(lambda: "n4" in cluster.members(leader), "the new member")
        # Whoever leads the Raft group must not be needed for the rest.
        raft_leader = cluster.node(leader.rest("/raft")[1]["leader"])
        if raft_leader is not old:
            raft_leader.kill_agent()
            raft_leader.start()
        fourth.kill_all()
        fourth.start()
        wait_for(lambda: voters(cluster) == sorted(["n4", leader.name, other.name]), "the new voters")
        assert old.name not in cluster.members(leader)
        writers.wait_writes(20, what="writes afterwards")
    wait_for(lambda: "was removed from the cluster" in old.log(), "the old one to hear of it")
    old.stop()
    cluster.nodes.remove(old)
    cluster.wait_healthy()
    cluster.verify(writers)
    joined = cluster.cli("join", node=fourth)
    assert joined.returncode == 0 and "with a vote" in joined.stdout


def test_replace_a_dead_one_and_the_leader(make_cluster):
    cluster = make_cluster(dcs={"synchronous_mode": True}).start()
    leader = cluster.wait_healthy()
    dead, other = cluster.standbys()
    cluster.drop_node(dead)
    assert cluster.cli("replace", dead.name, "n4", "--force", node=leader).returncode == 0
    fourth = cluster.add_node("n4")
    fourth.start()
    wait_for(lambda: voters(cluster) == sorted(["n4", leader.name, other.name]), "the place of the dead one")
    cluster.wait_healthy()

    # A leader is replaced as soon as it has handed over, and a synchronous standby, too.
    assert cluster.cli("replace", leader.name, "n5", "--force", node=leader).returncode == 0
    fifth = cluster.add_node("n5")
    fifth.start()
    wait_for(lambda: "switch over to another member" in cluster.cli("list", node=leader).stdout, "the reason")
    assert sorted(["n4", "n5", leader.name, other.name]) == voters(cluster)
    assert cluster.cli("switchover", "--force", "--candidate", leader.rest("/state")[1]["sync"]["sync_standby"],
                       node=leader).returncode == 0
    wait_for(lambda: voters(cluster) == sorted(["n4", "n5", other.name]), "the place of the former leader")


def test_new_machine_at_the_old_address(make_cluster):
    """What happens when hardware is swapped: same address, another name."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    dead, other = cluster.standbys()
    cluster.drop_node(dead)
    fourth = cluster.add_node("n4")
    fourth.peer_port = dead.peer_port
    fourth.write_config()
    fourth.start()
    wait_for(lambda: f"belongs to {dead.name}" in fourth.log(), "the reason why it does not join")
    assert cluster.cli("replace", dead.name, "n4", "--force", node=leader).returncode == 0
    wait_for(lambda: voters(cluster) == sorted(["n4", leader.name, other.name]), "the place of the dead one")
    assert cluster.wait_healthy() is leader
    assert set(cluster.members(leader)) == {"n4", leader.name, other.name}


def test_copied_address_replaces_nobody(make_cluster):
    """The new node's file still names the address of the old one, which runs."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    old = cluster.standbys()[0]
    fourth = cluster.add_node("n4")
    fourth.extra = {"raft": {"self_addr": old.peer_address, "bind_addr": fourth.peer_address}}
    fourth.write_config()
    assert cluster.cli("replace", old.name, "n4", "--force", node=leader).returncode == 0
    fourth.start()
    wait_for(lambda: f"{old.name} runs at its address" in fourth.log(), "the reason why it does not join")
    assert old.name in cluster.members(leader) and len(voters(cluster)) == 3
    fourth.extra = {}
    fourth.write_config()
    fourth.kill_all()
    fourth.start()
    wait_for(lambda: "n4" in voters(cluster) and old.name not in voters(cluster), "the new voter")


def test_replacement_taken_back(shared):
    leader = shared.wait_primary()
    old = shared.standbys()[0]
    assert shared.cli("replace", old.name, "n9", "--force", node=leader).returncode == 0
    assert shared.cli("replace", "--cancel", node=leader).returncode == 0
    assert "replacing" not in leader.rest("/cluster")[1]
    refused = shared.cli("replace", "--cancel", node=leader, check=False)
    assert refused.returncode == 1 and "no member is being replaced" in refused.stdout


def test_join_says_why_not(make_cluster):
    """`join` on the new node: it does not run, it is refused, it has a place."""
    cluster = make_cluster(size=1).start()
    cluster.wait_healthy()
    second = cluster.add_node("n2")
    silent = cluster.cli("join", node=second, check=False)
    assert silent.returncode == 1 and "start it" in silent.stderr
    for wrong, words in (({"namespace": "/another/"}, "correct scope"), ({"raft": {"password": "another"}}, "raft.password")):
        second.extra = wrong
        second.write_config()
        second.start()
        wait_for(lambda words=words: words in second.log(), "the refusal")
        refused = cluster.cli("join", node=second, check=False)
        assert refused.returncode == 1 and words in refused.stderr
        second.kill_all()
        shutil.rmtree(second.raft)
    second.extra = {}
    second.write_config()
    second.start()
    assert "with a vote" in cluster.cli("join", node=second).stdout
