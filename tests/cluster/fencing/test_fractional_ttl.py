"""A ttl with a fraction. Most tests use a long one, which a busy machine does not disturb."""

import signal

import pytest

from lab.features import stored
from lab.features.configuration import state, wait_ttl
from lab.features.findings import in_api
from lab.features.procedures import refusal, restart_agent
from lab.features.watchdog import Fifo
from lab.processes import wait_for

QUORUM = {"synchronous_mode": "quorum"}


def refused(node, method, change, words):
    before = node.rest("/config?consistent=true")[1]
    status, answer = node.rest("/config", method, change)
    assert status == 400 and words in answer, answer
    assert node.rest("/config?consistent=true")[1] == before


def test_needs_a_synchronous_mode(make_cluster):
    cluster = make_cluster(size=1, ttl=5.2).start()
    wait_ttl([node := cluster.wait_healthy()], 5)
    refused(node, "PATCH", {"ttl": 0.5}, "needs synchronous_mode")
    refused(node, "PATCH", {"ttl": 0.4, **QUORUM}, "0.5 to 3600")
    cluster.patch({"ttl": 6.6})  # as in 0.2.0
    wait_ttl([node], 7)
    assert "fractional_ttl" not in state(node)["cluster"]
    cluster.patch({"ttl": 5.5, **QUORUM})
    wait_ttl([node], 5.5)
    assert state(node)["cluster"]["fractional_ttl"]
    refused(node, "PATCH", {"synchronous_mode": False}, "whole seconds first")
    refused(node, "PUT", {"ttl": 5.5, "synchronous_mode": False}, "needs synchronous_mode")
    cluster.patch({"synchronous_mode": None})  # the default is synchronous
    for change in (("synchronous_mode=off",), ("synchronous_mode=off", "--dry-run"), ("standby_cluster.port=1",)):
        result = cluster.cli("edit-config", "--force", "-s", *change, check=False)
        assert result.returncode == 1 and "whole seconds first" in result.stdout + result.stderr, result
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=off", "-s", "ttl=6")
    wait_ttl([node], 6)


def test_bootstrap_is_refused(make_cluster):
    cluster = make_cluster(size=1, ttl=0.5).start()
    node = cluster.nodes[0]
    result = cluster.cli("validate-config")  # only a warning: in a cluster that exists, the section is not used
    assert "needs synchronous_mode" in result.stdout + result.stderr
    wait_for(lambda: "not bootstrapping: bootstrap.dcs.ttl" in node.log(), "the refusal")
    assert state(node)["lock"]["epoch"] == 0


def test_restart_agent_needs_a_pause(make_cluster):
    cluster = make_cluster(size=1, ttl=0.9, dcs=QUORUM).start()
    wait_ttl([node := cluster.wait_healthy()], 0.9)
    assert "ttl below a second" in refusal(cluster, node, "--supervised")
    cluster.cli("pause", "--wait")
    wait_for(lambda: state(node)["lock"].get("unenforced"), "the pause")
    assert "PostgreSQL kept running" in restart_agent(cluster, node).stdout


def test_required_watchdog(make_cluster):
    cluster = make_cluster(size=2, ttl=5, dcs=QUORUM).start()
    leader = cluster.wait_healthy()
    standby, = cluster.standbys()
    device = Fifo(standby)

    def reload(mode, words):
        standby.extra = {"watchdog": {"mode": mode, "driver": "testing", "device": device.path}}
        standby.write_config()
        seen = standby.log().count(words)
        standby.process.send_signal(signal.SIGHUP)
        wait_for(lambda: standby.log().count(words) > seen, words)

    def verdict():
        return leader.rest("/check-config", "POST", {"ttl": 5.5, **QUORUM})[0]

    reload("required", "reloaded the configuration")
    wait_for(lambda: verdict() == 400, "the leader to know")
    refused(leader, "PATCH", {"ttl": 5.5}, f"{standby} has watchdog.mode required")
    reload("off", "reloaded the configuration")
    wait_for(lambda: verdict() == 200, "the leader to know")
    cluster.patch({"ttl": 5.5})
    reload("required", "needs a ttl of whole seconds")

    cluster.patch({"ttl": 0.9})
    standby.stop()
    standby.start()  # as a host that joins with such a file
    wait_for(lambda: ("watchdog_needs_ttl", "risk", standby.name) in in_api(standby), "the finding")
    assert standby.rest("/patroni")[1]["watchdog_failed"]


@pytest.mark.postgresql("stored_clusters")
def test_a_fraction_that_0_2_0_stored_stays_rounded(make_cluster):
    cluster = stored.resumed(make_cluster, "0.2.0-fractional-ttl")
    leader = cluster.wait_primary()
    assert leader.rest("/config")[1]["ttl"] == 4.6
    for mode in (False, "quorum"):
        cluster.patch({"synchronous_mode": mode})
    wait_for(lambda: leader.rest("/check-config", "POST", {"ttl": 5.5, **QUORUM})[0] == 200, "the upgrade to be known")
    cluster.patch({"maximum_lag_on_failover": 4711})
    leader = cluster.switchover()
    assert "fractional_ttl" not in state(leader)["cluster"] and state(leader)["lock"]["ttl_ms"] == 5000
    assert "5 is used, because the fraction comes from an earlier release" in leader.log()
    assert "until the longer leases" not in cluster.cli("list").stdout

    cluster.patch({"ttl": 5.5})
    wait_ttl(cluster.nodes, 5.5)
