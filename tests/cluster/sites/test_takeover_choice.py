"""Which member `takeover` and `explain` choose, and what they say of its data (S92, S93)."""

import re
import shutil
from datetime import datetime

from lab.features.sites import join_site, site_cluster
from lab.host import Host, init_cluster
from lab.processes import wait_for


def declined(node: Host, *options: str) -> str:
    result = node.cluster.cli("takeover", *options, node=node, check=False, input="no\n")
    assert result.returncode == 1, result
    return result.stdout + result.stderr


def wait_advised(node: Host, chosen: Host) -> None:
    def advised():
        remedies = node.rest("/explain")[1]["remedies"]
        assert [row["code"] for row in remedies] in ([], ["start"], ["start", "takeover"])
        return len(remedies) == 2 and remedies[1]["run_on"] == chosen.name

    wait_for(advised, f"{node} to advise a takeover on {chosen}")


def test_sites_and_a_power_cut(make_cluster):
    """The remote member comes first by name, and has joined first."""
    cluster = site_cluster(make_cluster, {"west": 1, "east": 1}, mode="standby", options=["--ttl", "3"])
    primary, remote = cluster.nodes
    local = join_site(cluster, "west2", "west")
    cluster.settle()
    before = primary.value("select now()")
    primary.sql("create table t as select 1 as n")
    primary.sql("select pg_switch_wal()")  # the last commit is not in the last segment
    primary.sql("checkpoint")
    cluster.wait_caught_up()
    primary.kill_all()
    after = local.value("select now()")
    wait_advised(remote, local)
    assert "west2 becomes the primary" in declined(remote)

    for host in (local, remote):
        host.kill_all()
        host.start()
    for host in (local, remote):
        wait_advised(host, local)
    said = declined(remote)
    assert "west2 becomes the primary" in said and "knows: west1. It was synchronous then" in said
    assert before <= datetime.fromisoformat(re.search("last known commit: (.*)", said)[1]) <= after
    assert "uninitialized" not in cluster.cli("list", node=local).stdout

    assert "not among the members that answer" in declined(local, "--candidate=west1")
    said = cluster.cli("takeover", "--lost=west1", "--candidate=east1", node=local).stdout
    assert "NOT synchronous then" in said and "east1 is the primary" in said
    assert remote.sql("select n from t") == [(1,)]
    assert "east1 is the primary, not west2" in declined(local, "--candidate=west2")


def test_a_survivor_was_promoted_by_hand(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 1, "west": 2}, mode="standby", options=["--ttl", "3"])
    primary, standby, promoted = cluster.nodes
    primary.sql("create table t as select 1 as n")
    cluster.wait_caught_up()
    primary.kill_all()
    wait_advised(standby, standby)
    promoted.sql("select pg_promote(false)")
    wait_for(lambda: promoted.rest("/patroni")[1]["state"] == "stopped", "its agent to stop it")
    assert "Choose with --candidate" in declined(standby)
    said = cluster.cli("takeover", f"--lost={primary.name}", f"--candidate={standby.name}", node=standby).stdout
    assert "promoted outside pgquorum" in said and "LESS WAL" not in said
    assert standby.sql("select n from t") == [(1,)]


def test_two_lost_volumes(make_cluster):
    cluster = init_cluster(make_cluster, options=["--ttl", "3"])
    primary, other, survivor = cluster.nodes
    primary.sql("create table t as select 1 as n")
    cluster.wait_caught_up()
    for host in (other, primary):
        host.kill_all()
    assert "start the missing members, do that instead" in wait_for(
        lambda: "type:" in (said := declined(survivor)) and said, "the question")
    for host in (other, primary):
        for section in ("postgresql", "raft"):
            shutil.rmtree(host.settings()[section]["data_dir"])
        host.start()
        wait_for(lambda: host.status("/liveness") is not None, "its API")
    wait_advised(survivor, survivor)
    said = cluster.cli("takeover", f"--lost={primary.name}", f"--lost={other.name}", node=survivor).stdout
    assert f"{primary.name}: EMPTY" in said
    assert cluster.settle() is survivor
    cluster.wait_caught_up()
    assert [host.sql("select n from t") for host in cluster.nodes] == [[(1,)]] * 3
