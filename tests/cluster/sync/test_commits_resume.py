"""After a single fault, commits resume without a person (L60)."""

import pytest

from lab.features.configuration import configure, set_in_auto_conf
from lab.features.divergence import remove_wal
from lab.features.findings import seen_everywhere
from lab.features.kept_commits import pg_ctl
from lab.features.replicas import tag
from lab.features.synchronous import names, wait_counted
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import freeze, thawing, wait_for

PAUSED = "select pg_is_wal_replay_paused()"


def write_locally(primary, megabytes):
    """Returns the end of that WAL, without waiting for a standby."""
    message = "select pg_logical_emit_message(true, '', repeat('x', %s))::text"
    return primary.value(f"set synchronous_commit = local; {message}", megabytes << 20)


def has_received(standby, position):
    return standby.value("select pg_last_wal_receive_lsn() >= %s", position)


def lose(cluster, primary):
    primary.kill_all()
    return cluster.wait_primary(other_than=primary)


def commits(primary):
    """With a second copy, unless the cluster needs none."""
    wait_for(lambda: primary.sql("set statement_timeout = '1s'; select txid_current()"), "a commit", 180)


# ---- all standbys need the same repair ----


def test_both_standbys_lack_wal_that_is_gone(cluster):
    primary, (behind, ahead) = cluster.settle(), cluster.standbys()
    configure(cluster, "-p", "wal_keep_size=16MB")
    primary.sql("create table orders as select 1 as id")
    cluster.wait_caught_up()
    behind_is_old, ahead_is_old = behind.watch_data(), ahead.watch_data()
    behind.freeze_all()
    primary.sql("select pg_logical_emit_message(true, '', repeat('x', 20 << 20))")
    for node in (behind, ahead):
        node.kill_all()
    wait_for(lambda: primary.sql("select pg_terminate_backend(pid) from pg_stat_replication") == [], "no senders")
    remove_wal(primary, [primary])
    for node in (behind, ahead):
        node.start()
    wait_for(lambda: not behind_is_old(), "the first base backup", 180)
    assert ahead_is_old()
    commits(primary)
    assert names(primary) != ""
    assert cluster.settle(limit=240) is primary and not ahead_is_old()
    assert [node.sql("table orders") for node in cluster.nodes] == [[(1,)]] * 3


# ---- a standby's replay is held ----


def hold_replay(cluster, how):
    """Returns the primary, the standby that will follow it, and the held one."""
    primary, (other, held) = cluster.settle(), cluster.standbys()
    how(held)
    position = write_locally(primary, 1)
    wait_for(lambda: has_received(held, position) and has_received(other, position), "the WAL")
    return primary, other, held


def pause(standby):
    standby.sql("select pg_wal_replay_pause()")


def delay(standby):
    standby.edit({"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "1h"}}, "tags": {"nofailover": True}})
    wait_for(lambda: standby.value("show recovery_min_apply_delay") == "1h", "the delay")


@pytest.mark.parametrize("event", ["lost", "stopped"])
def test_a_paused_replay_is_resumed(cluster, event):
    old, other, held = hold_replay(cluster, pause)
    with cluster.writers() as writers:
        writers.wait_writes()
        assert held.value(PAUSED), "nothing waits for it yet"
        old.kill_all() if event == "lost" else old.stop()
        assert cluster.wait_primary(other_than=old) is other
        writers.wait_writes()
    assert not held.value(PAUSED) and held.name in names(other)
    seen_everywhere(other, "replay_resumed", "note", held)
    cluster.verify(writers)


def test_a_replay_stays_paused_while_another_standby_serves(cluster):
    old, other, held = hold_replay(cluster, pause)
    cluster.cli("switchover", "--force", "--candidate", other.name)
    commits(cluster.wait_primary(other_than=old))
    with cluster.writers() as writers:
        writers.wait_writes(50)
    assert held.value(PAUSED)


def test_a_replay_stays_paused_at_its_recovery_target(cluster):
    """Resuming it would promote the standby."""
    old, (other, held) = cluster.settle(), cluster.standbys()
    tag(held, nofailover=True)
    cluster.cli("pause", "--wait")
    set_in_auto_conf(held, "recovery_target_name", "here")
    pg_ctl(held, "restart")
    cluster.cli("resume", "--wait")
    wait_for(lambda: held.value("show recovery_target_name") == "here", "the target")
    old.sql("select pg_create_restore_point('here'), txid_current()")
    wait_for(lambda: held.value(PAUSED), "the pause")
    assert lose(cluster, old) is other
    wait_for(lambda: "replay stays paused" in held.log(), "the refusal")
    assert held.value(PAUSED)


def test_a_delayed_standby_is_not_awaited(cluster):
    old, other, held = hold_replay(cluster, delay)
    wait_counted(cluster, [old, other])
    seen_everywhere(other, "delay_leaves_one_disk", "risk", held)
    assert "one disk" in cluster.cli("explain", check=False).stdout
    old.sql("create table mistake ()")
    assert lose(cluster, old) is other
    commits(other)
    assert held.value("select to_regclass('mistake')") is None


# ---- the other survivor is ahead of the winner ----


def lose_primary_while_ahead(cluster):
    """Only the member that may not lead has the table `late`. Returns the winner and that member."""
    old, (winner, ahead) = cluster.settle(), cluster.standbys()
    configure(cluster, "-s", "postgresql.use_pg_rewind=false", "-s", "maximum_lag_on_failover=1000000000")
    tag(ahead, nofailover=True)
    wait_for(lambda: names(old).count("n") == 1 and winner.name in names(old), "the only synchronous standby")
    freeze(lambda: [old.value("select pid from pg_stat_replication where application_name = %s", winner.name)])
    old.sql("set synchronous_commit = local; create table late ()")
    position = write_locally(old, 20)
    wait_for(lambda: has_received(ahead, position), "the WAL")
    old.kill_all()
    return winner, ahead


@pytest.mark.parametrize("major", [12, 15, 18])
def test_the_winner_takes_the_survivors_wal(make_cluster, major):
    cluster = init_cluster(make_cluster, bin_dir=programs_of(major))
    same_data = {node: node.watch_data() for node in cluster.nodes}
    winner, ahead = lose_primary_while_ahead(cluster)
    assert cluster.wait_primary() is winner
    commits(winner)
    assert winner.value("select to_regclass('late')") and same_data[ahead]()
    assert cluster.settle([winner, ahead]) is winner


def test_a_survivor_that_sends_nothing_delays_no_promotion(cluster):
    winner, ahead = lose_primary_while_ahead(cluster)
    with thawing(freeze(lambda: [ahead.postmaster()])):
        assert cluster.wait_primary() is winner
    assert f"further WAL of {ahead}" in winner.log()
    assert winner.value("select to_regclass('late')") is None
