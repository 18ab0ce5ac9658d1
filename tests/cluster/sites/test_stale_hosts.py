"""A host or site that is a majority by itself returns with an outdated disk (S102 to S107)."""

import os
import re
import shutil

import pytest

from lab import isolation
from lab.backends.vip import CabledHost, VipCluster
from lab.cluster import Cluster
from lab.features.configuration import configure
from lab.features.findings import in_api, seen_everywhere
from lab.features.kept_commits import rescue
from lab.features.sites import site_cluster
from lab.features.snapshots import Snapshot
from lab.host import Host, init_cluster, voters
from lab.processes import wait_for


def rows(node: Host) -> list[int]:
    return [row[0] for row in node.sql("select n from t order by n")]


def prepare(cluster: Cluster) -> list[Host]:
    configure(cluster, "-s", "boot_timeout=1")
    cluster.primary().sql("create table t as select 1 as n")
    cluster.wait_caught_up()
    return list(cluster.nodes)


def wait_primary(node: Host) -> None:
    wait_for(lambda: node.status("/primary") == 200, f"{node} to lead")


def reason(node: Host) -> str:
    return node.rest("/patroni")[1]["pgquorum"]["reason_code"]


def wait_reason(node: Host, code: str) -> None:
    wait_for(lambda: reason(node) == code, f"the reason {code} on {node}")


def boot_without_leading(code: str, node: Host) -> None:
    node.start()
    wait_for(lambda: node.status("/primary") == 200 or reason(node) == code, f"{node} to decide")
    assert node.status("/primary") != 200


def assert_named(stale: Host, *askers: Host) -> None:
    for node in askers:
        seen_everywhere(node, "member_refused", "wrong", stale, "restored from a snapshot")
        assert {member for code, _, member in in_api(node) if code == "member_refused"} == {stale.name}
        listed = node.cluster.cli("list", node=node).stdout
        assert [line.split()[1] for line in listed.splitlines() if "| refused " in line] == [stale.name], listed


def reseed(node: Host) -> None:
    node.stop()
    node.cluster.cli("raft", "reseed", node=node)
    node.start()


def take_over(node: Host, *lost: Host) -> None:
    wait_for(lambda: not node.rest("/cluster")[1]["quorum"], f"{node} to miss the majority")
    node.cluster.cli("takeover", *(f"--lost={host.name}" for host in lost), node=node)


def test_the_former_primary_is_reverted(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    first, second = prepare(cluster)
    snapshot = Snapshot(first)
    cluster.switchover(second)
    second.sql("insert into t values (2)")
    postmaster = second.postmaster()

    snapshot.revert()
    for _ in range(3):
        first.kill_all()
        boot_without_leading("gave_way", first)
    assert_named(first, first, second)
    assert first.rest("/failover", "POST", {"candidate": first.name})[0] != 200
    second.sql("insert into t values (3)")
    assert second.postmaster() == postmaster

    second.kill_all()
    second.start()
    wait_primary(second)

    reseed(first)
    assert cluster.settle() is second
    cluster.wait_caught_up()
    assert rows(first) == [1, 2, 3]


def test_the_primary_is_reverted_beside_its_standby(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    first, second = prepare(cluster)
    snapshot = Snapshot(first)
    configure(cluster, "-s", "boot_timeout=2")
    first.sql("insert into t values (2)")

    snapshot.revert()
    second.kill_all()  # it forgets its commit index
    second.start()
    wait_for(lambda: second.status("/raft") == 200, "the standby's agent")
    boot_without_leading("start_refused", first)
    assert_named(first, first, second)
    assert "stop pgquorum there" in cluster.cli("takeover", node=second, check=False, input="").stderr

    first.stop()
    take_over(second, first)
    first.start()
    assert cluster.settle() is second
    cluster.wait_caught_up()
    assert rows(first) == [1, 2]


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_two_primaries_meet(make_cluster):
    cluster = init_cluster(lambda **more: make_cluster(VipCluster, **more), size=2, host_type=CabledHost)
    first, second = prepare(cluster)
    configure(cluster, "-s", "boot_timeout=0")  # or the reverted host would wait for its synchronous standby
    snapshot = Snapshot(first)
    cluster.switchover(second)
    second.sql("insert into t values (2)")
    postmaster = second.postmaster()

    snapshot.revert()
    cluster.isolate(first)
    first.start()
    wait_primary(first)
    first.sql("insert into t values (-2)")
    assert first.timeline() == second.timeline()

    cluster.network.heal(first)
    wait_reason(first, "gave_way")
    assert first.postmaster() is None
    second.sql("insert into t values (3)")
    assert second.postmaster() == postmaster

    reseed(first)
    seen_everywhere(second, "commits_kept", "wrong", first)
    wait_reason(first, "diverged")  # as node-down.md says: pg_rewind cannot tell the two timelines apart
    cluster.cli("reinit", "--force", first.name, node=second)
    assert rescue(first, second) == [-2, 1]
    cluster.wait_caught_up()
    assert rows(first) == [1, 2, 3]


def test_a_repaired_host_has_outdated_secrets(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=["--ttl", "3"])
    first, second = prepare(cluster)
    first.kill_all()
    take_over(second, first)
    cluster.cli("remove", first.name, "--force", node=second)
    cluster.cli("rotate", "--now", "--force", node=second)
    postmaster = second.postmaster()

    boot_without_leading("start_refused", first)
    seen_everywhere(first, "start_refused", "wrong", first, "raft.password")

    cluster.cli("failover", "--candidate", first.name, "--force", node=first)
    wait_primary(first)
    seen_everywhere(first, "member_refused", "wrong", second, "raft.password")
    seen_everywhere(second, "outdated_caller", "wrong")
    assert second.postmaster() == postmaster


@pytest.mark.parametrize("witness", [False, True])
def test_a_standby_that_has_lost_its_disks_and_the_rotated_secret_is_no_refusal(make_cluster, witness):
    cluster = init_cluster(make_cluster, 2, witness)
    first, second, *_ = prepare(cluster)
    cluster.cli("rotate", "--now", "--force", node=first)
    for node in cluster.nodes:
        node.kill_all()
    for directory in (second.data, second.raft):
        shutil.rmtree(directory)
    second.start()
    wait_for(lambda: second.status("/liveness") is not None, f"{second} to listen")
    for node in set(cluster.nodes) - {second}:
        node.start()
    if not witness:  # without the secret, that host cannot say that it has not taken over
        wait_reason(first, "start_awaits_partner")
        cluster.cli("failover", "--candidate", first.name, "--force", node=first)
    wait_primary(first)
    first.sql("insert into t values (2)")
    seen_everywhere(first, "member_refused", "wrong", second, "belongs to no cluster")


def test_two_repaired_hosts_of_three_have_outdated_secrets(make_cluster):
    cluster = init_cluster(make_cluster, size=3, options=["--ttl", "3"])
    *lost, survivor = prepare(cluster)
    for node in lost:
        node.kill_all()
    take_over(survivor, *lost)
    for node in lost:
        cluster.cli("remove", node.name, "--force", node=survivor)
    cluster.cli("rotate", "--now", "--force", node=survivor)

    lost[1].start()
    boot_without_leading("start_refused", lost[0])
    for node in lost:
        seen_everywhere(node, "start_refused", "wrong", node, "has a majority")
        assert node.status("/primary") != 200
    survivor.sql("insert into t values (2)")


def test_a_whole_site_is_reverted(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 3, "west": 1}, mode="standby")
    *east, west = prepare(cluster)
    wait_for(lambda: len(voters(west)) == 3, "all of east to vote")
    snapshots = [Snapshot(node) for node in east]
    cluster.cli("switchover", "--site", "west", "--force")
    wait_for(lambda: voters(west) == [west.name], "the vote to move")
    west.sql("insert into t values (2)")

    west.kill_all()  # so that east elects a leader of its own before it hears one
    for snapshot in snapshots:
        snapshot.revert()
    for node in east:
        node.start()
    for node in east:
        wait_reason(node, "start_awaits_partner")
    cluster.cli("failover", "--candidate", east[0].name, "--force", node=east[0])  # the owner forgets the switchover
    wait_for(lambda: east[0].status("/primary") == 200, "east to lead")
    west.start()
    for node in east:
        wait_reason(node, "gave_way")
    wait_primary(west)
    assert rows(west) == [1, 2]


def test_a_lost_site_boots_before_its_link(make_cluster):
    """S283. Here the link is down because the other site's host is."""
    cluster = site_cluster(make_cluster, {"east": 2, "west": 1}, mode="standby", options=["--ttl", "3"])
    *east, west = prepare(cluster)

    def reboot_east():
        for node in east:
            node.kill_all()
        for node in east:
            node.start()

    configure(cluster, "-s", "boot_timeout=5")
    for node in east:
        node.kill_all()
    west.kill_all()
    reboot_east()
    for node in east:
        wait_reason(node, "start_awaits_partner")
    wait_for(lambda: east[0].value("select now() - pg_postmaster_start_time() > '10s'"), "twice boot_timeout")
    assert all(node.value("select pg_is_in_recovery()") for node in east)
    advice = re.search(r"pgquorum (failover --candidate \w+)", cluster.cli("explain", node=east[0], check=False).stdout)
    cluster.cli(*advice[1].split(), "--force", node=east[0])

    wait_for(lambda: all(site_alone(node) == "east" for node in east), "the record that the site goes on alone")
    reboot_east()
    wait_for(lambda: any(node.status("/primary") == 200 for node in east), "a primary without an answer")

    west.start()
    wait_for(lambda: all(site_alone(node) is None for node in east), "the record to end")
    assert rows(cluster.settle()) == [1]


def site_alone(node: Host) -> str | None:
    return node.rest("/state")[1]["cluster"].get("site_alone")
