"""The owner of a cluster in the life profile: the terminal, and what the owner remembers."""

import random
import re
import time
from collections import Counter
from contextlib import suppress
from typing import NamedTuple

import psycopg2
from jepsen.life.application import Application
from jepsen.life.monitoring import Monitoring
from jepsen.life.probes import Probes
from lab.checkers import phantom_writes
from life import Target
from service import second_writers

STREAMS = "select 1 from pg_stat_replication where state = 'streaming' and application_name = %s"
SILENCE = 40  # seconds without output, after which the owner leaves a command
SILENCE_IN_FAULT = 15
MIGRATION = 0.4  # of the commands coincide with one, since their critical moments are too short for the usual changes


class Violation(AssertionError):
    def __init__(self, checker, text):
        super().__init__(text)
        self.checker = checker


class Mark(NamedTuple):
    """A moment between two writes, by the three names that a restore accepts."""

    rows: frozenset
    version: int
    time: str
    lsn: str
    point: str


class Owner:
    def __init__(self, lab, rng, options, versions, say, report, transcript):
        self.lab, self.random, self.versions, self.say, self.transcript = lab, rng, versions, say, transcript
        self.application = Application(lab, random.Random(rng.random()), options.interval)
        self.probes, self.monitoring = Probes(lab), Monitoring(self)
        self.report = report  # takes a violation after which the cluster is still worth testing
        self.lineage = self.application.lineage
        self.watch = None  # of symptoms
        self.marks = []
        self.target = None  # of the newest restore
        self.clock_was_wrong = False  # times then name no moment
        self.faults = []  # that last, as (the step after which it ends, its name, the fault)
        self.last_fault = 0.0  # when one began or ended
        self.chores = {}  # by description: what the owner has to get done, as a function that says whether it is
        self.leaving, self.removed = set(), []
        self.interruption = None  # of the next command: after so many lines of its output, this function
        self.output, self.lines = "", 0  # of the last command
        self.rolled_back_from = frozenset()  # the rows when a rollback was confirmed
        self.on_other_side = frozenset()  # the rows that had crossed the link before a takeover
        self.procedures, self.place, self.paused = [], None, False
        self.untouched = True  # by commands and faults
        self.spoiled = set()  # the tables whose file a disk has ever spoiled
        self.spoiled_file = None  # that fault, until its repair
        self.promoted_by_hand = False  # any standby so far
        self.snapshot_of = None  # a host
        self.compared = {}  # by member: the generation of its data at the last comparison
        self.counts = Counter()  # of what the judges have seen

    def check(self):
        """Collects what the judges have found meanwhile."""
        commits = list(self.probes.commits)
        if problems := second_writers(commits, self.probes.exemptions):
            del self.probes.commits[:len(commits)]
            self.report("one-writer", "; ".join(problems))
        if problems := self.lineage.problems + phantom_writes(self.application.history, self.lineage.rows):
            raise Violation("ledger", "; ".join(problems))
        if alone := list(self.application.second_copy.alone):
            del self.application.second_copy.alone[:len(alone)]
            self.report("second-copy", f"{len(alone)} writes have waited for no standby, the first with ID {alone[0]}")
        if self.watch.error:
            raise Violation("harness", self.watch.error)
        for checker, judge in (("doctor", self.watch.deadlines), ("verdict", self.monitoring.alarms)):
            while judge.problems:
                self.report(checker, judge.problems.pop(0))

    def may_give_up(self, host):
        """The manual has the repository moved first."""
        return not (self.place and self.place.holder is host)

    # ---- what the product shows ----
    def look(self):
        asked, lab = time.monotonic(), self.lab
        answer, cluster = lab.get("/procedures"), lab.get("/cluster")
        self.procedures = answer.get("procedures", self.procedures)
        if answer and not self.running():
            with self.application.lock:
                self.lineage.end_permits(asked)
        if cluster:
            self.place, self.paused = lab.place_in_use(), bool(cluster.get("pause"))
            names = {member["name"] for member in cluster["members"]}
            for host in [host for host in self.leaving if host.name not in names]:
                self.leaving.remove(host)
                self.removed.append(host)
                lab.set_members([other for other in lab.hosts if other is not host])
                host.kill_all()
            self.application.follow_members()
            self.probes.follow_members()
        lab.bin_dir = self.versions.get(self.application.version, lab.bin_dir)

    def wait_calm(self, limit):
        """Until no procedure runs and the standbys stream, except one that a restore or an upgrade may have taken."""
        deadline = time.monotonic() + limit
        while time.monotonic() < deadline:
            self.look()
            streaming = sum(row["state"] == "streaming" for row in self.lab.get("/cluster").get("members", []))
            taken = bool(self.open("restore") or self.open("upgrade"))
            if not self.running() and streaming + taken >= len(self.lab.nodes) - 1:
                return
            time.sleep(1)

    def streams(self, node):
        """From the primary, or from a member of its own site that does."""
        direct = self.application.streaming
        relays = [other for other in self.lab.reachable(self.lab.nodes)
                  if node.site and other.site == node.site and other.name in direct]
        with suppress(psycopg2.Error):
            return node.name in direct or any(relay.sql(STREAMS, node.name) for relay in relays)
        return False

    def primary_votes_alone(self):
        """Then no other host can replace a primary that loses power."""
        return len(self.lab.get("/cluster").get("voters", [])) < 2

    def running(self):
        return any(row["state"] == "running" for row in self.procedures)

    def open(self, kind):
        """The unfinished procedure of that kind; empty if there is none."""
        rows = [row for row in self.procedures if row["kind"] == kind and row["state"] in ("running", "parked")]
        return rows[-1] if rows else {}

    def step(self, kind):
        row = self.open(kind)
        return "rolled back" if row.get("data", {}).get("rolled_back") else row.get("step")

    # ---- commands ----
    def host(self):
        """Where the owner logs in."""
        return self.random.choice(self.lab.reachable(self.lab.nodes) or self.lab.reachable() or [None])

    def note(self, text):
        self.transcript.write(f"{time.strftime('%H:%M:%S', time.gmtime())} {text.rstrip()}\n")

    def run(self, *words, host=None):
        """Whether the command succeeds. `self.output` is what it has printed."""
        words, host = [str(word) for word in words], host or self.host()
        self.output = ""
        if host is None or not host.running():
            return False
        permit = self.confirm(" ".join(words[:2]))
        procedures = self.procedures
        self.note(f"{host}$ pgquorum {' '.join(words)}")
        if self.random.random() < MIGRATION:
            self.application.migrate()
        terminal = host.terminal(*words)
        if self.interruption:
            (after, interrupt), self.interruption = self.interruption, None
            if not terminal.wait(SILENCE_IN_FAULT, until=lambda lines: lines >= after):
                time.sleep(self.random.random() / 2)
                interrupt()
        result = terminal.result(SILENCE_IN_FAULT if self.faults else SILENCE)
        self.application.end_migration()
        self.output = result.stdout + result.stderr
        self.lines = self.output.count("\n")
        self.note(f"{' '.join(words[:2])} ended with {result.returncode}\n{self.output}")
        last = self.output.strip().rpartition("\n")[2][:160]
        self.say(f"  {host}$ {' '.join(words)}" + (f" -> {result.returncode}: {last}" if result.returncode else ""))
        if self.place and (printed := re.search(r"stanza +(\S+)\n +passphrase +([^(\s]\S*)", self.output)):
            self.place.passphrases[printed[1]] = self.lab.secret_file(printed[2])
        if result.returncode <= 0 or self.lab.get("/procedures").get("procedures") != procedures:  # not refused
            self.forget_replaced(words)
        if permit:
            permit.promised = result.returncode == 0
        return result.returncode == 0

    def forget_replaced(self, words):
        """A snapshot is of no use with other secrets or programs. A member's good copy of a spoiled file may go when
        the owner has its data replaced."""
        if words[0] in ("rotate", "upgrade"):
            self.snapshot_of = None
        if self.spoiled_file and words[0] in ("restore", "upgrade"):
            self.spoiled_file.holders = []
        elif self.spoiled_file and words[0] == "reinit":
            self.spoiled_file.holders = [node for node in self.spoiled_file.holders if node.name not in words]

    def confirm(self, command):
        """The only excuses of the ledger. Each names the rows that must be there afterwards."""
        self.look()
        lineage, target = self.lineage, None
        with self.application.lock:
            if command == "restore switch":
                target = self.target
            elif command == "restore undo" and "restore switch" in lineage.replaced:
                target = Target.exactly(lineage.replaced["restore switch"])
            elif command == "upgrade rollback":
                target = Target.exactly(lineage.of_version[min(self.versions)])
            elif command == "upgrade cancel" and self.step("upgrade") == "rolled back":
                target = Target.exactly(lineage.replaced.get("upgrade rollback") or self.rolled_back_from)
            elif command.startswith("takeover"):
                target = Target(self.on_other_side)
            if command == "upgrade rollback":
                self.rolled_back_from = lineage.rows
            return target and lineage.permit(command, target)

    def sql(self, *statements):
        """The last statement's first row on the primary; None if that fails."""
        primary = self.application.primary()
        try:
            return primary and [(primary.sql(statement) or [()])[0] for statement in statements][-1]
        except psycopg2.Error as error:
            self.note(f"{primary}: {statements}: {error}")
            return None

    def mark(self):
        if not self.place or not self.application.primary():
            return
        with self.application.held():
            point, writer = f"mark{time.monotonic_ns()}", self.application
            found = self.sql(f"select clock_timestamp()::text, pg_create_restore_point('{point}')::text")
            # A standby refuses that, and a write that is still waiting could end up on either side of the mark.
            if found and writer.history[-1] is writer.last and not self.lineage.permits:
                self.marks.append(Mark(self.lineage.rows, writer.version, *found, point))

    def own_marks(self):
        """Those in the past of the present data."""
        version = self.application.version
        return [mark for mark in self.marks if mark.rows <= self.lineage.rows and mark.version == version]

    def archive(self, limit=10):
        """Completes a WAL segment, and returns its name once the primary says that it is archived; else None."""
        found = self.sql("select txid_current()", "select pg_walfile_name(pg_switch_wal())")
        deadline = time.monotonic() + limit
        while found and time.monotonic() < deadline:
            time.sleep(1)
            if self.sql(f"select last_archived_wal >= '{found[0]}' and length(last_archived_wal) = 24 "
                        "from pg_stat_archiver") == (True,):
                return found[0]
        return None
