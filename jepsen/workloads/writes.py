"""Production workloads that write: savepoints, prepared transactions and DDL."""

import random
import time
from contextlib import closing
from typing import Any, Callable

from history import Op
from jepsen.workloads.plain import Workload, Writers, evidence


class Ledger(Writers):
    """Each transaction records its ID in jepsen_NAME. The IDs are checked like those of the set workload."""

    sessions = 1
    interval = 1.0
    enough = 4
    served = 2
    limit = 10.0

    def start(self, watch: Any, seed: int) -> None:
        self.random = random.Random(f"{seed} {self.name}")
        Workload.start(self, watch, seed)

    def ready(self) -> bool:
        return len(self.acknowledged()) >= self.served

    def record(self, cursor: Any, op: Op) -> None:
        evidence(cursor, op)
        cursor.execute(f"insert into jepsen_{self.name} values ({op.id}) returning pg_current_wal_insert_lsn() - '0/0'")
        op.lsn = int(cursor.fetchone()[0])

    def damage(self, node: Any) -> list[str]:
        """Effects on this node that do not match the recorded IDs."""
        raise NotImplementedError

    def finish(self) -> None:
        super().finish()
        self.errors += [f"{node}: {problem}" for node in self.lab.nodes for problem in self.damage(node)]


class Savepoints(Ledger):
    """Transactions that overflow the cache of 64 subtransactions and stay open, some across a checkpoint."""

    name = "savepoints"
    tables = (
        "create table jepsen_savepoints (id bigint primary key)",
        "create table jepsen_savepoint_rows (id bigint, step int)",
    )
    steps = range(80)
    kept = [step for step in steps if step % 10]

    def perform(self, cursor: Any, op: Op, commits: Callable[[], None]) -> dict[str, int]:
        statements = ["begin"]
        for step in self.steps:
            statements += ["savepoint s", f"insert into jepsen_savepoint_rows values ({op.id}, {step})"]
            statements.append("release s" if step in self.kept else "rollback to s; release s")
        cursor.execute("; ".join(statements))
        cursor.execute("select count(distinct xmin::text) from jepsen_savepoint_rows where id = %s", (op.id,))
        result = {"subtransactions": cursor.fetchone()[0], "checkpoint": len(self.acknowledged()) % 4 == 0}
        if result["checkpoint"]:
            cursor.execute("checkpoint")
        time.sleep(self.random.uniform(0, 3))
        self.record(cursor, op)
        commits()
        cursor.execute("commit")
        return result

    def damage(self, node: Any) -> list[str]:
        rows = dict(node.sql("select id, array_agg(step order by step) from jepsen_savepoint_rows group by id"))
        expected = {id_: self.kept for id_ in self.present[node.name]}
        wrong = [id_ for id_ in rows.keys() | expected.keys() if rows.get(id_) != expected.get(id_)]
        return [f"transaction {id_} left the rows {rows.get(id_)}" for id_ in wrong]

    def coverage(self) -> dict[str, int]:
        overflowed = [op for op in self.acknowledged() if op.result["subtransactions"] > 64]
        return {
            "commits with over 64 subtransactions": len(overflowed),
            "of them open at a checkpoint": sum(op.result["checkpoint"] for op in overflowed),
        }


class Prepared(Ledger):
    """Two-phase commit. An acknowledged PREPARE must be committable on whichever node is the primary later.

    Each operation leaves its transaction prepared for the next one, so every failover finds one in doubt.
    Transactions with a negative ID are prepared and then rolled back."""

    name = "prepared"
    timeouts = (None,)  # nothing holds back the cancel of a COMMIT PREPARED (docs/connect/applications.md)
    tables = ("create table jepsen_prepared (id bigint primary key)",)
    configuration = {"postgresql": {"parameters": {"max_prepared_transactions": 20}}}

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.resolved_on: dict[int, Any] = {}

    def perform(self, cursor: Any, op: Op, commits: Callable[[], None]) -> None:
        self.resolve(cursor, op.server)
        cursor.execute(f"begin; insert into jepsen_prepared values ({-op.id}); prepare transaction '{-op.id}'")
        cursor.execute("begin")
        self.record(cursor, op)
        commits()
        cursor.execute(f"prepare transaction '{op.id}'")

    def resolve(self, cursor: Any, server: Any) -> None:
        cursor.execute("select gid::bigint from pg_prepared_xacts")
        for id_, in cursor.fetchall():
            cursor.execute(f"{'commit' if id_ > 0 else 'rollback'} prepared '{id_}'")
            self.resolved_on[id_] = server

    def finish(self) -> None:
        primary = self.lab.wait_primary()
        with closing(primary.connect(options="'-c statement_timeout=20s'")) as connection:
            self.resolve(connection.cursor(), primary.name)
        self.lab.wait_caught_up()
        super().finish()

    def damage(self, node: Any) -> list[str]:
        return [f"transaction {gid} is still prepared" for gid, in node.sql("select gid from pg_prepared_xacts")]

    def coverage(self) -> dict[str, int]:
        committed = sum(id_ > 0 for id_ in self.resolved_on)
        return {"committed": committed, "rolled back": len(self.resolved_on) - committed}

    def remarks(self) -> list[str]:
        moved = sum(self.resolved_on.get(op.id, op.server) != op.server for op in self.acknowledged())
        return [*super().remarks(), f"prepared: {moved} committed on another node than the one that prepared them"]


class Migrations(Ledger):
    """Each transaction creates, indexes and rewrites a table, and drops the table of its predecessor."""

    name = "ddl"
    tables = ("create table jepsen_ddl (id bigint primary key)", "create schema migrations")
    interval = 2.0
    existing = "select tablename from pg_tables where schemaname = 'migrations'"

    def perform(self, cursor: Any, op: Op, commits: Callable[[], None]) -> None:
        cursor.execute("begin; lock jepsen_ddl in exclusive mode")
        cursor.execute(self.existing)
        for old, in cursor.fetchall():
            cursor.execute(f"drop table migrations.{old}")
        table = f"migrations.t{op.id}"
        cursor.execute(
            f"create table {table} as select generate_series(1, 100) k; create index on {table} (k); "
            f"alter table {table} alter k type bigint, add id bigint default {op.id}"
        )
        self.record(cursor, op)
        commits()
        cursor.execute("commit")

    def damage(self, node: Any) -> list[str]:
        last = max(self.present[node.name], default=0)
        tables = [table for table, in node.sql(self.existing)]
        if tables != [f"t{last}"]:
            return [f"migration {last} was the last, but the tables are {tables}"]
        rows = node.sql(f"set enable_seqscan = off; select k, id from migrations.t{last} order by k")
        return [] if rows == [(k, last) for k in range(1, 101)] else [f"table t{last} holds {rows}"]

    def coverage(self) -> dict[str, int]:
        return {"migrations": len(self.acknowledged())}
