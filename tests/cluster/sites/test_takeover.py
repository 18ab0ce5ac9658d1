"""`pgquorum takeover`, and the return of the lost host or site."""

import functools
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import isolation
from lab.backends.vip import IPV4, CabledHost, VipCluster
from lab.cluster import Cluster
from lab.features.configuration import configure
from lab.features.findings import in_api
from lab.features.kept_commits import copies, rescue
from lab.features.procedures import procedures, terminal
from lab.features.restore import prepare, with_an_accident
from lab.features.sites import join_site, site_cluster
from lab.host import Host, init_cluster, voters
from lab.processes import wait_for


def rows(node: Host) -> list[int]:
    return [row[0] for row in node.sql("select n from t order by n")]


def take_over(node: Host, *lost: Host, check: bool = True):
    return node.cluster.cli("takeover", *(f"--lost={host.name}" for host in lost), node=node, check=check)


def refusal(node: Host, *lost: Host) -> str:
    result = take_over(node, *lost, check=False)
    assert result.returncode == 1, result
    return result.stderr


def lose(survivor: Host, *lost: Host) -> None:
    for host in lost:
        host.kill_all()
    wait_for(lambda: not survivor.rest("/cluster")[1]["quorum"], f"{survivor} to miss the majority")


def start_without_majority(node: Host) -> None:
    node.start()
    wait_for(lambda: node.rest("/patroni")[1]["pgquorum"].get("data"), f"{node} to inspect its data")


def fill(cluster: Cluster) -> None:
    cluster.primary().sql("create table t as select 1 as n")
    cluster.wait_caught_up()


def test_two_hosts(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=["--ttl", "3"])
    first, second = cluster.nodes
    fill(cluster)
    assert "has a majority" in refusal(second, first)

    lose(second, first)
    declined = cluster.cli("takeover", node=second, check=False, input="yes\n")
    assert "GOES ON TAKING WRITES" in declined.stdout and "type: n1 lost" in declined.stdout
    assert "nothing was changed" in declined.stderr
    assert "n2 is the primary" in take_over(second, first).stdout
    second.sql("insert into t values (2)")
    assert "n2 is the primary" in take_over(second, first).stdout

    first.start()
    assert cluster.settle() is second
    cluster.wait_caught_up()
    assert rows(first) == [1, 2]

    # The other way round, with a commit that only the lost primary has.
    first.stop()
    second.sql("insert into t values (3)")
    second.kill_all()
    start_without_majority(first)
    take_over(first, second)
    first.sql("insert into t values (4)")
    second.start()
    assert rescue(second, first, "1 commit after") == [1, 2, 3]
    assert cluster.settle() is first
    cluster.wait_caught_up()
    assert rows(second) == [1, 2, 4]


def test_standby_site(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 2, "west": 2}, mode="labels", options=["--ttl", "3"])
    east1, east2, west1, west2 = cluster.nodes
    cluster.cli("edit-config", "--force", "--set", "site_mode=standby")
    wait_for(lambda: voters(west2) == ["east1"], "the votes to leave west")
    cluster.settle()
    fill(cluster)
    west1.stop()
    east1.sql("insert into t values (2)")
    wait_for(lambda: rows(west2) == [1, 2], "the row on west2")
    cluster.cli("pause", node=east1)
    east1.kill_agent()
    lose(west2, east2)
    assert "PostgreSQL of the last primary, east1, answers" in refusal(west2, east1, east2, west1)
    east1.kill_all()
    start_without_majority(west1)
    assert "missing as well: east2" in refusal(west1, east1)

    assert "west2 is the primary" in take_over(west1, east1, east2).stdout
    cluster.cli("resume", node=west2)
    wait_for(lambda: cluster.members(west2)["west1"]["state"] == "streaming", "west1 to follow")
    west2.sql("insert into t values (3)")

    east1.start()
    east2.start()
    assert cluster.settle() is west2
    cluster.wait_caught_up()
    assert [rows(node) for node in cluster.nodes] == [[1, 2, 3]] * 4
    assert "commits_kept" not in {key[0] for key in in_api(west2)}


def test_primary_without_its_majority(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 2, "west": 1}, mode="labels", witness="west", options=["--ttl", "3"])
    east1, east2, west1, witness = cluster.nodes
    wait_for(lambda: len(voters(east2)) == 4, "all to vote")
    fill(cluster)
    lose(east2, west1, witness)
    wait_for(lambda: east1.value("select pg_is_in_recovery()"), "the primary to be read-only")
    assert "east2 is not lost" in refusal(east1, east2, west1, witness)
    assert "east1 is the primary" in take_over(east2, west1, witness).stdout
    assert "yield" not in east1.log()
    east1.sql("insert into t values (2)")

    west1.start()
    witness.start()
    assert cluster.settle() is east1
    wait_for(lambda: len(voters(east1)) == 4, "all to vote again")
    cluster.wait_caught_up()
    assert rows(east2) == rows(west1) == [1, 2]


def test_a_late_contact(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=["--ttl", "3"])
    first, second = cluster.nodes
    configure(cluster, "-s", "boot_timeout=0")  # or the former primary would wait for its synchronous standby
    fill(cluster)
    lose(second, first)
    take_over(second, first)
    second.sql("insert into t values (2)")
    second.stop()

    first.start()
    wait_for(lambda: first.status("/primary") == 200, "the former primary to lead")
    first.sql("insert into t values (3)")
    first.sql("insert into t values (4)")
    second.start()
    assert rescue(first, second) == [1, 3, 4]
    cluster.wait_caught_up()
    assert rows(first) == [1, 2]


def test_a_former_standby_has_commits_on_a_timeline_that_pg_control_lacks(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 3, "west": 1}, options=["--ttl", "10"])
    east1, east2, east3, west1 = cluster.nodes
    fill(cluster)
    cluster.switchover(east2)
    cluster.wait_caught_up()
    west1.stop()
    east2.sql("insert into t values (2)")
    wait_for(lambda: rows(east3) == [1, 2], "the row on east3")
    assert east3.value("select min_recovery_end_timeline from pg_control_recovery()") == 1
    for host in (east3, east1, east2):
        host.kill_all()
    start_without_majority(west1)
    take_over(west1, east1, east2, east3)
    east3.start()
    assert rescue(east3, west1) == [1, 2]


def test_both_sides_take_over(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True, options=["--ttl", "3"])
    first, second, witness = cluster.nodes
    configure(cluster, "-s", "boot_timeout=1")
    wait_for(lambda: len(voters(first)) == len(voters(second)) == 3, "all to vote")
    fill(cluster)
    lose(second, first, witness)
    take_over(second, first, witness)
    second.sql("insert into t values (2)")
    second.kill_all()
    start_without_majority(first)
    take_over(first, second, witness)
    first.sql("insert into t values (3)")

    second.start()
    keeper = wait_for(lambda: next((n for n in (first, second) if copies(n)), None), "one to yield")
    primary = cluster.wait_primary()
    assert rescue(keeper, primary, "1 commit after") == [1, 2 if primary is first else 3]
    witness.start()
    assert cluster.settle() is primary
    cluster.wait_caught_up()
    assert rows(keeper) == [1, 3 if primary is first else 2]


def test_stopped_survivors_rank_by_their_wal(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 1, "west": 2}, mode="standby", options=["--ttl", "3"])
    east1, west1, west2 = cluster.nodes
    fill(cluster)
    east1.sql("checkpoint")
    cluster.wait_caught_up()
    west1.stop()  # only its pg_control has that checkpoint
    east1.sql("insert into t values (2)")
    wait_for(lambda: rows(west2) == [1, 2], "the row on west2")
    west2.kill_all()
    east1.kill_all()
    start_without_majority(west1)
    start_without_majority(west2)
    assert "west2 is the primary" in take_over(west1, east1).stdout
    wait_for(lambda: rows(west1) == [1, 2], "the row on west1")


def test_refused_during_a_restore(make_cluster):
    cluster, target = with_an_accident(make_cluster)
    primary, worker = cluster.primary(), prepare(cluster, target, "--in-place")
    (survivor,) = (node for node in cluster.nodes if node not in (primary, worker))
    cluster.wait_applied()
    lose(survivor, primary, worker)
    result = cluster.cli("takeover", node=survivor, check=False, input="")
    assert result.returncode == 1 and "use `recover`" in result.stderr and "type:" not in result.stdout, result


def test_strict_mode_and_a_rolling_restart(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=["--ttl", "3", "--strict"])
    first, second = cluster.nodes
    fill(cluster)
    with second.held_at("restart.before_stop") as point, terminal(first, "restart", "--rolling", "--force"):
        point.reached()
        lose(second, first)
    said = take_over(second, first).stdout
    assert "n2 is the primary" in said and "commits wait" in said
    assert procedures(second)[-1]["state"] == "canceled"

    with ThreadPoolExecutor() as pool:
        commit = pool.submit(second.sql, "insert into t values (2)")
        wait_for(lambda: second.value("select count(*) from pg_stat_activity where wait_event = 'SyncRep'"), "a wait")
        first.start()
        commit.result()
    assert cluster.settle() is second
    cluster.wait_caught_up()
    assert rows(first) == [1, 2]


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_the_link_is_lost_in_a_site_switchover(make_cluster):
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), size=1, host_type=CabledHost,
                           options=["--ttl", "3", "--site", "east", "--vip", IPV4])
    (east,) = cluster.nodes
    west_vip = "192.0.2.200/24"
    west = join_site(cluster, "west1", "west", "--vip", west_vip, host_type=CabledHost)
    cluster.settle()
    fill(cluster)
    with cluster.held_at("site_switchover.after_synchronize") as point:
        with terminal(east, "switchover", "--site", "west", "--force"):
            point.reached()
        cluster.isolate(east)
        wait_for(lambda: not west.rest("/cluster")[1]["quorum"], "west to miss the majority")
        east.sql("insert into t values (2)")
        said = west.run_setup([west.binary, "-c", west.config_path, "takeover", f"--lost={east.name}"])
        assert "west1 is the primary" in said.stdout, said
    assert procedures(west)[-1]["state"] == "canceled"
    wait_for(lambda: west.machine.has(west_vip), "the address of west")
    assert cluster.holders() == [east]

    cluster.network.heal(east)
    assert rescue(east, west, "1 commit after") == [1, 2]
    assert cluster.holders() == []
    cluster.wait_caught_up()
    assert rows(east) == [1]
