"""Watches a scrub or a proof that takes long."""

import contextlib
import json
import re
from pathlib import Path

from lab.features.procedures import procedures
from lab.processes import children, wait_for

SLOW = "200kB"  # a scrub_rate at which an empty member takes minutes


def newest(node, kind):
    """The newest procedure of this kind; empty if there is none."""
    return next((row for row in reversed(procedures(node)) if row["kind"] == kind), {})


def job_processes(node, kind):
    """The agent's job of this kind, and all that it has started."""
    def is_job(pid):
        with contextlib.suppress(OSError):
            return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[1:3] == [b"backup-job", kind.encode()]
        return False

    found = [pid for pid in children(node.process.pid) if is_job(pid)]
    for pid in found:
        found.extend(children(pid))
    return found


def scrub_percent(node):
    """None unless a scrub reads."""
    found = re.search(r"the scrub is at (\d+)%", newest(node, "scrub").get("waiting", ""))
    return int(found[1]) if found else None


def wait_scrub_at(node, percent, limit=120):
    wait_for(lambda: (now := scrub_percent(node)) is not None and now >= percent, f"{percent} % of the scrub", limit)


def place_of(node):
    return Path(node.data, "pgsql_tmp.pgquorum-scrub")


def wait_passed(node, path):
    """Waits until the member's stored place lies behind this file."""
    def passed():
        if not place_of(node).exists():
            return False
        directories = json.loads(place_of(node).read_text().split("\n")[1])["directories"].values()
        return any(Path(last["file"]).parent == Path(path).parent and last["file"] > path for last in directories)

    wait_for(passed, f"the scrub to pass {path}", 120)
