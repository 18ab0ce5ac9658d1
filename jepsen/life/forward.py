"""There is always a way forward: without faults the cluster becomes healthy by itself, or by doctor's commands."""

import re
import time
from collections import Counter
from contextlib import suppress

import psycopg2
from jepsen.life.application import COLD
from jepsen.life.contents import compare_members
from jepsen.life.kept import read_kept_commits
from jepsen.life.owner import Violation
from jepsen.life.truth import doctor
from lab.sql import query
from life import printed_commands
from service import silent_loss

POLL = 3  # seconds
PATIENCE = {"wrong": 20, "risk": 3}  # seconds for which a finding stands before the owner acts on it
TRIES = 2  # of each command for one finding
# These need a decision of the owner's, or a host that is no member.
NOT_FOR_HEALTH = {"run", "witness", "init", "join", "reset", "notify", "list", "history", "takeover"}


def complaints(owner, findings):
    """Why the cluster is not healthy. The costly checks come last."""
    lab, application = owner.lab, owner.application
    yield from (f"doctor: {row['Code']}: {row['Finding']} -> {row['Advice']}"
                for row in findings if row["Level"] == "wrong")
    if not findings:
        yield "doctor gives no answer"
    yield from (f"the owner cannot {chore}" for chore in owner.chores)
    yield from (f"a {row['kind']} is {row['state']} at {row.get('step')}: {row.get('waiting')}"
                for row in owner.procedures if row["state"] in ("running", "parked"))
    if owner.paused:
        yield "the cluster is paused"
    if not application.resumes(POLL):
        yield f"no write is acknowledged: {application.last_error()}"
        return
    yield from (f"changes in {database} fail: {error}" for database, (_, error) in list(application.failing.items()))
    if not owner.probes.commit_on(application.host):
        yield f"the client on {application.host} commits nothing"
    standbys = [node for node in lab.nodes if node is not application.host]
    yield from (f"{node} does not stream" for node in standbys if not owner.streams(node))
    if not lab.witnesses_well():
        yield "a witness is not ready"
    if len(lab.may_vote(application.host)) > 2 and (answer := owner.host().ask("health", "may-stop")).returncode:
        yield f"may-stop says no: {answer.stdout}{answer.stderr}".strip()
    if owner.place and "Restorable from" not in (answer := owner.host().ask("backup", "list")).stdout:
        yield f"nothing is restorable: {answer.stdout[-200:]}{answer.stderr}".strip()


def first_complaint(owner):
    owner.look()
    return next(complaints(owner, doctor(owner.host())), None)


def recover_unaided(owner, fault, limit):
    """The cluster was healthy before this fault, which has ended, and nothing else has happened since."""
    deadline = time.monotonic() + limit
    owner.counts["single faults"] += 1
    while complaint := first_complaint(owner):
        owner.check()
        if time.monotonic() > deadline:
            owner.report("single-fault", f"{limit:.0f} s after `{fault}` alone, the owner has to act: {complaint}")
            return
        time.sleep(POLL)


def drop_spoiled_tables(owner):
    """A restore can bring one back after its repair, with the damage on every member."""
    for table in owner.spoiled - {owner.spoiled_file and owner.spoiled_file.table}:
        with suppress(psycopg2.Error):
            query(owner.application.host.dsn(dbname=COLD[table]), f"drop table if exists {table}", "checkpoint")


def holdings(owner):
    """The ledger's rows, and the table with a spoiled file if some member has a whole copy."""
    spoiled = owner.spoiled_file
    whole = spoiled and any(map(spoiled.has_copy, owner.lab.running()))
    return owner.lineage.rows | ({spoiled.table} if whole else set())


def run_advised(owner, advice, words, host=None):
    """Whether the command succeeds. It must not lose data, unless the advice or the command says so."""
    before = holdings(owner)
    owner.application.second_copy.suspend()
    succeeded = owner.run(*words, host=host)
    if succeeded:
        if words[0] == "reinit":  # it returns before the data is replaced
            time.sleep(POLL)
            owner.wait_calm(60)
        owner.application.resumes(15)
    owner.counts["advised commands"] += 1
    if lost := silent_loss(f"{advice}\n{owner.output}", before, holdings(owner)):
        owner.report("advice", f"`{' '.join(words)}` has lost {sorted(map(str, lost))[:10]} without saying so; "
                               f"the advice: {advice}; the output: {owner.output}")
    return succeeded


class Advice:
    """Runs what doctor prints, and what `explain` prints where doctor refers to it."""

    def __init__(self, owner):
        self.owner, self.since, self.tried = owner, {}, Counter()
        self.verbs = set(re.findall(r"^  ([a-z][a-z-]+) ", owner.host().ask("--help").stdout, re.M)) - NOT_FOR_HEALTH

    def commands(self, row):
        if row["Code"] == "promoted_outside":  # its commands are for the next time
            return []
        commands = printed_commands(row["Advice"], self.verbs)
        if ", or pgquorum" in row["Advice"]:
            self.owner.random.shuffle(commands)
        if ("explain",) in commands and row["Level"] == "wrong":
            offered = re.findall(r"^ +(pgquorum .*)", self.owner.host().ask("explain").stdout, re.M)
            commands += printed_commands("\n".join(offered), self.verbs)
        return [words for words in commands if words not in (("explain",), ("edit-config",))]  # that opens an editor

    def follow(self, findings):
        """Runs at most one command. Returns whether it was a new one."""
        now = time.monotonic()
        rows = {(row["Code"], row.get("Member")): row for row in findings if row["Level"] in PATIENCE}
        self.since = {key: self.since.get(key, now) for key in rows}
        for host in self.owner.lab.nodes:
            if ("commits_kept", host.name) in rows and host.kept_commits():
                read_kept_commits(self.owner, host)
                host.give_up_kept_commits()
        due = [(self.tried[key, words], number, key, words) for number, (key, row) in enumerate(rows.items())
               if now - self.since[key] >= PATIENCE[row["Level"]] for words in self.commands(row)]
        tries, _, key, words = min(due, key=lambda choice: choice[:2], default=(TRIES, 0, None, None))
        if tries >= TRIES:
            return False
        self.tried[key, words] += 1
        there = re.search("there|that (host|member)", rows[key]["Advice"])
        self.owner.say(f"  doctor: {key[0]}: {rows[key]['Finding'][:160]}")
        named = [host for host in self.owner.lab.hosts if there and host.name == key[1]]
        run_advised(self.owner, rows[key]["Advice"], words, named[0] if named else None)
        if words == ("rotate",) and "rotate --finish" in self.owner.output:
            self.owner.run("rotate", "--finish")
        self.since[key] = time.monotonic() + 10 * tries
        return tries == 0


def become_healthy(owner, limit):
    """Returns the commands that it took. `limit` is in seconds since the last new one."""
    advice, deadline, chores_due = Advice(owner), time.monotonic() + limit, 0.0
    while True:
        owner.check()
        owner.look()
        findings = doctor(owner.host())
        if next(complaints(owner, findings), None) is None:
            if obstacles := compare_members(owner, owner.lab.nodes):
                raise Violation("ledger", f"in a healthy cluster, {'; '.join(obstacles)}")
            hosts = set(owner.lab.may_vote(owner.application.host)) & set(owner.lab.nodes)
            owner.application.second_copy.healthy(time.monotonic(), len(hosts))
            return [" ".join(words) for _, words in advice.tried.elements()]
        if time.monotonic() > deadline and (left := list(complaints(owner, findings))):
            tried = sorted({" ".join(words) for _, words in advice.tried}) or "the faults"
            raise Violation("way-forward", f"not healthy {limit:.0f} s after {tried}: {'; '.join(left)}")
        if any(row["Code"] == "no_clean_member" for row in findings):
            drop_spoiled_tables(owner)
        if advice.follow(findings):
            deadline = time.monotonic() + limit
        elif owner.chores and time.monotonic() > chores_due:
            owner.chores = {what: chore for what, chore in owner.chores.items() if not chore()}
            chores_due = time.monotonic() + 10
        time.sleep(POLL)
