"""What an operator reads when nothing is wrong."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from lab.processes import wait_for

ALARMING = re.compile(r"refus|reject|not accepted|not admitted|error|fatal|fail(ed|s|ure|ing)|cannot|could not", re.I)
AGENT_LINE = re.compile(r"[\d-]+ [\d:,]+ (INFO|WARNING|ERROR|CRITICAL): (.*)")
# While a node waits for a majority, it names the peers that have not been started yet.
PEER_NOT_STARTED = "cannot connect: connection refused"
# Patroni's message. When the leader stops on a slow machine, a second candidate can ask for the lock too.
ELECTION_LOST = "following new leader after trying and failing to obtain lock"
# A true finding, once a test has added a fourth member.
EVEN_VOTERS = "4 voters tolerate no more failures than 3"
HARMLESS = re.compile("|".join((PEER_NOT_STARTED, ELECTION_LOST, EVEN_VOTERS)))


def alarms(cluster):
    """The agents' own lines that are warnings or worse, or that read like an error."""
    return [
        f"{node.name}: {line}"
        for node in cluster.nodes
        for line in node.whole_log().splitlines()
        if (match := AGENT_LINE.match(line))
        and (match[1] != "INFO" or ALARMING.search(HARMLESS.sub("", match[2])))
    ]


def test_bootstrap_join_and_restart(make_cluster):
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    assert AGENT_LINE.search(leader.log())

    fourth = cluster.add_node("n4")
    fourth.start()
    cluster.wait_healthy()
    wait_for(lambda: fourth.name in leader.rest("/cluster")[1]["voters"], "the new member's vote")

    for node in (cluster.standbys()[0], leader):
        assert node.stop() == 0
        node.start()
        leader = cluster.wait_healthy()

    def codes():
        return {member["name"]: member.get("reason_code") for member in fourth.rest("/explain")[1]["members"]}

    expected = {node.name: "leader" if node is leader else "following" for node in cluster.nodes}
    wait_for(lambda: codes() == expected, "the reason codes of a healthy cluster")
    assert leader.rest("/patroni")[1]["pgquorum"]["reason_code"] == "leader"
    assert not alarms(cluster), "\n".join(alarms(cluster))


def test_a_stop_ends_the_agents_own_statement(make_cluster):
    cluster = make_cluster(size=1, dcs={"postgresql": {"parameters": {"wal_level": "logical"}}}).start()
    node = cluster.wait_healthy()
    with closing(node.connect()) as session:
        session.cursor().execute("begin; select txid_current()")  # the creation of a logical slot waits for it
        cluster.patch({"slots": {"cdc": {"type": "logical", "database": "postgres", "plugin": "pgoutput"}}})
        waiting = "select 1 from pg_stat_activity where application_name = 'pgquorum slots' and wait_event_type='Lock'"
        wait_for(lambda: node.sql(waiting), "the agent's statement to wait")
        assert node.stop() == 0
    assert [line for line in alarms(cluster) if "replication slot" in line] == []


@pytest.mark.test_build
def test_a_slow_promotion_has_not_overridden_synchronous_standby_names(cluster):
    new = cluster.standbys()[0]
    last_query = "select query_start from pg_stat_activity where application_name = 'pgquorum heartbeat'"
    queries = set()

    def enough_queries():
        queries.update(new.sql(last_query))
        return len(queries) > 60  # the agent suspects an override after 50

    with ThreadPoolExecutor() as pool, new.held_at("promote.before_promote") as point:
        switchover = pool.submit(cluster.cli, "switchover", "--candidate", new.name, "--force")
        point.reached()
        wait_for(enough_queries, "the agent's status queries")
        point.release()
        switchover.result()
    assert [line for line in alarms(cluster) if "synchronous_standby_names" in line] == []
