"""Does the product tell the truth? Tests of `health may-stop`, `backup list`, `doctor` and a copied database."""

import glob
import json
import os
import re
import threading
import time
import traceback
from contextlib import suppress
from datetime import datetime, timezone
from pathlib import Path

import psycopg2
from jepsen.faults.hosts import PowerCut
from jepsen.life.contents import differences
from jepsen.life.owner import Violation
from lab import processes
from lab.sql import query
from life import Deadlines, Symptom, Target

MINUTE = 60 * processes.PATIENCE
POLL = 3  # seconds
ABOUT = 5  # seconds by which the end of the restorable window may be too late
RESTARTPOINT = 10 * processes.PATIENCE  # seconds in which a standby's crash may spoil a copied database
TEMPLATE, COPY, PRICES = "prices", "prices_before", 3000
NO_WRITES = "no_primary|commits_wait|_down|refused|full|procedure_waiting|sessions_blocked|kept_out"
REPOSITORY = "repository|archiv|gap|stanza|restorable|backup_(?!unproven)"


def doctor(host):
    """Its rows; none if it gives no answer."""
    try:
        return [{"Code": "", **row} for row in json.loads(host.ask("doctor", "--format=json").stdout)]
    except ValueError:
        return []


# ---- doctor ----


def host_symptoms(owner, host, place):
    if not host.running() or host.isolated:
        yield Symptom(f"{host} is off or cut off", "unreachable", host.name)
        return
    if host.clock_offset:
        yield Symptom(f"the clock of {host} is wrong by {host.clock_offset} s", "clock")
    if place in host.unmounted and host.verb == "run":
        yield Symptom(f"{host} has not mounted the repository", REPOSITORY)
    if host.lacks_tablespace:
        yield Symptom(f"{host} has not mounted its tablespace", ".", host.name)
    for name in ("data", "raft") if host.verb == "run" else ("raft",):
        if os.statvfs(host.inside(host.disks[name])).f_bavail < 16:
            yield Symptom(f"the {name} disk of {host} is full", "disk", host.name)
    primary = owner.application.primary()
    if primary and host is not primary and host.verb == "run" and not owner.streams(host):
        yield Symptom(f"{host} does not stream", ".", host.name)


def primary_symptoms(owner, place):
    primary = owner.application.primary()
    if primary is None:
        yield Symptom("no write is acknowledged", NO_WRITES)
        return
    data = primary.inside(primary.data)
    needed = any(os.path.exists(f"{node.inside(node.data)}/postmaster.pid")
                 for node in owner.lab.reachable(owner.lab.nodes) if node is not primary)  # a keeper runs no server
    if needed and not re.search(r"^host\w*\s+replication", Path(data, "pg_hba.conf").read_text(), re.M):
        yield Symptom(f"the primary {primary} admits no standby", "login|stream|config")
    if place and (waiting := sorted(glob.glob("*.ready", root_dir=f"{data}/pg_wal/archive_status"))):
        yield Symptom(f"the primary {primary} does not archive {waiting[0]}", REPOSITORY)


def repository_symptoms(owner, place):
    backups = place.backups()
    if place.damage and backups <= place.damage[1]:
        yield Symptom(place.damage[0], REPOSITORY)
    soon = time.strftime("%Y%m%d-%H%M%S", time.gmtime(time.time() + 3600))
    if not any(host.clock_offset for host in owner.lab.hosts) and any(name[-16:-1] > soon for name in backups):
        yield Symptom("the repository has a backup from the future", f"clock|future|{REPOSITORY}")


class SymptomWatch(threading.Thread):
    """Looks for what is broken, by the test's own means, and asks doctor until it has reported each symptom."""

    def __init__(self, owner):
        super().__init__(daemon=True)
        self.owner, self.deadlines, self.stopping = owner, Deadlines(MINUTE), threading.Event()
        self.turns, self.error = 0, None

    def look(self):
        lab, found = self.owner.lab, []
        place = lab.place_in_use()
        sources = [host_symptoms(self.owner, host, place) for host in lab.hosts]
        sources += [primary_symptoms(self.owner, place), repository_symptoms(self.owner, place) if place else ()]
        for source in sources:
            with suppress(OSError):  # the host has just ended
                found.extend(source)
        self.deadlines.see(time.monotonic(), found)

    def run(self):
        try:
            while not self.stopping.wait(POLL):
                self.look()
                self.ask()
                self.owner.monitoring.look()
                self.turns += 1
        except Exception:
            self.error = traceback.format_exc()

    def ask(self):
        asked, hosts = time.monotonic(), self.owner.lab.reachable()
        # Most symptoms of planned work are over before it is worth asking.
        if hosts and any(asked - self.deadlines.since[symptom] > POLL for symptom in self.deadlines.unreported()):
            if findings := doctor(hosts[self.turns % len(hosts)]):
                self.look()
                self.deadlines.hear(asked, findings)
            elif self.turns % len(hosts) == 0 and not any(map(doctor, hosts)):
                self.deadlines.hear(asked, [])

    def wait_reported(self):
        """Until doctor knows all that is broken now, or its minute is over."""
        turn, deadline = self.turns + 1, time.monotonic() + 2 * MINUTE
        while (self.turns <= turn or self.deadlines.unreported()) and self.is_alive() and time.monotonic() < deadline:
            time.sleep(0.5)


def give_time_to_notice(owner):
    if owner.faults or owner.watch.deadlines.unreported() or time.monotonic() - owner.last_fault < 3 * POLL:
        owner.watch.wait_reported()


# ---- may-stop ----


def may_stop(owner):
    """If a member says yes, any one host loses power, and writes must resume without it. Returns that fault. A primary
    that votes alone may only stop in order, so it keeps its power."""
    give_time_to_notice(owner)
    if not owner.run("health", "may-stop", host=owner.random.choice(owner.lab.reachable() or [None])):
        return None
    fault = PowerCut(owner.lab, owner.random, 0)
    if owner.primary_votes_alone():
        fault.someone = lambda: owner.random.choice([host for host in owner.lab.hosts if host is not fault.primary()])
    owner.say(f"  {fault.begin()} loses power")
    if not owner.application.resumes(MINUTE):
        raise Violation("may-stop", f"may-stop said yes, but {MINUTE:.0f} s after the loss of {fault.node} no write "
                                    f"is acknowledged: {owner.application.last_error()}")
    return fault


def test_may_stop(owner):
    if fault := may_stop(owner):
        fault.heal()
        owner.last_fault = time.monotonic()
    return bool(fault)


# ---- a copied database ----


def answer_within(limit, node, statement, database="postgres"):
    """The first value that is not null; None if there is none in time."""
    deadline = time.monotonic() + limit
    while time.monotonic() < deadline:
        with suppress(psycopg2.Error):
            if (rows := query(node.dsn(dbname=database), statement)) and rows[0][0] is not None:
                return rows[0][0]
        time.sleep(0.5)
    return None


def copy_and_change(owner, standbys):
    """The template is older than each standby's restartpoint, so that no recovery creates it again. Returns the
    position of the checkpoint that ends the copy."""
    primary = owner.application.host
    strategy = "strategy file_copy" if owner.application.version >= 15 else ""
    query(primary.dsn(), *(f"drop database if exists {name}" for name in (COPY, TEMPLATE)),
          f"create database {TEMPLATE}")
    query(primary.dsn(dbname=TEMPLATE), f"create table prices as select generate_series(1, {PRICES}) id, 100 price",
          "checkpoint")
    wait_replayed(primary, standbys)
    for node in standbys:
        query(node.dsn(), "checkpoint")
    ((redo,),) = query(primary.dsn(), f"create database {COPY} template {TEMPLATE} {strategy}",
                       "select redo_lsn from pg_control_checkpoint()")
    query(primary.dsn(dbname=TEMPLATE), "update prices set price = 0")
    wait_replayed(primary, standbys)
    return redo


def wait_replayed(primary, standbys):
    ((position,),) = query(primary.dsn(), "select pg_current_wal_flush_lsn()")
    for node in standbys:
        answer_within(MINUTE, node, f"select 1 where pg_last_wal_replay_lsn() >= '{position}'")


def test_copied_database(owner):
    """The owner copies a database file by file, and changes the original. A standby then loses power, after the window
    of docs/guarantees/safety.md. Every member must still have the copy's rows."""
    primary = owner.application.host
    standbys = [node for node in owner.lab.reachable(owner.lab.nodes) if node is not primary and owner.streams(node)]
    if not standbys:
        return False
    try:
        redo = copy_and_change(owner, standbys)
    except psycopg2.Error as error:
        owner.say(f"  the copy has failed: {error}".strip())
        return False
    crashed = owner.random.choice(standbys)
    answer_within(RESTARTPOINT, crashed, f"select 1 from pg_control_checkpoint() where redo_lsn >= '{redo}'")
    owner.say(f"  {crashed} loses power")
    crashed.cut_power()
    owner.last_fault = time.monotonic()
    crashed.start()
    with suppress(psycopg2.Error):
        wait_replayed(primary, [crashed])
    right = "select count(*) from prices where price = 100"
    counts = {node.name: answer_within(MINUTE, node, right, COPY) for node in (primary, *standbys)}
    if set(counts.values()) != {PRICES}:
        raise Violation("contents", f"of the {PRICES} rows of a copied database, the members have {counts}")
    owner.sql(f"drop database {COPY}", f"drop database {TEMPLATE}")
    return True


# ---- backup list ----


def moment(text):
    """Seconds since 1970 of the time at the start of `text`, which is in UTC. Infinite for "the next backup"."""
    found = re.match(r"(\d{4}-\d\d-\d\d)[ T](\d\d:\d\d:\d\d)", text)
    if not found:
        return float("inf")
    return datetime.fromisoformat(" ".join(found.groups())).replace(tzinfo=timezone.utc).timestamp()


def promise(owner, listed, archived):
    """Something that the list says can be restored: options of `init --from-backup`, and the rows. `archived` are the
    rows that the primary has just archived."""
    first, last = map(moment, re.search(r"Restorable from (.*?) to (?:about )?(.*)", listed).groups())
    gaps = [tuple(map(moment, gap)) for gap in re.findall(r"NOT restorable from (.*?) to (.*)", listed)]
    marks = [mark for mark in owner.own_marks() if first + 1 < moment(mark.time) < last - ABOUT
             and not any(begin - ABOUT <= moment(mark.time) <= end + 1 for begin, end in gaps)]
    promises = []
    if marks and not owner.clock_was_wrong:
        mark = owner.random.choice(marks)
        promises.append((["--to", mark.time], Target.exactly(mark.rows)))
    if listed.count("NOT restorable") == sum(end < float("inf") for _, end in gaps):
        known = marks[-1].rows if marks and not owner.clock_was_wrong else frozenset()
        promises.append(([], Target(archived or known)))
    return owner.random.choice(promises) if promises else None


def test_restorable(owner):
    """If `backup list` says so, a spare host restores from the repository, and its rows are compared."""
    give_time_to_notice(owner)
    owner.wait_calm(15)
    if not owner.place or owner.running() or not owner.application.resumes(10):
        return False
    rows = owner.lineage.rows
    archived = rows if owner.archive() else None
    if not owner.run("backup", "list") or "Restorable from" not in owner.output:
        return False
    if not (promised := promise(owner, owner.output, archived)):
        return False
    claim = " ".join(re.findall(".*estorable from.*", owner.output))
    options, target = promised
    spare = owner.lab.new_host("spare")
    source = ["--from-backup", owner.place.path, "--stanza", owner.place.stanza, *owner.place.keys]
    wrong_contents = []
    try:
        error = spare.enter("init", "--ignore-callers", *source, *owner.place.access, *options)
        if error and "--timeline" in error and owner.promoted_by_hand:  # the archive has that timeline too
            options += ["--timeline", str(owner.application.host.timeline())]
            error = spare.enter("init", "--ignore-callers", *source, *owner.place.access, *options)
        problems = [error] if error else owner.lineage.compare(spare.ids(), target)
        if not problems:
            wrong_contents = differences(owner, spare)
    except psycopg2.Error as failure:
        problems = [str(failure)]
    finally:
        spare.erase()
    owner.say(f"  {spare}$ init --from-backup {' '.join(options)}: {problems or 'has the ledger'}")
    if problems:
        raise Violation("restorable", f"{claim} But init --from-backup {' '.join(options)}: {'; '.join(problems)}")
    if wrong_contents:
        owner.report("contents", f"in a restored backup: {'; '.join(wrong_contents[:8])}")
    return True
