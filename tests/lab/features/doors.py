"""The ways by which a commit that still waits for a standby could leave the primary (docs/internals/commit-module.md).

Each door commits one row of `orders`, with its own ID. prepare() runs on a healthy cluster, and knock() when no standby
can confirm a commit. It returns once the row has got out, or the server has shown that it holds it. has_learned() says
whether somebody outside the primary takes the row for committed.
"""

import contextlib
import ctypes
import itertools
import select
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import psycopg2
import psycopg2.extras

from lab.cluster import Node
from lab.features.canceled_commits import HELD, begin_commit, holds_a_cancel, terminate, waits_for_standby
from lab.features.configuration import configure
from lab.plain_postgres import PlainPostgres
from lab.processes import wait_for
from lab.shape import KEEPALIVES
from lab.sql import connect, own_libpq, query

PGRES_COMMAND_OK = 1


def succeeded(future: Future[Any] | None) -> bool:
    return future is not None and future.done() and future.exception() is None


class Scene:
    """What the doors share. `outside` is another server, which publishes and subscribes."""

    def __init__(self, primary: Node, outside: PlainPostgres, stack: contextlib.ExitStack) -> None:
        self.primary, self.outside, self.stack = primary, outside, stack
        self.pool = ThreadPoolExecutor(32)
        self.ids = itertools.count(1)
        stack.callback(self.pool.shutdown, wait=False)

    def session(self, **more: Any) -> Any:
        return connect(self.primary.dsn(**KEEPALIVES), **more)

    def replication_session(self, dbname: str = "postgres") -> Any:
        return psycopg2.connect(self.primary.dsn(dbname=dbname, **KEEPALIVES),
                                connection_factory=psycopg2.extras.LogicalReplicationConnection)

    def is_held(self, pid: int) -> bool:
        return bool(self.primary.sql(f"select 1 from pg_stat_activity where {HELD} and pid = %s", pid))


class Door:
    commit: Future[None] | None = None

    def __init__(self, scene: Scene) -> None:
        self.scene, self.primary, self.id = scene, scene.primary, next(scene.ids)
        self.insert = f"insert into orders values ({self.id}) on conflict do nothing"
        self.session = scene.session()
        self.pid: int = self.session.get_backend_pid()

    def __repr__(self) -> str:
        return type(self).__name__

    def prepare(self) -> None:
        pass

    def begin_commit(self, statement: str | None = None) -> None:
        self.commit = begin_commit(self.scene.pool, self.primary, self.session, statement or self.insert)

    def knock(self) -> None:
        self.begin_commit()

    def has_learned(self) -> bool:
        return succeeded(self.commit)

    def has_ended(self) -> bool:
        return self.commit is None or self.commit.done()


# ---- clients ----


class Cancel(Door):
    def cancel(self) -> None:
        self.session.cancel()
        wait_for(lambda: self.has_learned() or holds_a_cancel(self.pid), "the cancel request to arrive")

    def knock(self) -> None:
        self.begin_commit()
        self.cancel()


class CanceledCommitPrepared(Cancel):
    def prepare(self) -> None:
        self.session.cursor().execute(f"begin; {self.insert}; prepare transaction 'order'")

    def knock(self) -> None:
        self.begin_commit("commit prepared 'order'")
        self.cancel()


class RetryAfterTermination(Door):
    retry: Future[None] | None = None

    def knock(self) -> None:
        self.begin_commit()
        terminate(self.primary, self.pid)
        other = self.scene.session()
        locked = f"select 1 from pg_stat_activity where wait_event_type = 'Lock' and pid = {other.get_backend_pid()}"
        self.retry = self.scene.pool.submit(other.cursor().execute, self.insert)
        wait_for(lambda: self.has_learned() or self.primary.sql(locked), "the retry")

    def has_learned(self) -> bool:
        return succeeded(self.commit) or succeeded(self.retry)


class BufferedResult(Door):
    """A client of the extended protocol that takes the statement's result for the commit, as postgres.js 3.4.7 does."""

    def send(self) -> None:
        libpq, connection = own_libpq(), ctypes.c_void_p(self.session.pgconn_ptr)
        libpq.PQgetResult.restype = ctypes.c_void_p
        assert libpq.PQsendQueryParams(connection, self.insert.encode(), 0, None, None, None, None, 0)
        if libpq.PQresultStatus(ctypes.c_void_p(libpq.PQgetResult(connection))) != PGRES_COMMAND_OK:
            raise psycopg2.OperationalError("no result")

    def knock(self) -> None:
        self.commit = self.scene.pool.submit(self.send)
        wait_for(lambda: waits_for_standby(self.primary, self.pid), "the commit to wait")


class Bystander(Door):
    """Reads the table, asks for the transaction's status, and listens. PostgreSQL itself keeps these shut."""

    seen = False

    def prepare(self) -> None:
        self.listener = self.scene.session()
        self.listener.cursor().execute("listen orders")

    def knock(self) -> None:
        self.begin_commit(f"{self.insert}; notify orders")
        cursor = self.listener.cursor()
        cursor.execute("select txid_status(backend_xid::text::bigint) = 'committed' or exists (select from orders"
                       " where id = %s) from pg_stat_activity where pid = %s", (self.id, self.pid))
        self.seen = cursor.fetchone()[0] or bool(self.listener.notifies)


# ---- background workers ----


class Worker(Door):
    """A subscription's worker, which confirms the row to its publisher."""

    end: str | None = None
    synchronous_commit = "on"

    def prepare(self) -> None:
        self.name = f"incoming_{self.id}"
        query(self.scene.outside.dsn(dbname="template1"), f"create database {self.name}")
        self.publisher = self.scene.outside.dsn(dbname=self.name)
        query(self.publisher, "create table orders (id bigint primary key)", "create publication orders for all tables")
        self.primary.sql(f"create subscription {self.name} connection %s publication orders"
                         f" with (synchronous_commit = {self.synchronous_commit}, copy_data = false)", self.publisher)

    def knock(self) -> None:
        ((self.end,),) = query(self.publisher, f"{self.insert} returning pg_current_wal_insert_lsn()")
        (self.pid,), = wait_for(lambda: self.primary.sql(
            "select pid from pg_stat_subscription join pg_stat_activity using (pid)"
            " where subname = %s and wait_event = 'SyncRep'", self.name), "the worker's commit to wait")
        self.sender = self.of_slot("active_pid")

    def has_learned(self) -> bool:
        return bool(self.of_slot(f"confirmed_flush_lsn > '{self.end}'"))

    def has_ended(self) -> bool:
        return bool(self.of_slot("active_pid") != self.sender)

    def of_slot(self, value: str) -> Any:
        return query(self.publisher, f"select {value} from pg_replication_slots where slot_name = '{self.name}'")[0][0]


class CanceledWorker(Worker):
    """Its report would still be held, but any session would find the row."""

    def is_visible(self) -> bool:
        return bool(self.primary.sql("select 1 from orders where id = %s", self.id))

    def knock(self) -> None:
        super().knock()
        self.primary.sql("select pg_cancel_backend(%s)", self.pid)
        wait_for(lambda: self.is_visible() or holds_a_cancel(self.pid), "the cancel request to arrive")
        assert not self.is_visible()


class TerminatedWorker(Worker):
    def knock(self) -> None:
        super().knock()
        if not terminate(self.primary, self.pid):
            wait_for(self.has_learned, "the next worker's confirmation")


class PlainSubscription(Worker):
    """Its commit waits for nobody, as by default."""

    synchronous_commit = "off"

    def knock(self) -> None:
        ((self.end,),) = query(self.publisher, f"{self.insert} returning pg_current_wal_insert_lsn()")
        self.sender = wait_for(lambda: self.of_slot("active_pid"), "the subscription")
        withheld = f"select 1 from pg_stat_replication where pid = {self.sender} and flush_lsn is null and replay_lsn >"
        wait_for(lambda: self.has_learned() or query(self.publisher, f"{withheld} '{self.end}'"), "the worker's report")


# ---- logical consumers ----


class Subscriber(Door):
    """A subscription elsewhere, on a declared slot. It resumes from a position that it has stored itself."""

    def prepare(self) -> None:
        cluster = self.primary.cluster
        self.primary.sql("create publication orders for table orders")
        query(self.scene.outside.dsn(), "create table orders (id bigint primary key)",
              f"create subscription outgoing connection $${cluster.multi_dsn(**KEEPALIVES)}$$ publication orders"
              " with (copy_data = false)")
        configure(cluster, "-s", "slots.outgoing={type: logical, database: postgres, plugin: pgoutput}")
        cluster.cli("slots", "wait", "--timeout", "110")

    def rows(self) -> set[int]:
        return {number for number, in query(self.scene.outside.dsn(), "select id from orders")}

    def knock(self) -> None:
        self.begin_commit()
        sender = "select active_pid from pg_replication_slots where slot_name = 'outgoing'"
        wait_for(lambda: self.has_learned() or self.scene.is_held(self.primary.value(sender)), "the sender")

    def has_learned(self) -> bool:
        return self.id in self.rows()


class KeepalivePosition(Door):
    """A consumer that gets no rows. It would store a keepalive's position, and later skip the commits before it."""

    position, start = 0, None

    def prepare(self) -> None:
        session = self.scene.replication_session("template1")
        self.sender, cursor = session.get_backend_pid(), session.cursor()
        cursor.execute("CREATE_REPLICATION_SLOT positions TEMPORARY LOGICAL test_decoding")
        cursor.start_replication("positions", status_interval=1)
        threading.Thread(target=self.read, args=(cursor,), daemon=True).start()

    def read(self, cursor: Any) -> None:
        with contextlib.suppress(psycopg2.Error):
            while True:
                if cursor.read_message() is None:
                    self.position = max(self.position, cursor.wal_end)
                    select.select([cursor], [], [], 0.1)

    def knock(self) -> None:
        self.start = self.primary.value("select pg_current_wal_insert_lsn() - '0/0'")
        self.begin_commit()
        wait_for(lambda: self.has_learned() or self.scene.is_held(self.sender), "the sender")

    def has_learned(self) -> bool:
        return self.start is not None and self.position > self.start


class FirstCopy(Door):
    """The snapshot of a new slot. Its creation waits for the transactions that are open at two moments, and then has
    all commits in the WAL. So this door's commit begins after the second moment."""

    copy: Future[list[tuple[int]]] | None = None

    def create_and_copy(self, session: Any) -> list[tuple[int]]:
        cursor = session.cursor()
        cursor.execute("begin read only isolation level repeatable read")
        cursor.execute("CREATE_REPLICATION_SLOT first_copy TEMPORARY LOGICAL test_decoding USE_SNAPSHOT")
        cursor.execute("select id from orders")
        return list(cursor)

    def wait_blocked_by(self, other: Any) -> None:
        wait_for(lambda: self.primary.value("select pg_blocking_pids(%s)", self.sender) == [other.get_backend_pid()],
                 "the slot's creation to wait")

    def prepare(self) -> None:
        session, first = self.scene.replication_session(), self.scene.session()
        self.sender, self.second = session.get_backend_pid(), self.scene.session()
        first.cursor().execute("begin; select txid_current()")
        self.copy = self.scene.pool.submit(self.create_and_copy, session)
        self.wait_blocked_by(first)
        self.second.cursor().execute("begin; select txid_current()")
        first.cursor().execute("rollback")
        self.wait_blocked_by(self.second)

    def knock(self) -> None:
        self.begin_commit()
        self.second.cursor().execute("rollback")
        wait_for(lambda: self.has_learned() or self.scene.is_held(self.sender), "the slot's snapshot")

    def has_learned(self) -> bool:
        return self.copy is not None and succeeded(self.copy) and (self.id,) in self.copy.result()


class Poller(Door):
    """A consumer that polls its slot with SQL. It has learned once its call returns."""

    call = ""
    poll: Future[None] | None = None

    def prepare(self) -> None:
        self.reader = self.scene.session()
        self.slot = f"poller_{self.id}"
        self.reader.cursor().execute("select pg_create_logical_replication_slot(%s, 'test_decoding', true)",
                                     (self.slot,))

    def knock(self) -> None:
        self.begin_commit()
        pid = self.reader.get_backend_pid()
        self.poll = self.scene.pool.submit(self.reader.cursor().execute, f"select from {self.call}", (self.slot,))
        wait_for(lambda: self.has_learned() or self.scene.is_held(pid), "the poller")

    def has_learned(self) -> bool:
        return succeeded(self.poll)


class GettingPoller(Poller):
    call = "pg_logical_slot_get_changes(%s, null, null)"


class PeekingPoller(Poller):
    call = "pg_logical_slot_peek_changes(%s, null, null)"


class AdvancingPoller(Poller):
    """Its slot's copies would skip the commits that a new primary writes before that position."""

    call = "pg_replication_slot_advance(%s, pg_current_wal_flush_lsn())"


# A new slot waits for open transactions, so the consumers come first. NOTIFY takes a lock, so it comes last.
DOORS = (Subscriber, KeepalivePosition, GettingPoller, PeekingPoller, AdvancingPoller, FirstCopy, Cancel,
         CanceledCommitPrepared, RetryAfterTermination, BufferedResult, Worker, CanceledWorker, TerminatedWorker,
         PlainSubscription, Bystander)
