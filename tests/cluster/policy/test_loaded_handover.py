"""What keeps the pause of writes short when a busy primary is replaced. tests/bench/failover measures it."""

from lab.features.configuration import configure
from lab.features.procedures import terminal
from lab.features.replicas import receivers_frozen, says
from lab.host import init_cluster
from lab.processes import freeze, thaw, thawing, wait_for


def two_hosts(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    configure(cluster, "-p", "checkpoint_timeout=1h", "-p", "log_checkpoints=on", "-p", "wal_compression=off")
    primary = cluster.settle()
    return cluster, primary, next(node for node in cluster.databases() if node is not primary)


def write(primary, megabytes):
    primary.sql("create table if not exists pages (a text)")
    primary.sql("insert into pages select repeat('x', 1000) from generate_series(1, %s)", megabytes * 1000)


def hurried_checkpoints(node):
    return node.log().count("checkpoint starting: immediate force wait")


def test_a_large_checkpoint_after_a_promotion_is_not_left_to_postgresql(make_cluster):
    """PostgreSQL would spread it over an hour here, while pgBackRest and pg_rewind need the new timeline."""
    cluster, first, second = two_hosts(make_cluster)
    configure(cluster, "-s", f"maximum_lag_on_failover={64 << 20}")  # the failover below is meant to lose 20 MB
    write(first, 80)
    cluster.wait_caught_up()
    cluster.switchover(second)
    wait_for(lambda: second.value("select timeline_id from pg_control_checkpoint()") > 1, "the new timeline")

    write(second, 80)
    cluster.wait_caught_up()
    same_data, before = second.watch_data(), hurried_checkpoints(first)
    with receivers_frozen([first]):
        second.sql("set synchronous_commit = local;"
                   "insert into pages select repeat('y', 1000) from generate_series(1, 20000)")
        second.kill_all()
    assert cluster.wait_primary(other_than=second) is first
    first.sql("insert into pages values ('after')")
    second.start()
    cluster.settle()
    assert "running pg_rewind" in second.log() and same_data() and hurried_checkpoints(first) > before


def test_a_large_checkpoint_waits_until_commits_go_on_without_a_standby(make_cluster):
    """L20. During a requested checkpoint, PostgreSQL would not notice that the synchronous set is empty."""
    cluster = init_cluster(make_cluster, size=3)
    configure(cluster, "-p", "checkpoint_timeout=1h", "-p", "wal_compression=off")
    first = cluster.settle()
    second, late = cluster.standbys()
    late.edit({"tags": {"failover_priority": 1}})
    second.edit({"tags": {"failover_priority": 2}})
    write(first, 80)
    cluster.wait_caught_up()
    late.sql("select pg_wal_replay_pause()")
    write(first, 1)
    configure(cluster, "-p", "log_statement=all")
    before = len(second.log())
    first.kill_all()
    assert cluster.wait_primary(other_than=first) is second
    write(second, 1)
    wait_for(lambda: "statement: CHECKPOINT" in second.log()[before:], "the checkpoint")
    log = second.log()[before:]
    assert log.index('parameter "synchronous_standby_names" removed') < log.index("statement: CHECKPOINT")


def test_a_long_checkpoint_before_the_stop_is_repeated(make_cluster):
    cluster, first, second = two_hosts(make_cluster)
    before = hurried_checkpoints(first)
    slow = "select count(*) from pg_stat_activity where query like 'CHECKPOINT;%' and now() - query_start > '1s'"
    frozen = freeze(lambda: first.backends("checkpointer"))
    with thawing(frozen), terminal(first, "switchover", "--force") as command:
        wait_for(lambda: first.value(slow), "a long checkpoint")
        thaw(frozen)
        assert command.wait(120) == 0
    assert cluster.settle() is second and hurried_checkpoints(first) >= before + 2


def test_clients_write_while_the_candidate_replays(make_cluster):
    cluster, first, second = two_hosts(make_cluster)
    second.sql("select pg_wal_replay_pause()")
    write(first, 20)
    wait_for(lambda: (row := cluster.members(first)[second.name])["replay_lag"] - row["receive_lag"] > 16 << 20,
             "the lag")
    with terminal(first, "switchover", "--force") as command:
        says(first, f"waiting for {second} to replay")
        write(first, 1)
        second.sql("select pg_wal_replay_resume()")
        assert command.wait(120) == 0
    assert cluster.settle() is second and second.value("select count(*) from pages") == 21000
