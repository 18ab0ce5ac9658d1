"""REST API and command line."""

import datetime

from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for
from reference import replicates, within


def in_seconds(number):
    return (datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=number)).isoformat()


def pending(node):
    return "pending_restart" in node.rest("/patroni")[1]


def test_7_1_alone(batman):
    n0 = batman.join("postgres-0")
    wait_for(lambda: n0.status("/primary") == 200, "n0 to be primary")
    status, document = n0.rest("/")
    assert (status, document["state"], document["role"]) == (200, "running", "primary")
    assert (n0.status("/standby_leader"), n0.status("/replica"), n0.status("/health")) == (503, 503, 200)
    assert n0.rest("/reinitialize", "POST", {"force": True}) == (503, "I am the leader, can not reinitialize")
    code, text = batman.ctl("switchover", "batman", "--primary", "postgres-0", "--force", node=n0)
    assert code == 1 and "Error: No candidates found to switchover to" in text
    refused = (412, "switchover is not possible: cluster does not have members except leader")
    assert n0.rest("/switchover", "POST", {"leader": "postgres-0"}) == refused
    assert n0.rest("/failover", "POST")[0] == 400
    assert n0.rest("/failover", "POST", {"foo": "bar"}) == (400, "Failover could be performed only to a specific candidate")


def test_7_2_local_reload(batman):
    batman.nodes[0].set(tags={"new_tag": "new_value"})


def test_7_3_dynamic_change(batman):
    (n0,) = batman.nodes
    change = {"ttl": 20, "postgresql": {"parameters": {"max_connections": "101"}}}
    assert n0.rest("/config", "PATCH", change)[0] == 200
    within(11, lambda: pending(n0), "a restart is asked for")
    status, document = n0.rest("/config")
    assert status == 200 and document["ttl"] == 20
    assert n0.rest("/patroni")[1]["tags"] == {"new_tag": "new_value"}


def test_7_4_scheduled_restart(batman):
    (n0,) = batman.nodes
    code, text = batman.ctl("edit-config", "-p", "superuser_reserved_connections=6", "--force", "batman", node=n0)
    assert code == 0 and "+    superuser_reserved_connections: 6" in text
    within(5, lambda: pending(n0), "a restart is asked for")
    assert n0.rest("/restart", "POST", {"schedule": in_seconds(5), "role": "replica"})[0] == 202
    within(8, lambda: "scheduled_restart" not in n0.rest("/patroni")[1], "its time has come")
    assert pending(n0), "not done on a primary"
    assert n0.rest("/restart", "POST", {"schedule": in_seconds(5), "restart_pending": "True"})[0] == 202
    within(10, lambda: not pending(n0), "restarted")
    within(10, n0.writable, "n0 is still primary")


def test_7_5_pause_with_two_nodes(batman):
    (n0,) = batman.nodes
    n1 = batman.join("postgres-1")
    replicates(n0, n1, 20, "t7_5a")
    # A new standby is started even in pause, until its agent has seen it run.
    wait_for(lambda: batman.member(n1)["state"] == "running", "n1's agent to see it run")
    batman.order("pause", "--wait", "batman", node=n0)
    run([f"{bin_dir()}/pg_ctl", "stop", "-D", n1.data, "-m", "immediate"])
    within(10, lambda: n1.status("/replica") == 503, "n1 is no replica")
    within(10, lambda: batman.member(n1)["state"] == "crashed", "n1 is down, says why, and stays so")
    code, text = batman.ctl("restart", "batman", "postgres-1", "--force", node=n0)
    assert code == 0, text
    replicates(n0, n1, 20, "t7_5b")
    status, document = n1.rest("/replica")
    assert (status, document["state"], document["role"]) == (200, "running", "replica")
    code, text = batman.ctl("reinit", "batman", "postgres-1", "--force", "--from-leader", "--wait", node=n0)
    assert code == 0 and "Success: reinitialize for member postgres-1" in text
    within(30, n1.secondary, "n1 is a standby again")
    replicates(n0, n1, 20, "t7_5c")
    code, text = batman.ctl("restart", "batman", "postgres-0", "--force", node=n0)
    assert code == 0 and "Success: restart on member postgres-0" in text
    within(5, n0.writable, "n0 is primary")


def changed_places(cluster, new, old, limits, table):
    within(limits[0], lambda: cluster.leads(new), f"{new} leads")
    within(10, new.writable, f"{new} is primary")
    within(10, old.secondary, f"{old} is a standby")
    replicates(new, old, limits[1], table)
    within(10, lambda: cluster.member(old)["state"] == "running", f"{old} runs")
    wait_for(lambda: (new.status("/primary"), old.status("/replica")) == (200, 200), "the health checks")
    assert (new.status("/replica"), old.status("/primary")) == (503, 503)


def test_7_6_switchover_in_pause(batman):
    n0, n1 = batman.nodes
    assert n0.rest("/switchover", "POST", {"leader": "postgres-0", "candidate": "postgres-1"}, timeout=60)[0] == 200
    changed_places(batman, n1, n0, (5, 20), "t7_6")


def test_7_7_scheduled_switchover(batman):
    n0, n1 = batman.nodes

    def schedule():
        words = ("switchover", "batman", "--primary", "postgres-1", "--candidate", "postgres-0", "--force")
        return batman.ctl(*words, "--scheduled", in_seconds(10), node=n0)

    code, text = schedule()
    assert code == 1 and "Can't schedule switchover in the paused state" in text
    batman.order("resume", "batman", node=n0)
    assert schedule()[0] == 0
    changed_places(batman, n0, n1, (20, 25), "t7_7")
