"""The steps that several scenarios take. With asynchronous replication, only the handover keeps the last commits."""

from lab.processes import wait_for
from lab.story import quiesce, taken_over


def postgresql_crashes_and_a_standby_has_everything(cluster, leader, writers):
    """The lock is handed over, and no crash recovery is awaited."""
    quiesce(cluster, writers)
    leader.kill_postmaster()
    taken_over(leader, writers, "crash")


def postgresql_crashes_under_load(cluster, leader, writers):
    """Handed over or restarted in place, whichever loses nothing."""
    killed = leader.kill_postmaster()
    wait_for(lambda: leader.postmaster() not in (None, killed), f"PostgreSQL to start again on {leader}")


def the_primary_is_stopped(cluster, leader, writers):
    assert leader.stop() == 0
    new = taken_over(leader, writers, "stop")
    wait_for(lambda: not leader.pids(), "guard and PostgreSQL to end")
    wait_for(lambda: cluster.members(new)[leader.name]["state"] == "stopped", "the state stopped")
    leader.start()


def the_owner_fails_over(cluster, leader, writers):
    candidate = cluster.standbys()[-1]
    cluster.cli("failover", "--candidate", candidate.name, "--force")
    assert taken_over(leader, writers, "manual_failover") is candidate
