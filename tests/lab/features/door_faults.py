"""The ways to lose the primary while a commit waits at each door (doors.py). They need a ShapedCluster."""

import contextlib
import os
import signal

from lab import shape
from lab.features.canceled_commits import HELD
from lab.features.configuration import configure
from lab.features.doors import DOORS, Scene, Subscriber, Worker
from lab.features.procedures import terminal
from lab.features.replicas import says
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.processes import alive, freeze, thawing, wait_for
from lab.sql import query

WAITING = (f"select pid from pg_stat_activity where wait_event = 'SyncRep' or {HELD}"
           " order by backend_type <> 'client backend'")


@contextlib.contextmanager
def slow_links(cluster, primary):
    """The standbys stay connected, and need minutes for the WAL that is now written."""
    cluster.limit_links(2_000_000)
    primary.sql("set synchronous_commit = local; select count(pg_logical_emit_message(true, '', repeat('x', 8192)))"
                " from generate_series(1, 4096)")
    shape.wait_lag_known(primary, 16)
    yield
    cluster.limit_links(None)


def frozen_senders(cluster, primary):
    """Leaves the lag so small that a switchover is accepted."""
    members = tuple(node.name for node in cluster.standbys())
    senders = primary.sql("select pid from pg_stat_replication where application_name in %s", members)
    return thawing(freeze(lambda: [pid for pid, in senders]))


def all_waiting(primary, count):
    """A held process wakes now and then, and shows no wait event for that moment."""
    def exactly():
        pids = [pid for pid, in primary.sql(WAITING)]
        if len(pids) != count:
            raise ValueError(pids)
        return pids

    return wait_for(exactly, f"{count} waiting processes")


def wait_ended(pids):
    wait_for(lambda: not any(map(alive, pids)), "the waiting sessions, workers and senders to end")


def hear_last_words(cluster, doors):
    """Of a server that has ended. They may still be queued behind its WAL."""
    cluster.limit_links(None)
    wait_for(lambda: all(door.has_ended() for door in doors), "each connection to end")


# A fault returns when the old primary can tell nobody anything more.


def partition(cluster, old, waiting, doors, _stack):
    cluster.isolate(old)
    wait_ended(waiting)
    hear_last_words(cluster, doors)
    old.lose_power()


def crash(_cluster, old, waiting, doors, _stack):
    """The server recovers in place, which makes all commits visible. Then its host is lost."""
    local = old.dsn(host=old.value("show unix_socket_directories").split(",")[0])  # the agent's way in stays open
    os.kill(waiting[0], signal.SIGKILL)
    wait_ended(waiting)
    says(old, "clients are admitted once")
    launcher = f"select 1 from pg_stat_activity where backend_type = 'logical replication launcher' and {HELD}"
    wait_for(lambda: any(door.has_learned() for door in doors) or query(local, launcher), "the workers")
    old.lose_power()


def dead_postmaster(cluster, old, waiting, doors, _stack):
    """The frozen agent ends no process."""
    old.freeze_agent()
    old.kill_postmaster()
    wait_ended(waiting)
    hear_last_words(cluster, doors)
    old.lose_power()


def lost_host(_cluster, old, _waiting, _doors, _stack):
    old.lose_power()


def switchover(_cluster, old, waiting, _doors, stack):
    stack.enter_context(terminal(old, "switchover", "--force"))
    wait_ended(waiting)


FAULTS = {partition: slow_links, crash: slow_links, dead_postmaster: slow_links, lost_host: slow_links,
          switchover: frozen_senders}


def staged(cluster, stack):
    """Strict mode, or a slow test would see the primary give up on its standbys."""
    configure(cluster, "-p", "wal_level=logical", "-p", "max_prepared_transactions=1", "-s", "slots_automatic=false",
              "-s", "synchronous_mode_strict=true")
    cluster.cli("restart", "--force", cluster.nodes[0].rest("/patroni")[1]["patroni"]["scope"])
    primary = cluster.settle()
    primary.sql("create table orders (id bigint primary key)")

    outside = stack.enter_context(contextlib.closing(
        PlainPostgres(f"{cluster.directory}/outside", *free_ports(1), cluster.bin_dir)))
    outside.address = f"{cluster.network.prefix}254"
    outside.create()
    with open(f"{outside.data}/pg_hba.conf", "a") as rules:
        rules.write("host all all samenet trust\n")
    outside.start("wal_level=logical", "fsync=off", "wal_retrieve_retry_interval=500ms", "wal_sender_timeout=10s")
    return Scene(primary, outside, stack)


def assert_nothing_leaves_the_primary(cluster, fault):
    with contextlib.ExitStack() as stack:
        scene = staged(cluster, stack)
        old = scene.primary
        doors = [door(scene) for door in DOORS]
        (subscriber,) = (door for door in doors if isinstance(door, Subscriber))
        for door in doors:
            door.prepare()
        assert cluster.settle() is old
        cluster.wait_caught_up()

        with FAULTS[fault](cluster, old):
            for door in doors:
                door.knock()
                assert not door.has_learned()
            assert [door for door in doors if door.has_learned()] == []
            commits = len(doors) - 1  # that of the plain subscription does not wait
            waiting = all_waiting(old, commits + 6)  # and three senders, and three pollers
            fault(cluster, old, waiting, doors, stack)
            wait_for(lambda: all(door.commit is None or door.commit.done() for door in doors), "each client's answer")
            assert [door for door in doors if door.has_learned()] == []

        new = cluster.wait_primary()
        new.sql("insert into orders values (0)")
        incoming = {door.id for door in doors if isinstance(door, Worker)}

        def same_rows():
            rows = {number for number, in new.sql("select id from orders")}
            if not incoming <= rows or rows != subscriber.rows():
                raise ValueError(f"the table has {rows}, the subscriber {subscriber.rows()}, the publishers {incoming}")
            return True

        wait_for(same_rows, "the subscriptions to agree", 120)
