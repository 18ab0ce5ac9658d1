"""The application of the life profile. An ordinary role writes the ledger, and changes the tables of two databases.
It connects with the string that `pgquorum dsn` prints."""

import re
import threading
import time
from collections import Counter
from contextlib import contextmanager, nullcontext, suppress
from functools import partial

import psycopg2
from contents import CREATE, DELETE, DROP, REWRITE, TRUNCATE, UPDATE, UPSERT, WIDTHS, Account
from jepsen.hosts.credentials import cheap_verifier
from jepsen.life.lab import TABLE
from lab.checkers import OK
from lab.cluster import PASSWORD
from lab.shape import KEEPALIVES, Batch
from lab.sql import query
from lab.writer import TIMEOUTS, Session, Writers
from life import Lineage, SecondCopy
from psycopg2.extensions import make_dsn

ROLE, DATABASES, TABLESPACE = "app", ("shop", "books"), "second_disk"
LIMIT = 6  # seconds for a transaction
HOT = ("items", "events", "documents")  # change all the time
COLD = {f"cold_{letter}": DATABASES[number % 2] for number, letter in enumerate("abcdef")}  # are written only once
BATCHES = 40  # in each database: tables that are written once, and dropped some minutes later
JOB_REST = 8  # seconds between two batch jobs of the production shape
KINDS = {UPSERT: 6, UPDATE: 4, DELETE: 3, CREATE: 1, REWRITE: 1.5, TRUNCATE: 0.3, DROP: 0.5}
MIGRATION_CHANGES, MIGRATION_INTERVAL = 40, 0.1  # a migration creates tables, so many seconds apart
# The indexes of `items`, each with a condition for which it must return every row.
INDEXES = {
    "hash ((id / 1000))": "id / 1000 = 0",
    "gin (hstore('body', body))": "hstore('body', body) ? 'body'",
    "gist (int4range(id, id + 1))": "int4range(id, id + 1) && int4range(0, 1000)",
    "brin ((id + 1))": "id + 1 > 0",
}
SCHEMA = """
create extension hstore;
create table journal (position bigserial primary key, change int not null);
create table items (id int primary key, body text);
create table documents (id int primary key, body text);
alter table documents alter body set storage external;
create table events (id int primary key, body text) partition by range (id);
create table events_old partition of events for values from (0) to (150);
create table events_new partition of events default;
""" + "".join(f"create index on items using {index};" for index in INDEXES)
ALSO_READ = (f", (select array_agg(id) from {TABLE}), current_setting('server_version_num')::int / 10000, "
             "host(inet_server_addr()), current_setting('synchronous_standby_names') = '', "
             "array(select application_name from pg_stat_replication where state = 'streaming')")


def statements(change, tablespace):
    """One transaction. The lock orders it after an earlier one whose client has given up."""
    table, first, last = change.table, change.ids.start, change.ids.stop - 1
    body = f"repeat(md5(id || ':{change.number}'), {WIDTHS.get(table, 1)})"
    rows = f"select id, {body} as body from generate_series({first}, {last}) id"
    rewrites = (f"cluster {table} using {table}_pkey", f"alter table {table} alter body type text using body || ''",
                f"reindex table {table}", f"alter table {table} set tablespace {tablespace}")
    work = {
        CREATE: f"create table {table} tablespace {tablespace} as {rows}; alter table {table} add primary key (id)",
        UPSERT: f"insert into {table} {rows} on conflict (id) do update set body = excluded.body",
        UPDATE: f"update {table} set body = {body} where id between {first} and {last}",
        DELETE: f"delete from {table} where id between {first} and {last}",
        TRUNCATE: f"truncate {table}",
        REWRITE: rewrites[change.number // len(DATABASES) % len(rewrites)],
        DROP: f"drop table {table}",
    }
    entry = f"insert into journal (change) values ({change.number})"
    return f"select pg_advisory_xact_lock(1); {work[change.kind]}; {entry}"


class ReadingSession(Session):
    def row(self, statement, values):
        row = super().row(statement + ALSO_READ, values)
        self.read = row[3:]
        return row[:3]


class Application(Writers):
    """One slow writer, which changes a table and writes a row of the ledger in turn. Each write of the ledger also
    reads it, and who streams."""

    def __init__(self, lab, rng, interval):
        super().__init__([self.dsn], TABLE, interval, LIMIT, stays=False, session=ReadingSession)
        self.lab, self.random, self.lineage, self.lock = lab, rng, Lineage(), threading.Lock()
        self.uri, self.avoided = "", []
        self.last = self.version = self.host = None  # of the last acknowledged write
        self.streaming, self.second_copy = [], SecondCopy()
        self.upgrade_from = None  # the major version on which the owner has asked for an upgrade
        self.account, self.changing = Account(), threading.Lock()
        self.databases = {database: Session(partial(self.dsn, database), LIMIT) for database in DATABASES}
        self.sessions += self.databases.values()  # they are watched, but have no thread of their own
        self.failing = {}  # by database: since when its changes fail, and the last error
        self.usual_interval, self.migration = interval, 0  # the changes that it has yet to make
        self.counts = Counter()  # of acknowledged changes
        self.batch = Batch(lambda: make_dsn(self.dsn(), **KEEPALIVES), rest=JOB_REST) if lab.shaped else None

    # ---- connections ----
    def dsn(self, database="postgres"):
        prefix, hosts, rest = re.fullmatch("(.*@)([^/]*)(.*)", self.uri).groups()
        avoided = {f"{host.address}:{host.pg_port}" for host in self.avoided}
        hosts = ",".join(host for host in hosts.split(",") if host not in avoided)
        return make_dsn(prefix + hosts + rest, dbname=database, password=PASSWORD)

    def follow_members(self):
        """The manual has the string printed again when the members change."""
        named, hosts = set(re.findall(r"([\d.]+):\d+", self.uri)), self.lab.reachable()
        if hosts and named != {node.address for node in self.lab.nodes}:
            self.uri = hosts[0].ask("dsn", "--format=uri", f"--username={ROLE}").stdout.strip() or self.uri

    def keep_away_from(self, hosts):
        with self.held():
            self.avoided = hosts
            for session in self.sessions:
                session.close()

    def install(self):
        primary = self.lab.wait_primary()
        if self.lab.holds_cancels():
            for session, timeout in zip(self.sessions, TIMEOUTS):
                session.cancel_after = timeout
        query(primary.dsn(), f"create role {ROLE} login password '{cheap_verifier(PASSWORD)}'",
              f"grant pg_read_all_stats to {ROLE}", f"grant all on {TABLE} to {ROLE}", "create extension amcheck")
        if self.lab.has_tablespace:
            primary.sql(f"create tablespace {TABLESPACE} owner {ROLE} location '{self.lab.tablespace}'")
        self.follow_members()
        for database in DATABASES:
            primary.sql(f"create database {database} owner {ROLE}")
            query(primary.dsn(dbname=database), "create extension amcheck")
            query(self.dsn(database), SCHEMA)
            for table in HOT:
                self.install_change(self.account.send(database, TRUNCATE, table), "pg_default")
        for number, (table, database) in enumerate(COLD.items()):
            tablespace = TABLESPACE if self.lab.has_tablespace and number < 2 else "pg_default"
            self.install_change(self.account.send(database, CREATE, table, range(500)), tablespace)
        if self.batch:
            primary.sql(f"grant create on database postgres to {ROLE}")
            self.batch.install()

    def install_change(self, change, tablespace):
        query(self.dsn(change.database), statements(change, tablespace), f"vacuum (freeze, analyze) {change.table}")
        self.account.acknowledge(change)

    # ---- work ----
    def batch_jobs(self):
        """A context in which they run, if the cluster has the production shape."""
        return self.batch or nullcontext()

    @contextmanager
    def jobs_without_rest(self):
        self.batch.rest = 0
        yield
        self.batch.rest = JOB_REST

    def migrate(self):
        self.migration = MIGRATION_CHANGES

    def end_migration(self):
        self.migration = 0

    def write(self, session):
        self.interval = self.usual_interval
        if self.last and self.last is self.history[-1] and self.changing.acquire(blocking=False):
            try:
                self.change(DATABASES[len(self.history) % len(DATABASES)])
            finally:
                self.changing.release()
        if self.lineage.permits or self.version == self.upgrade_from:
            self.to_repeat.clear()  # the row could end up in both histories, and the ledger gives each row to one
        op = super().write(session)
        if op.outcome == OK:
            seen, self.version, address, alone, self.streaming = session.read
            self.host = next(host for host in self.lab.made if host.address == address)
            same_primary = self.last and (self.last.server, self.last.epoch) == (self.host.name, op.epoch)
            with self.lock:
                self.account.ledger_row(op.id, may_have_forked=bool(self.lineage.permits) and not same_primary)
                self.lineage.write(op.id, op.begun, seen or [], self.version)
            op.server, self.last = self.host.name, op
            self.second_copy.write(op.id, op.begun, alone)
        return op

    def draw(self, database, cursor):
        rng = self.random
        (kind,) = rng.choices(list(KINDS), KINDS.values())
        if self.migration > 0:
            self.migration -= 1
            kind, self.interval = CREATE, MIGRATION_INTERVAL
        if kind not in (CREATE, REWRITE, DROP):
            table = rng.choice(HOT)
            size = 3 if table in WIDTHS else 30
            first = rng.randrange(10 * size)
            return self.account.send(database, kind, table, range(first, first + size))
        cursor.execute("select relname from pg_class where relname like 'batch%' and relkind = 'r' order by 1")
        batches = [name for name, in cursor]
        if kind == REWRITE:
            return self.account.send(database, kind, rng.choice(["items", "documents", "events_old", *batches[-3:]]))
        if batches and (kind == DROP or len(batches) >= BATCHES):
            return self.account.send(database, DROP, batches[0])
        return self.account.send(database, CREATE, f"batch_{len(self.account.changes) + 1:05}", range(150))

    def change(self, database):
        session, begun = self.databases[database], time.monotonic()
        tablespace = TABLESPACE if self.lab.has_tablespace and self.random.random() < 0.2 else "pg_default"
        try:
            session.open()
            with session as cursor:
                change = self.draw(database, cursor)
                cursor.execute(statements(change, tablespace))
        except (psycopg2.Error, OSError) as error:
            since, _ = self.failing.get(database, (begun, None))
            self.failing[database] = since, str(error).strip()
            session.close()
            return
        if session.conclude(True, "00000", stays=False) != OK:
            return
        self.account.acknowledge(change)
        self.counts[change.kind] += 1
        self.failing.pop(database, None)
        if change.kind in (CREATE, DELETE) and self.random.random() < 0.3:
            with suppress(psycopg2.Error), session as cursor:
                cursor.execute(f"vacuum {'full' * (change.kind == CREATE)} {change.table}")

    # ---- what the test asks ----
    def last_error(self):
        return next((op.error for op in reversed(self.history) if op.error), "")

    def served(self):
        """When the application could last commit in all its databases."""
        return min([self.last.ended, *(since for since, _ in list(self.failing.values()))])

    def resumes(self, limit):
        """Whether a write that begins from now on is acknowledged in time."""
        since = time.monotonic()
        while not (self.last and self.last.begun > since):
            if time.monotonic() > since + limit:
                return False
            time.sleep(0.2)
        return True

    def primary(self):
        """The host that has just acknowledged a write, or None."""
        recent = self.last and time.monotonic() - self.last.ended < 3 + self.interval
        return self.host if recent and self.host.running() else None

    @contextmanager
    def held(self):
        self.pause()
        try:
            yield
        finally:
            self.resume()
