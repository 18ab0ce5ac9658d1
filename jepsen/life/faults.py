"""The faults and the owner's mistakes that only the life profile has. Each is made with the owner, not the lab."""

import json
import shutil
import subprocess

from jepsen.faults.fault import Fault
from jepsen.faults.network import both_ways
from jepsen.hosts.init import CLIENT_ROLE
from jepsen.life.application import ROLE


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
        rules = ["local all all peer", f"hostssl all {CLIENT_ROLE},{ROLE} all scram-sha-256"]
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
        if self.place.holder:
            self.nodes = [self.place.holder]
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
        self.place.sync()

    def heal(self):
        self.change("u+w")


class Damage(Mishap):
    """Files of the repository are gone. Only a later backup makes up for that."""

    lasts = False

    def damaged(self, text):
        self.place.sync()
        self.place.damage = text, self.place.backups()
        return text


class LostSegment(Damage):
    def begin(self):
        name = self.owner.archive()
        files = list(self.place.storage.glob(f"archive/*/*/*/{name}-*"))
        for path in files:
            shutil.rmtree(path) if path.is_dir() else path.unlink()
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
        for path in self.place.storage.glob("*"):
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
    keys = place.keys or ["--no-encrypt"]
    return owner.run("backup", "setup", "--force", "--repository", place.repository, *place.access, *keys)
