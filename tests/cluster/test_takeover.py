"""`pgquorum takeover`, and the return of the lost host or site."""

from lab.cluster import Cluster
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.sites import site_cluster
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
    seen_everywhere(first, "commits_kept", "wrong", second, "1 commit after")
    second.stop()
    second.start()
    wait_for(lambda: second.rest("/patroni")[1]["pgquorum"]["reason_code"] == "commits_kept", "the same after a start")
    assert second.postmaster() is None

    cluster.cli("reinit", "--force", second.name, node=first)
    assert cluster.settle() is first
    gone_everywhere(first, "commits_kept")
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
    assert "the last primary, east1, answers" in refusal(east2, west1, witness)
    assert "east2 is not lost" in refusal(east1, east2, west1, witness)
    assert "east1 is the primary" in take_over(east1, west1, witness).stdout
    assert "yield" not in east1.log()
    east1.sql("insert into t values (2)")

    west1.start()
    witness.start()
    assert cluster.settle() is east1
    wait_for(lambda: len(voters(east1)) == 4, "all to vote again")
    cluster.wait_caught_up()
    assert rows(east2) == rows(west1) == [1, 2]
