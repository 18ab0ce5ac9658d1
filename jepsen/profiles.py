"""The profiles of jepsen/run: which hosts, workloads and faults a run has, and its pace."""

import math
from argparse import Namespace
from typing import Any, Callable, NamedTuple

from jepsen.hosts.backup import BackupLab
from jepsen.hosts.backup_tools import PgBackRest, PlainCommand
from jepsen.hosts.init import InitLab
from jepsen.hosts.plain import Lab
from jepsen.hosts.production import ProductionLab
from jepsen.hosts.sites import SiteLab
from jepsen.hosts.virtual_ip import Holders, VipLab
from jepsen.life.run import Life
from jepsen.plans import init as init_plan, sites as site_plan
from jepsen.plans.nemesis import FAULTS, INIT_FAULTS, PRODUCTION_FAULTS, SITE_FAULTS
from jepsen.workloads import plain as workloads
from jepsen.workloads.database import Database
from jepsen.workloads.load import ARCHIVE, Archive, Connections, Readers
from jepsen.workloads.restore import Restore
from jepsen.workloads.subscriber import Subscriber
from jepsen.workloads.writes import Migrations, Prepared, Savepoints


class Profile(NamedTuple):
    make_lab: Callable[..., Any]
    workloads: dict[str, Any]
    faults: list[str]  # unless --faults names others
    interval: float  # least seconds between a client's operations
    sessions: float  # most sessions of a workload that follow the primary
    poll: float  # seconds between two checks of a condition that the run waits for
    round_seconds: float  # after so many seconds of faults, every node must come back before the next fault
    drills: tuple[str, ...] = ()  # at the start of each round
    counts_changes: bool = False  # the plan is --changes changes of primary, not --time seconds of drawn faults
    guilty: tuple[str, ...] = ("one-primary", "set", "append", "claims")  # must find something with --guilty
    make_rounds: Callable[[Namespace], Any] | None = None  # replaces the drawn plan, round_seconds and drills
    scenarios: tuple[str, ...] = ()  # with which make_rounds opens a round
    drive: Callable[[Any], None] | None = None  # replaces all of a run between its options and its report


def plain_lab(_options: Namespace, **cluster: Any) -> Any:
    return Lab(**cluster)


def production_lab(options: Namespace, **cluster: Any) -> Any:
    lab = ProductionLab(options.seed, dict(setting.split("=", 1) for setting in options.set), **cluster)
    lab.make_directory(ARCHIVE)
    return lab


def backup_profile(make_tool: Callable[[], Any]) -> Profile:
    return Profile(
        lambda _options, **cluster: BackupLab(make_tool(), **cluster),
        {"set": workloads.ALL["set"], "bank": workloads.ALL["bank"], Restore.name: Restore},
        [],
        interval=0.1,
        sessions=2,
        poll=0.2,
        round_seconds=math.inf,
        counts_changes=True,
    )


ADDED = (Savepoints, Prepared, Migrations, Readers, Connections, Subscriber, Archive)
PROFILES = {
    "plain": Profile(
        plain_lab, workloads.ALL, list(FAULTS), interval=0, sessions=math.inf, poll=0.03, round_seconds=math.inf
    ),
    "production": Profile(
        production_lab,
        {**workloads.ALL, **{workload.name: workload for workload in ADDED}},
        [name for name in FAULTS | PRODUCTION_FAULTS if name != "busy"],  # it takes every core, also from another run
        interval=0.4,
        sessions=2,
        poll=0.3,
        round_seconds=120,
        drills=("failover-drill",),
    ),
    "vip": Profile(
        lambda _options, **cluster: VipLab(**cluster),
        {"set": workloads.ALL["set"], Holders.name: Holders},
        list(FAULTS),
        interval=0,
        sessions=2,
        poll=0.1,
        round_seconds=math.inf,
        guilty=(Holders.name,),
    ),
    "init": Profile(
        lambda _options, **cluster: InitLab(**cluster),
        # No slot: init's wal_level allows none.
        {**{name: workload for name, workload in workloads.ALL.items() if name != "slot"}, Database.name: Database},
        # The scenario `reinstalled` replaces a host as the manual does for init's files.
        [name for name in FAULTS | INIT_FAULTS if name not in ("busy", "replace")],
        interval=0.1,
        sessions=2,
        poll=0.2,
        round_seconds=math.inf,
        make_rounds=init_plan.make_rounds,
        scenarios=tuple(init_plan.SCENARIOS),
    ),
    "sites": Profile(
        lambda options, **cluster: SiteLab(options.site_mode, **cluster),
        # No config: a takeover may also cost the last entries of the Raft log.
        {name: workload for name, workload in workloads.ALL.items() if name not in ("slot", "config")},
        [*SITE_FAULTS] * 3 + "primary-isolated one-way kill-agent kill-postmaster power-cut switchover".split(),
        interval=0.1,
        sessions=2,
        poll=0.2,
        round_seconds=math.inf,
        make_rounds=site_plan.make_rounds,
        scenarios=tuple(site_plan.SCENARIOS),
    ),
    "life": Profile(
        plain_lab, {}, [], interval=0.5, sessions=1, poll=0.2, round_seconds=math.inf, drive=lambda run: Life(run).go()
    ),
    "backup-plain": backup_profile(PlainCommand),
    "backup-pgbackrest": backup_profile(PgBackRest),
}
