"""Clients that write all the time and note what they were told."""

import itertools
import os
import socket
import threading
import time

import psycopg2
import psycopg2.extensions

from lab.checkers import FAIL, OK, Op, classify
from lab.processes import wait_for

INSERT = (
    "insert into {table} (id, client) values (%s, %s) "
    "returning inet_server_port(), pg_is_in_recovery(), current_setting('pgquorum.epoch', true)"
)


def create_table(connection, table):
    with connection.cursor() as cursor:
        cursor.execute(f"create table if not exists {table} (id bigint primary key, client text)")


class Client(threading.Thread):
    """One session that inserts unique ids, each in a transaction of its own, `interval` seconds apart.
    Reconnects for ever. An operation that takes longer than `limit` is given up by cutting the
    connection: its outcome is unknown."""

    def __init__(self, dsn, table, history, ids, interval=0.01, limit=4.0):
        super().__init__(daemon=True)
        self.dsn, self.table, self.history, self.ids = dsn, table, history, ids
        self.interval, self.limit = interval, limit
        self.connection = None
        self.deadline = None  # of the operation under way
        self.lock = threading.Lock()  # connection and deadline, against the watch thread
        self.stopping = threading.Event()
        self.paused = threading.Event()
        self.idle = threading.Event()

    def run(self):
        watch = threading.Thread(target=self._watch, daemon=True)
        watch.start()
        while not self.stopping.is_set():
            if self.paused.is_set():
                self.idle.set()
                self.stopping.wait(0.01)
                continue
            self.idle.clear()
            self._write()
            self.stopping.wait(self.interval)
        self._disconnect()
        self.idle.set()
        watch.join()

    def _write(self):
        op = Op(id=next(self.ids), begun=time.monotonic(), client=self.name)
        self.history.append(op)
        if self.connection is None:
            try:
                self.connection = psycopg2.connect(self.dsn)
                self.connection.autocommit = True
            except psycopg2.Error as error:
                op.error = f"connect: {error}".strip().replace("\n", " ")
                op.ended = time.monotonic()
                op.outcome = FAIL
                return
        with self.lock:
            self.deadline = time.monotonic() + self.limit
        sqlstate = None
        try:
            with self.connection.cursor() as cursor:
                cursor.execute(INSERT.format(table=self.table), (op.id, self.name))
                port, op.in_recovery, epoch = cursor.fetchone()
                op.ended = time.monotonic()
                op.server, op.epoch = port, int(epoch) if epoch else None
                sqlstate = "00000"
        except psycopg2.Error as error:
            op.ended = time.monotonic()
            sqlstate = error.pgcode
            op.error = f"{sqlstate}: {error}".strip().replace("\n", " ")
        with self.lock:
            self.deadline = None
        notices, self.connection.notices[:] = list(self.connection.notices), []
        op.outcome = classify(True, sqlstate, notices)
        if op.outcome not in (OK, FAIL) or self.connection.closed:
            self._disconnect()

    def _disconnect(self):
        with self.lock:
            if self.connection is not None:
                self.connection.close()
            self.connection = None
            self.deadline = None

    def _watch(self):
        while not self.stopping.wait(0.05) or not self.idle.is_set():
            with self.lock:
                if self.deadline is None or time.monotonic() < self.deadline:
                    continue
                self.deadline = None
                try:
                    with socket.socket(fileno=os.dup(self.connection.fileno())) as sock:
                        sock.shutdown(socket.SHUT_RDWR)
                except (OSError, psycopg2.Error, AttributeError):
                    pass


class Writers:
    """Clients that share one table, one history and one row of ids. Use as a context: stopped at its end."""

    def __init__(self, dsns, table, **options):
        self.table = table
        self.history = []
        ids = itertools.count(1)
        self.clients = [Client(dsn, table, self.history, ids, **options) for dsn in dsns]
        for number, client in enumerate(self.clients):
            client.name = f"c{number}"

    def __enter__(self):
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def stop(self):
        for client in self.clients:
            client.stopping.set()
        for client in self.clients:
            if client.ident is not None:
                client.join()

    def pause(self):
        """Returns when no operation is under way."""
        for client in self.clients:
            client.idle.clear()
            client.paused.set()
        for client in self.clients:
            client.idle.wait()

    def resume(self):
        for client in self.clients:
            client.paused.clear()

    def ok(self):
        return [op for op in list(self.history) if op.outcome == OK]

    def wait_writes(self, count=20, above_epoch=None, limit=120.0, what="acknowledged writes"):
        """`count` writes begun from now on are acknowledged, under an epoch greater than above_epoch."""
        since = time.monotonic()

        def enough():
            good = [
                op
                for op in reversed(self.ok())
                if op.begun >= since and (above_epoch is None or (op.epoch or 0) > above_epoch)
            ]
            return len(good) >= count and good[0]

        return wait_for(enough, what, limit)

    def epoch(self):
        """Greatest epoch acknowledged so far."""
        return max((op.epoch for op in self.ok() if op.epoch is not None), default=None)
