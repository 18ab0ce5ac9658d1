"""The test build can hold a node up, and the shipped program cannot."""

import time
from pathlib import Path

import pytest

from lab import holds
from lab.cluster import BINARY
from lab.processes import wait_for

pytestmark = pytest.mark.test_build


def test_shipped_program_has_no_hold_points():
    shipped, instrumented = (Path(path).read_bytes() for path in (BINARY, holds.beside(BINARY)))
    for text in (b"TEST_HOLDS", b"TEST_LAG_SEED", b"hold-points", b"restart.before_stop", b".before_job", b"__wrap_"):
        assert text in instrumented and text not in shipped


def test_point_holds_across_agents_while_the_lease_is_renewed(make_cluster):
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    with pytest.raises(AssertionError, match="is not a point"), node.held_at("start.misspelt"):
        pass
    cluster.start().wait_primary()
    assert node.stop() == 0
    with node.held_at("start.before_start") as point:
        node.start()
        point.reached()
        node.kill_agent()
        node.start()
        assert point.reached() is node and node.postmaster() is None
    cluster.wait_primary()
    epoch, postmaster = node.epoch(), node.postmaster()
    with node.held_at("restart.before_stop") as point:
        with pytest.raises(TimeoutError):
            node.rest("/restart", "POST", {}, timeout=0.2)
        point.reached()
        end = time.monotonic() + cluster.ttl + 1
        wait_for(lambda: time.monotonic() > end, "more than a lease")
        assert (node.epoch(), node.postmaster(), node.status("/leader")) == (epoch, postmaster, 200)
    wait_for(lambda: node.postmaster() not in (None, postmaster), "the restart")


def test_followers_apply_late(make_cluster):
    cluster = make_cluster(ttl=20).start()
    cluster.wait_healthy()
    (leader,) = (node for node in cluster.nodes if node.rest("/raft")[1]["state"] == "leader")
    late, held = (node for node in cluster.nodes if node is not leader)

    def lags():
        raft = late.rest("/raft")[1]
        assert leader.rest("/config", "PATCH", {"number": raft["commit_index"]})[0] == 200
        return raft["applied_index"] < raft["commit_index"]

    with held.held_at("raft.before_apply") as point:
        wait_for(lags, "an entry that is committed and not applied")
        point.reached()
        wait_for(lambda: "number" in late.rest("/config")[1], "the late entry")
        assert "number" not in held.rest("/config")[1]
    cluster.wait_applied()
    assert held.rest("/config")[1] == leader.rest("/config")[1]
