"""Stopped processes: what a hung machine, a paused guest or a full swap looks like to the others."""

import time

from lab import checkers, processes
from lab.checkers import Thaw
from lab.processes import wait_for


def test_agent_frozen_shortly(calm):
    """Shorter than the lease: nothing happens. Thawed at once, so that it holds on any machine."""
    leader = calm.wait_primary()
    epoch = leader.epoch()
    with calm.writers(each=False) as writers:
        writers.wait_writes(20)
        begun = time.monotonic()
        for _ in range(10):
            processes.thaw(leader.freeze_agent())
            writers.wait_writes(5)
        ended = time.monotonic()
    calm.verify(writers)
    assert not checkers.unacknowledged(writers.history, begun, ended)
    assert leader.epoch() == epoch


def test_postgres_frozen(durable):
    """Whether the holder fails over or waits: nothing is lost, no two primaries, and writes come back."""
    leader = durable.wait_primary()
    with durable.writers(limit=2.0) as writers:
        writers.wait_writes(50)
        with processes.thawing(leader.freeze_postgres()):
            wait_for(
                lambda: any(op.outcome == checkers.UNKNOWN and op.ended for op in list(writers.history)),
                "a client that gave up",
            )
        writers.wait_writes(50, what="writes after the thaw")
        durable.wait_healthy()
    durable.verify(writers)


def test_node_frozen(shared):
    """Beyond the lease. Without a synchronous standby, the milliseconds before the guard runs are a documented window."""
    leader = shared.wait_primary()
    epoch = leader.epoch()
    with shared.writers() as writers:
        writers.wait_writes(50)
        writers.pause()
        shared.wait_caught_up()
        frozen = time.monotonic()
        pids = leader.freeze_all()
        writers.resume()
        try:
            writers.wait_writes(50, above_epoch=epoch)
            thawed = time.monotonic()
        finally:
            processes.thaw(pids)
        shared.wait_healthy()
        writers.wait_writes(20)
        assert shared.wait_primary() is not leader
    shared.verify(writers, [Thaw(leader.pg_port, frozen, thawed)])


def test_standby_frozen(calm):
    leader = calm.wait_primary()
    victim = calm.standbys()[0]
    with calm.writers(each=False) as writers:
        writers.wait_writes(20)
        begun = time.monotonic()
        with processes.thawing(victim.freeze_all()):
            wait_for(
                lambda: calm.members(leader)[victim.name]["state"] == "unreachable", "the frozen standby to be missed"
            )
            writers.wait_writes(50)
        assert calm.wait_healthy() is leader
        ended = time.monotonic()
    calm.verify(writers)
    assert not checkers.unacknowledged(writers.history, begun, ended)
