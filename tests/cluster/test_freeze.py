"""Stopped processes: what a hung machine, a paused guest or a full swap looks like to the others."""

import time

import pytest

from lab import checkers, processes
from lab.checkers import Thaw
from lab.processes import wait_for


def test_agent_frozen(durable):
    """The guard ends PostgreSQL for it. Thawed, the agent finds out and follows."""
    leader = durable.wait_primary()
    epoch = leader.epoch()
    with durable.writers() as writers:
        writers.wait_writes(50)
        pids = leader.freeze_agent()
        lease_over = time.monotonic() + durable.ttl
        try:
            writers.wait_writes(50, above_epoch=epoch)
            wait_for(lambda: not leader.postgres_pids(), "the end of the unattended PostgreSQL")
        finally:
            processes.thaw(pids)
        durable.wait_healthy()
        writers.wait_writes(20)
    durable.verify(writers)
    old = [op for op in writers.history if op.epoch == epoch]
    assert not checkers.acknowledged_after(old, leader.pg_port, lease_over)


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
        pids = leader.freeze_postgres()
        try:
            wait_for(
                lambda: any(op.outcome == checkers.UNKNOWN and op.ended for op in list(writers.history)),
                "a client that gave up",
            )
        finally:
            processes.thaw(pids)
        writers.wait_writes(50, what="writes after the thaw")
        durable.wait_healthy()
    durable.verify(writers)


@pytest.mark.parametrize("synchronous", [True, False], ids=["synchronous", "asynchronous"])
def test_node_frozen(shared, request, synchronous):
    """Beyond the lease. With a synchronous standby nothing queued can be acknowledged after the thaw;
    without one the milliseconds before the guard runs are a documented window."""
    if synchronous:
        request.getfixturevalue("durable")
    leader = shared.wait_primary()
    epoch = leader.epoch()
    with shared.writers() as writers:
        writers.wait_writes(50)
        if not synchronous:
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
    thaws = [] if synchronous else [Thaw(leader.pg_port, frozen, thawed)]
    shared.verify(writers, thaws)


def test_standby_frozen(calm):
    leader = calm.wait_primary()
    victim = calm.standbys()[0]
    with calm.writers(each=False) as writers:
        writers.wait_writes(20)
        begun = time.monotonic()
        pids = victim.freeze_all()
        try:
            wait_for(
                lambda: calm.members(leader)[victim.name]["state"] == "unreachable", "the frozen standby to be missed"
            )
            writers.wait_writes(50)
        finally:
            processes.thaw(pids)
        assert calm.wait_healthy() is leader
        ended = time.monotonic()
    calm.verify(writers)
    assert not checkers.unacknowledged(writers.history, begun, ended)
