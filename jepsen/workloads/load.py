"""Production workloads that occupy the servers: long readers, connection pools and WAL archiving."""

import os
import random
import re
import select
import threading
from typing import Any, Callable

import psycopg2

from history import Op
from jepsen.hosts.production import POOL_ROLE
from jepsen.workloads.plain import Workload
from jepsen.workloads.sessions import Session
from lab.backends import namespaces
from lab.processes import Timeout, wait_for

ARCHIVE = os.path.join(namespaces.STORE, "archive")


class Readers(Workload):
    """Reports hold a snapshot and a table lock on each standby. DDL on the primary makes replay wait for them."""

    name = "readers"
    tables = ("create table jepsen_report as select generate_series(1, 50) v",)
    sessions = 1
    interval = 2.0
    enough = 4
    served = 2
    seconds = (3, 3, 6, 12, 40)  # the longest outlasts the default max_standby_streaming_delay
    read = (
        "select sum(v), exists (select from pg_locks where relation = 'jepsen_report'::regclass and not granted) "
        "from jepsen_report"
    )

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.stopping = threading.Event()
        self.blocked_replay: set[float] = set()  # reports, by their start

    def start(self, watch: Any, seed: int) -> None:
        for node in self.lab.nodes:
            session = Session(watch, self.lab.nodes, pinned=node, limit=max(self.seconds) + 10)
            self.start_client(session, f"{seed} report {node}")
        super().start(watch, seed)

    def stop(self) -> None:
        self.stopping.set()
        super().stop()

    def ready(self) -> bool:
        return all(self.coverage().values())

    def make(self, rng: random.Random, session: Any) -> Op:
        if session.pinned is not None:
            return Op(None, "report", rng.choice(self.seconds) if self.ready() else min(self.seconds))
        return Op(None, "alter" if rng.random() < 0.1 or not self.blocked_replay else "update")

    def perform(self, cursor: Any, op: Op, commits: Callable[[], None]) -> list[int]:
        if op.f == "report":
            return self.report(cursor, op)
        commits()
        cursor.execute("update jepsen_report set v = v + 1")
        if op.f == "alter":
            cursor.execute("alter table jepsen_report alter v set default 0")
        return []

    def report(self, cursor: Any, op: Op) -> list[int]:
        """The sum that one snapshot showed in each second, for as long as the server was a standby."""
        sums: list[int] = []
        if cursor.connection.get_transaction_status() != psycopg2.extensions.TRANSACTION_STATUS_IDLE:
            cursor.execute("rollback")  # a recovery conflict cancelled the previous report
        cursor.execute("begin isolation level repeatable read")
        while len(sums) < op.value and not self.stopping.is_set():
            cursor.execute("select pg_is_in_recovery()")
            if not cursor.fetchone()[0]:
                break
            cursor.execute(self.read)
            total, blocking = cursor.fetchone()
            sums.append(total)
            if blocking:
                self.blocked_replay.add(op.begun)
            cursor.execute("select pg_sleep(1)")
        cursor.execute("commit")
        return sums

    def problems(self) -> list[str]:
        return [f"a snapshot changed: {op}" for op in self.acknowledged() if len(set(op.result)) > 1]

    def coverage(self) -> dict[str, int]:
        return {
            "reports completed on standbys": sum(len(op.result) == op.value for op in self.acknowledged()),
            "reports blocked replay": len(self.blocked_replay),
        }


class Connections(Workload):
    """A pool for each node takes all connection slots but those reserved for superusers and one more."""

    name = "connections"
    interval = 1.0
    enough = 10
    served = 3
    burst = 20  # new connections in one operation
    spare = (
        "select current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int "
        "- 1 - count(*) from pg_stat_activity where backend_type = 'client backend'"
    )

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.pools: dict[Any, list[Any]] = {node: [] for node in self.lab.nodes}

    def start(self, watch: Any, seed: int) -> None:
        for node in self.pools:
            self.start_client(Session(watch, self.lab.nodes, pinned=node), seed)

    def stop(self) -> None:
        super().stop()
        for pool in self.pools.values():
            while pool:
                pool.pop().close()

    def ready(self) -> bool:
        return all(self.coverage().values())

    def make(self, _rng: random.Random, _session: Any) -> Op:
        return Op(None, "fill")

    def perform(self, cursor: Any, op: Op, _commits: Callable[[], None]) -> int:
        node, pool = next(item for item in self.pools.items() if item[0].name == op.server)
        self.discard_broken(pool)
        cursor.execute(self.spare)
        spare: int = cursor.fetchone()[0]
        for _ in range(min(-spare, len(pool))):
            pool.pop().close()
        for _ in range(min(spare, self.burst)):
            # Without TLS, to save CPU time. Keepalives find the connections that a reboot has broken.
            pool.append(node.connect(user=POOL_ROLE, sslmode="disable", keepalives_idle=5, keepalives_interval=2))
        return spare

    @staticmethod
    def discard_broken(pool: list[Any]) -> None:
        """An idle connection becomes readable when it ends."""
        poll = select.poll()
        for connection in pool:
            poll.register(connection, select.POLLIN)
        readable = dict(poll.poll(0))
        for connection in [connection for connection in pool if connection.fileno() in readable]:
            pool.remove(connection)
            connection.close()

    def problems(self) -> list[str]:
        return []  # only load: the other verdicts show what it breaks

    def coverage(self) -> dict[str, int]:
        full = [op.server for op in self.acknowledged() if op.result <= 0]
        return {f"times {node} was at the limit": full.count(node.name) for node in self.pools}


class Archive(Workload):
    """All hosts share a WAL archive and restore from it. The last primary must still be able to archive."""

    name = "archive"
    sessions = 0
    enough = 0
    configuration = {
        "postgresql": {
            "parameters": {
                "archive_mode": "on",
                "archive_timeout": "30s",
                "archive_command": (
                    f"if test -e {ARCHIVE}/%f; then cmp -s %p {ARCHIVE}/%f; "
                    f"else t=$(mktemp -p {ARCHIVE}) && cp --sparse=always %p $t && mv $t {ARCHIVE}/%f; fi"
                ),
            },
            "recovery_conf": {"restore_command": f"test -e {ARCHIVE}/%f && cp {ARCHIVE}/%f %p"},
        }
    }

    def finish(self) -> None:
        primary = self.lab.wait_primary()
        segment = primary.value("select pg_walfile_name(pg_logical_emit_message(true, 'jepsen', ''))")
        primary.sql("select pg_switch_wal()")
        try:
            wait_for(lambda: segment in os.listdir(ARCHIVE), f"{primary} to archive {segment}", 90)
        except Timeout as error:
            self.errors.append(f"{error}; it failed on {primary.value('select last_failed_wal from pg_stat_archiver')}")

    def problems(self) -> list[str]:
        return []  # finish() has reported them

    def coverage(self) -> dict[str, int]:
        segments = [name for name in os.listdir(ARCHIVE) if re.fullmatch("[0-9A-F]{24}", name)]
        return {"segments archived": len(segments), "timelines": len({name[:8] for name in segments})}
