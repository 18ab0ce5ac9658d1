"""The faults and the owner's mistakes that only the life profile has. Each is made with the owner, not the lab."""

import json
import os
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path

import psycopg2
from fault import Fault
from fault_network import both_ways
from init_lab import CLIENT_ROLE
from life_owner import Violation


class Mishap(Fault):
    def __init__(self, owner):
        super().__init__(owner.lab, owner.random, 0)
        self.owner, self.place = owner, owner.place


class Isolated(Mishap):
    def begin(self):
        self.hosts = self.choose()
        others = [host for host in self.lab.hosts if host not in self.hosts]
        self.lab.network.cut(self, [(a.address, b.address) for a, b in both_ways(self.hosts, others)])
        for host in self.hosts:
            host.isolated += 1
        return ", ".join(map(str, self.hosts))

    def choose(self):
        return [self.someone()]

    def heal(self):
        self.lab.network.heal(self)
        for host in self.hosts:
            host.isolated -= 1


class LostLink(Isolated):
    """The owner is on the primary's side."""

    def choose(self):
        return self.lab.remote(self.primary())


class WrongClock(Mishap):
    def begin(self):
        self.node, self.owner.clock_was_wrong = self.someone(), True
        self.node.set_clock(self.random.choice([-1, 1]) * self.random.choice([600, 7200, 30 * 86400, 365 * 86400]))
        return f"{self.node}, by {self.node.clock_offset} s"

    def heal(self):
        self.node.set_clock(0)


class WrongRule(Mishap):
    """The owner replaces the access rules with the application's own, and overrides every refusal."""

    def begin(self):
        before = self.lab.get("/config").get("postgresql", {})
        self.before = {key: before.get(key) for key in ("pg_hba", "agent_rules") if key in before}
        rules = ["local all all peer", f"hostssl all {CLIENT_ROLE} all scram-sha-256"]
        wrong = {key: value for key, value in (("pg_hba", rules), ("agent_rules", False)) if key in self.before}
        return "stored" if wrong and (self.store(wrong) or self.store(wrong, "--no-check")) else "refused"

    def store(self, values, *options):
        settings = [f"--set=postgresql.{key}={json.dumps(value)}" for key, value in values.items()]
        return self.owner.run("edit-config", "--force", "--quiet", *options, *settings)

    def heal(self):
        if self.before and not self.store(self.before):
            self.owner.chores["put the access rules back"] = lambda: self.store(self.before)


class Unmounted(Mishap):
    def begin(self):
        self.nodes = self.random.choice([[self.primary()], [self.random.choice(self.lab.nodes)], self.lab.nodes])
        for node in self.nodes:
            node.unmount(self.place)
        self.owner.archive(limit=0)
        return f"{self.nodes}"

    def heal(self):
        for node in self.nodes:
            node.mount(self.place)


class ReadOnlyRepository(Mishap):
    def begin(self):
        self.change("a-w")
        self.owner.archive(limit=0)
        return self.place.path

    def change(self, mode):
        subprocess.run(["chmod", "-R", "-f", mode, self.place.storage], check=False)  # temporary files vanish

    def heal(self):
        self.change("u+w")


class DamagedPage(Mishap):
    """One disk overwrites a part of a table that nobody reads. Only a scrub makes the cluster healthy again."""

    lasts = False
    CHORE, MARK, AT = "scrub the cluster", b"damaged by the disk", 8192 + 4000

    @classmethod
    def possible(cls, owner):
        return owner.application.primary() and len(owner.lab.nodes) > 1 and cls.CHORE not in owner.chores

    def begin(self):
        self.owner.sql("create table if not exists cold as select generate_series(1, 1000)", "vacuum freeze cold",
                       "checkpoint")
        self.owner.chores[self.CHORE] = self.scrub
        self.node = self.random.choice(self.lab.nodes)
        with suppress(OSError, psycopg2.Error), open(self.file(self.node), "r+b") as file:
            self.node.sql("checkpoint")
            if file.seek(self.AT) < os.fstat(file.fileno()).st_size:
                os.pwrite(file.fileno(), self.MARK, self.AT)
                os.fsync(file.fileno())
                return f"{self.node}"
        return f"{self.node} lacks the page"

    @staticmethod
    def file(node):
        return Path(node.inside(node.data), node.value("select pg_relation_filepath(to_regclass('cold'))") or "none")

    def scrub(self):
        """A restored backup can bring the damage to every member. The runbook then has the table dropped."""
        succeeded, said = self.owner.run("scrub", "--fast"), self.owner.output
        if "no member is clean" in said:
            self.owner.sql("drop table cold", "checkpoint")
        for node in self.lab.nodes:
            with suppress(OSError, psycopg2.Error):
                if succeeded and f"Member {node} is clean" in said and self.MARK in self.file(node).read_bytes():
                    raise Violation("doctor", f"a scrub calls {node} clean, but its table `cold` is damaged")
        return succeeded


class Damage(Mishap):
    """Files of the repository are gone. Only a later backup makes up for that."""

    lasts = False

    def damaged(self, text):
        self.place.damage = text, self.place.backups()
        return text


class LostSegment(Damage):
    def begin(self):
        name = self.owner.archive()
        files = list(self.place.storage.glob(f"archive/*/*/*/{name}-*"))
        for path in files:
            path.unlink()
        self.owner.archive()
        return self.damaged(f"the WAL segment {name} is gone") if files else "nothing is archived"


class LostBackups(Damage):
    def begin(self):
        for path in self.place.storage.glob("backup/*/2*"):
            shutil.rmtree(path, ignore_errors=True)
        return self.damaged("the files of all backups are gone")


class LostRepository(Damage):
    """The fault ends when the owner has set backups up again, as the runbook says."""

    lasts = True

    def begin(self):
        for path in self.place.storage.iterdir():
            shutil.rmtree(path, ignore_errors=True)
        return self.damaged("the repository is empty")

    def heal(self):
        self.successor = self.random.choice([None, self.place])
        if not self.replace():
            self.owner.chores[f"replace the lost repository {self.place.path}"] = self.replace

    def replace(self):
        self.owner.look()
        if self.owner.place is not self.place or self.place.backups():
            return True
        self.successor = self.successor or self.lab.new_place(encrypted=False)
        return set_up_backups(self.owner, self.successor)


def set_up_backups(owner, place):
    return owner.run("backup", "setup", "--force", "--repository", place.path, *(place.keys or ["--no-encrypt"]))
