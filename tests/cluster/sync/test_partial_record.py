"""A primary is lost in the middle of a WAL record. Its successor's timeline begins before that record, so a standby's
position within it confirms nothing there (S336)."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.features.canceled_commits import begin_commit, pending_and_blocked
from lab.features.configuration import configure
from lab.processes import freeze, thaw, thawing, wait_for
from lab.shape import shaped_cluster

PARTIAL = "select pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn() > 300000"
HAS_SENT_IT = "select 1 from pg_stat_replication where state = 'streaming' and flush_lsn > pg_last_wal_replay_lsn()"
RECENT_REPLY = "select 1 from pg_stat_replication where now() - reply_time < '2s'"


def restart_agent_across_promotion(node, frozen_startup):
    with thawing(frozen_startup):
        wait_for(lambda: all(pending_and_blocked(pid, signal.SIGUSR2)[0] for pid in frozen_startup), "the request")
        node.process.kill()
        node.wait_exit()
    wait_for(lambda: not node.value("select pg_is_in_recovery()"), "the promotion")
    node.start()


@pytest.mark.test_build
@pytest.mark.parametrize("agent_restarts", [False, True])
def test_a_standby_that_has_streamed_it_from_the_successor_confirms_no_commit(make_cluster, agent_restarts):
    cluster = shaped_cluster(make_cluster, backups=False, options=["--ttl", "15" if agent_restarts else "6"])
    configure(cluster, "-p", "wal_receiver_status_interval=1")
    old = cluster.settle()
    job = old.connect().cursor()  # a later login would queue behind the WAL
    job.execute("create table orders ()")
    new, other = cluster.standbys()
    cluster.network.slow(other.address, "100kbit")
    job.execute("select pg_logical_emit_message(true, '', repeat('x', 1 << 20))")  # so the other is before the fork
    cluster.limit_links(2_000_000)
    job.execute("select pg_logical_emit_message(false, '', repeat('x', 32 << 20))")
    wait_for(lambda: new.value(PARTIAL), "a part of the record")
    with new.held_at("promote.before_promote"):
        old.lose_power()
        cluster.network.slow(other.address, None)
        cluster.limit_links(None)
        wait_for(lambda: new.sql(HAS_SENT_IT), "the other standby to have that part")
        startup = freeze(lambda: other.backends("startup"))  # so it stays on the old timeline
        receiver = freeze(lambda: other.backends("walreceiver"))  # as if its reply were on a slow link
        promoting = freeze(lambda: new.backends("startup")) if agent_restarts else []
    with ThreadPoolExecutor() as pool:
        with thawing([*startup, *receiver]):
            if agent_restarts:
                restart_agent_across_promotion(new, promoting)
            assert cluster.wait_primary(other_than=old) is new
            wait_for(lambda: not new.sql(RECENT_REPLY), "a reply to be due")
            commit = begin_commit(pool, new, new.connect(), "insert into orders default values")
            thaw(receiver)
            wait_for(lambda: commit.done() or not other.backends("walreceiver"), "the end of the old stream")
            assert not commit.done()
        commit.result(60)
    wait_for(lambda: other.sql("select 1 from orders"), "the row")
