"""The two ways up: node by node from the last release, and all agents at once in a pause from an older one."""

import os

import pytest

from lab import isolation
from lab.backends.vip import CabledHost, VipCluster, served_by
from lab.features.configuration import state
from lab.features.procedures import postmasters, refusal, restart_agent
from lab.features.releases import LAST, TOO_OLD, install, use
from lab.features.vip import always, never_twice
from lab.host import Host, token, voters
from lab.processes import wait_for
from lab.story import SOME, under_load, unnoticed


def released_cluster(make_cluster, release, size=3, options=(), host_type=Host, **more):
    """Made by that release's `init` and `join`. Returns it, and this tree's program."""
    cluster = make_cluster(size=0, shipped=True, **more)
    new, cluster.binary = cluster.binary, install(cluster, release)
    first, *others = (host_type(cluster, f"n{number + 1}") for number in range(size))
    created = first.complete("init", "--address", first.address, "--ttl", "10", *options)
    for host in others:
        host.join(created["token"])
    cluster.settle()
    return cluster, new


def version(node):
    return node.rest("/patroni")[1]["pgquorum"]["version"]


def replace_agent(node, program):
    """As that program's package does it. The command fails if PostgreSQL restarts or the primary moves."""
    node.cluster.binary = node.binary = program
    answer = restart_agent(node.cluster, node)
    assert answer.returncode == 0 and "PostgreSQL kept running" in answer.stdout, answer.stderr


def switch_over(cluster, leader, writers):
    cluster.switchover(to=cluster.nodes[cluster.nodes.index(leader) - 1])


def lose_the_primary(cluster, leader, writers):
    leader.kill_all()
    cluster.wait_primary(other_than=leader)
    writers.wait_writes(SOME)
    leader.start()


def test_upgrade_node_by_node(make_cluster):
    cluster, new = released_cluster(make_cluster, LAST)

    def upgrade_a_member(cluster, leader, writers):
        with unnoticed(leader, writers):
            replace_agent(next(node for node in cluster.nodes if node.binary != new), new)

    for remaining in (2, 1, 0):
        under_load(cluster, upgrade_a_member, switch_over, lose_the_primary)
        assert [version(node) for node in cluster.nodes].count(LAST) == remaining


def test_way_back_while_a_member_runs_the_last_release(make_cluster):
    cluster, new = released_cluster(make_cluster, LAST)
    old, upgraded = cluster.binary, cluster.nodes[1:]

    def two_members_are_upgraded_and_one_leads(cluster, leader, writers):
        for node in upgraded:
            replace_agent(node, new)
        cluster.switchover(to=upgraded[0])
        cluster.cli("edit-config", "--force", "-s", "maximum_lag_on_failover=4711000")

    def both_go_back(cluster, leader, writers):
        with unnoticed(leader, writers):
            for node in upgraded:
                replace_agent(node, old)

    under_load(cluster, two_members_are_upgraded_and_one_leads, both_go_back, lose_the_primary)
    for node in cluster.nodes:
        assert (version(node), node.rest("/config")[1]["maximum_lag_on_failover"]) == (LAST, 4711000)


def test_cluster_of_init_and_join_grows_and_is_upgraded(make_cluster):
    """Each version joins by a token of the other."""
    cluster = make_cluster(size=0)
    old, new = install(cluster, LAST), cluster.binary
    first, second, third = (Host(cluster, name) for name in ("n1", "n2", "n3"))
    first.binary = third.binary = old
    second.join(first.complete("init", "--address", "127.0.0.1")["token"])
    third.join(token(second, "create")["token"])
    wait_for(lambda: voters(first) == ["n1", "n2", "n3"], "three voters")
    epoch = first.rest("/state")[1]["lock"]["epoch"]
    for node in (third, first):
        use(node, new)
    assert state(first)["lock"]["epoch"] == epoch, "an upgrade is no failover"
    cluster.switchover()


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_all_at_once_in_a_pause(make_cluster):
    """The steps of "From an older release" in docs/upgrade/updates.md."""
    cluster, new = released_cluster(make_cluster, TOO_OLD, options=["--vip", "192.0.2.100/24"], host_type=CabledHost,
                                    kind=VipCluster)

    def upgrade(cluster, leader, writers):
        servers, standbys = postmasters(cluster), cluster.standbys()
        with unnoticed(leader, writers), always(lambda: cluster.holders() == [leader], "the address has moved"):
            cluster.cli("pause", "--wait")
            for node in (*standbys, leader):
                assert node.stop() == 0
            with leader.machine.watch(cluster.vip) as events:
                wait_for(lambda: events().count("set") >= 6, "the guard to renew the address beyond one lifetime")
            writers.wait_writes(SOME)
            cluster.binary = new
            for node in (leader, *standbys):
                node.binary = new
                node.start()
            cluster.wait_healthy()
            cluster.cli("resume", "--wait")
        assert postmasters(cluster) == servers

    served_by(cluster, cluster.settle())
    with never_twice(cluster):
        under_load(cluster, upgrade, switch_over)
    assert TOO_OLD not in map(version, cluster.nodes)
    under_load(cluster, lose_the_primary)
    served_by(cluster, cluster.settle())


def test_restart_agent_refuses_beside_an_older_release(make_cluster):
    cluster, new = released_cluster(make_cluster, TOO_OLD)
    old = cluster.binary

    def refuses_everywhere():
        cluster.binary = new
        for node in cluster.nodes:
            said = refusal(cluster, node, "--supervised", "--force", "--timeout", "5")
            assert [f"{other} ({TOO_OLD})" in said for other in cluster.nodes] == [
                other is not node for other in cluster.nodes], said
            assert f"every member to {LAST} first" in said and "pgquorum pause" in said
        cluster.binary = old

    def with_and_without_a_pause(cluster, leader, writers):
        with unnoticed(leader, writers):
            refuses_everywhere()
            cluster.cli("pause", "--wait")
            refuses_everywhere()
            cluster.cli("resume", "--wait")

    under_load(cluster, with_and_without_a_pause)


def test_first_new_pod_does_not_become_ready(make_cluster):
    """The chart's readiness probe, which ends a rolling update of the pods after the first."""
    cluster, new = released_cluster(make_cluster, TOO_OLD)

    def replace_a_standby(cluster, leader, writers):
        node = cluster.standbys()[-1]
        assert node.stop() == 0
        node.binary = new
        with always(lambda: node.status("/readiness?settled=true") != 200, "it was ready"):
            node.start()
            wait_for(lambda: any("refused" in peer for peer in node.rest("/raft")[1]["peers"]), "the refusal")
            writers.wait_writes(10 * SOME)
        assert node.stop() == 0
        node.binary = cluster.binary  # as after `helm rollback`
        node.start()

    under_load(cluster, replace_a_standby)


def test_older_witness_that_is_down_counts(make_cluster):
    cluster, new = released_cluster(make_cluster, TOO_OLD, size=1)
    first, second, witness = cluster.nodes[0], Host(cluster, "n2"), Host(cluster, "w1")
    second.join(token(first, "create")["token"])
    witness.join(token(first, "create", "--witness")["token"])
    cluster.settle()
    last = install(cluster, LAST)
    for node in (second, first):
        replace_agent(node, last)
    cluster.settle()
    witness.kill_all()

    cluster.binary = new
    assert f"cluster with w1 ({TOO_OLD}). " in refusal(cluster, first, "--supervised", "--timeout", "5")
    witness.binary = new  # its own record does not hold it back
    witness.start()
    wait_for(lambda: state(first)["members/w1"]["version"] == version(witness), "the witness's new record")
    replace_agent(first, new)


def test_member_that_missed_the_pause_follows(make_cluster):
    """Its Raft directory still has the others' former releases."""
    cluster, new = released_cluster(make_cluster, TOO_OLD)
    *upgraded, late = cluster.nodes
    late.kill_all()
    cluster.cli("pause", "--wait")
    for node in reversed(upgraded):
        assert node.stop() == 0
    cluster.binary = new
    for node in upgraded:
        node.binary = new
        node.start()
    cluster.wait_healthy(upgraded)
    cluster.cli("resume", "--wait")
    replace_agent(cluster.standbys()[0], new)  # the old record of a member that is down holds no upgraded one back

    late.start()
    wait_for(lambda: version(late) == TOO_OLD, "the old agent")
    late.binary = new
    answer = restart_agent(cluster, late)
    assert f"replaces {TOO_OLD}" in answer.stdout, answer.stderr
    cluster.settle()


def test_one_host_upgrades_from_an_older_release(make_cluster):
    cluster, new = released_cluster(make_cluster, TOO_OLD, size=1)

    def upgrade(cluster, leader, writers):
        with unnoticed(leader, writers):
            replace_agent(leader, new)

    under_load(cluster, upgrade)
    assert version(cluster.nodes[0]) != TOO_OLD
