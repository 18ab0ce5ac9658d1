"""What the scorecard reads from the cluster and the bucket."""

import contextlib
import json
import threading
import time
from datetime import datetime
from pathlib import Path

from lab.features.backups import backup_json
from lab.features.findings import in_api
from scorecard import restorable

# It follows each promotion until the consumers have logged in again. One that stays away has missing rows.
OF_CONSUMERS = {"slot_consumer_missing"}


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


def received_megabytes(hosts):
    links = [json.loads(host.machine.ip("-j", "-s", "link", "show", "eth0"))[0] for host in hosts]
    return sum(link["stats64"]["rx"]["bytes"] for link in links) / 2**20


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
