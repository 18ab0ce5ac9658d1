"""Hosts return from a power cut at different times, or with less WAL than they had (S180, S282, S283)."""

import pytest

from lab.features.blows import power_cut
from lab.features.configuration import configure
from lab.features.damaged_wal import ROWS, commit_rows, damage
from lab.features.divergence import diverge
from lab.features.findings import in_doctor, seen_everywhere
from lab.features.kept_commits import copies, read_copy
from lab.features.replicas import says
from lab.features.synchronous import commits_alone, record, wait_standbys
from lab.host import init_cluster
from lab.processes import freeze, wait_for
from lab.shape import shaped_cluster, wait_lag_known
from lab.story import step


def test_a_late_primary_keeps_the_commits_that_its_standby_has_lost(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    old, standby, witness = cluster.nodes
    configure(cluster, "-s", "boot_timeout=5")
    place = commit_rows(old)
    cluster.wait_caught_up(have="receive")
    power_cut(cluster.nodes)
    damage(standby, place, "zeroes")
    standby.start()
    witness.start()
    assert cluster.wait_primary() is standby
    assert standby.value("select count(*) from t") < ROWS
    old.start()
    assert f": {ROWS} commits" in seen_everywhere(standby, "commits_kept", "wrong", old, "went ahead without it")
    assert cluster.settle() is standby
    (copy,) = copies(old)
    assert read_copy(copy, old, "select count(*) from t") == ROWS
    assert "no client was told" not in str(in_doctor(standby))


def test_the_primary_of_a_pair_boots_alone(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    old, new = cluster.nodes
    configure(cluster, "-s", "boot_timeout=1")
    old.sql("create table t (n int)")

    def waits_for_its_partner(node):
        says(node, "the other host or site does not answer, and may have taken over")
        wait_for(lambda: node.value("select now() - pg_postmaster_start_time() > '5s'"), "several times boot_timeout")
        assert node.value("select pg_is_in_recovery()")
        assert f"pgquorum failover --candidate {node}" in cluster.cli("explain", node=node, check=False).stdout

    with step("an outdated host does not lead"):
        old.kill_all()
        wait_for(lambda: not new.rest("/cluster")[1]["quorum"], "the survivor to miss the majority")
        cluster.cli("takeover", f"--lost={old}", node=new)
        new.sql("insert into t values (1)")
        new.kill_all()
        old.start()
        waits_for_its_partner(old)
        new.start()
        assert cluster.settle() is new
        cluster.wait_caught_up()
        assert old.sql("table t") == [(1,)] and not copies(old)

    with step("the owner lets the primary lead without its partner"):
        wait_standbys(cluster, 1)
        power_cut(cluster.nodes)
        new.start()
        waits_for_its_partner(new)
        cluster.cli("failover", "--candidate", new.name, "--force", node=new)
        assert cluster.wait_primary() is new
        commits_alone(new)

    with step("a primary whose synchronous set lacks the partner leads by itself"):
        new.kill_all()
        new.start()
        assert cluster.wait_primary() is new
        commits_alone(new)


@pytest.mark.parametrize("within_limit", [True, False], ids=["within_the_lag_limit", "beyond_it"])
def test_a_former_primary_dies_just_after_it_is_elected_again(make_cluster, within_limit):
    """The standbys lack its last WAL, which no client was told of. They stay in the set, and so one takes over. But
    their disks may have lost WAL in the power cut, so the lag limit applies."""
    cluster = shaped_cluster(make_cluster, backups=False, options=["--ttl", "6"])
    configure(cluster, "-s", f"maximum_lag_on_failover={(64 if within_limit else 1) << 20}")
    old, standbys = cluster.settle(), cluster.standbys()
    old.sql("create table t as select 1 as n")
    old.sql("select pg_switch_wal()")  # a standby that connects receives its whole segment again
    cluster.wait_caught_up()
    cluster.limit_links(2_000_000)
    old.sql("set synchronous_commit = local; select count(pg_logical_emit_message(true, '', repeat('x', 8192)))"
            " from generate_series(1, 4096)")
    wait_lag_known(old, 16)
    power_cut(cluster.nodes)
    cluster.start()
    says(old, "clients are admitted once")
    assert "selected new timeline" in old.log() and old.status("/primary") == 503
    assert set(record(cluster)[1]) == {node.name for node in standbys}
    old.lose_power()
    cluster.limit_links(None)
    if not within_limit:
        for node in standbys:
            says(node, "more than maximum_lag_on_failover")
        advice = wait_for(lambda: [row for row in standbys[0].rest("/explain")[1]["remedies"]
                                   if row["loses"] == "no acknowledged commit"], "a failover that loses nothing")[0]
        assert advice["code"] == "failover" and cluster.primary() is None
        cluster.cli(*advice["command"].split()[1:], "--force", node=standbys[0])
    new = cluster.wait_primary(other_than=old)
    new.sql("insert into t values (2)")
    assert new.value("select sum(n) from t") == 3


@pytest.mark.parametrize("checkpoint", [True, False], ids=["after_a_checkpoint", "after_a_base_backup"])
def test_a_rewound_member_loses_its_source(cluster, checkpoint):
    """It needs WAL that only its source had. The new primary's commits wait for its base backup, so it does not first
    wait until its start has timed out."""
    cluster.settle().sql("create table t as select 1 as n")
    if checkpoint:  # or replay begins at that of the last join, and PostgreSQL takes that backup's end for the rewind's
        cluster.primary().sql("checkpoint")
    old, source = diverge(cluster)
    (third,) = set(cluster.nodes) - {old, source}
    same_data = old.watch_data()
    source.sql("insert into t values (2)")
    source.sql("checkpoint")
    cluster.wait_caught_up()
    with old.held_at("rewind.before_rewind") as rewind:
        old.start()
        rewind.reached()
        freeze(lambda: source.backends("walsender"))
        for _ in range(3):
            source.sql("set synchronous_commit = local; update t set n = n + 10; select pg_switch_wal()")
        source.sql("checkpoint")
        with old.held_at("start.before_start") as start:
            rewind.release()
            start.reached()
            source.kill_all()
    assert cluster.wait_primary(other_than=source) is third
    assert cluster.settle(limit=120) is third
    third.sql("insert into t values (3)")
    cluster.wait_caught_up()
    assert old.value("select sum(n) from t") == 6
    assert not same_data(), "the rewind has sufficed, so nothing was tested"
    assert "operation_stalled" not in old.log()
