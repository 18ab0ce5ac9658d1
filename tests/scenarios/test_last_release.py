"""The last release sets up a cluster, and the shipped program replaces it host by host."""

import shutil

from lab import steps
from lab.cluster import BINARY
from lab.features.configuration import configure
from lab.features.procedures import everywhere, restart_agent
from lab.features.releases import LAST, install
from lab.host import Host
from lab.processes import wait_for
from lab.story import taken_over, under_load, unnoticed


def test_last_release(make_cluster):
    cluster = make_cluster(size=0)
    cluster.binary = cluster.released = install(cluster, LAST)
    first, *others = (Host(cluster, name) for name in ("n1", "n2", "n3"))
    token = first.complete("init", "--address", "127.0.0.1", "--ttl", "10")["token"]  # one step waits for its end
    for host in others:
        host.join(token)
    cluster.binary = shutil.copy(BINARY, f"{cluster.directory}/pgquorum-shipped")  # not the test build
    under_load(
        cluster,
        a_standby_is_upgraded,
        the_new_version_leads,
        its_host_is_lost_and_the_release_takes_over,
        the_primary_is_upgraded,
        both_versions_run_a_rolling_restart,
        a_host_goes_back_and_all_are_upgraded,
        steps.postgresql_crashes_and_a_standby_has_everything,
    )


def version(node):
    return node.rest("/patroni")[1]["pgquorum"]["version"]


def has_older_module(node):
    return "commit_module" in node.rest("/patroni")[1].get("pending_restart_reason", ())


def replace_agent(node, program, leader, writers):
    """As the package does it. PostgreSQL keeps running, and the primary does not move."""
    postmaster, node.binary = node.postmaster(), program
    with unnoticed(leader, writers):
        answer = restart_agent(node.cluster, node)
    assert answer.returncode == 0 and node.postmaster() == postmaster, answer


def a_standby_is_upgraded(cluster, leader, writers):
    replace_agent(cluster.node("n2"), cluster.binary, leader, writers)
    assert [version(node) == LAST for node in cluster.nodes] == [True, False, True]


def the_new_version_leads(cluster, leader, writers):
    cluster.switchover(to=cluster.node("n2"))


def its_host_is_lost_and_the_release_takes_over(cluster, leader, writers):
    leader.kill_all()
    assert version(taken_over(leader, writers, "lease_expired")) == LAST
    leader.start()


def the_primary_is_upgraded(cluster, leader, writers):
    replace_agent(leader, cluster.binary, leader, writers)


def both_versions_run_a_rolling_restart(cluster, leader, writers):
    configure(cluster, "-p", "max_connections=120")
    assert cluster.cli("restart", "--rolling", "--pending", "--force").stdout.endswith("Rolling restart complete\n")
    cluster.settle()
    assert everywhere(cluster, "max_connections") == {"120"}


def a_host_goes_back_and_all_are_upgraded(cluster, leader, writers):
    replace_agent(cluster.node("n2"), cluster.released, leader, writers)
    assert version(cluster.node("n2")) == LAST
    for node in cluster.nodes:
        if node.binary != cluster.binary:
            replace_agent(node, cluster.binary, leader, writers)
    assert LAST not in map(version, cluster.nodes)
    wait_for(lambda: sum(map(has_older_module, cluster.nodes)) == 1, "a pending restart where the release has started")
