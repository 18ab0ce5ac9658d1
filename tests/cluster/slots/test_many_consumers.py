"""Forty consumers of all kinds go through ten single faults. None misses a row, keeps a phantom or loses its slot."""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator

import pytest

from lab import isolation
from lab.backends.vip import CabledHost, VipCluster
from lab.features import blows
from lab.features.configuration import configure
from lab.features.slot_consumer import Consumer, PeekingPoller, Poller
from lab.host import init_cluster
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.processes import alive, send, wait_for
from lab.shape import KEEPALIVES
from lab.sql import query
from lab.story import step
from lab.writer import CREATE, Writers

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


def slot_names(kind: str, count: int) -> list[str]:
    return [f"{kind}_{origin}_{number}" for origin in ("declared", "automatic") for number in range(count // 2)]


READERS = {**dict.fromkeys(slot_names("streaming", 20), Consumer), **dict.fromkeys(slot_names("getting", 8), Poller),
           **dict.fromkeys(slot_names("peeking", 8), PeekingPoller)}
SUBSCRIPTIONS = slot_names("subscription", 4)
PLUGINS = {**dict.fromkeys(READERS, "test_decoding"), **dict.fromkeys(SUBSCRIPTIONS, "pgoutput")}
UNDONE = -1  # the ID of a row that only a former primary has had
Received = dict[str, Callable[[], list[int]]]  # by slot


# ---- the faults ----


def wait_successor(cluster: VipCluster, primary: CabledHost) -> None:
    wait_for(lambda: any(node.status("/primary") == 200 for node in cluster.nodes if node is not primary), "a failover")


def postmaster_crashes(_cluster: VipCluster, host: CabledHost) -> None:
    killed = host.kill_postmaster()
    wait_for(lambda: host.postmaster() not in (None, killed), "its next start")


def backend_crashes(_cluster: VipCluster, primary: CabledHost) -> None:
    senders = primary.backends("walsender")
    with contextlib.closing(primary.connect()) as victim:
        send([victim.get_backend_pid()], signal.SIGKILL)
        wait_for(lambda: not any(map(alive, senders)), "the sessions to end")


def host_is_lost(cluster: VipCluster, primary: CabledHost) -> None:
    primary.machine.pull_cable()
    primary.kill_all()
    wait_successor(cluster, primary)
    primary.boot_again()


def primary_is_cut_off(cluster: VipCluster, primary: CabledHost) -> None:
    """The consumers still reach it, and it has a commit that the failover undoes."""
    with contextlib.closing(primary.connect()) as connection:
        cluster.isolate(primary)
        connection.cursor().execute(f"set synchronous_commit = local; insert into orders values ({UNDONE})")
    wait_successor(cluster, primary)
    cluster.network.heal(primary)


def agent_is_lost(cluster: VipCluster, primary: CabledHost) -> None:
    primary.kill_agent()
    wait_successor(cluster, primary)
    primary.start()


def standby_crashes(cluster: VipCluster, _primary: CabledHost) -> None:
    postmaster_crashes(cluster, cluster.standbys()[0])


def standby_is_lost(cluster: VipCluster, primary: CabledHost) -> None:
    standby = cluster.standbys()[0]
    standby.machine.pull_cable()
    standby.kill_all()
    wait_for(lambda: standby.name not in primary.value("show synchronous_standby_names"), "the primary to give it up")
    standby.boot_again()


FAULTS = (host_is_lost, standby_crashes, postmaster_crashes, primary_is_cut_off, blows.switchover, standby_is_lost,
          blows.node_frozen, backend_crashes, agent_is_lost, blows.service_restarted)


# ---- the consumers ----


def create_slots(cluster: VipCluster) -> None:
    configure(cluster, "-p", "wal_level=logical", "-p", "max_replication_slots=50", "-p", "max_wal_senders=40")
    wait_for(lambda: all(member.get("pending_restart") for member in cluster.members().values()), "the settings")
    cluster.cli("restart", "--rolling", "--pending", "--force", limit=300)
    primary = cluster.settle()
    query(primary.dsn(), CREATE.format(table="orders"), "create publication orders for table orders",
          *(f"select pg_create_logical_replication_slot('{slot}', '{plugin}')"
            for slot, plugin in PLUGINS.items() if "automatic" in slot))
    configure(cluster, *(f"--set=slots.{slot}={{type: logical, database: postgres, plugin: {plugin}}}"
                         for slot, plugin in PLUGINS.items() if "declared" in slot))
    wait_for(lambda: primary.value("select count(confirmed_flush_lsn) from pg_replication_slots") == len(PLUGINS),
             "the declared slots")


@contextlib.contextmanager
def consumers(cluster: VipCluster) -> Iterator[Received]:
    """A reader may get a row again. A subscription must not, so its table has no key and shows each copy."""
    dsn, received = cluster.multi_dsn(**KEEPALIVES, application_name="consumer"), {}
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(contextlib.closing(PlainPostgres(f"{cluster.directory}/outside", *free_ports(1))))
        server.create()
        server.start("fsync=off", "wal_retrieve_retry_interval=2s", "wal_receiver_status_interval=1s")
        for slot in SUBSCRIPTIONS:
            query(server.dsn(), f"create database {slot}")
            query(server.dsn(dbname=slot), "create table orders (id bigint, client text)")
            subscribe = (f"create subscription {slot} connection $${dsn}$$ publication orders"
                         " with (create_slot = false, copy_data = false)")
            wait_for(lambda: query(server.dsn(dbname=slot), subscribe) == [], "a login between the standbys' restarts")
            received[slot] = lambda slot=slot: [id_ for id_, in query(server.dsn(dbname=slot), "select id from orders")]
        for slot, kind in READERS.items():
            reader = kind(dsn, slot, "orders", confirm=1, retry=2)
            reader.start()
            stack.callback(reader.stopping.set)
            received[slot] = lambda reader=reader: list(set(reader.seen))
        yield received


def wait_received(received: Received, ids: set[int]) -> None:
    def complete() -> bool:
        if missing := {slot: sorted(lacks)[:5] for slot, rows in received.items() if (lacks := ids - set(rows()))}:
            raise ValueError(missing)
        return True

    wait_for(complete, "every row at every consumer")


def generations_when_ready(cluster: VipCluster) -> dict[tuple[str, str], int]:
    """By slot and member, once a failover would keep every slot."""
    def generations() -> dict[tuple[str, str], int]:
        told = cluster.wait_primary().rest("/slots")[1]
        assert not told["lost"]
        copies = {(slot, node.name): told["slots"][slot]["members"][node.name]
                  for slot in PLUGINS for node in cluster.nodes}
        if unready := {key: copy for key, copy in copies.items() if copy["condition"] != "ready"}:
            raise ValueError(unready)
        return {key: copy["generation"] for key, copy in copies.items()}

    found = wait_for(generations, "every copy", 120)
    cluster.cli("slots", "wait", "--timeout=150", node=cluster.settle(), limit=200)
    return found


def test_forty_consumers_through_ten_faults(make_cluster):
    cluster = init_cluster(lambda **more: make_cluster(VipCluster, **more), options=["--ttl=8"], host_type=CabledHost)
    create_slots(cluster)
    writers = Writers([cluster.multi_dsn(**KEEPALIVES)] * 2, "orders", interval=0.2)
    with consumers(cluster) as received:
        with writers:
            with step("the slots become ready"):
                generations = generations_when_ready(cluster)
            for fault in FAULTS:
                with step(fault.__name__):
                    fault(cluster, cluster.settle())
                    cluster.settle()
                    writers.wait_writes(5)
                    wait_received(received, {op.id for op in writers.ok()})
                    assert generations_when_ready(cluster) == generations
        cluster.verify(writers)
        table = sorted(id_ for id_, in cluster.settle().sql("select id from orders"))
        assert UNDONE not in table
        wait_received(received, set(table))
        assert {slot: sorted(rows()) for slot, rows in received.items()} == dict.fromkeys(PLUGINS, table)
        print(f"{len(received)} consumers have {len(table)} rows, of which {len(writers.ok())} were acknowledged")
