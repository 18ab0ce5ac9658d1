"""Processes crash, hang and stop while their hosts stay up. No step waits for the end of a lease."""

import contextlib
import os
import signal

import psycopg2.errors

from lab import processes, steps
from lab.features.configuration import configure
from lab.features.notifications import Receiver
from lab.features.procedures import postmasters
from lab.features.sessions import hide_database
from lab.processes import wait_for
from lab.story import SOME, taken_over, under_load, unnoticed, with_long_lease


def test_crashes(cluster):
    under_load(
        with_long_lease(cluster),
        steps.postgresql_crashes_and_a_standby_has_everything,
        steps.postgresql_crashes_under_load,
        postgresql_recovers_in_place,
        the_guard_is_killed,
        the_postmaster_hangs,
        the_primary_refuses_new_sessions,
        a_standby_is_stopped,
        steps.the_primary_is_stopped,
        a_failover_is_notified,
        killed_agents_adopt_their_servers,
    )


def postgresql_recovers_in_place(cluster, leader, writers):
    """Clients are shut out until a standby has the recovered WAL."""
    configure(cluster, "-s", "crash_handover=false")
    admissions = leader.log().count("admitting clients")
    leader.kill_postmaster()
    wait_for(lambda: leader.log().count("admitting clients") > admissions, "the admission")
    assert cluster.settle() is leader
    configure(cluster, "-s", "crash_handover=true")


def the_guard_is_killed(cluster, leader, writers):
    """Nothing would fence the primary if its agent died too. The agent hands over and exits, to be started again."""
    os.kill(leader.guard(), signal.SIGKILL)
    taken_over(leader, writers, "stop")
    assert leader.wait_exit() == 1
    leader.start()
    wait_for(leader.guard, "a new guard")


def the_postmaster_hangs(cluster, leader, writers):
    """Open sessions commit until the agent kills it."""
    configure(cluster, "-s", "primary_hang_timeout=3")
    (pid,) = processes.freeze(lambda: [leader.postmaster()])
    wait_for(lambda: not processes.alive(pid), "the agent to kill the postmaster")
    assert cluster.wait_primary(other_than=leader) and "for primary_hang_timeout" in leader.log()
    configure(cluster, "-s", "primary_hang_timeout=15")


def the_primary_refuses_new_sessions(cluster, leader, writers):
    undo = hide_database(leader)
    os.kill(leader.postmaster(), signal.SIGHUP)  # a reload repeats the trials
    wait_for(lambda: any(node.status("/primary") == 200 for node in cluster.nodes if node is not leader), "a successor")
    undo()
    assert "is not a valid data directory" in leader.log()


def a_standby_is_stopped(cluster, leader, writers):
    standby = cluster.standbys()[0]
    with unnoticed(leader, writers):
        assert standby.stop() == 0
        wait_for(lambda: not standby.pids(), "guard and PostgreSQL to end")
        wait_for(lambda: cluster.members(leader)[standby.name]["state"] == "stopped", "the state stopped")
        writers.wait_writes(SOME)
        standby.start()


def a_failover_is_notified(cluster, leader, writers):
    with Receiver() as receiver:
        receiver.subscribe(cluster)
        steps.the_owner_fails_over(cluster, leader, writers)
        wait_for(lambda: any(event == "failover" for event, _, _ in receiver.events()), "the message of the failover")
        cluster.cli("notify", "off", "url")


def killed_agents_adopt_their_servers(cluster, leader, writers):
    """First the primary's agent, then all at once. They keep their records of the changes above."""
    before = postmasters(cluster), leader.guard()
    history = cluster.cli("history", "--phases").stdout
    assert leader.guard(), "a guard runs beside the agent"
    for victims in ([leader], cluster.nodes):
        with unnoticed(leader, writers):
            for node in victims:
                node.kill_agent()
            for node in victims:
                node.start()
    assert (postmasters(cluster), leader.guard()) == before
    assert cluster.cli("history", "--phases").stdout == history

    def an_error_is_counted():
        with contextlib.suppress(psycopg2.errors.UndefinedTable):
            leader.sql("select from missing")
        errors = cluster.standbys()[0].rest("/clients")[1]["errors"]
        return (leader.name, "42P01", "[hidden]") in [(row["member"], row["sqlstate"], row["quote"]) for row in errors]

    wait_for(an_error_is_counted, "the new agent to read its server's log")
