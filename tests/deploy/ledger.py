"""A client that commits numbered rows through one address, reconnects after any error, and keeps what was confirmed."""

import contextlib
import itertools
import threading
import time

import psycopg2

from lab.backends.systemd import wait_for

numbers = itertools.count(1)


class Ledger(threading.Thread):
    """`address` is a function, because the address can change. As a context manager it ends with check()."""

    def __init__(self, address, password, **options):
        super().__init__(daemon=True)
        self.address, self.password, self.options = address, password, options
        self.acknowledged, self.times, self.error, self.done = [], [], None, threading.Event()
        self.paused = threading.Lock()

    def connect(self):
        connection = psycopg2.connect(host=self.address(), user="app", dbname="app",
                                      password=self.password, connect_timeout=2, tcp_user_timeout=5000,
                                      keepalives_idle=2, keepalives_interval=1, **self.options)
        connection.autocommit = True
        return contextlib.closing(connection)

    def sql(self, statement):
        with self.connect() as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else True

    def run(self):
        while not self.done.wait(0.05):
            try:
                with self.connect() as connection, connection.cursor() as cursor:
                    while not self.done.wait(0.05):
                        number = next(numbers)
                        with self.paused:
                            cursor.execute("insert into ledger values (%s)", [number])
                        self.acknowledged.append(number)
                        self.times.append(time.monotonic())
            except psycopg2.Error as error:
                self.error = error

    def check(self):
        """Waits for new commits, and requires every row that was ever acknowledged."""
        wanted = len(self.acknowledged) + 10

        def commits():
            if len(self.acknowledged) < wanted:
                raise ValueError(self.error)
            return True

        wait_for(commits, "commits", 120)
        self.check_rows()

    def check_rows(self):
        acknowledged = set(self.acknowledged)
        rows = wait_for(lambda: self.sql("select id from ledger where not pg_is_in_recovery()"), "the primary's rows")
        assert acknowledged - {row[0] for row in rows} == set()

    def longest_pause(self, since):
        times = [since, *(at for at in self.times if at > since)]
        return max(after - before for before, after in itertools.pairwise(times))

    def __enter__(self):
        wait_for(lambda: self.sql("create table if not exists ledger (id bigint)"), "a primary", 180)
        self.start()
        self.check()
        return self

    def __exit__(self, kind, *_):
        try:
            if kind is None:
                self.check()
        finally:
            self.done.set()
            self.join(30)  # it may wait for a server that hangs
