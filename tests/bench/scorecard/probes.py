"""What the scorecard reads from the cluster and the bucket."""

import contextlib
import json
import re
import threading
import time
from datetime import datetime
from pathlib import Path

import psycopg2

from lab.features.backups import backup_json
from lab.features.findings import in_api
from scorecard import restorable

# It follows each promotion until the consumers have logged in again. One that stays away has missing rows.
OF_CONSUMERS = {"slot_consumer_missing"}

HEADER_BYTES = 66  # of Ethernet, IP and TCP with timestamps
REPAIR = re.compile("running pg_rewind|base backup")
CONFIRMING = "select application_name from pg_stat_replication where sync_priority > 0 and state = 'streaming'"


def findings(host, levels=("wrong", "risk")):
    return {code for code, level, _ in in_api(host) if level in levels}


class Alarms:
    """Collects the new findings that two polls in a row show on one of `hosts`, until it is closed."""

    def __init__(self, hosts):
        self.hosts, self.seen = list(hosts), set()
        self.before = self._poll()
        self.stopping = threading.Event()
        threading.Thread(target=self._run, daemon=True).start()

    def _poll(self):
        found = set()
        for host in self.hosts:
            with contextlib.suppress(OSError, KeyError, TypeError):  # its agent is restarting
                found |= findings(host)
        return found - OF_CONSUMERS

    def _run(self):
        last = set()
        while not self.stopping.wait(1):
            now = self._poll()
            self.before &= now
            self.seen = self.seen | (now & last) - self.before
            last = now

    def close(self):
        self.stopping.set()


def if_lost(asked, host):
    """What `explain` says about the loss of `host`."""
    rows = asked.rest("/explain")[1]["members"]
    return next(row.get("if_lost") or "" for row in rows if row["name"] == host.name)


def received(host):
    return json.loads(host.machine.ip("-j", "-s", "link", "show", "eth0"))[0]["stats64"]["rx"]


def received_megabytes(hosts):
    return sum(received(host)["bytes"] for host in hosts) / 2**20


def wal_position(standby):
    return standby.value("select (greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0')::bigint"
                         " where pg_is_in_recovery()")


def surplus(standby):
    """All data that its host has received, less its WAL position. Only a difference of two has a meaning."""
    position = wal_position(standby)
    counters = received(standby)
    return counters["bytes"] - HEADER_BYTES * counters["packets"] - position


class Excess:
    """What the standbys receive from now on, beyond the WAL that they lack."""

    def __init__(self, standbys):
        self.before, self.positions = {}, {}
        for standby in standbys:
            with contextlib.suppress(psycopg2.Error, IndexError):  # it is down, or still the primary
                self.before[standby] = surplus(standby), self._repairs(standby)
                self.positions[standby.name] = wal_position(standby)

    @staticmethod
    def _repairs(standby):
        return len(REPAIR.findall(standby.whole_log()))

    def megabytes(self, primary):
        """Of the standby that confirms commits, or the best of several. None if that one was repaired."""
        confirming = {name for name, in primary.sql(CONFIRMING)}
        found = [max(0, surplus(standby) - before) for standby, (before, repairs) in self.before.items()
                 if standby.name in confirming and self._repairs(standby) == repairs]
        return min(found) / 2**20 if found else None

    def lacked_megabytes(self, primary):
        """What the best standby that confirms commits lacked of the WAL before the last promotion."""
        promoted_at = max((row[1] for row in primary.rest("/history")[1]), default=0)
        positions = [self.positions[name] for name, in primary.sql(CONFIRMING) if name in self.positions]
        return max(0, promoted_at - max(positions)) / 2**20 if positions else None


def missing_in_archive(cluster, begin, end):
    """The files that a restore lacks between these positions of the primary's history."""
    primary = cluster.wait_primary()
    timeline = int(primary.value("select pg_walfile_name(pg_current_wal_lsn())")[:8], 16)
    history = Path(primary.data, "pg_wal", f"{timeline:08X}.history").read_text() if timeline > 1 else ""
    (archive,) = cluster.bucket.data.glob("db/archive/*/*-*/")
    archived = {path.name.split("-")[0] for pattern in ("*.history", "*/*") for path in archive.glob(pattern)}
    starts = restorable.timeline_starts(timeline, history)
    return restorable.missing_files(starts, begin, end, archived)


def backup_times(cluster):
    """The start and the end of each backup, on the monotonic clock."""
    offset = time.time() - time.monotonic()
    return [[datetime.fromisoformat(row[key]).timestamp() - offset for key in ("start", "stop")]
            for row in backup_json(cluster, "list", check=False)["backups"]]
