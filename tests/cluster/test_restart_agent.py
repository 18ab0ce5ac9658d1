"""`pgquorum restart-agent`, with the test as the supervisor. tests/packages runs it under systemd."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lab.features.procedures import refusal, restart_agent
from lab.processes import wait_for


def test_checks_and_restart(make_cluster):
    cluster = make_cluster(size=1, ttl=10).start()
    node = cluster.wait_primary()
    server, epoch = node.postmaster(), node.epoch()
    assert re.search("not a systemd service|cannot be inspected", refusal(cluster, node))

    config = Path(node.config_path)
    good = config.read_text()
    config.write_text(good.replace("bin_dir: /", "bin_dir: /nowhere/"))
    said = refusal(cluster, node, "--supervised")
    assert "/nowhere/" in said and "would not start" in said
    config.write_text(good)

    with node.connect().cursor() as cursor:
        answer = restart_agent(cluster, node)
        assert (answer.returncode, answer.stdout.splitlines()[-1]) == (0, "PostgreSQL kept running."), answer
        cursor.execute("create table after_the_restart ()")
    assert (node.postmaster(), node.epoch()) == (server, epoch)


@pytest.mark.test_build
def test_waits_for_an_operation_and_reports_a_late_successor(make_cluster):
    cluster = make_cluster(size=1).start()
    node = cluster.wait_primary()
    with ThreadPoolExecutor() as pool:
        with node.held_at("restart.before_stop") as point:
            restarted = pool.submit(cluster.cli, "restart", "--force")
            point.reached()
            assert "busy (restart)" in refusal(cluster, node, "--supervised", "--timeout", "1")
        restarted.result()

    cluster.wait_primary()
    answer = restart_agent(cluster, node, before_start=lambda: wait_for(lambda: not node.postmaster(), "fencing"))
    assert answer.returncode == 1 and "meanwhile" in answer.stderr and "kept running" not in answer.stdout
    cluster.wait_primary()
    assert node.stop() == 0
    assert "no agent runs" in cluster.cli("restart-agent", check=False).stderr
