"""`pgquorum restart-agent`, with the test as the supervisor. tests/packages runs it under systemd."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.features.procedures import refusal, restart_agent
from lab.processes import wait_for


@pytest.mark.test_build
def test_waits_for_an_operation_and_reports_a_late_successor(make_cluster):
    cluster = make_cluster(size=1).start()
    node = cluster.wait_primary()
    with ThreadPoolExecutor() as pool:
        with node.held_at("restart.before_stop") as point:
            restarted = pool.submit(cluster.cli, "restart", "--force")
            point.reached()
            wait_for(lambda: node.rest("/patroni")[1]["pgquorum"]["task"] == "restart", "the status to show it")
            assert "busy (restart)" in refusal(cluster, node, "--supervised", "--timeout", "1")
        restarted.result()

    cluster.wait_primary()
    answer = restart_agent(cluster, node, before_start=lambda: wait_for(lambda: not node.postmaster(), "fencing"))
    assert answer.returncode == 1 and "meanwhile" in answer.stderr and "kept running" not in answer.stdout
    cluster.wait_primary()
    assert node.stop() == 0
    assert "no agent runs" in cluster.cli("restart-agent", check=False).stderr
