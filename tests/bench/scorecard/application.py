"""The impolite application. It uses the strings that pgquorum prints, and never gives up a connection by itself."""

import functools
import itertools
import math
import re
import threading
import time
from pathlib import Path

import psycopg2
from psycopg2.extensions import make_dsn

from lab.features.haproxy import PRIMARY_PORT
from lab.features.shops import Shop, ShopSession
from lab.shape import Batch
from lab.sql import query
from lab.writer import CREATE, TIMEOUTS, Ledger, Session, Writers

NAME = "shop"
INTERVAL = 0.25  # seconds between two statements of a session
ORDERS, ORDER_INTERVAL = "orders", 0.1  # the table of the shop, and the seconds between a session's transactions
LONG_STATEMENT = "select pg_sleep(3)"
HOT_TABLE = ("drop table if exists hot", "create table hot (id int primary key, n bigint, filler char(200))",
             "insert into hot values (1, 0, '')")
HOT_UPDATE = "do $$ begin for i in 1..10 loop update hot set n = n + 1 where id = 1; end loop; end $$"
HOT_READ = "explain (analyze, buffers, format json) select n from hot where id = 1"
JOBS_MAX = 3  # in one event, so that a slow standby catches up at last


class Database:
    """Made by `database create`. `routes` has the first string that is printed for each way to the primary."""

    def __init__(self, cluster):
        first = cluster.nodes[0]
        printed = cluster.cli("database", "create", NAME, node=first).stdout
        printed += cluster.cli("dsn", "-f", "uri", "--via=members", "--dbname", NAME, "--username", NAME).stdout
        urls = re.findall(r"postgresql://\S+", printed)
        routes = {
            "hosts": next(url for url in urls if f"{first.address}:" in url),
            "vip": next(url for url in urls if f"@{cluster.host}:" in url),
            "haproxy": f"postgresql://{NAME}@127.0.0.1:{PRIMARY_PORT}/{NAME}?sslmode=require",  # as in the manual
        }
        password = Path(first.directory, f"database-{NAME}.password").read_text().strip()
        self.routes = {route: make_dsn(url, password=password) for route, url in routes.items()}
        self.batch = Batch(lambda: self.routes["hosts"])
        self.batch.install()

    def reset(self, primary):
        statements = [*HOT_TABLE]
        for table in (ORDERS, *(f"by_{route}" for route in self.routes)):
            statements += [f"drop table if exists {table}", CREATE.format(table=table)]
        query(primary.dsn(dbname=NAME), f"set role {NAME}", *statements, "vacuum batch.orders")


def hot_row_pages(primary):
    """That one read of the row touches after a vacuum. Unlike a time, this does not depend on the machine's load."""
    rows = query(primary.dsn(dbname=NAME), "set synchronous_commit = off", "vacuum hot", "set enable_seqscan = off",
                 HOT_READ)
    plan = rows[0][0][0]["Plan"]
    return plan["Shared Hit Blocks"] + plan["Shared Read Blocks"]


class ObservedSession(Session):
    served = 0  # when a statement last succeeded
    canceled = 0  # commits that succeeded although their wait for a standby was canceled

    def __exit__(self, kind, *error):
        super().__exit__(kind, *error)
        if kind is None:
            self.served = time.monotonic()
            self.canceled += any("synchronous replication" in notice for notice in self.connection.notices)


class ObservedShopSession(ObservedSession, ShopSession):
    pass


class Application:
    """Each route has a writer without a timeout, one for each of TIMEOUTS, a session in a long statement, and the two
    sessions of the shop."""

    def __init__(self, database):
        self.batch, self.stopping, self.last_job = database.batch, threading.Event(), False
        self.writers, self.sessions, self.threads = {}, {}, []
        for route, dsn in database.routes.items():
            writers = Writers([dsn] * (1 + len(TIMEOUTS)), f"by_{route}", INTERVAL, limit=math.inf, stays=False,
                              session=ObservedSession, cancel_after=(None, *TIMEOUTS))
            self.writers[route] = writers.__enter__()
            for session in writers.sessions:
                timeout = f" with {session.cancel_after} s" if session.cancel_after else ""
                self.sessions[f"writer{timeout} by {route}"] = session
            self._start_session(f"long statement by {route}", dsn, LONG_STATEMENT, rest=0)
        self._start_session("hot row by hosts", database.routes["hosts"], HOT_UPDATE, INTERVAL)
        self.shop = Shop(list(database.routes.values()), ORDERS, ORDER_INTERVAL, ObservedShopSession).__enter__()
        for session, route in zip(self.shop.sessions, itertools.cycle(database.routes)):
            self.sessions[f"{'transaction' if session.in_block else 'order'} by {route}"] = session

    def all_writers(self):
        return [*self.writers.values(), self.shop]

    def _start(self, function):
        self.threads.append(threading.Thread(target=function, daemon=True))
        self.threads[-1].start()

    def _start_session(self, name, dsn, statement, rest):
        self.sessions[name] = ObservedSession(dsn, math.inf)
        self._start(functools.partial(self._repeat, self.sessions[name], statement, rest))

    def _repeat(self, session, statement, rest):
        while not self.stopping.wait(rest):
            try:
                session.open()
                with session as cursor:
                    cursor.execute(statement)
            except psycopg2.Error:
                session.close()
                self.stopping.wait(1)
        session.close()

    def start_jobs(self, job):
        """One after the other, until `last_job` is set."""
        def run():
            for _ in range(JOBS_MAX):
                try:
                    self.batch.run(job)
                except (psycopg2.Error, SystemError):  # the second is psycopg2's if a COPY fails midway
                    self.stopping.wait(1)
                if self.last_job:
                    return

        self._start(run)

    def close(self):
        self.last_job = True
        threads = list(self.threads)
        self.stopping.set()
        for writers in self.all_writers():
            writers.stopping.set()
            threads += writers.threads
        for thread in threads:
            while thread.is_alive():
                for session in (self.batch.session, *self.sessions.values()):
                    session.cut_if_due(math.inf)
                thread.join(0.05)
        for writers in self.all_writers():
            writers.stop()

    def not_served_since(self, moment):
        return [f"{name} (cannot log in)" if session.refused else name
                for name, session in self.sessions.items() if session.served <= moment]

    def canceled(self):
        return sum(session.canceled for session in self.sessions.values())

    def pauses(self, since, until):
        """By route, of the writer without a timeout: a canceled commit would hide a pause."""
        found = {}
        for route, writers in self.writers.items():
            patient = Ledger()
            patient.extend(op for op in writers.history if op.client == writers.threads[0].name)
            found[route] = patient.longest_pause(since, until)
        return found
