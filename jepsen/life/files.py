"""One member's disk spoils the file of a table, or is not mounted. The owner repairs that as the runbooks say."""

import glob
import os
import shutil
import time
from contextlib import suppress
from pathlib import Path

import psycopg2
from jepsen.life.application import COLD
from jepsen.life.contents import compare_members
from jepsen.life.faults import Mishap
from jepsen.life.forward import drop_spoiled_tables, run_advised
from jepsen.life.truth import doctor
from lab.sql import query

PAGE, PAGES, MARK = 8192, 5, b"damaged by the disk"


def overwrite(path, offset, data):
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), data, offset)


HARMS = {
    "damaged page": lambda path: overwrite(path, PAGE + 4000, MARK),
    "zeroed page": lambda path: overwrite(path, PAGE, bytes(PAGE)),
    "short file": lambda path: os.truncate(path, PAGE),
    "lost file": os.unlink,
}


def is_whole(path):
    try:
        data = Path(path).read_bytes()
    except OSError:
        return False
    return len(data) >= PAGES * PAGE and any(data[PAGE:2 * PAGE]) and MARK not in data


def move_primary(owner, node):
    """The command for that."""
    other_site = owner.lab.site_mode == "standby" and node.site != owner.application.host.site
    return "switchover", "--force", *(("--site", node.site) if other_site else ("--candidate", node.name))


class SpoiledFile(Mishap):
    """Nobody writes to the table, since that would spread the damage (docs/guarantees/safety.md, "Damage can spread").
    Backups and new members can copy it, so until the repair the table is judged by its files: no member may lose a
    whole one, unless the owner replaces that data."""

    lasts = False
    CHORE = "repair a table's file"

    def __init__(self, harm, owner):
        super().__init__(owner)
        self.harm, self.table = harm, self.random.choice(sorted(set(COLD) - owner.spoiled))
        self.file, self.holders = "", []

    @staticmethod
    def possible(owner):
        calm = owner.application.primary() and not (owner.faults or owner.spoiled_file or owner.lineage.permits)
        return calm and owner.application.streaming and set(COLD) - owner.spoiled

    def locate(self):
        """An upgrade or a restore can rename the file. A standby's is whole only after a restartpoint."""
        primary = self.owner.application.host
        ((self.file,),) = query(primary.dsn(dbname=COLD[self.table]), "checkpoint",
                                f"select pg_relation_filepath('{self.table}')")
        self.owner.application.resumes(5)
        for node in self.serving():
            node.sql("checkpoint")

    def serving(self):
        nodes = self.lab.reachable(self.lab.nodes)
        return [node for node in nodes if node is self.owner.application.primary() or self.owner.streams(node)]

    def path(self, node):
        """A tablespace's link would lead out of the host."""
        if self.file.startswith("pg_tblspc/"):
            return os.path.join(node.inside(node.tables), self.file.split("/", 2)[2])
        return os.path.join(node.inside(node.data), self.file)

    def has_copy(self, node):
        """In use, or in any directory that the member has kept."""
        database, name = self.file.split("/")[-2:]
        directories = (path for disk in node.disks.values() for path, _, _ in os.walk(node.inside(disk)))
        return any(is_whole(f"{path}/{name}") for path in directories if os.path.basename(path) == database)

    def begin(self):
        owner = self.owner
        try:
            self.locate()
        except psycopg2.Error as error:
            return f"nothing: {error}".strip()
        whole = [node for node in self.serving() if is_whole(self.path(node))]
        if len(whole) < 2:
            return "nothing: the file has no second copy"
        node = self.random.choice(whole)
        owner.spoiled.add(self.table)
        HARMS[self.harm](self.path(node))
        node.sync_disks()
        self.holders = [other for other in whole if other is not node]
        owner.spoiled_file, owner.chores[self.CHORE] = self, self.repair
        return f"{self.table} on {node}"

    def check_holders(self):
        """Also one that does not stream: it may be the loss that keeps it down."""
        for node in set(self.lab.running()) & set(self.holders):
            if not self.has_copy(node):
                time.sleep(3)  # a directory may just have been renamed
            if not self.has_copy(node):
                self.holders.remove(node)
                self.owner.report("contents", f"the good copy of {self.table} on {node} was destroyed")

    def repair(self):
        """docs/runbooks/damaged-data.md"""
        owner = self.owner
        if owner.paused or owner.running() or owner.open("restore") or owner.open("upgrade"):
            return False
        self.check_holders()
        try:
            self.locate()
        except psycopg2.Error:
            return False
        if run_advised(owner, "", ("scrub", "--fast")):
            return self.judge_scrub() and self.finish()
        findings = doctor(owner.host())
        rows = {row.get("Member"): row for row in findings if row["Code"] in ("pages_missing", "pages_damaged")}
        clean = [node for node in self.serving() if node.name not in rows]
        if (rows and not clean) or any(row["Code"] == "members_disagree" for row in findings):
            return self.finish()
        if row := rows.get(owner.application.host.name):
            run_advised(owner, row["Advice"], move_primary(owner, self.random.choice(clean)))
        elif f"Member {owner.application.host} is clean" in owner.output:
            for name, row in rows.items():
                run_advised(owner, row["Advice"], ("reinit", name, "--wait"))
        return False

    def judge_scrub(self):
        """It has succeeded. A page that every member lacks passes (docs/operate/scrub.md). Returns False if the
        repaired table cannot be compared yet."""
        owner, serving = self.owner, self.serving()
        bad = [node for node in serving if not is_whole(self.path(node))]
        if bad and (bad != serving or self.harm == "damaged page"):
            owner.report("doctor", f"a scrub succeeds, but {self.table} on {bad} has a {self.harm}")
        elif not bad:
            owner.spoiled.remove(self.table)
            obstacles = compare_members(owner, serving)
            owner.spoiled.add(self.table)
            return not obstacles
        return True

    def finish(self):
        """The table is dropped. If no member is clean, that stands for creating it again from a kept copy."""
        self.check_holders()
        self.owner.spoiled_file = None
        drop_spoiled_tables(self.owner)
        for node in self.lab.running():
            for kept in glob.glob(f"{node.inside(node.data)}.pgquorum-files-*"):
                shutil.rmtree(kept)
        return True


class MissingMount(Mishap):
    """A host boots without the disk of its tablespace. docs/runbooks/no-successor.md#a-tablespace-is-missing"""

    @staticmethod
    def possible(owner):
        return owner.lab.has_tablespace and owner.application.streaming and not (owner.faults or owner.chores)

    def begin(self):
        self.node = self.random.choice(self.lab.nodes)
        self.node.cut_power()
        self.node.lacks_tablespace = True
        self.node.start()
        return f"{self.node}"

    def heal(self):
        """If PostgreSQL has run meanwhile, the disk is outdated. The owner then leaves the mount point as it is."""
        started = bool(os.listdir(self.node.below_mount_point))
        with suppress(psycopg2.Error):
            started = started or bool(self.node.sql("select 1"))
        if started:
            self.owner.say(f"  {self.node} has run without its disk")
            self.node.tables = self.node.below_mount_point
        self.node.mount_tablespace()
