"""What the dashboard says while members are away, and what its history says afterwards. In Chromium, on clusters
made by `init`."""

import functools
import json
import os
import threading
import time

import pytest

from lab import isolation, story
from lab.backends.vip import CabledHost, VipCluster
from lab.host import init_cluster
from lab.processes import freeze, thaw, wait_for


def row(page, node):
    return page.read(f"#members tr[data-key='{node.name}']")[0]


def last_change(cluster, old, new):
    """As `history --phases` has it."""
    def recorded():
        changes = json.loads(cluster.cli("history", "--phases", "-f", "json", node=new).stdout)
        return [change for change in changes[-1:] if (change["from"], change["to"]) == (old.name, new.name)]

    return wait_for(recorded, f"the change from {old} to {new}")[0]


def shows_a_former_primary(page, node):
    page.shows("#summary", f"{node.name} is read-only, and refuses writes")
    page.shows("#members", "former primary, read-only")
    page.shows("#facts", "Clients of the primary\nunknown")
    assert "no majority" in page.read("#summary")[0]
    assert page.read(".box.leader") == [] and "Switch over" not in page.read("#members button")
    assert node.value("select pg_is_in_recovery()")


def run_steps(cluster, page, *steps):
    for step in steps:
        with story.step(step.__name__):
            step(cluster, cluster.settle(), page)


# ---- requests ----


def a_switchover_counts_only_the_time_without_writes(cluster, old, page):
    new, other = cluster.standbys()
    page.open(other)
    frozen = freeze(lambda: old.backends("checkpointer"))  # the primary stays open until its checkpoint has ended
    command = ("switchover", "--force", "--candidate", new.name)
    switchover = threading.Thread(target=cluster.cli, args=command, kwargs={"node": old})
    switchover.start()
    try:
        page.shows("#summary", "accepts writes, and prepares to stop")
        page.wait_refresh()
        page.wait_refresh()
        old.sql("create table written_during_the_switchover ()")
        written = time.monotonic()
    finally:
        thaw(frozen)
        switchover.join()
    page.shows("#events", f"Switchover from {old.name} to {new.name}")
    change = last_change(cluster, old, new)
    assert 0 < change["total_ms"] <= 1000 * (time.monotonic() - written)


def a_second_reinitialization_reports_its_end(cluster, primary, page):
    first, second = cluster.standbys()
    postmaster = second.postmaster()
    page.log_in(primary)
    with first.held_at("clone.before_copy") as point:
        page.press("Reinitialize", first)
        point.reached()
        page.shows("#said", f"{first.name}: reinitialize started. Now creating replica")
        page.press("Reinitialize", second)
        page.shows("#said", f"waiting for {first.name} to get this member's commits")
        first.kill_all()
    dropped = f"{second.name} was not reinitialized and keeps its data, because no other standby confirms commits"
    page.shows("#said", f"{first.name} no longer answers, so the outcome of the request is unknown")
    page.shows("#said", dropped)
    page.shows("#marks", dropped)
    assert len(page.events(dropped)) == 1 and second.postmaster() == postmaster
    assert dropped in cluster.cli("activity", "--since", "10 minutes ago", node=primary).stdout
    first.start()


def a_question_says_that_commits_will_wait(cluster, primary, page):
    lost, last = cluster.standbys()
    page.log_in(primary)
    page.shows("#facts", "Failures tolerated\n1 member")
    assert "commits wait" not in page.press("Restart", last, confirm=False)
    lost.kill_all()
    page.shows("#picture", "no contact")
    assert "While it is down, commits wait" in page.press("Restart", last, confirm=False)
    asked = cluster.cli("restart", last.name, "--scheduled", "now", node=primary, input="n\n", check=False)
    assert f"While PostgreSQL on {last.name} is down, commits wait" in asked.stdout
    lost.start()


def a_restart_shows_its_progress_until_its_end(cluster, primary, page):
    standby = cluster.standbys()[0]
    page.log_in(primary)
    page.shows("#summary", "Healthy")
    with standby.held_at("restart.before_stop") as point:
        page.press("Restart", standby)
        point.reached()
        page.shows("#said", "Now restarting")
        page.driver.execute_script("say('An ordinary notice')")
        wait_for(lambda: "An ordinary notice" not in page.read("#said")[0], "the end of an ordinary notice")
        assert f"Restarting PostgreSQL on {standby.name}. Now restarting" in page.read("#said")[0]
        assert "Work in progress" in page.read("#summary")[0]
        assert "timeline" not in row(page, standby)  # a stopped server knows only that of its last checkpoint
    page.shows("#said", f"{standby.name}: restarted successfully")
    wait_for(lambda: f"timeline {primary.timeline()}" in row(page, standby), "the standby's timeline")


def test_requests(cluster, page):
    run_steps(cluster, page, a_switchover_counts_only_the_time_without_writes,
              a_second_reinitialization_reports_its_end, a_question_says_that_commits_will_wait,
              a_restart_shows_its_progress_until_its_end)


# ---- lost hosts ----


def both_standbys_lose_power(cluster, primary, page):
    standbys = cluster.standbys()
    page.open(primary)
    page.shows("#summary", "Healthy")
    cluster.cli("pause")
    cluster.cli("resume")
    page.shows("#events", "Automatic failover was resumed")
    cluster.settle()
    for standby in standbys:
        standby.kill_all()
    shows_a_former_primary(page, primary)
    wait_for(lambda: primary.rest("/explain")[1]["age_ms"] > 12000, "an outage that is longer than an agent's restart")
    for standby in standbys:
        standby.start()
    cluster.settle()
    for standby in standbys:
        page.shows("#events", f"Resolved: member unreachable ({standby.name})")
        assert len(page.events(f"{standby.name} is unreachable")) == 1
    rows = "\n".join(page.read("#events td"))  # newest first
    for standby in standbys:
        assert rows.index(f"PostgreSQL on {primary.name} has restarted") < rows.index(f"{standby.name} is unreachable")
    assert page.events("crash") == [] and len(page.events("was resumed")) == 1


def an_ordinary_failover_is_no_alarm(cluster, old, page):
    watched = cluster.standbys()[0]

    def alarms():
        return [event for event in watched.rest("/activity")[1]["events"] if "no_primary" in str(event.get("began"))]

    page.open(watched)
    page.shows("#summary", "Healthy")
    before = alarms()
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    page.shows("#events", f"Failover from {old.name} to {new.name}")
    if last_change(cluster, old, new)["total_ms"] < 9000:  # a slower one is an alarm
        assert alarms() == before and page.events("is being revoked") == []
    old.start()


def an_outage_counts_from_the_loss_of_the_primary(cluster, old, page):
    """Without a majority nobody revokes the lock, so the first news of the primary is its own report."""
    watched, other = cluster.standbys()
    page.open(watched)
    other.kill_all()
    old.kill_all()
    lost = time.monotonic()
    wait_for(lambda: watched.rest("/explain")[1]["age_ms"] > 20000, "a long outage")
    old.prevent_start()
    outage_ms = 1000 * (time.monotonic() - lost)
    old.start()
    page.shows("#facts", "2 of 3 voters up")
    other.start()
    new = cluster.wait_primary(other_than=old)
    change = last_change(cluster, old, new)
    assert change["total_ms"] >= outage_ms and change["cause"] == "lease_expired"
    page.shows("#events", f"Failover from {old.name} to {new.name}: {old.name} stopped renewing its lease")
    assert int(page.events(f"Failover from {old.name}")[0].splitlines()[1].split()[0]) >= outage_ms


def test_lost_hosts(cluster, page):
    run_steps(cluster, page, both_standbys_lose_power, an_ordinary_failover_is_no_alarm,
              an_outage_counts_from_the_loss_of_the_primary)


# ---- cut links ----


def the_primary_is_cut_off(cluster, old, page):
    page.open(old)
    page.shows(".box.leader", old.name)
    cluster.isolate(old)
    new = cluster.wait_primary(other_than=old)
    shows_a_former_primary(page, old)
    assert "writes stop" not in page.press("Restart", old, confirm=False)
    cluster.network.heal(old)
    page.shows("#summary", f"The primary, {new.name}, is running")
    page.shows("#events", f"Failover from {old.name} to {new.name}: {old.name} stopped renewing its lease")
    assert len(page.events("Failover from")) == 1 and page.events("crash") == []
    assert [text for text in page.events("is unreachable") if not text.startswith(old.name)] == []


def a_member_without_a_raft_leader_waits(cluster, primary, page):
    """An election is too short for a page. A member that reaches everybody but the Raft leader is in the same state."""
    (leader,) = [node for node in cluster.nodes if node.rest("/raft")[1]["state"] == "leader"]
    watched = next(node for node in cluster.standbys() if node is not leader)
    page.open(watched)
    cluster.network.cut(watched, [(watched.address, leader.address), (leader.address, watched.address)])
    page.shows("#summary", f"{watched.name} waits for the members to elect a Raft leader")
    page.shows("[data-finding=no_majority]", "Wait a few seconds for its election")
    assert "takeover" not in page.read("#verdict")[0]
    doctor = cluster.doctor(watched)
    assert "waits for a Raft leader" in doctor and "takeover" not in doctor
    cluster.network.heal(watched)


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_cut_links(make_cluster, page):
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), host_type=CabledHost)
    run_steps(cluster, page, the_primary_is_cut_off, a_member_without_a_raft_leader_waits)
