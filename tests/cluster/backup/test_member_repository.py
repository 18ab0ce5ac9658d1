"""A repository on a member: its short absences and its lock raise no false alarm."""

import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lab.features.backups import UNSCHEDULED, archive, backup, proof_copies
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.procedures import terminal
from lab.host import init_cluster
from lab.processes import wait_for

pytestmark = pytest.mark.skipif(shutil.which("pgbackrest") is None, reason="needs Debian's pgbackrest")


@pytest.fixture
def holder(make_cluster):
    """The witness of two database hosts, with the repository."""
    cluster = init_cluster(make_cluster, 2, witness=True)
    witness = cluster.node("w1")
    backup(cluster, "setup", f"--repository=member:w1{Path(witness.directory, 'backups')}", *UNSCHEDULED)
    cluster.settle()
    return witness


def levels(node, code):
    return {level for found, level, _ in in_api(node) if found == code}


def switch_wal(primary):
    primary.sql("SELECT pg_logical_emit_message(true, 'test', 'x')")
    primary.sql("SELECT pg_switch_wal()")


def test_the_restart_of_its_server_in_a_rotation_is_not_wrong(holder):
    cluster = holder.cluster
    primary = cluster.primary()
    seen = set()

    def ended():
        seen.update(now := levels(primary, "repository_unusable"))
        return not now

    # The end of the procedure would repeat the check too.
    with cluster.held_at("rotate.after_drop"), holder.held_at("serve.before_job") as server, \
            terminal(primary, "rotate", "--now", "--force"):
        server.reached()
        wait_for(lambda: not ended(), "a check that finds no server")
        server.release()
        wait_for(ended, "the next check")
    assert seen == {"risk"}


def test_its_loss_during_a_proof_says_nothing_about_the_backup(holder):
    cluster = holder.cluster
    primary = cluster.primary()
    with ThreadPoolExecutor() as pool, cluster.held_at("copy.before_replay") as point:
        command = pool.submit(backup, cluster, "verify", node=primary, check=False)
        point.reached()
        (copy,) = proof_copies(cluster)
        shutil.rmtree(copy / "wal")  # as on a short disk; otherwise the replay would not need the repository
        holder.kill_all()
        point.release()
        result = command.result()
    assert result.returncode == 1 and not proof_copies(cluster), result
    seen_everywhere(primary, "repository_unusable", "wrong", primary)
    assert not levels(primary, "backup_proof_failed")
    assert "cannot read the repository" in result.stdout + result.stderr, result

    holder.start()
    gone_everywhere(primary, "repository_unusable")
    assert "No restore test has passed" in backup(cluster, "list").stdout
    backup(cluster, "verify")


def test_a_backlog_and_the_primary_share_its_lock(holder):
    cluster = holder.cluster
    former = cluster.primary()
    (archiver,) = former.backends("archiver")
    os.kill(archiver, signal.SIGSTOP)
    for _ in range(12):
        switch_wal(former)
    cluster.wait_caught_up()
    former.kill_all()
    primary = cluster.wait_primary(other_than=former)
    former.start()
    wait_for(lambda: levels(primary, "unarchived_wal_kept"), "the backlog")
    cluster.settle()

    def drained():
        switch_wal(primary)
        archive(cluster)
        return not levels(primary, "unarchived_wal_kept")

    wait_for(drained, "the end of the backlog")
    assert primary.value("SELECT failed_count FROM pg_stat_archiver") == 0
    for node in cluster.databases():
        assert "LockAcquireError" not in node.whole_log()
