"""A frozen agent, and the watchdog: a FIFO that the testing driver writes to."""

import time

import pytest

from lab import processes
from lab.features.watchdog import Fifo
from lab.processes import wait_for
from reference import Scoped, replicates, within


@pytest.fixture(scope="module")
def batman(place):
    return Scoped(place, dcs={"ttl": 21})


def add(cluster, name):
    node = cluster.add_node(name)
    node.device = Fifo(node)
    watchdog = {"mode": "required", "driver": "testing", "device": node.device.path}
    node.extra = {"raft": {"voter": False}, "watchdog": watchdog}
    node.write_config()
    node.start()
    return node


def hears(limit, node, word, what):
    within(limit, lambda: node.device.heard(word), what)


def test_4_1_pinged(batman):
    n0 = add(batman, "postgres-0")
    within(10, lambda: batman.leads(n0), "n0 leads")
    within(10, n0.writable, "n0 is primary")
    hears(10, n0, "Ctimeout=16\n1", "its device has 16 s and is pinged")


def test_4_2_ttl_changed(batman):
    (n0,) = batman.nodes
    code, text = batman.ctl("edit-config", "batman", "-s", "ttl=20", "--force", node=n0)
    assert code == 0 and "+ttl: 20" in text
    within(10, lambda: n0.rest("/config")[1]["ttl"] == 20, "the new ttl is seen")
    hears(10, n0, "Ctimeout=15\n", "the device has 15 s")


def test_4_3_pause(batman):
    (n0,) = batman.nodes
    batman.order("pause", "batman", node=n0)
    hears(2, n0, "V", "the device is closed")


def test_4_4_resume(batman):
    (n0,) = batman.nodes
    batman.order("resume", "batman", node=n0)
    hears(10, n0, "1", "the device is pinged again")


def test_4_5_stop(batman):
    (n0,) = batman.nodes
    assert n0.stop() == 0
    hears(2, n0, "V", "the device is closed")


def test_4_6_frozen_agent(batman):
    """And 4.7, as far as there is something like it: PostgreSQL does not write on, for the guard has ended it."""
    (n0,) = batman.nodes
    n0.start()
    wait_for(n0.writable, "n0 to be primary")
    n1 = add(batman, "postgres-1")
    batman.change({"loop_wait": 3, "retry_timeout": 8}, n0)
    replicates(n0, n1, 15, "t4_6")
    hears(10, n0, "1", "the device of n0 is pinged")
    frozen = n0.freeze_agent()
    try:
        last = time.monotonic()

        def triggered():
            nonlocal last
            if n0.device.heard("1"):
                last = time.monotonic()
            assert "V" not in n0.device.unheard(), "nobody has closed it"
            return time.monotonic() > last + 15

        within(20, triggered, "the watchdog of n0 would fire")
        within(20, n1.writable, "n1 is primary")
        assert n0.postmaster() is None, "the guard has ended it before"
    finally:
        processes.thaw(frozen)
    within(20, n0.secondary, "n0 follows when it is thawed")
