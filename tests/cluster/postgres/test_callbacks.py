"""The operator's programs at starts, stops and changes of role, and what they can prevent."""

import os

import pytest

from lab.processes import wait_for

ACTIONS = ("on_start", "on_stop", "on_restart", "on_reload", "on_role_change")


@pytest.fixture
def told(make_cluster):
    """Two nodes whose callbacks write down how they were called."""
    cluster = make_cluster(size=2, ttl=10)  # so long a candidate that has refused does not try again
    for node in cluster.nodes:
        node.told = os.path.join(node.directory, "told")
        command = f"""sh -c 'echo "$0 $*" >> {node.told}'"""
        node.extra = {
            "postgresql": {
                "callbacks": {action: command for action in ACTIONS},
                "before_stop": f"sh -c 'echo before_stop >> {node.told}'",
                "pre_promote": f"sh -c 'echo pre_promote >> {node.told}; test ! -e {node.directory}/refuse'",
            }
        }
        node.write_config()
    yield cluster.start()


def words(node):
    """All but reloads, which come whenever a setting is applied."""
    with open(node.told, encoding="utf-8") as file:
        return [line for line in file.read().splitlines() if not line.startswith("on_reload")]


def heard(node, *expected):
    """These are the words since the last call."""
    expected = list(expected)
    wait_for(lambda: words(node)[len(words(node)) - len(expected) :] == expected, f"{expected} of {node}")
    assert words(node) == expected, "and nothing else"
    os.truncate(node.told, 0)


def test_programs_that_take_long(make_cluster):
    """before_stop is ended after pg_ctl_timeout, and the server is stopped; pre_promote may take longer than that."""
    cluster = make_cluster(size=2, ttl=10, dcs={"postgresql": {"pg_ctl_timeout": 10}})
    for node in cluster.nodes:
        node.extra = {"postgresql": {"before_stop": "sleep 1000", "pre_promote": "sleep 12"}}
        node.write_config()
    cluster.start()
    old = cluster.wait_healthy()
    (new,) = cluster.standbys()
    cluster.cli("switchover", "--candidate", new.name, "--force", check=False)
    assert cluster.wait_primary(other_than=old) is new
    assert "before_stop did not end within pg_ctl_timeout" in old.log()
    assert cluster.wait_healthy() is new


def test_refused_synchronous_candidate(make_cluster):
    """Nothing was acknowledged while the candidate had the lock: the old primary is complete still, and comes back."""
    cluster = make_cluster(size=2, dcs={"synchronous_mode": True})
    for node in cluster.nodes:
        node.extra = {"postgresql": {"pre_promote": f"test ! -e {node.directory}/refuse"}}
        node.write_config()
    cluster.start()
    old = cluster.wait_healthy()
    (candidate,) = cluster.standbys()
    in_set = f"{candidate} in the synchronous set"
    wait_for(lambda: old.rest("/state")[1]["sync"]["sync_standby"] == candidate.name, in_set)
    open(os.path.join(candidate.directory, "refuse"), "w", encoding="utf-8").close()
    cluster.cli("switchover", "--force", check=False)
    wait_for(lambda: "the promotion or pre_promote failed" in candidate.log(), "the refusal")
    assert cluster.wait_healthy() is old
    wait_for(lambda: old.rest("/state")[1]["sync"]["sync_standby"] == candidate.name, in_set)


def test_crashes_and_a_lost_majority(told):
    old = told.wait_healthy()
    (new,) = told.standbys()
    heard(old, "on_start primary demo")
    heard(new, "on_start replica demo")

    # Patroni's way: it is started where it was,
    told.patch({"crash_handover": False})
    old.kill_postmaster()
    heard(old, "on_start primary demo")
    assert told.wait_healthy() is old

    # unless it is given no time for that.
    told.patch({"primary_start_timeout": 0})
    old.kill_postmaster()
    assert told.wait_primary(other_than=old) is new
    assert told.wait_healthy() is new
    heard(old, "on_role_change demoted demo", "on_role_change replica demo")
    heard(new, "pre_promote", "on_role_change primary demo")

    old.kill_all()
    heard(new, "before_stop", "on_stop primary demo", "on_role_change replica demo")
    old.start()
    told.wait_healthy()
