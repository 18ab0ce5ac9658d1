"""The production shape: `init`'s defaults, backups in a distant bucket, and links that the WAL of a batch job outruns.

It is scaled down to be cheap on two cores. A job writes its WAL in a fraction of a second, and the primary's link then
needs about three seconds to bring it to two standbys.
"""

import contextlib
import functools
import io
import itertools
import os
import threading
from pathlib import Path

import psycopg2
import pytest

from lab import isolation
from lab.backends.distant import PLACES, DistantNetwork
from lab.backends.namespaces import as_owner, command
from lab.backends.vip import CabledHost, Machine, VipCluster
from lab.checkers import OK
from lab.features import s3
from lab.features.backups import backup
from lab.host import init_cluster
from lab.processes import wait_for
from lab.sql import query
from lab.writer import Session, Writers

ROUND_TRIP = 0.04  # seconds, between a host and the bucket
LINK_BITS = 100_000_000  # a second, for all that one host sends
JOB_MEGABYTES = 16  # of WAL
KEEPALIVES = {"keepalives_idle": 1, "keepalives_interval": 1, "tcp_user_timeout": 4000}  # notice a lost host


def obstacle():
    """Why the shape cannot be built here; None if it can."""
    if os.geteuid() != 0 or isolation.obstacle():
        return "needs root and namespaces"
    if s3.PROGRAM is None:
        return "PGQUORUM_TEST_MINIO is not set; scripts/test installs MinIO with micromamba"
    return None


# ---- links and the bucket ----


def limit_link(enter, bits=LINK_BITS):
    """`enter` leads into a host's network namespace. The queue is as short as a switch's. None lifts the limit."""
    queue = ["pfifo"]
    if bits:
        burst = max(128 * 1024 * bits // LINK_BITS, 16 * 1024)  # tbf's queue holds this too, beside the latency
        queue = ["tbf", "rate", f"{bits}bit", "burst", str(burst), "latency", "20ms"]
    command(*enter, "tc", "qdisc", "replace", "dev", "eth0", "root", *queue)


class DistantBucket(s3.Server):
    """MinIO in the third place of the cluster's DistantNetwork. It is near until that is given a round trip."""

    def __init__(self, cluster):
        self.machine = Machine(cluster.network, PLACES[""])
        super().__init__(cluster, self.machine.address, [*self.machine.enter, *as_owner()])
        for name, text in (("key", s3.KEY), ("secret", s3.SECRET)):
            (path := self.home / name).write_text(text)
            self.options.append(f"--s3-{name}-file={path}")

    def close(self):
        self.stop()
        self.machine.close()


# ---- batch jobs ----

ITEM_BYTES = 240  # random, so that wal_compression gains nothing; in hex just too short for an index to compress it
ROWS_IN_MEGABYTE = 2000
JOBS = ("index", "update", "copy")  # the last one also removes the dead rows of the second


class Batch:
    """Batch jobs on the table batch.orders, with the connection string that the function `dsn` returns.

    As a context it runs them in turn in the background, `rest` seconds apart, on whichever server is the primary. A
    job ends with its commit, which waits until a standby has its WAL. The end of the context abandons the last job.
    """

    def __init__(self, dsn, megabytes=JOB_MEGABYTES, rest=0.1):
        items = (os.urandom(ITEM_BYTES).hex() for _ in range(megabytes * ROWS_IN_MEGABYTE))
        self.rows = "".join(f"{number}\t{item}\n" for number, item in enumerate(items)).encode()
        self.session, self.rest = Session(dsn, limit=0), rest
        self.turns, self.job = itertools.cycle(JOBS), None  # the newest
        self.committed, self.error = [], None  # the jobs, and why the last one failed
        self.thread, self.stopping = None, threading.Event()

    def install(self):
        """The role must be allowed to create a schema."""
        query(self.session.dsn(), "create schema batch", "create table batch.orders (id int, item text)")
        self.run("copy")

    def run(self, job):
        """One of JOBS, up to its commit."""
        self.job = job
        with contextlib.closing(self.session):
            self.session.open()
            with self.session as cursor:
                if job == "index":
                    cursor.execute("create index by_item on batch.orders (item, id); drop index batch.by_item")
                elif job == "update":
                    cursor.execute("update batch.orders set id = id + 1")
                else:
                    statements = "truncate batch.orders; copy batch.orders from stdin"
                    cursor.copy_expert(statements, io.BytesIO(self.rows), size=1 << 20)

    def _run_in_turn(self):
        for job in self.turns:
            try:
                self.run(job)
                self.committed.append(job)
            except (psycopg2.Error, SystemError) as error:  # the second is psycopg2's if a COPY fails midway
                self.error = error
                self.stopping.wait(1)  # as a scheduler retries
            if self.stopping.wait(self.rest):
                return

    def __enter__(self):
        self.stopping.clear()
        self.thread = threading.Thread(target=self._run_in_turn, daemon=True)
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        while self.thread.is_alive():
            self.session.cut_if_due(float("inf"))
            self.thread.join(0.05)


def unsent_megabytes(primary):
    """The WAL that no standby has yet."""
    least = ("select min(pg_current_wal_flush_lsn() - flush_lsn)::float8 from pg_stat_replication"
             " join pg_stat_activity using (pid) where datid is null")  # a logical consumer is no standby
    return (primary.value(least) or 0) / 2**20


def wait_lag_known(primary, megabytes=JOB_MEGABYTES / 2, limit=60):
    """Until a batch job has put every standby so far behind, and the primary has published that."""
    def behind():
        rows = [row for row in primary.rest("/cluster")[1]["members"] if isinstance(row.get("receive_lag"), int)]
        known = rows and min(row["receive_lag"] for row in rows) / 2**20 >= megabytes
        return known and unsent_megabytes(primary) >= megabytes

    wait_for(behind, f"{megabytes} MB of WAL that no standby has", limit)


# ---- the steady writer ----

# A member's slot still shows what it has confirmed when its connection has just ended.
SECOND_COPY = """
select current_setting('synchronous_standby_names') <> '' and %(position)s <= greatest(
    (select max(flush_lsn) from pg_stat_replication where application_name = any(%(members)s)),
    (select max(restart_lsn) from pg_replication_slots where slot_name = any(%(members)s))),
    format('at %%s: %%s with synchronous_standby_names %%L and the senders %%s', now(), %(position)s,
           current_setting('synchronous_standby_names'),
           array(select (application_name, sync_state, flush_lsn) from pg_stat_replication))
"""


class PositionSession(Session):
    def row(self, statement, values):
        more = "host(inet_server_addr()), pg_current_wal_insert_lsn()"
        _, in_recovery, epoch, address, self.position = super().row(f"{statement}, {more}", values)
        return address, in_recovery, epoch  # all hosts have the same port


class SteadyWriters(Writers):
    """A session on each host, so that no client's timeout adds to a pause. It waits for a commit behind a batch job.

    After each commit it asks PostgreSQL whether commits wait for a standby, and whether one has confirmed that commit.
    `on_one_disk` are the commits for which that is not so. `positions` has the time and the LSN of each commit.
    """

    def __init__(self, cluster, interval=0.02, limit=60, table=None):
        dsns = [node.dsn(options="'-c log_min_messages=fatal'", **KEEPALIVES) for node in cluster.databases()]
        super().__init__(dsns, table or cluster.new_table(), interval, limit, session=PositionSession)
        self.members, self.on_one_disk = [node.name for node in cluster.databases()], []
        self.positions = []

    def write(self, session):
        op = super().write(session)
        if op.outcome == OK and session.connection:
            self.positions.append((op.ended, session.position))
            with contextlib.suppress(psycopg2.Error), session as cursor:
                cursor.execute(SECOND_COPY, {"position": session.position, "members": self.members})
                confirmed, seen = cursor.fetchone()
                if not confirmed:
                    op.error = seen
                    self.on_one_disk.append(op)
        return op


# ---- the cluster ----


class ShapedHost(CabledHost):
    def lose_power(self):
        """It says no good-bye. boot_again() brings it back."""
        self.machine.pull_cable()
        self.kill_all()


class ShapedCluster(VipCluster):
    network_type = DistantNetwork
    bucket = batch = None

    def primaries(self):
        """A host without power would answer only with a timeout."""
        return [node for node in self.nodes if node.running() and node.status("/primary") == 200]

    def limit_links(self, bits=LINK_BITS):
        for node in self.nodes:
            limit_link(node.machine.enter, bits)

    def set_up_backups(self, round_trip=ROUND_TRIP):
        """With the default schedule. The bucket moves away after the first backup, which saves time."""
        self.bucket = DistantBucket(self)
        backup(self, "setup", *self.bucket.options, "--no-encrypt")
        self.network.set_round_trip(round_trip)
        self.settle()

    def wait_archived(self, limit=60):
        """The primary completes a segment, and has then archived all of its WAL."""
        primary = self.wait_primary()
        primary.sql("select txid_current()")
        name = primary.value("select pg_walfile_name(pg_switch_wal())")
        status = Path(primary.data, "pg_wal", "archive_status")

        def archived():
            if waiting := sorted(path.stem for path in status.glob("*.ready") if path.stem <= name):
                raise ValueError(f"{primary} has not archived {waiting}")
            return any(self.bucket.data.glob(f"db/archive/*/*/*/{name}-*"))

        wait_for(archived, f"{name} in the bucket", limit)

    def close(self):
        if self.bucket:
            self.bucket.close()
        super().close()
        self.network.close()


def shaped_cluster(make_cluster, size=3, witness=False, options=(), backups=True, round_trip=ROUND_TRIP):
    """A settled ShapedCluster. `make_cluster` is the fixture, or takes the same arguments."""
    if reason := obstacle():
        pytest.skip(reason)
    cluster = init_cluster(functools.partial(make_cluster, ShapedCluster), size, witness, options, ShapedHost)
    cluster.batch = Batch(functools.partial(cluster.multi_dsn, **KEEPALIVES))
    cluster.batch.install()
    if backups:
        cluster.set_up_backups(round_trip)
    cluster.wait_caught_up()
    cluster.limit_links()
    return cluster
