"""Runs the rounds of one program on as few clusters as it can, and saves the report after each."""

import contextlib
import functools
import hashlib
import json
import os
import shutil
import tempfile
import time
import traceback
from pathlib import Path

from bench_common import progress
from lab import isolation
from lab.backends.namespaces import command
from lab.cluster import ROOT
from lab.features.backups import backup
from lab.features.haproxy import haproxy
from lab.processes import PATIENCE
from scorecard import layouts, plan, table
from scorecard.application import Database
from scorecard.columns import COLUMNS, failures
from scorecard.consumers import consumers_of
from scorecard.trial import REJOIN_LIMIT, Trial

DIRECTORY = Path(ROOT, "build", "bench-failover")
ROUNDS_MAX = 15  # on one cluster, whose disks and bucket are in memory


def load(path):
    report = json.loads(Path(path).read_text())
    if not isinstance(report, dict) or not {"label", "settings", "results"} <= report.keys():
        raise ValueError(f"{path} has no results of the scorecard")
    return report


def save(path, report):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(report, indent=1) + "\n")


def keep_logs(cluster, consumers):
    directory = DIRECTORY / f"{time.strftime('%Y%m%d-%H%M%S')}-{Path(cluster.directory).name}"
    directory.mkdir(parents=True)
    for host in cluster.nodes:
        shutil.copy(host.log_path, directory)
    if consumers:
        consumers.keep_logs(directory)
    return directory


def run_trial(trial, last):
    """A host that never returns does so once it has been judged, which saves a new cluster for the next round.
    After the `last` round of a cluster, a backup must succeed."""
    cluster, result, since = trial.cluster, trial.result, time.monotonic()
    try:
        trial.run()
        if not result["person"]:
            trial.bring_back()
            trial.check_findings(cluster.settle(limit=REJOIN_LIMIT / PATIENCE))
            if last and cluster.bucket:
                cluster.network.set_round_trip(0)
                backup(cluster, "now")
    except Exception as error:  # it fails this round, and the others still run
        progress(traceback.format_exc())
        result["errors"].append(f"the round broke off: {error!r}"[:400])
    result["errors"] += cluster.crashes()
    result.update(seconds=round(time.monotonic() - since), load=round(os.getloadavg()[0], 1))
    if failures(result):
        result["remarks"].append(f"logs in {keep_logs(cluster, trial.consumers)}")
    return result


def run_on_one_cluster(program, left, report, path):
    """Adds to the report until a round needs other hosts or has left the cluster in doubt."""
    witness = left[0].event.layout == "witness"
    left = [each for each in left if (each.event.layout == "witness") == witness]
    settings = report["settings"]
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(layouts.running_cluster(program, witness, settings))
        stack.enter_context(haproxy(cluster))
        consumers = stack.enter_context(consumers_of(cluster)) if settings["consumers"] else None
        database = Database(cluster)
        for planned in left:
            result = run_trial(Trial(cluster, database, consumers, planned, settings), planned is left[-1])
            report["results"].append(result)
            save(path, report)
            figures = ", ".join(f"{column.key} {table.figure(column, [result])}" for column in COLUMNS)
            progress(f"{len(report['results'])}. {result['event']} in {result['seconds']} s: "
                     + "; ".join([figures, *table.notes(result)]))
            if result["person"] or result["errors"]:
                break
    return report


def measure(program, rounds, settings, path, resume):
    with tempfile.TemporaryDirectory() as directory:
        program = shutil.copy(program, Path(directory, "pgquorum"))  # a build meanwhile does not change it
        digest = hashlib.sha256(program.read_bytes()).hexdigest()
        report = {"label": f"{command(program, '--version').strip()} [{digest[:8]}]", "settings": settings,
                  "results": []}
        if resume and path.exists():
            report = table.merged([report, load(path)])
        while left := plan.unmeasured(rounds, report["results"]):
            progress(f"---- a new cluster of {report['label']}; {len(left)} rounds are left; results in {path}")
            run = functools.partial(run_on_one_cluster, program, left[:ROUNDS_MAX], report, path)
            report = isolation.isolated(run, in_memory=True)
    return report
