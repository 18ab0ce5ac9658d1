"""A rewind first waits until another standby has the commits that it would take from a member (S281)."""

from lab.features.replicas import says
from lab.features.synchronous import wait_counted
from lab.processes import freeze, thawing, wait_for
from lab.shape import shaped_cluster

ROWS = 20
# On a new timeline, the received position returns to the start of its segment.
POSITION = "select greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0'"


def diverged_beside_a_slow_standby(make_cluster):
    """Only the former primary, which is still down, and its successor have the rows of the table t. Returns both, the
    slow standby, and the position after those rows."""
    cluster = shaped_cluster(make_cluster, backups=False, options=["--ttl", "6"])
    old, (slow, new) = cluster.settle(), cluster.standbys()
    wait_counted(cluster, cluster.nodes)
    old.sql("create table t (n int)")
    old.sql("select pg_switch_wal()")  # a standby that connects receives its whole segment again
    cluster.wait_caught_up()
    cluster.network.slow(slow.address, "1mbit")
    old.sql("select count(pg_logical_emit_message(true, '', repeat('x', 8192))) from generate_series(1, 5000)")
    old.sql("insert into t select generate_series(1, %s)", ROWS)
    end = old.value("select pg_current_wal_flush_lsn() - '0/0'")
    freeze(lambda: old.backends("walsender"))
    old.sql("set synchronous_commit = local; create table diverged ()")
    old.lose_power()
    assert cluster.wait_primary(other_than=old) is new
    return old, new, slow, end


def test_a_rewind_waits_for_the_slow_standby(make_cluster):
    old, new, slow, end = diverged_beside_a_slow_standby(make_cluster)
    cluster, same_data = old.cluster, old.watch_data()
    with old.held_at("rewind.before_rewind") as point:
        with thawing(slow.freeze_agent()):  # its status comes late, as when it queues behind the WAL
            old.boot_again()
            wait_for(lambda: ": diverged" in old.log(), "the comparison")
        wait_for(lambda: "to get this member's commits" in old.log() or "running pg_rewind" in old.log(), "a decision")
        assert "running pg_rewind" not in old.log()
        says(old, f"waiting for {slow} to get this member's commits")
        assert slow.value(POSITION) < end
        cluster.network.slow(slow.address, None)
        point.reached()
        assert slow.value(POSITION) >= end
    assert cluster.settle() is new and same_data()
    assert old.sql("select count(*), to_regclass('diverged') from t") == [(ROWS, None)]


def test_the_successor_is_lost_during_that_wait(make_cluster):
    old, new, slow, end = diverged_beside_a_slow_standby(make_cluster)
    cluster, command = old.cluster, ("failover", "--candidate", old.name)
    old.boot_again()
    says(old, f"waiting for {slow} to get this member's commits")
    new.lose_power()
    assert slow.value(POSITION) < end
    for node in (old, slow):
        wait_for(lambda: f"pgquorum {' '.join(command)}" in cluster.cli("explain", node=node, check=False).stdout,
                 f"the advice of {node}")
    cluster.network.slow(slow.address, None)
    cluster.cli(*command, "--force", node=old)
    assert cluster.settle(limit=180) is old
    old.sql("insert into t values (0)")
    cluster.wait_caught_up()
    assert [node.value("select count(*) from t") for node in (old, slow)] == [ROWS + 1] * 2
