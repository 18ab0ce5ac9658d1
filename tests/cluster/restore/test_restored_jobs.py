"""A trial copy, made by `init --from-backup`, does not repeat the original's scheduled jobs."""

from pathlib import Path

import pytest

from lab.features.backups import INIT, archive, backed_up_cluster, backup
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.restore import refused, restore
from lab.host import Host
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for

RUNS = "select count(*) from runs"


@pytest.fixture
def repository(make_cluster):
    """Of a stopped cluster, whose job would run at the next start of pg_cron."""
    if not Path(run([f"{bin_dir()}/pg_config", "--pkglibdir"]).stdout.strip(), "pg_cron.so").exists():
        pytest.skip("needs pg_cron for this PostgreSQL")
    original = backed_up_cluster(make_cluster, size=1)
    configure(original, "-p", "shared_preload_libraries=pg_cron", "-p", "max_worker_processes=12",
              "-p", "cron.use_background_workers=on", "-p", "cron.max_running_jobs=3")
    original.cli("restart", "--force")
    old = original.settle()
    old.sql("create extension pg_cron; create table runs (port text)")
    job = f"insert into runs select port from current_setting('port') port where port <> '{old.value('show port')}'"
    old.sql("select cron.schedule('@reboot', %s)", job)
    backup(original, "now")
    old.sql("create table last ()")
    archive(original)
    old.stop()
    return str(original.repository)


def test_a_trial_copy_runs_no_jobs_until_they_are_allowed(make_cluster, repository):
    cluster = make_cluster(size=0)
    first, second = Host(cluster, "m1"), Host(cluster, "m2")
    warnings = str(first.setup(*INIT, repository)["warnings"])
    second.join(first.complete(*INIT, repository, changed=False)["token"])
    cluster.settle()
    cluster.switchover(second)
    assert second.value(RUNS) == 0
    assert "pg_cron scheduler started" not in first.whole_log() + second.whole_log()
    assert second.value("show shared_preload_libraries") == "pg_cron"
    assert "pgquorum restore allow-jobs" in warnings and "dblink" in warnings
    seen_everywhere(first, "background_jobs_off", "risk")
    configure(cluster, "-p", "work_mem=7MB")
    wait_for(lambda: second.value("show work_mem") == "7MB", "a setting of the copy")
    assert [key for key in in_api(second) if key[1] == "wrong"] == []

    assert "not confirmed" in refused(cluster, "allow-jobs", input="n\n")
    restore(cluster, "allow-jobs", "--force")
    primary = cluster.settle()
    wait_for(lambda: primary.value(RUNS), "the job")
    assert [node.value("show max_worker_processes") for node in cluster.nodes] == ["12", "12"]
    gone_everywhere(first, "background_jobs_off")
    assert "allowed already" in restore(cluster, "allow-jobs").stdout


def test_a_copy_on_one_host(make_cluster, repository):
    host = Host(make_cluster(size=0), "m1")
    host.complete(*INIT, repository)
    assert host.value("show max_worker_processes") == "0"
    restore(host.cluster, "allow-jobs", "--force")
    wait_for(lambda: host.value(RUNS), "the job")


def test_jobs_run_if_the_original_is_gone(make_cluster, repository):
    host = Host(make_cluster(size=0), "m1")
    host.complete(*INIT, repository, "--original-gone")
    wait_for(lambda: host.value(RUNS), "the job")
