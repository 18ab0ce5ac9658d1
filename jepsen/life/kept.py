"""The owner reads the copies that `commits_kept` names, as docs/runbooks/commits-missing.md says."""

import shutil
from pathlib import Path

import psycopg2
from jepsen.hosts.init import CLIENT_ROLE
from jepsen.life.lab import TABLE
from lab.features.kept_commits import started
from lab.sql import query


def read_ledger(owner, host, copy):
    second = Path(host.directory, "second-copy")
    host.execute("cp", "-aL", copy, second)
    try:
        programs = owner.versions[int((second / "PG_VERSION").read_text())]
        with started(second, CLIENT_ROLE, programs, lambda words, **more: host.execute(*words, **more)) as dsn:
            return {number for number, in query(dsn, f"select id from {TABLE}")}
    except (AssertionError, OSError, psycopg2.Error) as error:
        log = second / "log.txt"
        owner.report("advice", f"the runbook cannot read {copy}: {error} {log.exists() and log.read_text()[-1000:]}")
        return set()
    finally:
        shutil.rmtree(second)


def read_kept_commits(owner, host):
    """The ledger's rows in that host's copies. The ledger itself judges whether the primary may lack some."""
    rows = set()
    for copy in host.kept_commits():
        rows |= read_ledger(owner, host, copy)
        owner.counts["readings of a kept copy"] += 1
    with owner.application.lock:
        missing = (rows & owner.lineage.acknowledged) - owner.lineage.rows
    owner.say(f"  {host} has kept {len(rows)} rows; the primary lacks {len(missing)} acknowledged ones")
    return rows
