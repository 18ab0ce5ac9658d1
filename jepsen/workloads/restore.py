"""Takes a backup before the faults. Afterwards it restores that backup through the archive, and compares every row
with the live primary."""

import os
import threading
from collections import Counter
from contextlib import closing, suppress
from typing import Any

import restore
from jepsen.faults.backup import CHANGES
from jepsen.hosts.backup import DOWN, SEGMENT_BYTES, SLOW
from jepsen.workloads.plain import Workload
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.processes import Timeout, environment, run, wait_for

DRAIN_LIMIT = 60  # seconds in which no missing file reaches the archive
WATCH_SECONDS = 0.1
TABLES = "select relid::regclass::text from pg_stat_user_tables"
# The backup has the paths and rules of the host on which it was taken.
CONFIGURATION = {"postgresql.conf": "shared_buffers = 16MB\n", "pg_hba.conf": "host all all 127.0.0.1/32 trust\n"}


def all_rows(server: Any) -> dict[str, list[str]]:
    rows = {}
    with closing(server.connect(connect_timeout=20)) as connection, connection.cursor() as cursor:
        cursor.execute(TABLES)
        for table, in cursor.fetchall():
            cursor.execute(f"select whole_row::text from {table} whole_row")
            rows[table] = [row for row, in cursor.fetchall()]
    return rows


class Restore(Workload):
    name = "restore"
    counted_at_finish = True
    sessions = 0
    enough = 0
    # Every segment switch looks like a megabyte of lag.
    configuration = {"maximum_lag_on_failover": 16 << 20, "postgresql": {"parameters": {"wal_keep_size": "16MB"}}}

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.server = PlainPostgres(os.path.join(self.lab.directory, self.name), 5432)
        self.histories: dict[str, bytes] = {}  # as last seen in the archive
        self.stopping = threading.Event()
        self.first_lsn = ""
        self.needed: list[str] = []
        self.rows = 0

    def prepare(self) -> None:
        primary = self.lab.wait_primary()
        self.lab.tool.back_up(primary)
        self.first_lsn = primary.value("select redo_lsn::text from pg_control_checkpoint()")
        threading.Thread(target=self.watch_histories, daemon=True).start()

    def watch_histories(self) -> None:
        """pgBackRest refuses to replace a segment, but not a history file."""
        while not self.stopping.wait(WATCH_SECONDS):
            for path in self.lab.tool.history_files():
                with suppress(FileNotFoundError), open(path, "rb") as file:
                    name, content = os.path.basename(path), file.read()
                    if self.histories.get(name, content) != content:
                        self.errors.append(f"{name} was replaced in the archive by {content[:200]!r}")
                    self.histories[name] = content

    def finish(self) -> None:
        self.needed = wait_for(self.close_last_segment, "the primary to switch its WAL segment")
        self.wait_for_the_archive()
        live = wait_for(lambda: all_rows(self.lab.wait_primary()), "the rows of the primary")
        self.rows = sum(map(len, live.values()))
        if self.recover():
            self.server.start()
            self.errors += restore.differences(live, all_rows(self.server))
            self.server.stop()
        self.stopping.set()

    def close_last_segment(self) -> list[str]:
        """Returns the files that the archive must hold."""
        primary = self.lab.wait_primary()
        last_lsn = primary.value("select pg_logical_emit_message(true, 'jepsen', '')::text")
        segment = primary.value("select pg_walfile_name(%s)", last_lsn)
        primary.sql("select pg_switch_wal()")
        history = primary.value("select pg_read_file(%s, 0, 1000000, true)", f"pg_wal/{segment[:8]}.history")
        return list(restore.needed_files(history or "", int(segment[:8], 16), self.first_lsn, last_lsn, SEGMENT_BYTES))

    def missing(self) -> list[str]:
        archived = self.lab.tool.segments() | set(map(os.path.basename, self.lab.tool.history_files()))
        return [name for name in self.needed if name not in archived]

    def wait_for_the_archive(self) -> None:
        """Judges by the archive's contents, so that it does not depend on what pgquorum reports."""
        while missing := self.missing():
            try:
                wait_for(lambda: len(self.missing()) < len(missing), "the backlogs to drain", DRAIN_LIMIT)
            except Timeout:
                self.errors.append(f"the archive lacks {len(missing)} of {len(self.needed)} files: {' '.join(missing)}")
                return

    def recover(self) -> bool:
        """In single-user mode, which exits when recovery has ended or failed."""
        self.lab.make_directory(self.server.directory)
        variables = self.lab.tool.restore(self.server.data)
        for name, text in CONFIGURATION.items():
            with open(os.path.join(self.server.data, name), "w", encoding="utf-8") as file:
                file.write(text)
        command = [f"{bin_dir()}/postgres", "--single", "-D", self.server.data, "-c", "hot_standby=off", "postgres"]
        result = run(command, check=False, limit=600, env=environment(**variables), cwd=self.server.directory)
        with open(os.path.join(self.server.directory, "log"), "w", encoding="utf-8") as file:
            file.write(result.stderr)
        if result.returncode != 0:
            self.errors.append(f"recovery from the archive failed: {result.stderr[-500:]}")
        return bool(result.returncode == 0)

    def problems(self) -> list[str]:
        return []  # finish() has reported them

    def coverage(self) -> dict[str, int]:
        kinds = Counter(kind for kind, _ in self.lab.changes)
        states = Counter(state for _, state in self.lab.changes)
        return {
            "rows compared": self.rows,
            "archived files needed": len(self.needed),
            "changes of timeline": len({name[:8] for name in self.needed}) - 1,
            **{f"faults of kind {change.kind}": kinds[change.kind] for change in CHANGES.values()},
            **{f"with the archive {state}": states[state] for state in (SLOW, DOWN)},
        }
