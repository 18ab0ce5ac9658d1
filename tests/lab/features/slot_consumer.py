"""CDC consumers that trust the slot: they keep no position of their own. Whatever the server sends after a
reconnect is what they go on with."""

import contextlib
import datetime
import select
import threading
import time

import psycopg2
import psycopg2.extras

from lab.processes import PATIENCE, wait_for
from lab.sql import connect

SILENCE = 5.0  # seconds without a word, though asked for one each second: the server's host is gone or hangs


class Consumer(threading.Thread):
    """Reads the ids inserted into `table` through test_decoding and confirms them every `confirm` seconds.
    `seen` holds every id in the order of its delivery, again when it comes again."""

    def __init__(self, dsn, slot, table, confirm=0.2, retry=0.1):
        super().__init__(daemon=True)
        self.dsn, self.slot, self.confirm, self.retry = dsn, slot, confirm, retry
        self.prefix = f"table public.{table}: INSERT: id[bigint]:"
        self.seen = []
        self.sessions = []  # index into `seen` where each session began
        self.confirmed = (0, 0)  # position, and how many of `seen` it covers
        self.errors = []
        self.stopping = threading.Event()
        self.paused = threading.Event()  # connected, and neither reads nor confirms
        self.down = threading.Event()  # not connected

    def run(self):
        while not self.stopping.is_set():
            if self.down.is_set():
                self.stopping.wait(0.05)
                continue
            try:
                self._session()
            except psycopg2.Error as error:
                self.errors.append(str(error).strip())
                self.stopping.wait(self.retry)

    def _session(self):
        connection = psycopg2.connect(self.dsn, connection_factory=psycopg2.extras.LogicalReplicationConnection)
        try:
            with connection.cursor() as cursor:
                cursor.start_replication(slot_name=self.slot, decode=True, status_interval=1)
                self.sessions.append(len(self.seen))
                self._read(cursor)
        finally:
            connection.close()

    def _read(self, cursor):
        due = time.monotonic()
        position = 0
        while not self.stopping.is_set() and not self.down.is_set():
            if self.paused.is_set():
                self.stopping.wait(0.02)
                continue
            message = cursor.read_message()
            if message is None:
                select.select([cursor], [], [], 0.05)
            elif self._receive(message.payload):
                position = message.data_start
            if time.monotonic() < due:
                continue
            due = time.monotonic() + self.confirm
            silence = datetime.datetime.now() - cursor.io_timestamp
            if silence.total_seconds() > SILENCE * PATIENCE:
                raise psycopg2.OperationalError("the server is silent")
            if position:
                cursor.send_feedback(flush_lsn=position, reply=True, force=True)
                self.confirmed = position, len(self.seen)
            else:
                cursor.send_feedback(reply=True, force=True)

    def _receive(self, change: str) -> bool:
        """Returns whether it ends a transaction."""
        if change.startswith(self.prefix):
            self.seen.append(int(change[len(self.prefix) :].split()[0]))
        return change.startswith("COMMIT")

    def stop(self):
        self.stopping.set()
        self.join()

    def wait_for(self, ids, limit=120.0):
        """Until it has seen all of these."""

        def condition():
            missing = set(ids) - set(self.seen)
            if missing:
                raise ValueError(f"{len(missing)} of {len(ids)} not seen, first {sorted(missing)[:5]}; {self.errors[-2:]}")
            return True

        wait_for(condition, "the consumer to see every row", limit)


class Poller(Consumer):
    """Polls with SQL every `confirm` seconds. The call that returns the changes also consumes them."""

    def _session(self) -> None:
        with contextlib.closing(connect(self.dsn)) as connection, connection.cursor() as cursor:
            while not self.stopping.is_set():
                self._poll(cursor)
                self.stopping.wait(self.confirm)

    def _poll(self, cursor: psycopg2.extensions.cursor) -> None:
        cursor.execute("select data from pg_logical_slot_get_changes(%s, null, null)", (self.slot,))
        for (change,) in cursor.fetchall():
            self._receive(change)


class PeekingPoller(Poller):
    """Advances the slot once it has stored the changes."""

    def _poll(self, cursor: psycopg2.extensions.cursor) -> None:
        cursor.execute("select lsn, data from pg_logical_slot_peek_changes(%s, null, null)", (self.slot,))
        commits = [lsn for lsn, change in cursor.fetchall() if self._receive(change)]
        if commits:
            cursor.execute("select pg_replication_slot_advance(%s, %s)", (self.slot, commits[-1]))
