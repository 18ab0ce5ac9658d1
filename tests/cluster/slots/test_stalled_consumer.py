"""A consumer that has stopped is named, and so is a standby that stalls it through synchronized_standby_slots. The
runbooks' ways out work."""

import contextlib
import functools
import os

import pytest

from lab import isolation
from lab.backends.vip import CabledHost, VipCluster
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.slot_consumer import Consumer
from lab.features.slots import LOGICAL, declare_slot, told
from lab.features.slow_link import far_behind, slow_links
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import wait_for
from lab.story import step

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
STALLED = "slot_consumer_stalled"


def awaited(primary):
    return set(primary.value("show synchronized_standby_slots").replace(",", " ").split())


def test_a_slow_or_absent_standby(make_cluster):
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), options=["--ttl=20"], host_type=CabledHost,
                           bin_dir=programs_of(18))
    primary = declare_slot(cluster)
    fast, slow = cluster.standbys()
    consumer = Consumer(primary.dsn(), "cdc", "events")
    with contextlib.ExitStack() as stack:
        consumer.start()
        stack.callback(consumer.stop)
        wait_for(lambda: awaited(primary) == {fast.name, slow.name}, "consumers to wait for both standbys")

        with step("a batch job delays both standbys, and is no stall"), slow_links([fast, slow], "8mbit"):
            primary.sql("select pg_logical_emit_message(false, '', repeat('x', 22 << 20));"
                        "set synchronous_commit = local; insert into events values (0)")
            consumer.wait_for([0])
            assert STALLED not in primary.log()

        with step("a slow standby"), far_behind(cluster, slow, megabytes=24) as still_behind:
            primary.sql("insert into events values (1)")
            seen_everywhere(fast, STALLED, "risk", slow, f"replication slot cdc waits for {slow}, which is")
            assert consumer.seen == [0]
            slow.edit({"tags": {"nofailover": True}})
            consumer.wait_for([1])
            gone_everywhere(fast, STALLED)
            assert still_behind()

        with step("an absent standby in the owner's list"):
            configure(cluster, "-p", f"synchronized_standby_slots={fast},{slow}")
            wait_for(lambda: slow.name in awaited(primary), "the owner's list")
            assert slow.stop() == 0
            primary.sql("insert into events values (2)")
            seen_everywhere(fast, STALLED, "risk", slow, f"waits for {slow}, which does not stream")
            assert consumer.seen == [0, 1]
            configure(cluster, "-p", "synchronized_standby_slots=null")
            consumer.wait_for([2])
            gone_everywhere(fast, STALLED)


def test_a_consumer_that_has_stopped(make_cluster):
    slot = {**LOGICAL["slots"]["cdc"], "alarm_after": 2}
    cluster = make_cluster(size=1, dcs={**LOGICAL, "slots": {"cdc": slot}}).start()
    primary = cluster.wait_healthy()
    wait_for(lambda: told(primary).get("generation"), "the slot")
    primary.sql("create table unread (i int)")
    seen_everywhere(primary, "slot_consumer_stopped", "risk", primary, "cdc")
    cluster.cli("edit-config", "--force", "-s", "slots.cdc.alarm_after=25h")
    gone_everywhere(primary, "slot_consumer_stopped")
