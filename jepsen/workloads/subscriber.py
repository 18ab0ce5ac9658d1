"""A separate PostgreSQL server that subscribes to the table of the set workload through a declared slot."""

import os
from contextlib import closing, suppress
from typing import Any

import subscription
from jepsen.workloads.plain import Workload, replace_lost_slot, slot_gaps
from lab.plain_postgres import PlainPostgres
from lab.processes import Timeout, wait_for

# The apply worker evaluates the defaults. There is no key, so that a row delivered twice shows.
TABLE = (
    "create table jepsen_set (id bigint, arrival bigserial, "
    "origin bigint default coalesce(pg_replication_origin_session_progress(false) - '0/0', 0))"
)


class Subscriber(Workload):
    name = "subscriber"
    counted_at_finish = True
    tables = ("create publication jepsen for table jepsen_set",)
    configuration = {"postgresql": {"parameters": {"wal_level": "logical"}}}
    sessions = 0
    enough = 0

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.server = PlainPostgres(os.path.join(self.lab.directory, self.name), 5432)
        self.present: set[int] = set()
        self.applied: list[subscription.Applied] = []
        self.gaps: set[Any] = set()

    def sql(self, statement: str, *values: Any) -> Any:
        with closing(self.server.connect(connect_timeout=20)) as connection, connection.cursor() as cursor:
            cursor.execute(statement, values)
            return cursor.fetchall() if cursor.description else []

    def prepare(self) -> None:
        # pgoutput cannot decode changes that are older than the publication, so the slot is declared after it.
        self.lab.patch({"slots": {self.name: {"type": "logical", "database": "postgres", "plugin": "pgoutput"}}})
        self.server.create()
        self.server.start("wal_receiver_timeout=5s", "wal_retrieve_retry_interval=1s", "wal_receiver_status_interval=1")
        wait_for(lambda: self.has_slot(self.lab.wait_primary()), "the subscriber's slot")
        self.sql(TABLE)
        self.sql(
            f"create subscription {self.name} connection %s publication jepsen "
            "with (create_slot = false, copy_data = false)",
            self.lab.multi_dsn(tcp_user_timeout=3000),
        )

    def has_slot(self, node: Any) -> bool:
        usable = "select slot_name from pg_replication_slots where confirmed_flush_lsn is not null and not temporary"
        return (self.name,) in node.sql(usable)

    def ready(self) -> bool:
        return all(map(self.has_slot, self.lab.nodes)) and bool(self.sql("select id from jepsen_set limit 1"))

    def finish(self) -> None:
        self.present = {id_ for id_, in self.lab.wait_primary().sql("select id from jepsen_set")}
        with suppress(Timeout):  # problems() names what is missing
            wait_for(self.has_all, "the subscriber to catch up", 60)
        self.server.stop()

    def has_all(self) -> bool:
        replace_lost_slot(self.lab, self.name, "pgoutput")
        rows = self.sql(
            "select id, coalesce(lead(origin) over (order by arrival), "
            "(select remote_lsn - '0/0' from pg_replication_origin_status)::bigint) from jepsen_set order by arrival"
        )
        self.applied = [subscription.Applied(*row) for row in rows]
        self.gaps = slot_gaps(self.lab, self.name, self.synchronous)
        return not self.problems()

    def problems(self) -> list[str]:
        return list(subscription.check(self.others["set"].ops, self.present, self.applied, self.gaps))

    def coverage(self) -> dict[str, int]:
        ids = {row.id for row in self.applied}
        epochs = {op.epoch for op in self.others["set"].acknowledged() if op.id in ids}
        return {"rows applied": len(ids), "epochs": len(epochs)}

    def remarks(self) -> list[str]:
        ids = {row.id for row in self.applied}
        skipped = subscription.skipped(self.others["set"].ops, self.present, self.applied)
        return [
            f"subscriber: applied {len(ids - self.present)} rows that a failover undid, and skipped {len(skipped)} "
            f"as a result; lacks {len(self.present - ids - skipped)} more, with {len(self.gaps)} reported slot gaps"
        ]
