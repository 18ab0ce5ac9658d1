"""A scenario is a story of steps on one cluster. A step is a function, and its name says what happens."""

import contextlib
import json
import time

from lab import checkers
from lab.features.configuration import configure
from lab.processes import wait_for

INTERVAL = 0.05  # seconds between two writes of a client
SOME = 5  # acknowledged writes which show that a primary works


@contextlib.contextmanager
def step(name):
    """A failure in the block names it. tests/mutants/run reads the note."""
    begun = time.monotonic()
    try:
        yield
    except BaseException as error:
        error.add_note(f"in the step: {name}")
        raise
    print(f"{time.monotonic() - begun:5.1f} s  {name}")


def under_load(cluster, *steps):
    """Calls each function(cluster, leader, writers) on a settled cluster, while clients write. After each step the
    cluster must settle and accept writes, and every member must have every acknowledged row."""
    for function in steps:
        with step(function.__name__):
            leader = cluster.settle()
            with cluster.writers(interval=INTERVAL) as writers:
                writers.wait_writes(SOME)
                function(cluster, leader, writers)
                writers.resume()
                cluster.settle()
                writers.wait_writes(SOME)
            cluster.verify(writers)


@contextlib.contextmanager
def unnoticed(leader, writers):
    """During the block the primary stays, and the client that has a list of all hosts sees no error."""
    epoch, postmaster, begun = leader.epoch(), leader.postmaster(), time.monotonic()
    yield
    assert leader.cluster.settle() is leader
    ended = writers.wait_writes(SOME).begun
    writers.pause()
    history = [op for op in writers.history if op.client == "c0"]
    writers.resume()
    assert not checkers.unacknowledged(history, begun, ended)
    assert (leader.epoch(), leader.postmaster()) == (epoch, postmaster)


def taken_over(old, writers, cause):
    """Returns the successor of `old`, once it has acknowledged writes and `history` shows the cause of the change."""
    new = old.cluster.wait_primary(other_than=old)
    writers.resume()
    writers.wait_writes(SOME, above_epoch=new.epoch() - 1)

    def recorded():
        change = json.loads(old.cluster.cli("history", "--phases", "-f", "json", node=new).stdout)[-1]
        if (change["from"], change["to"], change["cause"]) != (old.name, new.name, cause):
            raise ValueError(change)
        return change

    change = wait_for(recorded, f"{cause} from {old} to {new} in the history")
    phases = change["phases_ms"]
    assert list(phases)[:4] == ["detect", "fence", "elect", "promote"]
    assert sum(phases.values()) == change["total_ms"] > 0
    return new


def quiesce(cluster, writers):
    """The clients pause until writers.resume() or the end of the step, and the standbys have replayed everything."""
    writers.pause()
    cluster.wait_caught_up()


def with_long_lease(cluster):
    """No stall of a busy machine ends it."""
    configure(cluster, "-s", "ttl=30")
    return cluster
