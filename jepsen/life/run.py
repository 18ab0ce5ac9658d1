"""The run of the life profile: clusters one after another, each with rounds of drawn rows, and what is counted."""

import os
import random
import re
import shutil
import time
import traceback
from collections import Counter
from types import SimpleNamespace

from history import NEMESIS, OK, Op
from jepsen.life.contents import compare_replaced_members
from jepsen.life.forward import become_healthy, first_complaint, recover_unaided
from jepsen.life.lab import SITE_MODES, TOPOLOGIES, LifeLab, versions
from jepsen.life.owner import Owner, Violation
from jepsen.life.places import PLACES
from jepsen.life.returns import all_well
from jepsen.life.table import COMMAND, FAULT, MAY_GO_ALONE, MOVES, ROWS, SINGLE_FAULTS, TABLE, TEST, THEMES
from jepsen.life.truth import SymptomWatch
from lab import checkers
from lab.features import s3

CHECKERS = ("ledger", "contents", "one-writer", "second-copy", "failover", "verdict", "advice", "may-stop",
            "restorable", "doctor", "single-fault", "way-forward", "crashes", "harness")
SHAPES = ("plain", "production") if s3.PROGRAM else ("plain",)
# For each cluster, unless an option says.
DRAWN = {"topology": TOPOLOGIES, "repository": PLACES, "theme": THEMES, "shape": SHAPES}
ROUND = (6, 12)  # steps, after which all faults end
ROUNDS = 3  # of a cluster; only a new one can be upgraded again
FAULT_STEPS = (0, 1, 1, 2, 3)  # for which a fault lasts
MOST_FAULTS = 2
INTERRUPTED = 0.3  # of the commands that can be
PATIENT = 0.75  # of the steps wait for the effects of the last one
ALONE = 0.5  # of the single faults after the first are followed by no step until the cluster is healthy
NEW_PAIR = 4  # times as likely as a pair that has run once
MOVE = 0.35  # of the steps change the primary, unless the last one has
IN_THEME = 0.7  # of the other steps are of the round's theme
TABLESPACE = 0.6  # of the clusters have one; it rules out healing, and a restore in a new directory
# Waiting tests little else, so these shares fall with each repetition of a fault.
REPORTED = 0.6  # of the faults last until doctor has reported what they have broken
LONG_OUTAGE = 0.4  # of the faults that stop the application last until the owner is told


def listed(counts):
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items())) or "none"


class Draw:
    """Prefers a row that has not yet followed the last row, or the last command, and one that has seldom run."""

    def __init__(self):
        self.counts, self.successes, self.pairs, self.command_pairs = Counter(), Counter(), Counter(), Counter()
        self.interrupted = Counter()
        self.last = self.last_command = None
        self.theme, self.dealt = "none", Counter()

    def deal(self, rng, values):
        """As from a deck of cards: no value comes again before the others have come."""
        value = min(rng.sample(list(values), len(values)), key=self.dealt.__getitem__)
        self.dealt[value] += 1
        return value

    def preferred(self, rng):
        """A pattern for the next row."""
        if self.last and not re.fullmatch(MOVES, self.last) and rng.random() < MOVE:
            return MOVES
        return THEMES[self.theme].rows if rng.random() < IN_THEME else ".*"

    def weight(self, row):
        pairs, last = (self.command_pairs, self.last_command) if row.kind == COMMAND else (self.pairs, self.last)
        seen = pairs[last, row.name]
        return row.weight * (1 / seen if seen else NEW_PAIR) * (1 if self.counts[row.name] else 2)

    def choose(self, rng, rows):
        return rng.choices(rows, [self.weight(row) for row in rows])[0]

    def count(self, row):
        self.counts[row.name] += 1
        if self.last:
            self.pairs[self.last, row.name] += 1
        if self.last_command and row.kind == COMMAND:
            self.command_pairs[self.last_command, row.name] += 1
        self.last, self.last_command = row.name, row.name if row.kind == COMMAND else self.last_command

    def remarks(self):
        for kind in (COMMAND, FAULT, TEST):
            names = [row.name for row in TABLE if row.kind == kind and self.counts[row.name]]
            each = (f"{name} {self.counts[name]}" + f" ({self.successes[name]})" * (kind != FAULT) for name in names)
            legend = " (succeeded)" * (kind != FAULT)
            yield f"{sum(self.counts[name] for name in names)} {kind}s{legend}: {', '.join(each) or 'none'}"
        yield f"{self.interrupted.total()} commands were interrupted, in {len(self.interrupted)} distinct ways"
        yield (f"{len(self.command_pairs)} distinct ordered pairs of commands; "
               f"{len(self.pairs)} of commands, faults and tests")
        yield f"never drawn: {', '.join(row.name for row in TABLE if not self.counts[row.name]) or 'none'}"


class Life:
    """Fills in the verdicts, remarks and histories of jepsen/run's `run`."""

    def __init__(self, run):
        self.run, self.options, self.say = run, run.options, run.say
        self.draw, self.versions = Draw(), versions()
        self.lines = {}  # that each command prints when it succeeds
        self.steps, self.writes, self.delays, self.advice = [], [], [], Counter()
        self.owner, self.number, self.name, self.sequence = None, 0, "", []
        self.clusters, self.outages, self.changes, self.judged = [], [], Counter(), Counter()
        self.first_steps = list(self.options.step)
        self.end = float("inf")
        run.verdicts = {name: [] for name in CHECKERS}

    def go(self):
        try:
            while not self.over() and (self.options.keep_going or not any(self.run.verdicts.values())):
                self.live()
        except KeyboardInterrupt:
            self.run.verdicts["harness"].append("the run was interrupted")
        self.sum_up()

    def start_clock(self):
        """--time counts from the first healthy cluster, or the first violation."""
        self.end = min(self.end, time.monotonic() + self.options.time)

    def over(self):
        return time.monotonic() > self.end

    def given(self, name):
        """The values of an option are for the first clusters."""
        return getattr(self.options, name)[self.number - 1:self.number]

    def drawn(self, rng, name, values=None):
        return self.draw.deal(rng, self.given(name) or values or DRAWN[name])

    def live(self):
        """One cluster, up to its last round or its first violation."""
        self.number += 1
        rng = random.Random(f"life {self.options.seed} {self.number}")
        topology, self.draw.theme = self.drawn(rng, "topology"), self.drawn(rng, "theme")
        shape = self.drawn(rng, "shape", SHAPES if self.given("repository") in ([], ["s3"]) else ["plain"])
        repository = self.drawn(rng, "repository", ["s3"] if shape == "production" else PLACES)
        has_tablespace = rng.random() < TABLESPACE
        major = min(self.versions) if self.draw.theme in ("upgrade", "none") else max(self.versions)
        self.name = (f"cluster {self.number} (topology {topology}, repository {repository}, theme {self.draw.theme}, "
                     f"shape {shape}, {'a' if has_tablespace else 'no'} tablespace, PostgreSQL {major})")
        self.clusters.append(self.name)
        self.say(self.name)
        self.sequence, self.draw.last, self.draw.last_command = [], None, None
        directory = os.path.join(self.run.directory, f"cluster-{self.number}")
        os.mkdir(directory)
        lab = LifeLab(topology, repository, has_tablespace, self.versions[major], self.options.ttl,
                      shaped=shape == "production")
        with open(os.path.join(directory, "terminal"), "w", encoding="utf-8", buffering=1) as transcript:
            owner = self.owner = Owner(lab, rng, self.options, self.versions, self.say, self.report, transcript)
            owner.watch = SymptomWatch(owner)
            try:
                lab.start(rng.choice(SITE_MODES))
                self.run.versions = owner.host().ask("--version").stdout.strip()
                owner.application.install()
                with owner.application, owner.probes, owner.monitoring.receiver:
                    self.rounds()
            except Violation as violation:
                self.record(violation.checker, str(violation))
            except Exception:
                self.record("harness", traceback.format_exc())
            finally:
                self.bury(directory)

    def report(self, checker, text):
        if not self.options.keep_going:
            raise Violation(checker, text)
        self.record(checker, text)

    def record(self, checker, text):
        self.start_clock()
        self.say(f"VIOLATION of {checker}: {text}")
        self.run.verdicts[checker].append(f"{self.name}: {text}; after: {', '.join(self.sequence)}")
        for host in self.owner.lab.reachable()[:2]:
            for words in (["list"], ["doctor"], ["explain"], ["state"]):
                self.owner.note(f"{host}$ pgquorum {words[0]}\n{host.ask(*words).stdout}")

    def bury(self, directory):
        owner, lab = self.owner, self.owner.lab
        owner.watch.stopping.set()
        if owner.watch.is_alive():
            owner.watch.join()
        self.writes += owner.application.history
        self.delays += owner.watch.deadlines.delays
        self.outages += owner.monitoring.alarms.delays
        self.changes += owner.application.counts
        self.judged += owner.counts
        self.judged["commits of the hosts' clients"] += len(owner.probes.commits)
        sessions = owner.application.sessions + owner.probes.watch.sessions
        self.judged["statements that timed out"] += sum(session.cancels for session in sessions)
        if lab.shaped:
            self.judged["batch jobs"] += len(owner.application.batch.committed)
        self.judged["writes that need a second copy"] += owner.application.second_copy.judged
        self.judged.update(f"exempt: {exemption.name}" for exemption in owner.probes.exemptions)
        lab.hosts, lab.witnesses = lab.made, []  # a witness may exit here: it can be removed, or be locked out
        self.run.verdicts["crashes"] += [f"{self.name}: {line}" for line in lab.crashes()]
        for host in lab.made:
            if os.path.exists(host.log_path):
                shutil.copy(host.log_path, os.path.join(directory, f"{host}-log"))
        lab.close()

    def rounds(self):
        owner = self.owner
        if owner.lab.shaped and not ROWS["backup setup"].act(owner):
            raise Violation("way-forward", f"backup setup has failed on a new cluster: {owner.output}")
        become_healthy(owner, self.options.recovery_limit)
        owner.monitoring.subscribe()
        self.start_clock()
        owner.watch.start()
        if not self.steps and not self.first_steps:
            self.perform(ROWS["left alone"])
            owner.untouched = False
        for number in range(ROUNDS):
            self.begin_round(number)
            with owner.application.batch_jobs():
                for _ in range(owner.random.randint(*ROUND)):
                    if not self.over():
                        self.step()
                self.end_faults(float("inf"))
            self.say("the faults have ended")
            self.sequence.append("(healthy?)")
            try:
                self.advice.update(become_healthy(owner, self.options.recovery_limit))
            finally:
                owner.check()  # an earlier violation explains more
            self.say("healthy")
            for name in ("restorable", "may-stop"):
                if ROWS[name].possible(owner):
                    self.perform(ROWS[name])
            owner.application.resumes(self.options.recovery_limit)
            owner.check()
            if self.over():
                return

    def begin_round(self, number):
        """Owners take snapshots by a schedule, so there mostly is one to revert to."""
        themes = [name for name, theme in THEMES.items() if theme.possible(self.owner)]
        keeps_theme = number == 0 or self.number <= len(self.options.theme)
        if not (keeps_theme and self.draw.theme in themes):
            self.draw.theme = self.draw.deal(self.owner.random, themes)
        self.say(f"a round with the theme {self.draw.theme}")
        if not self.first_steps and self.possible(ROWS["snapshot"]):
            self.perform(ROWS["snapshot"])

    def possible(self, row):
        faults = [name for _, name, _ in self.owner.faults]
        room = row.kind != FAULT or (len(faults) < MOST_FAULTS and row.name not in faults)
        return room and row.possible(self.owner)

    def step(self):
        owner = self.owner
        owner.application.resumes(2 if owner.faults else 15)
        if not owner.faults and owner.random.random() < PATIENT:
            owner.wait_calm(15)
        owner.look()
        compare_replaced_members(owner)
        if owner.spoiled_file:
            owner.spoiled_file.check_holders()
        owner.mark()
        row = self.next_row()
        alone = self.stays_alone(row)
        self.perform(row)
        owner.untouched = False
        self.end_faults(float("inf") if alone else len(self.steps))
        if alone:
            recover_unaided(owner, row.name, self.options.recovery_limit)
        owner.check()

    def stays_alone(self, row):
        """Whether this is a single fault of a healthy cluster, after which the owner only waits."""
        owner = self.owner
        if row.name not in SINGLE_FAULTS or (owner.counts["single faults"] and owner.random.random() > ALONE):
            return False
        unnoticed_damage = owner.place and owner.place.damage
        return all_well(owner) and not unnoticed_damage and not first_complaint(owner)

    def next_row(self):
        if self.first_steps:
            self.owner.wait_calm(30)
            self.owner.application.resumes(15)  # its commit may wait behind a batch job
            if self.possible(row := ROWS[self.first_steps.pop(0)]):
                return row
            self.say(f"{row.name} is not possible now")
        pattern = self.draw.preferred(self.owner.random)
        if self.owner.paused and self.sequence[-1] != "pause":  # most procedures would only be refused
            pattern += "|resume"
        rows = [row for row in TABLE if re.fullmatch(pattern, row.name) and self.possible(row)]
        return self.draw.choose(self.owner.random, rows or list(filter(self.possible, TABLE)))

    def perform(self, row):
        owner, op = self.owner, Op(NEMESIS, row.name, begun=time.monotonic())
        self.steps.append(op)
        self.sequence.append(row.name)
        self.draw.count(row)
        self.say(row.name)
        if re.fullmatch(MAY_GO_ALONE, row.name):
            owner.application.second_copy.suspend()
        if row.kind == FAULT:
            self.begin_fault(row, op)
            return
        if row.kind == COMMAND and row.overlaps and owner.random.random() < INTERRUPTED:
            owner.interruption = owner.random.randint(1, self.lines.get(row.name, 4)), lambda: self.interrupt(row)
        if succeeded := row.act(owner):
            self.draw.successes[row.name] += 1
            self.lines[row.name] = max(owner.lines - 1, 1)
        owner.interruption = None
        op.value, op.ended, op.outcome = "succeeded" if succeeded else "failed", time.monotonic(), OK

    def interrupt(self, command):
        rng = self.owner.random
        faults = [row for row in TABLE if row.kind == FAULT and row.overlaps and self.possible(row)]
        row = self.draw.choose(rng, faults) if faults and rng.random() < 0.6 else ROWS["procedure cancel"]
        self.draw.interrupted[command.name, row.name] += 1
        self.sequence.append("meanwhile")
        self.say("meanwhile:")
        self.perform(row)

    def begin_fault(self, row, op):
        owner = self.owner
        fault = row.act(owner)
        op.value, op.outcome, owner.last_fault = fault.begin(), OK, time.monotonic()
        owner.note(f"{row.name}: {op.value}")
        self.say(f"  {op.value}")
        self.sequence[-1] += f" ({op.value})"
        if fault.lasts:
            fault.op = op
            owner.faults.append((len(self.steps) + owner.random.choice(FAULT_STEPS), row.name, fault))

    def end_faults(self, step):
        owner = self.owner
        for item in list(owner.faults):
            last_step, name, fault = item
            # Without a primary most commands are refused, so one of them is enough.
            worth_more_steps = owner.application.primary() or self.steps[-1] is fault.op
            if last_step > step and owner.lab.reachable() and worth_more_steps:
                continue
            time.sleep(max(0, fault.op.begun + owner.random.uniform(0, 3 * owner.lab.ttl) - time.monotonic()))
            if owner.lab.reachable() and owner.random.random() < REPORTED / self.draw.counts[name]:
                owner.watch.wait_reported()
            if owner.lab.reachable() and owner.random.random() < LONG_OUTAGE / self.draw.counts[name]:
                owner.monitoring.wait_verdict()
            self.say(f"end of {name}")
            owner.note(f"end of {name}")
            self.sequence.append(f"end of {name}")
            owner.faults.remove(item)
            fault.heal()
            fault.op.ended = owner.last_fault = time.monotonic()
        for host in owner.lab.made:  # the end of a power cut also boots a host that was removed meanwhile
            if host not in owner.lab.hosts:
                host.kill_all()

    def sum_up(self):
        run = self.run
        for op in self.steps + self.writes:
            op.begun, op.ended = op.begun - run.started, op.ended and op.ended - run.started
        run.nemesis = SimpleNamespace(ops=self.steps)
        run.workloads = [SimpleNamespace(name="set", ops=self.writes,
                                         acknowledged=lambda: checkers.acknowledged(self.writes))]
        run.remarks += [
            *self.clusters,
            *self.draw.remarks(),
            f"doctor reported {len(self.delays)} symptoms, the slowest after {max(self.delays, default=0):.0f} s",
            f"doctor's commands that led to health: {listed(self.advice)}",
            f"the owner learned of {len(self.outages)} outages, the slowest after {max(self.outages, default=0):.0f} s",
            f"the application's changes: {listed(self.changes)}",
            f"judged: {listed(self.judged)}",
        ]
        if not set(self.draw.successes) - {"left alone", "snapshot"}:
            run.verdicts["harness"].append("no command has succeeded: nothing was tested")
        if self.options.shape[:1] == ["production"] and not self.judged["batch jobs"]:
            run.verdicts["harness"].append("no batch job has committed: the production shape was not tested")
        if self.options.step[:1] == ["lost primary"] and not self.judged["losses of a host"]:
            run.verdicts["harness"].append("every loss of a host was exempt: no failover was judged")
        if not self.changes or not self.judged["commits of the hosts' clients"]:
            run.verdicts["harness"].append("the clients have committed nothing: nothing was tested")
