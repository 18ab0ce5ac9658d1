"""Maintenance mode: nothing is started, stopped or promoted without being told, and pausing never makes
two writers."""

import datetime
import os
import signal
import time

import pytest

from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for


@pytest.fixture
def paused(shared):
    """A healthy cluster in pause; the lock says that nobody enforces its deadline."""
    leader = shared.wait_healthy()
    shared.cli("pause", "--wait")
    wait_for(lambda: lock(leader)["unenforced"], "the holder's word that it does not enforce its deadline")
    yield shared, leader
    for node in shared.nodes:
        if not node.running():
            node.start()
    shared.patch({"pause": None})
    shared.wait_healthy()


def lock(node):
    return node.rest("/state")[1]["lock"]


def resume(cluster):
    cluster.cli("resume", "--wait")
    cluster.wait_healthy()


def says_left_open(new, old):
    words = f"PostgreSQL of {old.name} may have accepted writes"
    wait_for(lambda: words in new.rest("/history")[1][-1][2], "the history says who may still accept writes")
    assert f"taking the lock after {old.name}, which was not fenced" in new.log()


def others(cluster, leader):
    return [node for node in cluster.nodes if node is not leader]


def by_hand(node, options=""):
    wait_for(lambda: not node.postgres_pids(), f"all of the dead PostgreSQL of {node} to end")
    for path in (f"{node.data}/postmaster.pid", f"{node.directory}/.s.PGSQL.{node.pg_port}.lock"):
        os.unlink(path)  # its process may be there, dead, for as long as nobody reaps it
    options += f" -c config_file={node.data}/postgresql.conf"
    command = f"exec {bin_dir()}/pg_ctl -D {node.data} -w -l {node.directory}/by_hand.log -o '{options}' start"
    result = run(["sh", "-c", command], check=False)
    with open(f"{node.directory}/by_hand.log", encoding="utf-8") as file:
        assert result.returncode == 0, file.read()


@pytest.mark.parametrize("recovery", [False, True])
def test_started_by_hand(paused, recovery):
    """behaviour.md 12: a primary takes a free lock in pause, also one that an operator has started, perhaps to recover it from
    an archive. Its writes outlive the pause."""
    cluster, leader = paused
    epoch, timeline = lock(leader)["epoch"], leader.timeline()
    leader.kill_postmaster()
    wait_for(lambda: lock(leader)["phase"] == "free", "the lock of a dead primary is given back")
    if recovery:
        signal_file = os.path.join(leader.data, "recovery.signal")
        open(signal_file, "w", encoding="utf-8").close()
        cluster.give(signal_file)
    by_hand(leader, "-c restore_command=false" if recovery else "")
    wait_for(lambda: lock(leader)["phase"] == "held" and lock(leader)["unenforced"], "the lock for what runs there")
    assert cluster.wait_primary() is leader and lock(leader)["epoch"] > epoch
    assert leader.timeline() > timeline if recovery else leader.timeline() == timeline
    leader.sql("create table if not exists by_hand (a bool)")
    leader.sql("insert into by_hand values (%s)", recovery)
    resume(cluster)
    assert cluster.primary() is leader
    cluster.wait_caught_up()
    assert cluster.standbys()[0].sql("select 1 from by_hand where a = %s", recovery)


def test_resume_right_after_a_start_by_hand(paused):
    """S264: the pause ends before the agent's next regular inspection would have found the server."""
    cluster, leader = paused
    timeline = leader.timeline()
    leader.kill_postmaster()
    wait_for(lambda: lock(leader)["phase"] == "free", "the lock of a dead primary is given back")
    by_hand(leader)
    postmaster = leader.postmaster()
    cluster.patch({"pause": None})
    wait_for(lambda: lock(leader)["phase"] == "held", "a holder of the lock")
    assert cluster.wait_healthy() is leader
    assert (leader.timeline(), leader.postmaster()) == (timeline, postmaster)


def test_restart_of_the_stopped_primary(paused):
    """behaviour.md 12: an immediate restart is allowed. Its lock was given back meanwhile."""
    cluster, leader = paused
    timeline = leader.timeline()
    leader.kill_postmaster()
    wait_for(lambda: lock(leader)["phase"] == "free", "the lock of a dead primary is given back")
    cluster.cli("restart", cluster.scope, leader.name, "--force", node=leader)
    wait_for(lambda: cluster.primary() is leader, "the primary to be back")
    assert leader.timeline() == timeline
    wait_for(lambda: lock(leader)["unenforced"], "pause as before")


def test_crash_of_a_backend_is_recovered(paused):
    """The agents start nothing in pause: the postmaster does it itself."""
    cluster, leader = paused
    postmaster = leader.postmaster()
    wait_for(lambda: leader.value("show restart_after_crash") == "on", "the setting")
    os.kill(leader.value("select pg_backend_pid()"), signal.SIGKILL)
    wait_for(lambda: leader.value("select not pg_is_in_recovery()"), "the recovery")
    assert leader.postmaster() == postmaster
    wait_for(lambda: cluster.primary() is leader, "the health checks")
    resume(cluster)
    wait_for(lambda: leader.value("show restart_after_crash") == "off", "the setting")


def test_dead_standby_shows_no_position(paused):
    """It would look as if it had everything."""
    cluster, leader = paused
    standby = others(cluster, leader)[0]
    assert isinstance(cluster.members(leader)[standby.name]["lag"], int)
    standby.kill_postmaster()
    wait_for(lambda: cluster.members(leader)[standby.name]["state"] == "crashed", "the crash to be seen")
    row = cluster.members(leader)[standby.name]
    assert {row[key] for key in ("lsn", "lag", "receive_lag", "replay_lag")} == {"unknown"}
    resume(cluster)


def test_lost_majority_does_not_demote(paused):
    """The primary writes on without a majority for several leases, and no other takes over when the
    majority is back; after resume its deadline counts again."""
    cluster, leader = paused
    epoch = leader.epoch()
    with cluster.writers() as writers:
        for node in others(cluster, leader):
            node.kill_agent()
        wait_for(lambda: leader.rest("/cluster")[1]["quorum"] is False, "the majority is lost")
        wait_for(lambda: leader.rest("/cluster")[1]["age_ms"] > 3 * 1000 * cluster.ttl, "three leases")
        writers.wait_writes(20)
        for node in others(cluster, leader):
            node.start()
        wait_for(lambda: leader.rest("/cluster")[1]["quorum"] is True, "the majority is back")
        writers.wait_writes(20)
        assert leader.epoch() == epoch and lock(leader)["phase"] == "held"
        resume(cluster)
        wait_for(lambda: not lock(leader)["unenforced"], "the deadline is enforced again")
        assert cluster.primary() is leader and leader.epoch() == epoch
    cluster.verify(writers)


def test_abandoned_primary(paused):
    """The agent of the primary was stopped in pause, on purpose: PostgreSQL stays open. `list` says so, and
    neither `resume` nor a failover that does not name it as unfenced puts a second primary beside it."""
    cluster, leader = paused
    other = others(cluster, leader)[0]
    assert leader.stop() == 0 and leader.postmaster() is not None
    wait_for(lambda: lock(other)["abandoned"], "the word that it may still accept writes")
    assert f"PostgreSQL of {leader.name} may still accept writes" in cluster.cli("list", node=other).stdout
    wait_for(lambda: cluster.members(other)[leader.name]["state"] == "unreachable", "the agent to be missed")
    refused = cluster.cli("resume", node=other, check=False)
    assert refused.returncode == 1 and f"--unfenced {leader.name}" in refused.stdout + refused.stderr
    refused = cluster.cli("failover", "--candidate", other.name, "--force", node=other, check=False)
    assert refused.returncode == 1 and "failover --unfenced" in refused.stdout + refused.stderr
    assert other.rest("/config")[1]["pause"] and other.value("select pg_is_in_recovery()")
    leader.start()
    wait_for(lambda: leader.status("/patroni"), "its API")
    cluster.cli("resume", "--wait", node=other)  # at once, although the others may not have heard from it yet
    wait_for(lambda: not lock(other)["abandoned"], "the agent to be back")
    assert cluster.wait_healthy() is leader


def test_abandoned_primary_whose_host_is_gone(paused):
    cluster, leader = paused
    other = others(cluster, leader)[0]
    assert leader.stop() == 0
    wait_for(lambda: lock(other)["abandoned"], "the word that it may still accept writes")
    leader.kill_all()
    cluster.cli("failover", "--candidate", other.name, "--unfenced", leader.name, "--force", node=other)
    says_left_open(other, leader)
    cluster.cli("resume", node=other)
    leader.start()
    assert cluster.wait_healthy() is other


def test_dead_holder_is_replaced_only_by_its_name(paused):
    """A paused holder that vanished may still be writable, for all the others know: the lock is taken away
    only by a failover that names it."""
    cluster, leader = paused
    one, two = others(cluster, leader)
    leader.kill_all()
    wait_for(
        lambda: {m["name"]: m["state"] for m in one.rest("/cluster")[1]["members"]}[leader.name] == "unreachable",
        "the loss is noticed",
    )
    refused = cluster.cli("failover", "--candidate", one.name, "--force", node=two, check=False)
    assert refused.returncode == 1, refused.stdout
    wrong = cluster.cli("failover", "--candidate", one.name, "--unfenced", two.name, "--force", node=two, check=False)
    assert wrong.returncode == 1 and f"must name the holder of the lock ({leader.name})" in wrong.stdout + wrong.stderr
    assert lock(one)["phase"] == "held" and lock(one)["holder"] == leader.name
    done = cluster.cli("failover", "--candidate", one.name, "--unfenced", leader.name, "--force", node=two)
    assert f'Successfully failed over to "{one.name}"' in done.stdout
    assert cluster.wait_primary() is one
    says_left_open(one, leader)


def test_explain_names_the_remedy_for_a_holder_lost_in_pause(paused):
    cluster, leader = paused
    one, _ = others(cluster, leader)
    (row,) = (row for row in leader.rest("/explain")[1]["members"] if row["name"] == leader.name)
    assert f"--unfenced {leader.name}" in row["if_lost"]
    leader.kill_all()
    wait_for(lambda: one.rest("/config", "PATCH", {"pause": None})[0] == 200, "the resume")
    wait_for(lambda: f"--unfenced {leader.name}" in one.rest("/explain")[1]["summary"], "the remedy", 30)
    cluster.cli("failover", "--candidate", one.name, "--unfenced", leader.name, "--force", node=one)
    assert cluster.wait_primary() is one


def test_scheduled_switchover_that_fell_into_a_pause(shared):
    leader = shared.wait_healthy()
    due = time.time() + 5
    moment = datetime.datetime.fromtimestamp(due, datetime.timezone.utc).isoformat()
    assert leader.rest("/switchover", "POST", {"leader": leader.name, "scheduled_at": moment})[0] == 202
    shared.cli("pause", "--wait")
    wait_for(lambda: time.time() > due + 16, "its time to be past")
    shared.cli("resume", "--wait")
    wait_for(lambda: "its scheduled time has passed" in leader.log(), "the order to be dropped")
    assert shared.wait_healthy() is leader


def test_unfenced_is_refused_where_it_is_not_needed(shared):
    leader = shared.wait_healthy()
    other = shared.standbys()[0]
    status, text = leader.rest("/failover", "POST", {"candidate": other.name, "unfenced": leader.name})
    assert status == 412 and "not needed" in str(text)
    assert shared.wait_healthy() is leader


def test_restart_of_the_agents_leaves_postgresql_alone(paused):
    """An orderly stop of every agent, one after the other and all at once, does not touch PostgreSQL."""
    cluster, leader = paused
    before = {node: node.postmaster() for node in cluster.nodes}
    with cluster.writers() as writers:
        for node in cluster.nodes:
            assert node.stop() == 0
            assert node.postmaster() == before[node]
            node.start()
            wait_for(lambda: node.rest("/cluster")[1]["quorum"], "the agent is back")
        for node in cluster.nodes:
            assert node.stop() == 0
        writers.wait_writes(20)
        for node in cluster.nodes:
            node.start()
        for node in cluster.nodes:
            wait_for(lambda: node.rest("/cluster")[1]["quorum"], "the agent is back")
        resume(cluster)
        writers.wait_writes(20)
    cluster.verify(writers)
    assert {node: node.postmaster() for node in cluster.nodes} == before
    assert cluster.primary() is leader
