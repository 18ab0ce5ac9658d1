"""Clients that write all the time, and the ledger of what they were told."""

import contextlib
import ctypes
import itertools
import os
import socket
import threading
import time

import psycopg2

from lab import checkers
from lab.checkers import FAIL, OK, UNKNOWN, Op
from lab.processes import wait_for
from lab.sql import connect, own_libpq

CREATE = "create table if not exists {table} (id bigint primary key, client text)"
SERVER = "inet_server_port(), pg_is_in_recovery(), current_setting('pgquorum.epoch', true)"
INSERT = "insert into {table} (id, client) values (%s, %s) returning " + SERVER
REPEAT = "with again as (insert into {table} (id, client) values (%s, %s) on conflict do nothing) select " + SERVER
TIMEOUTS = (1, 2, 10)  # seconds after which applications commonly cancel a statement


def create_table(connection, table):
    with connection.cursor() as cursor:
        cursor.execute(CREATE.format(table=table))


def rest_after(outcome, refused):
    """Seconds until the next attempt. A refused login costs each server a process and a password check."""
    return 0.25 if refused else 0.05 if outcome == FAIL else 0


def send_cancel(connection):
    """Returns at once. psycopg2's own cancel() would stop all threads for as long as the server's host is silent."""
    libpq = own_libpq()
    libpq.PQgetCancel.restype = ctypes.c_void_p
    request = ctypes.c_void_p(libpq.PQgetCancel(ctypes.c_void_p(connection.pgconn_ptr)))

    def send():
        error = ctypes.create_string_buffer(256)
        libpq.PQcancel(request, error, len(error))
        libpq.PQfreeCancel(request)

    if request:
        threading.Thread(target=send, daemon=True).start()


class Ledger(list):
    """Operations in the order in which they began. `present` are the IDs that a server has."""

    def __init__(self):
        super().__init__()
        self.firsts = {}  # the first acknowledged write of each epoch

    def end(self, op, outcome):
        op.ended = time.monotonic()
        if outcome == OK and op.epoch is not None:
            self.firsts.setdefault(op.epoch, op)
        op.outcome = outcome

    def acknowledged(self):
        return checkers.acknowledged(self)

    def lost(self, present, excuses=()):
        return checkers.lost_writes(self, present, excuses)

    def invented(self, present):
        return checkers.phantom_writes(self, present)

    def longest_pause(self, since=None, until=None):
        """The most seconds between two acknowledgements. `since` and `until` limit the span, and count as one each."""
        ends = sorted([*(op.ended for op in self.acknowledged()), *filter(None, (since, until))])
        ends = [end for end in ends if (since or end) <= end <= (until or end)]
        return max(later - earlier for earlier, later in itertools.pairwise(ends))

    def first_above(self, epoch):
        """The first write that a later primary acknowledged, or None."""
        return next((op for number, op in list(self.firsts.items()) if number > epoch), None)


class Session:
    """One connection. `dsn` is a string, or a function that returns one. As a context it is one operation and gives a
    cursor. A Watch cuts the connection after `limit` seconds of that, since libpq would wait for ever.

    Setting `cancel_after` makes it impolite, as a driver with a query timeout is. The Watch then sends a cancel request
    after so many seconds, and `limit` counts from there. Warnings are ignored: each success is an acknowledgement."""

    cancel_after = None
    cancels = 0  # that were sent

    def __init__(self, dsn, limit=4.0):
        self.dsn, self.limit = dsn, limit
        self.connection = self.deadline = self.cancel_at = None
        self.refused = False  # at the last attempt to connect
        self.lock = threading.Lock()  # connection, deadline and cancel_at, against the Watch

    def connect(self):
        return connect(self.dsn() if callable(self.dsn) else self.dsn)

    def open(self):
        if self.connection is None:
            self.refused = True
            self.connection = self.connect()
            self.refused = False

    def __enter__(self):
        if self.cancel_after:
            self.cancel_at = time.monotonic() + self.cancel_after
        self.deadline = (self.cancel_at or time.monotonic()) + self.limit
        return self.connection.cursor()

    def __exit__(self, *_):
        with self.lock:
            self.deadline = self.cancel_at = None

    def row(self, statement, values):
        with self as cursor:
            cursor.execute(statement, values)
            return cursor.fetchone()

    def conclude(self, sent, sqlstate, stays):
        """The outcome of an operation. The connection survives a certain failure only if it `stays`."""
        notices = []
        if self.connection is not None:
            notices, self.connection.notices[:] = list(self.connection.notices), []
        outcome = checkers.classify(sent, sqlstate, () if self.cancel_after else notices)
        if outcome == UNKNOWN or (outcome == FAIL and not stays) or self.connection is None or self.connection.closed:
            self.close()
        return outcome

    def close(self):
        with self.lock:
            if self.connection is not None:
                self.connection.close()
            self.connection = None

    def cancel_if_due(self, now):
        with self.lock:
            if self.cancel_at is not None and now > self.cancel_at and self.connection is not None:
                self.cancel_at = None
                self.cancels += 1
                send_cancel(self.connection)

    def cut_if_due(self, now):
        with self.lock, contextlib.suppress(OSError, psycopg2.Error):
            if self.deadline is not None and now >= self.deadline and self.connection is not None:
                self.deadline = None
                with socket.socket(fileno=os.dup(self.connection.fileno())) as sock:
                    sock.shutdown(socket.SHUT_RDWR)


class Watch(threading.Thread):
    def __init__(self, sessions=()):
        super().__init__(daemon=True)
        self.sessions, self.stopping = list(sessions), threading.Event()

    def run(self):
        while not self.stopping.wait(0.05):
            for session in list(self.sessions):
                session.cancel_if_due(time.monotonic())
                session.cut_if_due(time.monotonic())


class Writers:
    """One session for each of `dsns` inserts unique IDs, each in a transaction of its own, `interval` seconds apart.
    They reconnect for ever; `eager` ones, for benchmarks, do not slow down after a failure. A session that a standby
    refuses `stays` there, to write as soon as that server takes writes. As a context they run, and may run again.

    The sessions take the values of `cancel_after` in turn, such as TIMEOUTS; None leaves one polite. An impolite session
    repeats a write of unknown outcome with ON CONFLICT DO NOTHING until it succeeds. That is one Op."""

    def __init__(self, dsns, table, interval=0.01, limit=4.0, eager=False, stays=True, session=Session,
                 cancel_after=()):
        self.table, self.interval, self.eager, self.stays = table, interval, eager, stays
        self.sessions = [session(dsn, limit) for dsn in dsns]
        for each, seconds in zip(self.sessions, itertools.cycle(cancel_after)):
            each.cancel_after = seconds
        self.to_repeat = {}  # an Op, by session
        self.history, self.ids = Ledger(), itertools.count(1)
        self.paused, self.stopping = False, threading.Event()
        self.busy = [threading.Lock() for _ in dsns]
        self.watch, self.threads = Watch(), []

    def __enter__(self):
        assert not any(thread.is_alive() for thread in self.threads), "two threads would share each session"
        self.stopping.clear()
        self.watch = Watch(self.sessions)
        self.threads = [threading.Thread(target=self._run, args=pair, name=f"c{number}", daemon=True)
                        for number, pair in enumerate(zip(self.sessions, self.busy))]
        for thread in (self.watch, *self.threads):
            thread.start()
        return self

    def __exit__(self, kind, *_):
        self.stopping.set()
        for session in self.sessions if kind else ():  # a failed test does not wait for a server that hangs
            session.cut_if_due(float("inf"))
        self.stop()

    def _run(self, session, busy):
        while not self.stopping.is_set():
            with busy:
                rest = 0.05 if self.paused else rest_after(self.write(session).outcome, session.refused)
            self.stopping.wait(self.interval if self.eager else max(self.interval, rest))
        session.close()

    def write(self, session):
        op, statement = self.to_repeat.pop(session, None), REPEAT
        if op is None:
            op, statement = Op(id=next(self.ids), begun=time.monotonic(), client=threading.current_thread().name), INSERT
            self.history.append(op)
        try:
            session.open()
            op.server, op.in_recovery, epoch = session.row(statement.format(table=self.table), (op.id, op.client))
            sqlstate, op.epoch = "00000", int(epoch) if epoch else None
        except (psycopg2.Error, OSError) as error:
            sqlstate = getattr(error, "pgcode", None)
            op.error = f"{'connect' if session.refused else sqlstate}: {error}".strip().replace("\n", " ")
        outcome = session.conclude(not session.refused, sqlstate, self.stays)
        if outcome == FAIL and statement == REPEAT:
            outcome = UNKNOWN  # an earlier attempt may have committed
        if outcome == UNKNOWN and session.cancel_after:
            self.to_repeat[session] = op
        self.history.end(op, outcome)
        return op

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        self.watch.stopping.set()

    def pause(self):
        """Returns when no operation is under way."""
        self.paused = True
        for busy in self.busy:
            with busy:
                pass

    def resume(self):
        self.paused = False

    def ok(self):
        return self.history.acknowledged()

    def wait_writes(self, count=20, above_epoch=None, limit=120.0, what="acknowledged writes"):
        """`count` writes begun from now on are acknowledged, under an epoch above `above_epoch`. Returns the last."""
        since, start = time.monotonic(), len(self.history)

        def enough():
            good = [op for op in checkers.acknowledged(self.history[start:])
                    if op.begun >= since and (above_epoch is None or (op.epoch or 0) > above_epoch)]
            if len(good) < count:
                raise ValueError(len(good), *map(str, self.history[-2:]))
            return good[-1]

        return wait_for(enough, what, limit)

    @contextlib.contextmanager
    def undisturbed(self):
        """Runs them with writes before and after the block, and requires that none fails."""
        with self:
            since = time.monotonic()
            self.wait_writes()
            yield self
            self.wait_writes()
        assert [str(op) for op in self.history if op.ended > since and op.outcome != OK] == []

    def epoch(self):
        """Greatest epoch acknowledged so far."""
        return max(list(self.history.firsts), default=None)
