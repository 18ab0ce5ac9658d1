"""A backup outlives a link that flaps and an archive that is behind, but two never run at once (S41)."""

import functools
import os
import signal
import time
from pathlib import Path

from lab.backends.namespaces import command
from lab.backends.vip import CabledHost, VipCluster
from lab.features.backups import UNSCHEDULED, backed_up_cluster, backup, new_directory
from lab.features.long_work import job_processes, newest
from lab.features.procedures import terminal
from lab.features.received_wal import complete_segment, hang_archiver
from lab.host import init_cluster
from lab.processes import freeze, run, thawing, wait_for


def cabled_cluster(make_cluster):
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), options=["--ttl=20"], host_type=CabledHost)
    backup(cluster, "setup", "--repository", str(new_directory(cluster)), *UNSCHEDULED)
    return cluster


def hold_backup(cluster):
    """Stops the job, so that it takes as long as the test needs. Returns its member, and the stopped processes."""
    runner = wait_for(lambda: next((node for node in cluster.nodes if job_processes(node, "backup")), None), "the job")
    return runner, freeze(lambda: job_processes(runner, "backup"))


def test_a_backup_outlives_a_flap(make_cluster):
    cluster = cabled_cluster(make_cluster)
    primary = cluster.settle()
    with terminal(primary, "backup", "now", "--full") as process:
        runner, held = hold_backup(cluster)
        job = job_processes(runner, "backup")[0]
        with thawing(held):
            runner.machine.pull_cable()
            wait_for(lambda: "its work may go on" in newest(primary, "backup")["waiting"], "the silence to show")
            time.sleep(20)  # the flap
            command("ip", "link", "set", runner.machine.port, "master", "lab")
            cluster.settle()
            assert job_processes(runner, "backup")[0] == job
        said = process.stdout.read()
    assert said.count("Taking a full backup") == 1 and "is complete" in said, said


def test_a_member_that_is_cut_off_ends_its_backup_before_the_next_begins(make_cluster):
    cluster = cabled_cluster(make_cluster)
    primary = cluster.settle()
    with terminal(primary, "backup", "now", "--full") as process:
        runner, _ = hold_backup(cluster)
        runner.machine.pull_cable()
        wait_for(lambda: "\n".join(newest(primary, "backup")["log"]).count("Taking") == 2, "the next attempt", 120)
        assert not job_processes(runner, "backup")
        said = process.stdout.read()
    assert f"interrupted on member {runner}: it does not answer" in said and "is complete" in said, said


def test_a_backup_waits_for_an_archive_that_is_behind_but_not_for_a_dead_one(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    node = cluster.primary()
    hang_archiver(cluster)
    segments = [complete_segment(cluster) for _ in range(4)]
    dead = backup(cluster, "now", check=False)
    assert dead.returncode == 1 and "the archive has received nothing for a minute" in dead.stdout, dead
    assert dead.stdout.count("Taking") == 1

    with terminal(node, "backup", "now") as process:
        wait_for(lambda: "which is behind" in newest(node, "backup").get("waiting", ""), "the wait for the archive")
        for name in segments:  # a slow archiver, which needs more than a minute
            time.sleep(18)
            run(["pgbackrest", f"--config={node.raft}/backup/pgbackrest.conf", "--stanza=main", "archive-push",
                 str(Path(node.data, "pg_wal", name))])
        os.kill(node.value("select pid from pg_stat_activity where backend_type = 'archiver'"), signal.SIGCONT)
        said = process.stdout.read()
    assert said.count("Taking") == 1 and "is complete" in said, said
