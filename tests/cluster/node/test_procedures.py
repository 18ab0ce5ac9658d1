"""A rolling restart belongs to the cluster: it outlives the terminal, and members take turns."""

import datetime
import time

import pytest

from lab.features.findings import seen_everywhere
from lab.features.procedures import ended, postmasters, procedures, terminal
from lab.host import init_cluster
from lab.processes import wait_for

ROLLING = ("restart", "--rolling", "--force")


def schedule_restart(node, seconds):
    soon = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=seconds)
    node.cluster.cli("restart", "--force", "--scheduled", soon.isoformat(), node.name)


def watch_turns(nodes, busy):
    """Asks each node twice, so that the end of one restart and the start of the next do not look like an overlap."""
    while busy():
        assert "running" in [node.rest("/patroni")[1]["state"] for node in nodes * 2], "all were down together"
        time.sleep(0.01)


@pytest.mark.test_build
def test_two_rolling_restarts_take_turns(make_cluster):
    cluster = init_cluster(make_cluster)
    first, second = standbys = cluster.standbys()
    before = postmasters(cluster)
    with terminal(first, *ROLLING, first.name) as one, terminal(second, *ROLLING, second.name) as other:
        watch_turns(standbys, lambda: one.poll() is None or other.poll() is None)
        for process in (one, other):
            text = process.stdout.read()
            assert process.returncode == 0 and text.endswith("Rolling restart complete\n"), text
    assert [node for node, pid in postmasters(cluster).items() if pid != before[node]] == standbys
    cluster.wait_applied()
    assert [row["state"] for row in procedures(first)] == ["succeeded"] * 2


def test_scheduled_restarts_take_turns(make_cluster):
    cluster = init_cluster(make_cluster)
    standbys, before = cluster.standbys(), postmasters(cluster)
    for node in standbys:
        schedule_restart(node, 5)

    def done():
        rows = procedures(standbys[0])
        return len(rows) == 2 and rows[-1]["state"] != "running"

    limit = time.monotonic() + 120
    watch_turns(standbys, lambda: not done() and time.monotonic() < limit)
    rows = ended(standbys[0], 2)
    assert {(row["kind"], row["state"], row["member"]) for row in rows} == {
        ("single_restart", "succeeded", node.name) for node in standbys}
    assert all(node.postmaster() != before[node] for node in standbys)


@pytest.mark.test_build
def test_cancel_drops_a_scheduled_restart(make_cluster):
    """Its turn waits for a standby that is restarting."""
    cluster = init_cluster(make_cluster)
    leader, (standby, _) = cluster.primary(), cluster.standbys()
    postmaster = leader.postmaster()
    with standby.held_at("restart.before_stop") as point, terminal(standby, "restart", "--force", standby.name):
        point.reached()
        schedule_restart(leader, 5)
        wait_for(lambda: procedures(leader), "the procedure")
        cluster.cli("procedure", "cancel")
        wait_for(lambda: "scheduled_restart" not in leader.rest("/patroni")[1], "the restart to be dropped")
    cluster.settle()
    assert [row["state"] for row in procedures(leader)] == ["canceled"] and leader.postmaster() == postmaster


@pytest.mark.test_build
def test_leave_attach_and_cancel(make_cluster, page):
    cluster = init_cluster(make_cluster)
    leader, (first, second) = cluster.primary(), cluster.standbys()
    before = postmasters(cluster)
    assert "has run no procedure" in cluster.cli("procedure", "attach", check=False).stderr
    with first.held_at("restart.before_stop") as point:
        with terminal(leader, *ROLLING):
            point.reached()
        seen_everywhere(second, "procedure_waiting", "note", first, f"waits for member {first.name}", page)
        page.shows("#procedure", f"Step 1: restarting standby {first.name}")
        page.button("Cancel procedure")
        assert "In progress: rolling_restart" in cluster.cli("list").stdout
        (row,) = procedures(second)
        assert second.rest(f"/procedures/{row['id']}", "DELETE")[0] == 403
        assert cluster.cli("procedure", "cancel").stdout.endswith("Canceled on request\n")
    cluster.settle()
    assert [node for node, pid in postmasters(cluster).items() if pid != before[node]] == [first]

    with terminal(leader, *ROLLING) as process:
        assert any(line.startswith("Step 1") for line in process.stdout)
    text = cluster.cli("procedure", "attach", node=second).stdout
    assert text.startswith("Step 1: restarting standby") and text.endswith("Rolling restart complete\n"), text
    assert cluster.wait_healthy() is not leader


@pytest.mark.parametrize("lost", ["agent", "host"])
def test_loss_at_every_step(make_cluster, lost):
    """Each role is lost at each step, together with the terminal."""
    cluster = init_cluster(make_cluster)
    count = 0
    with cluster.writers() as writers:
        for line in ("Step 1", "Step 2", "Step 3", "Successfully switched"):
            for role in range(3):
                leader = cluster.settle()
                victim, before = [leader, *cluster.standbys()][role], postmasters(cluster)
                writers.wait_writes()
                with terminal(leader, *ROLLING) as process:
                    assert any(text.startswith(line) for text in process.stdout)
                victim.kill_agent() if lost == "agent" else victim.kill_all()
                victim.start()
                count += 1
                row = ended(next(node for node in cluster.nodes if node is not victim), count)[-1]
                cluster.wait_healthy()
                if row["state"] == "succeeded":
                    assert all(pid != before[node] for node, pid in postmasters(cluster).items())
                else:
                    assert row["state"] == "failed" and row["log"][-1].startswith("Failed: "), row
                    assert lost == "host" or role == 0, row  # the primary's lease may have ended
        cluster.verify(writers)


@pytest.mark.test_build
def test_host_that_stays_away(make_cluster):
    cluster = init_cluster(make_cluster)
    leader, (first, second) = cluster.primary(), cluster.standbys()
    before = postmasters(cluster)
    with first.held_at("restart.before_stop") as point, terminal(first, *ROLLING) as process:
        point.reached()
        assert any(line.startswith("Step 1") for line in process.stdout)
        first.kill_all()
        text = process.stdout.read()
        assert process.wait() == 1 and f"Failed: member {first.name} is not ready: it does not answer" in text, text
    assert (leader.postmaster(), second.postmaster()) == (before[leader], before[second])
    seen_everywhere(leader, "procedure_failed", "note", first, "rolling_restart has failed")
