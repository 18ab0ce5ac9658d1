"""Two hosts without a witness: the only vote follows the primary."""

from lab.features.findings import in_api
from lab.features.procedures import application, assert_rows
from lab.features.reboot import calls, stand_in
from lab.host import Host, init_cluster, token, voters
from lab.processes import environment, wait_for


def wait_voters(cluster, *nodes):
    names = sorted(node.name for node in nodes)
    wait_for(lambda: all(voters(node) == names for node in cluster.nodes if node.running()), f"the voters {names}")


def goes_on_alone(primary, writers):
    """The other host is down. The Raft log takes entries, and commits return."""
    primary.cluster.cli("token", "create", node=primary)
    writers.wait_writes()
    assert primary.status("/primary") == 200


def test_either_host_can_stop(make_cluster):
    cluster = init_cluster(make_cluster, 2)
    first, second = cluster.nodes
    assert "no automatic failover" in cluster.created["stderr"] and "pgquorum takeover" in cluster.doctor()
    assert "vote_follows_primary" not in cluster.doctor()
    assert "switch over first" in cluster.cli("remove", "n1", "--force", check=False).stdout
    with application(cluster) as writers:
        cluster.cli("switchover", "--force", node=first)
        assert voters(first) == ["n2"]
        cluster.settle()
        explained = cluster.cli("explain").stdout
        assert "pgquorum takeover" in explained and "n2 goes on; nothing else changes" in explained, explained
        first.kill_all()
        goes_on_alone(second, writers)
        first.start()
        cluster.settle()

        assert second.stop() == 0
        assert voters(first) == ["n1"] and "has not followed" not in second.log()
        goes_on_alone(first, writers)
        second.start()
        cluster.settle()

        result = cluster.cli("reboot", node=first, env=environment(PATH=stand_in(first, 0)), input="")
        assert calls(first) == ["reboot"] and voters(second) == ["n2"] and "anyway" not in result.stdout
        assert first.stop() == 0
        goes_on_alone(second, writers)
        assert not [key for key in in_api(second) if key[1] == "wrong"]
        first.start()
        wait_for(lambda: first.status("/may-stop") == 200, "the end of the turn")

        cluster.cli("restart", "--rolling", "--force", node=first)
        assert cluster.primary() is first and voters(first) == ["n1"]
        writers.wait_writes()
    assert_rows(cluster.nodes, writers)


def test_an_existing_cluster_asks_for_it_and_grows(make_cluster):
    cluster = init_cluster(make_cluster, 2)
    first, second = cluster.nodes
    cluster.cli("edit-config", "--force", "-s", "vote_follows_primary=null")
    cluster.switchover()
    wait_for(lambda: "cannot spare a member" in first.rest("/may-stop")[1], "the answer that waiting cannot help")
    assert voters(first) == ["n1"]
    assert "edit-config -s vote_follows_primary=true" in cluster.doctor()
    cluster.cli("edit-config", "--force", "-s", "vote_follows_primary=true")
    wait_voters(cluster, second)

    witness = Host(cluster, "w1")
    assert witness.join(token(first, "create", "--witness")["token"])["failures_tolerated"] == 1
    wait_voters(cluster, first, second, witness)
    cluster.cli("leave", "--force", node=witness)
    cluster.drop_node(witness)
    wait_voters(cluster, second)

    cluster.drop_node(first)
    assert not Host(cluster, "n3").join(token(second, "create")["token"], "--replace", "n1")["voter"]
    wait_voters(cluster, cluster.switchover())
    cluster.cli("leave", "--force", node=second)
    assert voters(cluster.node("n3")) == ["n3"]


def test_the_vote_follows_past_a_dead_member(make_cluster):
    cluster = init_cluster(make_cluster, 2)
    first, dead = cluster.nodes
    dead.kill_all()
    new = Host(cluster, "n3")
    new.join(token(first, "create")["token"])
    cluster.settle()
    wait_for(lambda: "pgquorum remove n2" in cluster.cli("doctor", node=first, check=False).stdout, "the advice")
    assert first.stop() == 0
    assert voters(new) == ["n3"]
    assert cluster.wait_primary() is new
    cluster.cli("resume", "--one-disk", "--force", node=new)  # of three hosts, commits would wait for a standby
    new.sql("create table alone ()")
    first.start()
    dead.start()
    wait_voters(cluster, first, dead, new)
