"""A lowered ttl takes effect without a switchover. test_releases.py has the mixed cluster."""

from lab.features.configuration import state, wait_ttl
from lab.processes import wait_for


def test_lowered_ttl_takes_effect(make_cluster):
    cluster = make_cluster(ttl=5).start()
    leader = cluster.wait_healthy()
    epoch, postmaster = leader.epoch(), leader.postmaster()
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        cluster.patch({"ttl": 3})
        wait_ttl(cluster.nodes, 3)
        writers.wait_writes(20)
        assert (leader.epoch(), leader.postmaster()) == (epoch, postmaster)
        assert "ttl 3," not in cluster.cli("list").stdout
    cluster.verify(writers)


def test_failover_at_the_lowered_ttl(make_cluster):
    """Agents restart and the cluster is paused while the longer leases are still running."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    epoch = leader.epoch()
    with cluster.writers() as writers:
        for seconds in (12, 3, 12):
            cluster.patch({"ttl": seconds})
        wait_ttl(cluster.nodes, 12)
        writers.wait_writes(20)
        cluster.patch({"ttl": 4, "failsafe_mode": True})
        for node in (leader, cluster.standbys()[0]):
            node.kill_agent()
            node.start()
            cluster.wait_healthy()
        cluster.cli("pause", "--wait")
        wait_ttl(cluster.nodes, 4)
        cluster.cli("resume", "--wait")
        assert cluster.wait_healthy().epoch() == epoch
        wait_for(lambda: not state(leader)["lock"].get("unenforced"), "the lease to be enforced again")
        leader.freeze_agent()  # only its guard can stop PostgreSQL
        cluster.wait_primary(other_than=leader)
        writers.wait_writes(20)
        leader.kill_all()
    cluster.verify(writers, lost_is_allowed=True)
