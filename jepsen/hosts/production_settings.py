"""Unusual but legal PostgreSQL settings, and the seeded draw of them for the production profile."""

import random
import subprocess
from typing import NamedTuple, Optional

SHARE = 0.4  # of the settings that one run draws


class Setting(NamedTuple):
    values: tuple[str, ...]
    since: int = 12  # first major version that has it
    for_clients: Optional[str] = None  # what the workloads rely on; set for their roles, never for the agent's


SETTINGS = {
    "default_transaction_isolation": Setting(("serializable", "repeatable read"), for_clients="read committed"),
    "default_transaction_read_only": Setting(("on",), for_clients="off"),
    "default_transaction_deferrable": Setting(("on",), for_clients="off"),
    "synchronous_commit": Setting(("off", "local", "remote_apply"), for_clients="on"),
    "statement_timeout": Setting(("500ms", "5s"), for_clients="0"),
    "lock_timeout": Setting(("50ms",), for_clients="0"),
    "idle_in_transaction_session_timeout": Setting(("500ms",), for_clients="0"),
    "idle_session_timeout": Setting(("700ms", "5s"), since=14, for_clients="0"),
    "transaction_timeout": Setting(("1s",), since=17, for_clients="0"),
    "search_path": Setting(("nowhere",), for_clients="public"),
    "client_min_messages": Setting(("error", "debug1"), for_clients="warning"),
    "lc_messages": Setting(("de_DE.utf8",), for_clients="C"),
    "standard_conforming_strings": Setting(("off",), for_clients="on"),
    "quote_all_identifiers": Setting(("on",), for_clients="off"),
    "exit_on_error": Setting(("on",), for_clients="off"),
    "datestyle": Setting(("German, DMY", "SQL, MDY"), for_clients="ISO"),
    "intervalstyle": Setting(("iso_8601", "sql_standard")),
    "timezone": Setting(("Asia/Kathmandu", "Pacific/Chatham")),
    "bytea_output": Setting(("escape",)),
    "extra_float_digits": Setting(("-15",)),
    "array_nulls": Setting(("off",)),
    "transform_null_equals": Setting(("on",)),
    "work_mem": Setting(("64kB",)),
    "update_process_title": Setting(("off",)),
    "track_activities": Setting(("off",)),
    "track_commit_timestamp": Setting(("on",)),
    "logging_collector": Setting(("on",)),
    "log_error_verbosity": Setting(("terse", "verbose")),
    "restart_after_crash": Setting(("off",)),
    "checkpoint_timeout": Setting(("30s", "1d")),
    "commit_delay": Setting(("10000",)),
    "wal_segment_size": Setting(("1MB", "4MB", "32MB")),
    "wal_writer_delay": Setting(("10s",)),
    "wal_compression": Setting(("on",)),
    "wal_recycle": Setting(("off",)),
    "wal_init_zero": Setting(("off",)),
    "wal_sync_method": Setting(("open_datasync", "fsync")),
    "wal_sender_timeout": Setting(("5s", "5min")),
    "wal_receiver_status_interval": Setting(("1s", "30s")),
    "max_standby_streaming_delay": Setting(("-1", "5s")),
    "max_standby_archive_delay": Setting(("-1", "5s")),
    "summarize_wal": Setting(("on",), since=17),
    "io_method": Setting(("sync",), since=18),
}


def draw(seed: int, major: int) -> dict[str, str]:
    """Each setting has its own generator, so a seed draws the same on all versions and when the table grows."""
    locales = subprocess.run(["locale", "-a"], capture_output=True, text=True, check=True).stdout.split()
    drawn = {}
    for name, setting in SETTINGS.items():
        rng = random.Random(f"setting {seed} {name}")
        values = [value for value in setting.values if name != "lc_messages" or value in locales]
        if rng.random() < SHARE and major >= setting.since and values:
            drawn[name] = rng.choice(values)
    return drawn


def for_clients(major: int) -> dict[str, str]:
    return {name: s.for_clients for name, s in SETTINGS.items() if s.for_clients is not None and major >= s.since}
