"""The two clusters: three members made by `init` and `join`, with backups in a directory."""

import dataclasses
from concurrent.futures import ThreadPoolExecutor

from bench_common import progress
from lab.cluster import Cluster, Node
from lab.features.backups import archive, backed_up_cluster, backup
from lab.plain_postgres import major
from lab.processes import wait_for
from lab.sql import query

TABLES_PER_COMMIT = 500  # each takes locks until then


@dataclasses.dataclass(frozen=True)
class Shape:
    databases: int
    tables: int  # half of them in the database app, the others spread over all
    timelines: int
    slots: int  # half of them logical, each in another database

    def __str__(self) -> str:
        return ", ".join(f"{count:,} {name}" for name, count in dataclasses.asdict(self).items())

    def scaled(self, scale: float) -> "Shape":
        """Never below the small shape."""
        pairs = zip(dataclasses.astuple(self), dataclasses.astuple(SHAPES["small"]))
        return Shape(*(max(round(count * scale), least) for count, least in pairs))

    def database_names(self) -> list[str]:
        return ["app", *(f"tenant{number}" for number in range(1, self.databases))]

    def declared_slots(self) -> dict[str, dict[str, str]]:
        names = self.database_names()
        slots = {}
        for number in range(self.slots // 2):
            slots[f"cdc{number}"] = {"type": "logical", "database": names[number % len(names)], "plugin": "pgoutput"}
            slots[f"wal{number}"] = {"type": "physical"}
        return slots


SHAPES = {"small": Shape(1, 10, 2, 2), "wide": Shape(100, 20_000, 50, 60)}


def create_database(primary: Node, name: str, tables: int) -> None:
    strategy = "strategy file_copy" if major() >= 15 else ""  # spares 4 MB of WAL
    query(primary.dsn(connect_timeout=60), f"create database {name} {strategy}")
    statements = [f"create table t{number} (id int primary key)" for number in range(tables)]
    commits = [";".join(statements[first:first + TABLES_PER_COMMIT]) for first in range(0, tables, TABLES_PER_COMMIT)]
    query(primary.dsn(dbname=name, connect_timeout=60), *commits)


def fill(primary: Node, shape: Shape) -> None:
    each = max(shape.tables // 2 // shape.databases, 1)
    first, *others = shape.database_names()
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda name: create_database(primary, name, each), others))
    create_database(primary, first, shape.tables - each * len(others))
    query(primary.dsn(dbname=first), "create role app login",
          "create table orders (id int primary key)", "insert into orders select generate_series(1, 1000)")


def wait_slots(cluster: Cluster) -> None:
    """Nobody consumes the logical slots, and a standby can use its copy only once the slot has moved on."""

    def ready() -> bool:
        primary = cluster.wait_primary()
        for name, database in primary.sql("select slot_name, database from pg_replication_slots where database <> ''"):
            query(primary.dsn(dbname=database), f"select pg_replication_slot_advance('{name}', pg_current_wal_lsn())")
        return cluster.cli("slots", "wait", "--timeout=5", node=primary, check=False).returncode == 0

    wait_for(ready, "the copies of the slots", 300)


def build(cluster: Cluster, shape: Shape, ttl: float) -> None:
    """The timelines are made while a switchover is still cheap, but after `backup setup`, so the archive has them."""
    progress(f"building a cluster with {shape}")
    backed_up_cluster(lambda **_: cluster)
    cluster.cli("edit-config", "--force", "-s", f"ttl={ttl}", "-p", "wal_level=logical",
                "-p", f"max_replication_slots={shape.slots + 10}")
    cluster.cli("restart", "--rolling", "--pending", "--force")
    while cluster.settle().timeline() < shape.timelines:
        cluster.cli("switchover", "--force")
    progress("  the timelines are made")
    fill(cluster.settle(), shape)
    cluster.wait_caught_up(600)
    progress("  the tables are made")
    backup(cluster, "now", "--full")
    cluster.cli("edit-config", "--force", "--apply", "-", input=repr({"slots": shape.declared_slots()}))
    wait_slots(cluster)
    archive(cluster)
    cluster.settle()
    progress("  the backup and the slots are made")
