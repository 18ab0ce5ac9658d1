"""The checkers of the life profile: the ledger, restored copies, the loss of a host, and doctor's deadline and advice.

Rows are sets of IDs. Only acknowledged ones count: a write with an unknown outcome may be anywhere.
"""

import re
import shlex
from dataclasses import dataclass
from typing import NamedTuple


def differences(rows, least, most):
    """What is wrong with `rows`, which must contain `least` and lie within `most`."""
    wrong = (("are lost", least - rows), ("have come back", rows - most))
    return [f"{len(ids)} acknowledged rows {what}, from {min(ids)} to {max(ids)}" for what, ids in wrong if ids]


class Target(NamedTuple):
    """The rows that a restore must give. Without `most`, any of the present rows may be there too."""

    least: frozenset
    most: frozenset | None = None

    @classmethod
    def exactly(cls, rows):
        return cls(rows, rows)


@dataclass
class Permit:
    """The owner has confirmed a command that replaces the rows with those of `target`."""

    command: str
    target: Target
    met: bool = False  # a write has seen the target
    ends: float = float("inf")  # the first write that begins later ends the permit
    promised: bool = False  # the command has reported success


class Lineage:
    """One writer's rows. Each write also reads the table, so a loss shows at the next acknowledgement."""

    def __init__(self):
        self.acknowledged = set()
        self.rows = frozenset()  # that the cluster must have now
        self.replaced = {}  # by command: the rows that it has discarded last
        self.of_version = {}  # by major version of PostgreSQL: the rows after its last write
        self.permits, self.problems = [], []

    def permit(self, command, target):
        self.replaced.pop(command, None)
        self.permits.append(Permit(command, target))
        return self.permits[-1]

    def end_permits(self, moment):
        """No procedure runs at that moment, so no confirmed command is still to take effect."""
        for permit in self.permits:
            permit.ends = min(permit.ends, moment)

    def write(self, number, begun, seen, version):
        """The write of `number` was acknowledged, and has seen these rows before its own."""
        seen = frozenset(seen) & self.acknowledged
        fitting = [permit for permit in self.permits if not self.compare(seen, permit.target)]
        for permit in fitting:
            permit.met = True
        if seen != self.rows and fitting:
            self.permits.remove(fitting[-1])
            self.replaced[fitting[-1].command] = self.rows
        elif seen != self.rows:
            confirmed = "".join(f"; not the target of `{permit.command}`" for permit in self.permits)
            found = "; ".join(differences(seen, self.rows, self.rows))
            self.problems.append(f"before write {number}: {found}{confirmed}")
        for permit in [permit for permit in self.permits if permit.ends < begun]:
            self.permits.remove(permit)
            if permit.promised and not permit.met:
                self.problems.append(f"`{permit.command}` reported success, but write {number} did not see its target")
        self.acknowledged.add(number)
        self.rows = self.of_version[version] = seen | {number}

    def compare(self, rows, target):
        """What is wrong with the rows of a standby or of a restored copy."""
        most = self.rows if target.most is None else target.most
        return differences(frozenset(rows) & self.acknowledged, target.least, most)


class Loss(NamedTuple):
    """The loss of one host, and the cluster at that moment. Hosts are given by their names."""

    host: str
    primary: str
    down: frozenset  # the hosts whose agent or PostgreSQL did not run, or that were cut off
    synchronous: frozenset  # the standbys in the synchronous set
    voters: frozenset
    paused: bool = False
    excluded: frozenset = frozenset()  # the standbys that the owner has ruled out as a primary

    def excuse(self):
        """Why docs/guarantees/safety.md promises no primary after this loss; None if it does. Its exception for a
        lowered synchronous_commit is missing, because no owner in the life profile sets that."""
        if self.down:
            return "not every host was up"
        if not self.synchronous:
            return "no standby was synchronous"
        if self.paused:
            return "the cluster was paused"
        if 2 * len(self.voters - {self.host}) <= len(self.voters):
            return "no majority of the voters was left"
        if self.host == self.primary and self.synchronous <= self.excluded:
            return "the owner had excluded every synchronous standby"
        return None

    def followed(self, commits, limit):
        """`commits` are (seconds from the loss to the begin of a write, to its acknowledgement, the host)."""
        return any(begun > 0 and ended <= limit and host != self.host for begun, ended, host in commits)

    def problems(self, commits, limit):
        """Nobody may have run a command since the loss."""
        if self.excuse() or self.followed(commits, limit):
            return []
        return [f"no primary {limit:.0f} s after the loss of {self.host}, although every host was up, {self.primary} "
                f"led, and the synchronous set had {', '.join(sorted(self.synchronous))}"]


class SecondCopy:
    """With three database hosts, each commit waits for a standby. That holds from a moment at which the cluster is
    healthy, until the owner changes its members or may have accepted one disk."""

    def __init__(self):
        self.since = None
        self.judged, self.alone = 0, []  # a count of writes, and the IDs of those that broke the rule

    def healthy(self, now, hosts):
        """`hosts` counts the database hosts outside a standby site."""
        self.since = now if hosts >= 3 else None

    def suspend(self):
        self.since = None

    def write(self, row, begun, alone):
        """An acknowledged one. It is `alone` if its server's commits waited for no standby."""
        since = self.since
        if since is not None and begun > since:
            self.judged += 1
            if alone:
                self.alone.append(row)


# These notes name a cause. Blocked sessions become `wrong` only after a minute, which the verdict's judge checks.
EARLY_NOTES = ("member_cloning", "sessions_blocked")


class Symptom(NamedTuple):
    """Something that the test has seen to be broken, and the findings that would report it."""

    text: str
    codes: str  # a pattern
    member: str | None = None  # if the finding must name one

    def reported(self, findings):
        """`findings` are doctor's rows. Without a majority, a member can say no more than that."""
        for row in findings:
            serious = row["Level"] in ("wrong", "risk") or row["Code"] in EARLY_NOTES
            named = self.member is None or self.member == row.get("Member") or self.member in row["Finding"].split()
            if serious and (named and re.search(self.codes, row["Code"]) or row["Code"] == "no_majority"):
                return True
        return False


class Deadlines:
    """A symptom that lasts for `limit` seconds must have been reported."""

    def __init__(self, limit):
        self.limit = limit
        self.since = {}  # of each present symptom; None once it is reported
        self.delays, self.problems = [], []

    def see(self, moment, symptoms):
        self.since = {symptom: self.since.get(symptom, moment) for symptom in symptoms}

    def unreported(self):
        return [symptom for symptom, since in self.since.items() if since is not None]

    def hear(self, asked, findings):
        """The answer of a doctor that was started at `asked`. Call see() between that answer and this."""
        for symptom in self.unreported():
            delay = asked - self.since[symptom]
            if symptom.reported(findings):
                self.delays.append(max(delay, 0))
            elif delay >= self.limit:
                shown = sorted({f"{row['Level']} {row['Code']}" for row in findings if row["Level"] != "ok"})
                self.problems.append(f"{symptom.text} for {delay:.0f} s, and doctor shows only {shown}")
            else:
                continue
            self.since[symptom] = None


# Words that end a command in a sentence.
PROSE = {"and", "or", "on", "there", "to", "then", "if", "first", "once", "shows", "which", "in", "with", "for", "as"}


def printed_commands(text, verbs):
    """The commands in a piece of advice, without the program's name. One with a placeholder cannot run as printed,
    and one with "only if" is left to the steps of its runbook."""
    commands = []
    for match in re.finditer(r"\bpgquorum ((?:'[^']*'|[^`,;:()\n'])+)", text):
        if text.startswith("` only if", match.end()):
            continue
        words = shlex.split(re.split(r"\.(?: |$)", match[1])[0])
        words = words[: next((number for number, word in enumerate(words) if word in PROSE), len(words))]
        if words and words[0] in verbs and not any(re.fullmatch("[A-Z_]{3,}", word) for word in words):
            commands.append(tuple(words))
    return commands
