"""Who is elected after several losses, such as that of a member that got the leader lock and was not promoted."""

import contextlib
import functools
import re
from pathlib import Path

import pytest

from lab import processes
from lab.backends.vip import CabledHost, VipCluster
from lab.features.findings import seen_everywhere
from lab.host import Host, init_cluster, token
from lab.processes import wait_for

BULK = "insert into t select repeat('x', 1000) from generate_series(1, {})"


def send_no_more_wal(primary):
    processes.freeze(lambda: primary.backends("walsender"))


def send_only_to(standby, primary):
    others = "select pid from pg_stat_replication where application_name <> %s"
    processes.freeze(lambda: [pid for (pid,) in primary.sql(others, standby.name)])


def has_role(cluster, node, role):
    return cluster.members(node)[node.name]["role"] == role


def commit_without(standby, primary, rows):
    primary.sql(BULK.format(rows))
    wait_for(lambda: primary.cluster.members(standby)[standby.name]["lag"] > rows * 1000, "news of that WAL")


def wait_follows(standby):
    wait_for(lambda: standby.value("select received_tli from pg_stat_wal_receiver") == 2, "the standby to follow")
    wait_for(lambda: standby.rest("/history")[1], "the record of the fork")  # until then it shows the former lag


def wait_behind(node, told=0):
    refusal = re.compile(r"this node may not lead: it is \d+ bytes behind")
    wait_for(lambda: refusal.search(node.log()[told:]), f"an election that {node} may not win")


def lose_rows_with(ahead, primary, lagging, rows):
    """Only `ahead` receives the rows. It is lost together with the primary, and `lagging` may not take over."""
    send_only_to(ahead, primary)
    commit_without(lagging, primary, rows)
    wait_for(lambda: ahead.value("select count(*) from t") == rows, f"{ahead} to get ahead")
    ahead.kill_all()
    primary.kill_all()
    wait_behind(lagging)


def asynchronous_cluster(make_cluster):
    """Three database hosts, each of which has a majority with the two witnesses."""
    cluster = init_cluster(make_cluster, size=3, witness=True)
    Host(cluster, "w2").join(token(cluster.nodes[0], "create", "--witness")["token"])
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=false")
    first = cluster.settle()
    wait_for(lambda: first.value("show synchronous_standby_names") == "", "asynchronous replication")
    wait_for(lambda: len(first.rest("/cluster")[1]["voters"]) == 5, "five voters")
    first.sql("create table t (note text)")
    cluster.wait_caught_up()
    return cluster


def test_a_primary_follows_the_loss_of_that_member(make_cluster):
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), size=2, witness=True, host_type=CabledHost)
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=true", "-s", "synchronous_mode_strict=true")
    first = cluster.settle()
    first.sql("create table t as select 'acknowledged'::text as note")
    reached, hold = Path(first.directory, "reached"), Path(first.directory, "hold")
    hold.touch()
    first.edit({"postgresql": {"pre_promote": f"sh -c 'touch {reached}; test ! -e {hold} || sleep 600'"}})
    send_no_more_wal(first)
    with contextlib.closing(first.connect()) as session:
        session.cursor().execute(f"begin; {BULK.format(8000)}; select pg_switch_wal()")
        cluster.isolate(first)
        second = cluster.wait_primary(other_than=first)
    wait_for(lambda: second.rest("/history")[1], "the record of the promotion")
    second.kill_all()
    cluster.network.heal(first)
    wait_for(reached.exists, "the former primary to be elected again")
    first.kill_all()
    hold.unlink()

    first.start()
    second.start()
    assert cluster.settle().sql("select note from t") == [("acknowledged",)]


def test_the_last_primary_wins_against_that_member(make_cluster):
    cluster = asynchronous_cluster(make_cluster)
    first = cluster.primary()
    forked, last = (node for node in cluster.databases() if node is not first)
    lose_rows_with(forked, first, last, 8000)
    cluster.cli("failover", "--candidate", last.name, "--force", node=last)
    wait_for(lambda: last.rest("/history")[1], "the record of the promotion")
    last.sql("insert into t values ('acknowledged')")
    last.kill_all()
    with forked.held_at("promote.before_promote") as point:
        forked.start()
        point.reached()
        forked.kill_all()

    last.start()
    wait_for(lambda: last.value("select true"), "the last primary's PostgreSQL")
    forked.start()
    assert cluster.wait_healthy([forked, last]).sql("select note from t") == [("acknowledged",)]


def test_a_standby_on_an_abandoned_timeline_is_not_elected(make_cluster):
    cluster = asynchronous_cluster(make_cluster)
    follower = cluster.primary()
    last, abandoned = (node for node in cluster.databases() if node is not follower)
    lose_rows_with(last, follower, abandoned, 4000)
    cluster.cli("failover", "--candidate", abandoned.name, "--force", node=abandoned)
    follower.start()
    wait_follows(follower)
    abandoned.sql(BULK.format(5000))
    wait_for(lambda: follower.value("select count(*) from t") == 5000, f"{follower} to follow")
    follower.kill_all()
    abandoned.kill_all()
    last.start()
    wait_for(lambda: last.value("select true"), f"{last}'s PostgreSQL")
    failover = functools.partial(cluster.cli, "failover", "--candidate", last.name, "--force", node=last, check=False)
    wait_for(lambda: cluster.primary() is last or failover().returncode == 0, "the second failover")
    wait_for(lambda: last.name in str(last.rest("/history")[1]), "the record of the promotion")
    last.kill_all()

    follower.start()
    wait_behind(follower)
    last.start()
    assert cluster.wait_healthy([last, follower]).value("select count(*) from t") == 4000


def test_a_standby_is_measured_from_where_its_timeline_was_abandoned(make_cluster):
    """Timelines 2 and 3 both leave timeline 1. The history keeps only the second fork, although both are within the
    limit of each other, and release 0.7.0 therefore barred a standby on timeline 2."""
    cluster = asynchronous_cluster(make_cluster)
    cluster.cli("edit-config", "--force", "-s", "boot_timeout=1")
    follower = cluster.primary()
    last, abandoned = (node for node in cluster.databases() if node is not follower)
    send_only_to(last, follower)
    follower.sql(BULK.format(10))
    wait_for(lambda: last.value("select count(*) from t") == 10, f"{last} to get ahead")
    last.kill_all()
    follower.kill_all()
    wait_for(lambda: cluster.primary() is abandoned, f"the election of {abandoned}")
    follower.start()
    wait_follows(follower)
    follower.kill_all()
    abandoned.kill_all()
    last.start()
    wait_for(lambda: last.value("select true"), f"{last}'s PostgreSQL")
    failover = functools.partial(cluster.cli, "failover", "--candidate", last.name, "--force", node=last, check=False)
    wait_for(lambda: cluster.primary() is last or failover().returncode == 0, "the second failover")
    wait_for(lambda: last.name in str(last.rest("/history")[1]), "the record of the promotion")
    last.kill_all()

    follower.start()
    wait_for(lambda: cluster.primary() is follower, f"the election of {follower}")


def test_every_promotion_records_its_origin(make_cluster):
    cluster = init_cluster(make_cluster)
    for _ in range(2):
        former = cluster.settle()
        cluster.cli("switchover", "--force")
        primary = cluster.wait_primary(other_than=former)
    wait_for(lambda: primary.rest("/state")[1]["lock"]["timeline"] == 3, "the record of the timeline")
    wait_for(lambda: len(primary.rest("/history")[1]) == 2, "the record of the fork")
    forks = [(parent + 1, parent, lsn) for parent, lsn, *_ in primary.rest("/history")[1]]
    state = primary.rest("/state")[1]
    assert [(origin["timeline"], origin["parent"], origin["lsn"]) for origin in state["timelines"]] == forks
    assert not state.get("skipped_timelines")


def test_the_standby_with_the_most_wal_wins_although_it_boots_later(make_cluster):
    cluster = asynchronous_cluster(make_cluster)
    cluster.cli("edit-config", "--force", "-s", "boot_timeout=15")
    first = cluster.primary()
    early, late = (node for node in cluster.databases() if node is not first)
    send_only_to(late, first)
    first.sql(BULK.format(500))
    wait_for(lambda: late.value("select count(*) from t") == 500, f"{late} to get ahead")
    for node in (early, late, first):
        node.kill_all()

    early.start()
    wait_for(lambda: "a disk may have lost WAL" in early.log(), "the wait for the primary")
    late.start()
    assert cluster.wait_healthy([early, late]).value("select count(*) from t") == 500


@pytest.mark.parametrize("mode, role", [("false", "replica"), ("true", "sync_standby")])
def test_a_failed_manual_failover_promotes_no_standby_that_lacks_its_commits(make_cluster, mode, role):
    cluster = init_cluster(make_cluster)
    cluster.cli("edit-config", "--force", "-s", f"synchronous_mode={mode}", "-p", "synchronous_commit=local")
    first = cluster.settle()
    wait_for(lambda: all(node.value("show synchronous_commit") == "local" for node in cluster.nodes), "local commits")
    third = wait_for(lambda: next((n for n in cluster.standbys() if has_role(cluster, n, role)), None), f"a {role}")
    (second,) = set(cluster.standbys()) - {third}
    first.sql("create table t (note text)")
    cluster.wait_caught_up()
    first.edit({"postgresql": {"pre_promote": "false"}})

    def commit_alone_and_die(primary, rows):
        if mode == "true":
            seen_everywhere(primary, "local_commits", "risk", primary)
        send_no_more_wal(primary)
        commit_without(third, primary, rows)
        primary.kill_all()

    commit_alone_and_die(first, 8000)
    wait_behind(third)
    cluster.cli("failover", "--candidate", second.name, "--force", node=second)
    wait_follows(third)
    wait_for(lambda: has_role(cluster, third, role), f"the {role} of {second}")
    told = len(third.log())
    commit_alone_and_die(second, 5000)
    first.start()
    wait_behind(third, told)
    wait_for(lambda: first.value("select pg_is_in_recovery()"), "the former primary to run as a standby")

    told = len(third.log())
    assert cluster.cli("failover", "--candidate", first.name, "--force", node=third, check=False).returncode == 1
    assert "pre_promote" in first.log()
    wait_behind(third, told)
    assert not cluster.primaries() and first.value("select count(*) from t") == 8000


def test_a_failed_manual_failover_does_not_repeat_itself(make_cluster):
    """The operator may since have decided to wait for the last primary."""
    cluster = init_cluster(make_cluster, size=4, witness=True)
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=false")
    first = cluster.settle()
    forked, last, lagging = (node for node in cluster.databases() if node is not first)
    wait_for(lambda: first.value("show synchronous_standby_names") == "", "asynchronous replication")
    first.sql("create table t (note text)")
    cluster.wait_caught_up()
    forked.edit({"postgresql": {"pre_promote": "false"}})
    lose_rows_with(forked, first, lagging, 8000)
    cluster.cli("failover", "--candidate", last.name, "--force", node=last)
    wait_follows(lagging)
    send_no_more_wal(last)
    commit_without(lagging, last, 5000)
    last.kill_all()
    forked.start()
    wait_behind(forked)

    assert cluster.cli("failover", "--candidate", forked.name, "--force", node=forked, check=False).returncode == 1
    wait_behind(forked, forked.log().index("pre_promote failed"))
    assert forked.log().count("acquiring the leader lock") == 1
