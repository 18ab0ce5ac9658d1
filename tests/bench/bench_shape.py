"""The rows of the failover benchmark that run in the production shape (tests/lab/shape.py).

faults  Single faults at random moments of batch jobs. After each, writes must resume without an operator, no row may be
        lost or acknowledged on one disk, the host must rejoin, and archiving must go on. At the end a backup must
        succeed. A cluster that does not recover is replaced.
batch   The primary's host is lost at a random moment of a batch job. The target for the median, from the loss to the
        first commit of its successor, is ttl plus 2 s.
bucket  A crash, a switchover and a lost host without batch jobs, first without backups and then with the bucket 80 ms
        away. That may add 0.2 s, and to a switchover the time in which the link brings one segment to both standbys.
loaded  A crash and a switchover under pgbench, against bench_bare.py on the same links, which has no archive. On both
        sides a commit waits for the surviving standby. The target for the crash is 1.5 times the bare one.

In `loaded` the client logs in again, with libpq's multi-host string. Elsewhere it has a session on each host, so that
no timeout of its own adds to a pause. A missed time is printed; all else fails the benchmark. The logs of a failed
round are kept in build/bench-failover/.
"""

import contextlib
import functools
import math
import os
import random
import shutil
import signal
import statistics
import time
from collections import Counter
from pathlib import Path
from typing import Callable, NamedTuple

import bench_load
from bench_bare import Bare
from bench_common import OURS, empty_cluster, programs, progress
from lab import checkers, isolation
from lab.backends.namespaces import Network
from lab.backends.vip import Machine
from lab.cluster import ROOT
from lab.features.backups import backup
from lab.processes import Timeout, alive, wait_for
from lab.shape import LINK_BITS, ShapedCluster, SteadyWriters, limit_link, shaped_cluster, unsent_megabytes
from lab.sql import query
from lab.writer import Writers

LOGS = Path(ROOT, "build", "bench-failover")
MOMENTS = (0.2, 3.2)  # seconds after a job's start, which is about as long as it lasts
RESUME_LIMIT = 20  # seconds, after which the cluster counts as one without a primary
REJOIN_LIMIT = 300  # seconds; a rewind copies all of pg_wal, and a gigabyte takes the link 90 s
FAR = 0.08  # seconds to the bucket and back
LONGER_MAX, RATIO_MAX = 0.2, 1.5
SEGMENT_SECONDS = 2 * (16 << 20) * 8 / LINK_BITS


# ---- faults ----


class Fault(NamedTuple):
    strike: Callable  # takes the host that it hits, and may return a remark
    repair: Callable = lambda host: None  # what the owner does once writes have resumed
    on_standby: bool = False
    ends_epoch: bool = False  # writes have resumed only on another primary


def switchover(host):
    result = host.cluster.cli("switchover", "--force", node=host, check=False)
    return result.returncode and f"refused: {(result.stdout + result.stderr).strip().splitlines()[-1]}"


def restart_agent(host):
    host.kill_agent()
    host.start()


def kill_postmaster(host):
    """Returns when no backend is left to acknowledge a commit."""
    backends = set(host.postgres_pids())
    host.kill_postmaster()
    wait_gone(backends)


def kill_backend(host):
    """As the kernel does when memory is short."""
    backends = host.backends("postgres: ")
    with contextlib.closing(host.connect()) as connection:
        os.kill(connection.get_backend_pid(), signal.SIGKILL)
    wait_gone(backends)


def wait_gone(pids):
    wait_for(lambda: not any(map(alive, pids)), "the end of the backends")


def stop_agent(host):
    host.stop()


FAULTS = {
    "host lost": Fault(lambda host: host.lose_power(), lambda host: host.boot_again(), ends_epoch=True),
    "postmaster killed": Fault(kill_postmaster),
    "switchover": Fault(switchover),
    "agent killed": Fault(lambda host: host.kill_agent(), lambda host: host.start(), ends_epoch=True),
    "agent killed and restarted": Fault(restart_agent),
    "agent stopped": Fault(stop_agent, lambda host: host.start(), ends_epoch=True),
    "backend killed": Fault(kill_backend),
    "standby's host lost": Fault(lambda host: host.lose_power(), lambda host: host.boot_again(), on_standby=True),
}


# ---- rounds ----


@contextlib.contextmanager
def running_cluster(program, options, options_of_init=(), **more):
    with empty_cluster(program, ShapedCluster) as cluster:
        yield shaped_cluster(lambda *_, **__: cluster, options=[f"--ttl={options.ttl}", *options_of_init], **more)


@contextlib.contextmanager
def fast_links(cluster):
    """For what is not measured."""
    cluster.limit_links(None)
    yield
    cluster.limit_links()


class Round:
    """One fault on a settled cluster; with a `moment`, so many seconds into its batch jobs. `problems` is by kind."""

    def __init__(self, name, moment=None):
        self.name, self.moment = name, moment
        self.pause = self.to_successor = math.inf  # seconds: the longest gap; from the fault to a successor's commit
        self.problems, self.remarks = {}, []

    def __str__(self):
        words = [self.name, f"pause {self.pause:.2f} s", *self.remarks]
        return "; ".join(words + [f"{kind.upper()}: {text}" for kind, text in self.problems.items()])

    @contextlib.contextmanager
    def judged(self, kind):
        try:
            yield
        except Timeout as error:
            self.problems[kind] = str(error)[:300]

    def strike(self, cluster, writers, options):
        """Returns the host that it has hit, once writes have resumed or should have."""
        fault, primary = FAULTS[self.name], cluster.wait_primary()
        host = cluster.standbys()[0] if fault.on_standby else primary
        epoch = writers.wait_writes(5).epoch
        with cluster.batch if self.moment else contextlib.nullcontext():
            if self.moment:
                time.sleep(self.moment)
                self.remarks.append(f"in {cluster.batch.job} with {unsent_megabytes(primary):.0f} MB unsent")
            struck = time.monotonic()
            if remark := fault.strike(host):
                self.remarks.append(remark)
            if self.moment:  # not every fault shows at once, and the jobs go on after it
                time.sleep(max(0, struck + options.ttl + 1 - time.monotonic()))
            with self.judged("no primary"):
                last = writers.wait_writes(1, epoch if fault.ends_epoch else None, RESUME_LIMIT)
                self.pause = writers.history.longest_pause(struck, last.ended)
                if first := writers.history.first_above(epoch):
                    self.to_successor = first.ended - struck
        return host

    def run(self, cluster, options, hurry=True):
        """With `hurry`, the host rejoins over fast links."""
        with SteadyWriters(cluster, options.interval / 1000) as writers:
            host = self.strike(cluster, writers, options)
            cluster.limit_links(None if hurry else LINK_BITS)
            FAULTS[self.name].repair(host)
            with self.judged("no rejoin"):
                cluster.settle(limit=REJOIN_LIMIT)
                writers.wait_writes(5)
        if writers.on_one_disk:
            alone = writers.on_one_disk
            self.problems["on one disk"] = f"{len(alone)} commits in {alone[-1].ended - alone[0].begun:.1f} s"
        if primary := cluster.primary():
            self.judge_rows(writers, primary.value(f"select array_agg(id) from {writers.table}"))
        if self.recovered():
            self.catch_up(cluster)
        return self

    def judge_rows(self, writers, present):
        history = writers.history
        if wrong := history.lost(present) + history.invented(present) + checkers.epoch_violations(history):
            self.problems["wrong rows"] = f"{len(wrong)}, such as: {wrong[0]}"

    def catch_up(self, cluster):
        with fast_links(cluster):
            if cluster.bucket:
                with self.judged("no archiving"):
                    cluster.wait_archived(limit=30)
            with self.judged("no rejoin"):
                cluster.wait_caught_up()

    def recovered(self):
        return not self.problems.keys() & {"no rejoin", "no archiving"}


def keep_logs(cluster):
    """Returns their directory."""
    directory = LOGS / f"{time.strftime('%Y%m%d-%H%M%S')}-{Path(cluster.directory).name}"
    directory.mkdir(parents=True, exist_ok=True)
    for node in cluster.nodes:
        shutil.copy(node.log_path, directory / f"{node}-log")
    return directory


def run_on_one_cluster(program, options, rounds, hurry=True, **more):
    """Returns the rounds that have run: all, unless the cluster does not recover from one."""
    done = []
    with running_cluster(program, options, **more) as cluster:
        for each in rounds:
            done.append(each.run(cluster, options, hurry))
            if cluster.bucket and each is rounds[-1] and each.recovered() and not hurry:
                if (result := backup(cluster, "now", check=False)).returncode:
                    each.problems["no backup"] = (result.stdout + result.stderr)[-300:]
            if each.problems:
                each.remarks.append(f"logs in {keep_logs(cluster)}")
            progress(f"{len(rounds) - len(done)} left; {each}")
            if not each.recovered():
                break
    return done


def run_all(program, options, rounds, **more):
    done = []
    while len(done) < len(rounds):
        done += isolation.isolated(functools.partial(run_on_one_cluster, program, options, rounds[len(done):], **more))
    return done


# ---- rows: each returns the cells of its lines, and its rounds ----


def seconds(values):
    def text(value):
        return "never" if value == math.inf else f"{value:.2f} s"

    return f"{text(statistics.median(values))} ({text(max(values))})"


def verdict(met):
    return "met" if met else "MISSED"


def single_faults(program, options):
    rng, names = random.Random(options.seed), []
    while len(names) < options.faults:
        names += rng.sample(list(FAULTS), len(FAULTS))
    rounds = [Round(name, rng.uniform(*MOMENTS)) for name in names[:options.faults]]
    rounds = run_all(program, options, rounds, hurry=False)
    counts = Counter(kind for each in rounds for kind in each.problems)
    found = ", ".join(f"{kind} after {count}" for kind, count in counts.items()) or "no problem"
    cells = {f"{len(rounds)} single faults in batch jobs": f"{found}: {verdict(not counts)}"}
    for name in filter(names[:options.faults].__contains__, FAULTS):
        own = [each for each in rounds if each.name == name]
        refused = sum(remark.startswith("refused") for each in own for remark in each.remarks)
        cells[f"- {name}"] = seconds([each.pause for each in own]) + f", {refused} refused" * bool(refused)
    return cells, rounds


def lost_in_batch(program, options):
    rng = random.Random(options.seed)
    rounds = run_all(program, options, [Round("host lost", rng.uniform(*MOMENTS)) for _ in range(options.repeat)])
    times = [each.to_successor for each in rounds]
    met = statistics.median(times) <= options.ttl + 2
    return {"Host lost in a batch job": f"{seconds(times)}: {verdict(met)}"}, rounds


def distant_bucket(program, options):
    allowed = {"postmaster killed": LONGER_MAX, "switchover": LONGER_MAX + SEGMENT_SECONDS, "host lost": LONGER_MAX}
    without, far = (run_all(program, options, [Round(name) for name in [*allowed] * options.repeat], **more)
                    for more in ({"backups": False}, {"round_trip": FAR}))
    cells = {}
    for name, most in allowed.items():
        before, after = ([each.pause for each in rounds if each.name == name] for rounds in (without, far))
        longer = statistics.median(after) - statistics.median(before)
        cells[f"{name.capitalize()}, no backups"] = seconds(before)
        cells[f"{name.capitalize()}, bucket {FAR * 1000:.0f} ms away"] = (
            f"{seconds(after)}, {longer:+.2f} s of {most:.2f}: {verdict(longer <= most)}")
    return cells, without + far


# ---- under pgbench ----

LOADED = ("postmaster killed", "switchover")
BARE_ROUNDS = []  # measured once, for all programs


def under_load(each, side, primary, strike, options):
    """`side` is a cluster or Bare. Fills in the round."""
    writers = Writers([side.multi_dsn()], side.new_table(), options.interval / 1000, limit=RESUME_LIMIT, eager=True)
    with bench_load.load(primary), writers:
        writers.wait_writes()
        struck = time.monotonic()
        if remark := strike():
            each.remarks.append(remark)
        with each.judged("no primary"):
            each.pause = writers.history.longest_pause(struck, writers.wait_writes(limit=RESUME_LIMIT).ended)
    if not each.problems:
        present = query(side.multi_dsn(), f"select array_agg(id) from {writers.table}")[0][0]
        if lost := writers.history.lost(present):
            each.problems["wrong rows"] = f"{len(lost)}, such as: {lost[0]}"
    progress(each)
    return each


def loaded_cluster(program, options):
    rounds = []
    with running_cluster(program, options, backups=False) as cluster:
        with fast_links(cluster):
            settings = [f"--pg={name}={value}" for name, value in bench_load.SETTINGS.items()]
            cluster.cli("edit-config", "--force", *settings)
            cluster.set_up_backups()  # which restarts the servers
            assert cluster.wait_primary().value("show shared_buffers") == bench_load.SETTINGS["shared_buffers"]
            bench_load.fill(cluster.settle(), options.scale)
        for name in LOADED * options.repeat:
            with fast_links(cluster):
                primary = cluster.settle()
                bench_load.dirty(primary)
                cluster.wait_archived(limit=300)
                cluster.wait_caught_up()
            strike = functools.partial(FAULTS[name].strike, primary)
            rounds.append(under_load(Round(name), cluster, primary, strike, options))
    return rounds


def loaded_bare(options):
    network, rounds = Network(), []
    machines = [Machine(network) for _ in range(3)]

    def limit_links(bits):
        for machine in machines:
            limit_link(machine.enter, bits)

    with Bare(machines=machines, settings=bench_load.SETTINGS) as bare:
        bench_load.fill(bare.primary, options.scale)
        for name in LOADED * options.repeat:
            limit_links(None)
            bare.renew_standbys()
            bench_load.dirty(bare.primary)
            bare.wait_caught_up()
            limit_links(LINK_BITS)
            strike = functools.partial(bare.replace_primary, crash=name != "switchover")
            rounds.append(under_load(Round(name), bare, bare.primary, strike, options))
    return rounds


def loaded(program, options):
    if not BARE_ROUNDS:
        BARE_ROUNDS.extend(isolation.isolated(functools.partial(loaded_bare, options)))
    rounds = isolation.isolated(functools.partial(loaded_cluster, program, options))
    cells = {}
    for name in LOADED:
        ours, bare = ([each.pause for each in side if each.name == name] for side in (rounds, BARE_ROUNDS))
        ratio = statistics.median(ours) / statistics.median(bare)
        target = f": {verdict(ratio <= RATIO_MAX)}" if name != "switchover" else ""
        cells[f"{name.capitalize()} under load"] = f"{seconds(ours)}, {ratio:.2f} times the bare one{target}"
        cells[f"{name.capitalize()} under load, bare"] = seconds(bare)
    return cells, rounds


ROWS = {"faults": single_faults, "batch": lost_in_batch, "bucket": distant_bucket, "loaded": loaded}


def measure(options, wanted):
    """Prints the table. Returns its cells with all rounds, by program, and the problems of this program."""
    report, problems = {}, []
    for label, program in programs(options).items():
        cells, rounds = {}, []
        for row in wanted:
            progress(f"---- {row}, {label}")
            new_cells, new_rounds = ROWS[row](program, options)
            progress("\n".join(f"{line}: {cell}" for line, cell in new_cells.items()))
            cells |= new_cells
            rounds += new_rounds
        report[label] = {"cells": cells, "rounds": list(map(str, rounds))}
        problems += [str(each) for each in rounds if each.problems and label == OURS]
    print(f"\n| Median (maximum) | {' | '.join(report)} |\n|{'---|' * (len(report) + 1)}")
    for line in report[OURS]["cells"]:
        print(f"| {line} | {' | '.join(found['cells'][line] for found in report.values())} |", flush=True)
    return report, problems
