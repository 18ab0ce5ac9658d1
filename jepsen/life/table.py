"""All that happens in a cluster's life, in one table. A new feature adds its commands as rows."""

import re
import time
from functools import partial
from typing import Any, Callable, NamedTuple

from jepsen.faults import disk, hosts, network
from jepsen.life import faults, loss, outages, returns, truth
from jepsen.life.faults import set_up_backups
from jepsen.life.files import HARMS, MissingMount, SpoiledFile
from jepsen.life.lab import SITE_MODES, SITES
from jepsen.life.returns import all_well, may_take_over, take_over, undisturbed
from life import Target, printed_commands

COMMAND, FAULT, TEST = "command", "fault", "test"

# What an owner may tune. Some exist in only one of the two versions of PostgreSQL.
PARAMETERS = {
    "work_mem": ("8MB", "16MB"),
    "wal_keep_size": ("64MB", "256MB"),
    "log_min_duration_statement": ("5s", "-1"),
    "idle_session_timeout": ("1h",),
    "log_startup_progress_interval": ("30s",),
    "operator_precedence_warning": ("on",),
}
RESTART_PARAMETERS = {"max_connections": (60, 100, 120), "max_prepared_transactions": (0, 5)}
DATABASE_DEFAULTS = ("default_transaction_isolation = serializable", "statement_timeout = 30000", "work_mem = 8192")


class Row(NamedTuple):
    name: str
    kind: str
    weight: float  # high for a row that is seldom possible
    possible: Callable[[Any], Any]
    act: Callable[[Any], Any]  # returns whether it has succeeded; for a fault, the Fault that is to begin
    overlaps: bool = False  # a command that can be interrupted, or a fault that can interrupt one


# ---- when a row is possible ----


def always(_owner):
    return True


def backed_up(owner):
    return owner.place


def at(kind, *steps):
    return lambda owner: owner.step(kind) in steps


def may_upgrade(owner):
    return owner.application.version < max(owner.versions) and owner.step("upgrade") in (None, "ready")


def has_room(owner):
    return len(owner.lab.hosts) < 5 and not owner.chores


def may_lose_host(owner):
    """No commit may be only on the disks that go."""
    return len(owner.lab.hosts) > 2 and owner.application.primary() and not owner.leaving and not owner.chores


def may_fail_over(owner):
    return owner.application.primary() and not (owner.faults or owner.paused or owner.primary_votes_alone())


def two_sites(owner):
    return len(owner.lab.sites()) == 2


def several_hosts(owner):
    return len(owner.lab.hosts) > 1


def has_standby(owner):
    return len(owner.lab.nodes) > 1


def mounts_repository(owner):
    return owner.place and any(map(owner.place.mounted_by, owner.lab.hosts))


# ---- commands ----


def cli(*words):
    return lambda owner: owner.run(*words)


def standby(owner):
    lab = owner.lab
    return owner.random.choice([node for node in lab.nodes if node is not owner.application.host] or lab.nodes)


def set_parameter(table):
    def act(owner):
        known = owner.sql("select array_agg(name) from pg_settings")
        name = owner.random.choice([name for name in table if not known or name in known[0]])
        return owner.run("edit-config", "--force", "--quiet", "-p", f"{name}={owner.random.choice(table[name])}")

    return act


def set_database_default(owner):
    statement = f"alter database postgres set {owner.random.choice(DATABASE_DEFAULTS)}"
    owner.say(f"  {statement}")
    return owner.sql(statement) is not None


def set_mode(owner):
    mode = owner.random.choice(["on", "quorum"])
    return owner.run("edit-config", "--force", "--quiet", "-s", f"synchronous_mode={mode}")


def new_repository(owner):
    return set_up_backups(owner, owner.lab.new_place(encrypted=owner.random.random() < 0.3))


def daily_backups(owner):
    """On most days nothing else happens, so the chains grow."""
    return all(owner.run("backup", "now") for _ in range(owner.random.randint(1, 4)))


def restore(owner, *words):
    place = owner.random.choice([[], [], ["--new-directory"], ["--in-place"]])
    if owner.run("restore", *words, *place, "--force"):
        return True
    return "use --in-place" in owner.output and owner.run("restore", *words, "--in-place", "--force")


def restore_to_mark(owner):
    """A time can also name a moment on a branch that an earlier restore has replaced."""
    by_time = not owner.clock_was_wrong and owner.random.random() < 0.5
    marks = [mark for mark in owner.marks if mark.version == owner.application.version]
    mark = owner.random.choice((marks if by_time else owner.own_marks())[-4:])
    owner.target = Target.exactly(mark.rows)
    names = [("--to", mark.time)] if by_time else [("--to", mark.lsn), ("--to-point", mark.point)]
    return restore(owner, *owner.random.choice(names))


def restore_to_latest(owner):
    """Beside a primary, `latest` includes every commit so far, unless the command warns."""
    owner.target = Target(owner.lineage.rows if owner.application.resumes(2) else frozenset())
    primary = owner.application.primary()
    succeeded = restore(owner, "--to", "latest")
    if re.search("not archived|unarchived|no primary", owner.output) or owner.application.primary() is not primary:
        owner.target = Target(frozenset())
    return succeeded


def upgrade(owner):
    major = max(owner.versions)
    keeps = has_standby(owner) and owner.random.random() < 0.9
    keeper = ["--keeper", standby(owner)] if keeps else ["--no-keeper"]
    owner.application.upgrade_from = owner.application.version
    if owner.run("upgrade", "--to", major, "--bin-dir", owner.versions[major], *keeper, "--yes"):
        return True
    for words in printed_commands(owner.output, {"edit-config"}):  # such as the removal of an obsolete parameter
        owner.run(*words)
    return False


def rotate_some(owner):
    return owner.run("rotate", "--force", owner.random.choice(["raft", "api", "database", "authority", "--postgres"]))


def join(owner, host):
    """A host that is a member after a failure has to try again later. Another one is switched off."""
    lab = owner.lab

    def attempt():
        members = [member for member in lab.reachable(lab.nodes) if member is not host]
        error = lab.join(host, owner.random.choice(members), timeout=25) if members else "no member runs"
        owner.say(f"  {host}$ join" + (f" -> {error.strip()[:240]}" if error else ""))
        return not error

    if owner.snapshot_of is host:
        owner.snapshot_of = None
    joined = attempt()
    if joined or any(member["name"] == host.name for member in lab.get("/cluster").get("members", [])):
        lab.set_members([*(other for other in lab.hosts if other is not host), host])
    if host not in lab.hosts:
        host.kill_all()
    elif not joined:
        owner.chores[f"join {host}"] = attempt
    return joined


def join_new(verb):
    def act(owner):
        host = owner.lab.new_host()
        host.verb = verb
        host.site = owner.random.choice(owner.lab.sites() or [""]) if verb == "run" else ""
        return join(owner, host)

    return act


def join_site(owner):
    lab, host = owner.lab, owner.lab.new_host()
    (host.site,) = set(SITES) - set(lab.sites())
    lab.site_mode = lab.site_mode or owner.random.choice(SITE_MODES)
    return join(owner, host)


def switch_site(owner):
    (site,) = set(SITES) - {owner.application.host.site}
    return owner.run("switchover", "--force", "--site", site)


def remove(owner):
    lab = owner.lab
    host = owner.random.choice([host for host in lab.hosts if host is not owner.application.host
                                and (len(lab.nodes) > 2 or host in lab.witnesses)])
    if not owner.may_give_up(host):
        return False
    owner.leaving.add(host)
    if host in lab.reachable() and owner.random.random() < 0.5:
        removed = owner.run("leave", "--force", host=host)
    else:
        removed = owner.run("remove", host, "--force")
    if not removed and not lab.get("/cluster").get("membership") and lab.get("/cluster"):
        owner.look()
        owner.leaving.discard(host)
    return removed


def reinstall(owner):
    """The primary only if the cluster says that it can spare any member."""
    host = owner.random.choice(owner.lab.hosts)
    if not owner.application.resumes(2):
        return False
    if host is owner.application.host and (owner.primary_votes_alone() or not owner.run("health", "may-stop")):
        return False
    owner.say(f"  {host} is erased")
    host.erase()
    owner.last_fault = time.monotonic()
    owner.application.resumes(truth.MINUTE)
    time.sleep(2 * owner.lab.ttl)  # join refuses the name of a lost member until the others have noticed the loss
    return join(owner, host)


def reboot(owner):
    """The host's systemctl is a stand-in, so the owner switches it off and on."""
    host = owner.random.choice(owner.lab.hosts)
    if not owner.run("reboot", "--timeout=15", host=host):
        owner.chores["end the turn to reboot"] = lambda: not owner.open("reboot") or owner.run("reboot", "--cancel")
        return False
    host.cut_power()
    owner.last_fault = time.monotonic()
    host.start()
    return True


def general(fault):
    """A fault of the other profiles."""
    return lambda owner: fault(owner.lab, owner.random, 0)


TABLE = [
    Row("switchover", COMMAND, 2, has_standby,
        lambda o: o.run("switchover", "--force", "--candidate", standby(o)), True),
    Row("switchover --site", COMMAND, 5, two_sites, switch_site, True),
    Row("takeover", COMMAND, 1, may_take_over, take_over),
    Row("pause", COMMAND, 0.7, lambda o: not o.paused, cli("pause", "--wait")),
    Row("resume", COMMAND, 12, lambda o: o.paused, cli("resume", "--wait")),
    Row("restart", COMMAND, 0.5, always, lambda o: o.run("restart", o.random.choice(o.lab.nodes), "--force")),
    Row("rolling restart", COMMAND, 1, always, cli("restart", "--rolling", "--force"), True),
    Row("reboot", COMMAND, 1.5, lambda o: not o.faults and not o.paused, reboot),
    Row("reinit", COMMAND, 0.5, lambda o: o.application.primary(), lambda o: o.run("reinit", standby(o), "--force")),
    Row("scrub", COMMAND, 1.5, always, cli("scrub", "--fast"), True),
    Row("procedure cancel", COMMAND, 6, lambda o: o.running(), cli("procedure", "cancel")),

    Row("parameter", COMMAND, 2, always, set_parameter(PARAMETERS)),
    Row("restart parameter", COMMAND, 0.7, always, set_parameter(RESTART_PARAMETERS)),
    Row("database default", COMMAND, 0.7, lambda o: o.application.primary(), set_database_default),
    Row("synchronous mode", COMMAND, 0.5, always, set_mode),

    Row("backup setup", COMMAND, 12, lambda o: not o.place and not o.paused, new_repository, True),
    Row("change repository", COMMAND, 1, backed_up, new_repository, True),
    Row("change retention", COMMAND, 1, backed_up,
        lambda o: o.run("backup", "setup", "--force", "--keep", o.random.choice(["1d", "7d", "30d"])), True),
    Row("end backups", COMMAND, 0.3, backed_up, cli("edit-config", "--force", "--quiet", "-s", "backup=null")),
    Row("backup now", COMMAND, 4, backed_up, daily_backups, True),
    Row("backup now --full", COMMAND, 1, backed_up, cli("backup", "now", "--full"), True),
    Row("backup verify", COMMAND, 1.5, backed_up, cli("backup", "verify"), True),

    Row("restore", COMMAND, 3, lambda o: o.place and o.own_marks() and not o.open("restore"), restore_to_mark, True),
    Row("restore latest", COMMAND, 1.5, lambda o: o.place and not o.open("restore"), restore_to_latest, True),
    Row("restore switch", COMMAND, 16, at("restore", "ready"), cli("restore", "switch", "--force"), True),
    Row("restore cancel", COMMAND, 3, lambda o: o.open("restore"), cli("restore", "cancel"), True),
    Row("restore undo", COMMAND, 8, at("restore", "trial"), cli("restore", "undo", "--force"), True),
    Row("restore finish", COMMAND, 4, at("restore", "trial"), cli("restore", "finish", "--force"), True),

    Row("upgrade", COMMAND, 5, may_upgrade, upgrade, True),
    Row("upgrade rollback", COMMAND, 10, at("upgrade", "trial"), cli("upgrade", "rollback", "--yes"), True),
    Row("upgrade cancel", COMMAND, 3, lambda o: o.open("upgrade"), cli("upgrade", "cancel", "--yes"), True),
    Row("upgrade finish", COMMAND, 3, at("upgrade", "trial", "rolled back"), cli("upgrade", "finish", "--yes"), True),

    Row("rotate", COMMAND, 0.7, always, cli("rotate", "--force"), True),
    Row("rotate --finish", COMMAND, 0.5, always, cli("rotate", "--finish", "--force"), True),
    Row("rotate --now", COMMAND, 1.5, always, cli("rotate", "--now", "--force"), True),
    Row("rotate one", COMMAND, 0.7, always, rotate_some, True),

    Row("join", COMMAND, 1, has_room, join_new("run")),
    Row("replace", COMMAND, 3, lambda o: has_room(o) and o.removed and len(o.lab.hosts) < 2, join_new("run")),
    Row("join witness", COMMAND, 0.5, lambda o: has_room(o) and not o.lab.witnesses, join_new("witness")),
    Row("join site", COMMAND, 16, lambda o: has_room(o) and len(o.lab.sites()) == 1, join_site),
    Row("join again", COMMAND, 2, lambda o: has_room(o) and o.removed, lambda o: join(o, o.removed.pop())),
    Row("remove", COMMAND, 1, may_lose_host, remove),
    Row("reinstall", COMMAND, 1.5, lambda o: may_lose_host(o) and not o.faults and not o.running(), reinstall),
    Row("snapshot", COMMAND, 3, lambda o: not o.snapshot_of and all_well(o), returns.take_snapshot),

    Row("lost primary", FAULT, 3, may_fail_over, loss.LostPrimary),
    Row("lost host", FAULT, 1.5, lambda o: several_hosts(o) and o.application.primary() and not o.faults,
        loss.LostHost),
    Row("power cut", FAULT, 2, always, general(hosts.PowerCut), True),
    Row("power cut of all", FAULT, 0.5, always, general(hosts.AllPowerCut), True),
    Row("kill agent", FAULT, 0.7, always, general(hosts.KillAgent), True),
    Row("kill postmaster", FAULT, 0.7, always, general(hosts.KillPostmaster), True),
    Row("isolate", FAULT, 1, several_hosts, faults.Isolated, True),
    Row("lost link", FAULT, 3, two_sites, faults.LostLink, True),
    Row("slow link", FAULT, 0.7, always, general(network.SlowLink), True),
    Row("disk full", FAULT, 0.5, always, general(disk.DiskFull), True),
    Row("all disks full", FAULT, 0.5, always, outages.AllDisksFull, True),
    Row("forgotten transaction", FAULT, 0.5, undisturbed, outages.ForgottenTransaction),
    Row("leaked connections", FAULT, 0.5, undisturbed, outages.LeakedConnections),
    *(Row(harm, FAULT, 1, SpoiledFile.possible, partial(SpoiledFile, harm)) for harm in HARMS),
    Row("missing mount", FAULT, 1, MissingMount.possible, MissingMount),
    Row("revert", FAULT, 4, returns.Reverted.possible, returns.Reverted),
    Row("removed host returns", FAULT, 3, lambda o: o.removed and undisturbed(o), returns.RemovedHostReturns),
    Row("promoted standby", FAULT, 1, lambda o: has_standby(o) and not o.faults, returns.PromotedStandby),
    Row("start by hand", FAULT, 2, lambda o: has_standby(o) and all_well(o), returns.StartedByHand),
    Row("wrong clock", FAULT, 1, always, faults.WrongClock),
    Row("wrong rule", FAULT, 0.5, lambda o: not o.chores, faults.WrongRule),
    Row("unmounted repository", FAULT, 1.5, mounts_repository, faults.Unmounted, True),
    Row("read-only repository", FAULT, 0.7, mounts_repository, faults.ReadOnlyRepository, True),
    Row("lost segment", FAULT, 0.4, backed_up, faults.LostSegment),
    Row("lost backups", FAULT, 0.3, backed_up, faults.LostBackups),
    Row("lost repository", FAULT, 0.4, backed_up, faults.LostRepository),

    Row("left alone", TEST, 1, lambda o: o.untouched, lambda o: o.monitoring.leave_alone()),
    Row("may-stop", TEST, 2.5, several_hosts, truth.test_may_stop),
    Row("copied database", TEST, 1.5, lambda o: has_standby(o) and all_well(o), truth.test_copied_database),
    Row("restorable", TEST, 3, backed_up, truth.test_restorable),
]
ROWS = {row.name: row for row in TABLE}
# One host crashes, loses power or is cut off. On a healthy cluster that must not need the owner.
SINGLE_FAULTS = ("lost primary", "lost host", "power cut", "kill agent", "kill postmaster", "isolate")
# After these a primary may go on alone: they change the members, accept one disk, or bypass the agent.
MAY_GO_ALONE = ("takeover|switchover --site|restore (switch|undo)|upgrade.*|join.*|replace|remove.*|reinstall|revert"
                "|promoted standby|start by hand")


class Theme(NamedTuple):
    rows: str  # a pattern of names
    possible: Callable[[Any], Any] = always


# A fault often needs several steps of one kind, which an even draw seldom gives. So each round prefers one theme.
THEMES = {
    "backups": Theme("backup .*|restorable"),
    "restores": Theme("backup setup|restore.*|.* repository|lost (segment|backups)"),
    "disks": Theme(".* (page|file|mount)|scrub|promoted standby|start by hand|copied database", has_standby),
    "hosts": Theme("snapshot|revert|takeover|remove.*|replace|join (site|again)", several_hosts),
    "upgrade": Theme("upgrade.*", may_upgrade),
    "none": Theme(".*"),
}
# Whatever a step has left behind has to survive a change of the primary, so these rows are frequent in every theme.
MOVES = "switchover.*|lost primary|takeover"
