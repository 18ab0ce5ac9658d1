"""A lowered ttl takes effect without a switchover. test_releases.py has the mixed cluster."""

from processes import wait_for


def state(node):
    return node.rest("/state")[1]


def wait_ttl(nodes, seconds):
    wait_for(lambda: all(state(node)["lock"]["ttl_ms"] == 1000 * seconds for node in nodes), f"ttl {seconds}")


def test_lowered_ttl_takes_effect(make_cluster):
    cluster = make_cluster(ttl=5).start()
    leader = cluster.wait_healthy()
    epoch, postmaster = leader.epoch(), leader.postmaster()
    assert state(leader)["cluster"]["format"] == 1
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        cluster.patch({"ttl": 3})
        wait_ttl(cluster.nodes, 3)
        writers.wait_writes(20)
        assert (leader.epoch(), leader.postmaster()) == (epoch, postmaster)
        assert state(leader)["cluster"]["format"] == 2
        assert "ttl 3," not in cluster.cli("list").stdout
    cluster.verify(writers)
