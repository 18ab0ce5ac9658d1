"""The cause and the phases of each change of primary."""

import json

from lab.processes import wait_for


def changes(cluster, count):
    def listed():
        found = json.loads(cluster.cli("history", "--phases", "-f", "json").stdout)
        return found if len(found) == count else None

    return wait_for(listed, f"{count} changes")


def switch_over(cluster):
    old, new = cluster.primary(), cluster.standbys()[0]
    cluster.cli("switchover", "--candidate", new.name, "--force")
    cluster.wait_healthy()
    return old, new


def test_switchover_is_recorded(calm):
    old, new = switch_over(calm)
    (change,) = changes(calm, 1)
    assert (change["from"], change["to"], change["cause"]) == (old.name, new.name, "switchover")
    assert list(change["phases_ms"]) == ["detect", "fence", "elect", "promote"]
    assert sum(change["phases_ms"].values()) == change["total_ms"] > 0
    assert "switchover" in calm.cli("history", "--phases").stdout
    assert calm.cli("explain", "--phases", check=False).returncode == 2
    (row,) = wait_for(lambda: new.rest("/history")[1], "the history")
    assert (len(row), row[0], row[2]) == (5, change["from_timeline"], "no recovery target specified")


def test_causes_outlive_a_restart(make_cluster):
    cluster = make_cluster(ttl=5).start()
    cluster.wait_healthy()
    for fault in ("kill_postmaster", "stop", "kill_all"):
        cluster.wait_caught_up()
        old = cluster.primary()
        getattr(old, fault)()
        cluster.wait_primary(other_than=old)
        if not old.running():
            old.start()
        cluster.wait_healthy()
    before = changes(cluster, 3)
    assert [change["cause"] for change in before] == ["crash", "stop", "lease_expired"]
    assert before[2]["phases_ms"]["detect"] > 0
    for node in cluster.nodes:
        node.kill_agent()
        node.start()
        cluster.wait_healthy()
    assert changes(cluster, 3) == before
