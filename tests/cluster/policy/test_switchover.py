"""Changing the primary on purpose."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.features.replicas import receivers_frozen
from lab.processes import freeze, thaw, wait_for


def test_a_standby_that_does_not_answer_does_not_hold_it_up(shared):
    """PostgreSQL itself would wait for it for wal_sender_timeout: here for ever."""
    leader = shared.wait_primary()
    target, other = shared.standbys()
    shared.patch({"postgresql": {"parameters": {"wal_sender_timeout": "0"}}})
    wait_for(lambda: leader.value("SHOW wal_sender_timeout") == "0", "the setting to be loaded")
    epoch = leader.epoch()
    with shared.writers(each=False) as writers:
        writers.wait_writes(10)
        with receivers_frozen([other]) as frozen:
            assert frozen
            status, words = leader.rest(
                "/switchover", "POST", {"leader": leader.name, "candidate": target.name}, timeout=60
            )
            assert status == 200, words
            writers.wait_writes(10, above_epoch=epoch)
        assert shared.wait_healthy() is target
    shared.verify(writers)


def test_rewind_login_that_does_not_work_keeps_nobody_down(make_cluster):
    """Nothing has diverged: pg_rewind is not needed."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    target = cluster.standbys()[0]
    leader.sql("ALTER ROLE rewind_user NOLOGIN")
    cluster.wait_caught_up()
    body = {"leader": leader.name, "candidate": target.name}
    assert leader.rest("/switchover", "POST", body, timeout=60)[0] == 200
    assert cluster.wait_healthy() is target
    assert "no divergence" in leader.log()


def test_after_a_promotion_only_changes_ask_for_a_restart(shared):
    """The recovery settings of its time as a standby must not count against the new primary."""
    source, target = shared.wait_primary(), shared.standbys()[0]
    body = {"leader": source.name, "candidate": target.name}
    assert source.rest("/switchover", "POST", body, timeout=60)[0] == 200
    assert shared.wait_healthy() is target

    def pending():
        return {name for name, member in shared.members(target).items() if member.get("pending_restart")}

    shared.patch({"postgresql": {"parameters": {"max_worker_processes": "9"}}})
    wait_for(lambda: pending() == {node.name for node in shared.nodes}, "every member to ask for a restart")
    shared.patch({"postgresql": {"parameters": {"max_worker_processes": None}}})
    wait_for(lambda: not pending(), "no member to ask for a restart", limit=20)


def test_stop_that_takes_long(make_cluster):
    """The others need not wait for the end of the lease."""
    cluster = make_cluster()
    for node in cluster.nodes:
        node.extra = {"postgresql": {"before_stop": "sleep 4"}}
        node.write_config()
    leader = cluster.start().wait_healthy()
    assert leader.stop() == 0
    assert "releasing the leader lock" in leader.log()
    cluster.wait_primary(other_than=leader)


@pytest.mark.test_build
def test_stopping_raft_leader_hands_its_leadership_over(make_cluster):
    """Otherwise the next primary waits for an election timeout."""
    cluster = make_cluster(ttl=20).start()
    cluster.settle()

    def raft_leaders():
        return [node for node in cluster.nodes if node.rest("/raft")[1]["state"] == "leader"]

    stopping = wait_for(raft_leaders, "a Raft leader")[0]
    with stopping.held_at("stop.before_stop") as point:
        stopping.process.terminate()
        point.reached()
        other = wait_for(lambda: [node for node in raft_leaders() if node is not stopping], "another Raft leader", limit=20)[0]
    assert stopping.wait_exit() == 0
    wait_for(lambda: f" {stopping.name}: pgquorum has stopped" in cluster.cli("list", node=other).stdout, "its last reason")


def test_checkpoint_that_takes_long(make_cluster):
    """pg_ctl_timeout is for the stop, not for the checkpoint before it, during which clients write: the server is not
    stopped at once and recovered for it."""
    cluster = make_cluster(size=2)
    for node in cluster.nodes:
        node.extra = {"postgresql": {"pg_ctl_timeout": 2}}
        node.write_config()
    leader = cluster.start().wait_healthy()
    (standby,) = cluster.standbys()
    checkpointer = leader.value("select pid from pg_stat_activity where backend_type = 'checkpointer'")
    with cluster.writers(each=False) as writers, ThreadPoolExecutor() as pool:
        writers.wait_writes(20)
        stopped = freeze(lambda: [checkpointer])
        answer = pool.submit(leader.rest, "/switchover", "POST", {"leader": leader.name}, timeout=60)
        wait_for(lambda: "stop in progress" in leader.log(), "the stop to begin")
        begun = time.monotonic()
        wait_for(lambda: time.monotonic() > begun + 4, "twice the limit")
        writers.wait_writes(20, what="writes during the checkpoint")
        thaw(stopped)
        assert answer.result()[0] == 200
        writers.wait_writes(20, above_epoch=1)
    cluster.wait_healthy()
    assert cluster.primary() is standby and "the operation timed out" not in leader.log()
    cluster.verify(writers)
