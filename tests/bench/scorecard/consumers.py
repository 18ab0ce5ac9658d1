"""A subscriber and pg_recvlogical, which read the steady writers' table through declared slots.

That table is not in the application's database. So no batch job is decoded, and the consumers add little to the load
of the primary and of its link.
"""

import contextlib
import itertools
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from lab.cluster import Node
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.ports import free_ports
from lab.processes import environment, popen_user, wait_for
from lab.shape import KEEPALIVES, ShapedCluster
from lab.sql import query
from lab.writer import CREATE
from scorecard import deliveries

TABLE = "published"
PLUGINS = {"subscriber": "pgoutput", "recvlogical": "test_decoding"}  # by the names of the slots


class Consumers:
    """They run from start() to stop(), over any number of rounds. Each row of all rounds takes its ID from `ids`."""

    def __init__(self, cluster: ShapedCluster, subscriber: PlainPostgres) -> None:
        self.cluster, self.subscriber = cluster, subscriber
        self.output = Path(subscriber.directory, "recvlogical.out")
        self.recvlogical: subprocess.Popen | None = None
        self.ids = itertools.count(1)
        self.first_id = 0  # of this round

    def start(self) -> None:
        """Returns when `slots wait` calls the slots safe. Up to PostgreSQL 16 that restarts the standbys."""
        primary, dsn = self.cluster.settle(), self.cluster.multi_dsn(**KEEPALIVES, application_name="consumer")
        declarations = [f"--set=slots.{slot}={{type: logical, database: postgres, plugin: {plugin}}}"
                        for slot, plugin in PLUGINS.items()]
        self.cluster.cli("edit-config", "--force", *declarations, node=primary)
        wait_for(lambda: all(self.has_confirmed(primary, slot, "0/1") for slot in PLUGINS), "the declared slots")
        query(self.subscriber.dsn(), f"create subscription subscriber connection $${dsn}$$ publication {TABLE} "
                                     "with (create_slot = false, copy_data = false)")
        command = [f"{bin_dir()}/pg_recvlogical", "--start", "--slot=recvlogical", f"--dbname={dsn}",
                   f"--file={self.output}", "--status-interval=1", "--fsync-interval=1"]
        with open(self.output.with_suffix(".log"), "ab") as log:
            self.recvlogical = subprocess.Popen(command, stderr=log, cwd="/", env=environment(), **popen_user())
        self.cluster.cli("slots", "wait", "--timeout=150", node=primary, limit=180)

    def stop(self) -> None:
        """Also drops the slots, so that start() begins with consumers that are neither ahead nor behind."""
        primary = self.cluster.wait_primary()
        self.end_recvlogical()
        query(self.subscriber.dsn(), "alter subscription subscriber disable",
              "alter subscription subscriber set (slot_name = none)", "drop subscription subscriber")
        self.cluster.cli("edit-config", "--force", *(f"--set=slots.{slot}=null" for slot in PLUGINS), node=primary)
        wait_for(lambda: not primary.sql("select 1 from pg_replication_slots where slot_type = 'logical'"),
                 "the slots to be dropped")

    def end_recvlogical(self) -> None:
        if self.recvlogical:
            self.recvlogical.kill()
            self.recvlogical.wait()
        self.recvlogical = None

    def begin_round(self) -> None:
        if self.recvlogical is None:
            self.start()
        self.first_id = next(self.ids)
        self.cluster.settle().sql(f"truncate {TABLE}")

    def received(self, slot: str) -> list[int]:
        """The rows of this round."""
        if slot == "subscriber":
            rows = [number for (number,) in query(self.subscriber.dsn(), f"select id from {TABLE}")]
        else:
            rows = deliveries.decoded_rows(self.output.read_text(), TABLE)
        return [number for number in rows if number >= self.first_id]

    @staticmethod
    def has_confirmed(primary: Node, slot: str, position: str) -> bool:
        return bool(primary.sql("select 1 from pg_replication_slots where slot_name = %s and confirmed_flush_lsn >= %s",
                                slot, position))

    def keep_logs(self, directory: Path) -> None:
        shutil.copy(Path(self.subscriber.directory, "log"), directory / "subscriber.log")
        for path in Path(self.subscriber.directory).glob("recvlogical.*"):
            shutil.copy(path, directory)


def table_rows(primary: Node) -> list[int]:
    return [number for (number,) in primary.sql(f"select id from {TABLE}")]


@contextlib.contextmanager
def consumers_of(cluster: ShapedCluster) -> Iterator[Consumers]:
    """The subscriber's table has no key, so that a row which comes twice is counted and does not stop it."""
    primary = cluster.settle()
    if primary.value("show wal_level") != "logical":
        cluster.cli("edit-config", "--force", "--pg=wal_level=logical", node=primary)
        names = [host.name for host in cluster.databases()]
        wait_for(lambda: all(cluster.members(primary)[name].get("pending_restart") for name in names),
                 "the pending restarts")
        cluster.cli("restart", "--rolling", "--pending", "--force", node=primary, limit=300)
    query(cluster.settle().dsn(), CREATE.format(table=TABLE),
          f"create publication {TABLE} for table {TABLE} with (publish = 'insert')")
    with contextlib.closing(PlainPostgres(f"{cluster.directory}/subscriber", *free_ports(1))) as subscriber:
        subscriber.create()
        subscriber.start("wal_retrieve_retry_interval=1s", "wal_receiver_status_interval=1s")
        query(subscriber.dsn(), f"create table {TABLE} (id bigint, client text)")
        consumers = Consumers(cluster, subscriber)
        try:
            yield consumers
        finally:
            consumers.end_recvlogical()
