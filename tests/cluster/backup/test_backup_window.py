"""What `backup list` calls restorable can be restored, after a change of repository and after damage to it."""

import os
import re
import shutil
import signal
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab import isolation
from lab.features import s3, stored
from lab.features.backups import (UNSCHEDULED, archive, assert_not_restorable, assert_restorable, backed_up_cluster,
                                  backup, backup_json, failed_proof, new_directory)
from lab.features.findings import gone_everywhere, in_doctor, seen_everywhere
from lab.features.restore import assert_everywhere, beside, insert, prepare, refused, restore
from lab.host import Host, init_cluster
from lab.processes import run, wait_for


class Directory:
    def __init__(self, cluster, name="second"):
        self.path = new_directory(cluster, name)
        self.options = [f"--repository={self.path}"]

    def remove(self, pattern):
        """Each file of the repository that matches."""
        paths = list(self.path.glob(pattern))
        assert paths, pattern
        for path in paths:
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()

    @contextmanager
    def hanging(self):
        """Opening a pipe waits for a writer. A process that still waits gets one at the end."""
        paths = list(self.path.glob("*/main/*.info"))
        for path in paths:
            path.rename(f"{path}.aside")
            os.mkfifo(path, 0o644)
        yield
        for path in paths:
            writer = os.open(path, os.O_RDWR)
            os.rename(f"{path}.aside", path)
            os.close(writer)


class Bucket(Directory):
    """MinIO keeps each object as a directory."""

    def __init__(self, cluster):
        self.server = s3.Bucket(cluster)
        self.path, self.options = self.server.data / "db", self.server.options
        for name, text in (("key", s3.KEY), ("secret", s3.SECRET)):
            (path := Path(cluster.directory, name)).write_text(text)
            self.options.append(f"--s3-{name}-file={path}")

    @contextmanager
    def hanging(self):
        self.server.process.send_signal(signal.SIGSTOP)
        yield
        self.server.process.send_signal(signal.SIGCONT)


BOTH = pytest.mark.parametrize("kind", [Directory, Bucket])


def set_up(cluster, repository, *options):
    backup(cluster, "setup", *repository.options, *UNSCHEDULED, *options)
    cluster.cli("edit-config", "--force", "--set", "backup.check_every=2s")
    return cluster.settle()


def proof_metric(node):
    return int(re.search(r"^pgquorum_backup_last_proof_timestamp_seconds\S+ (\d+)$", node.rest("/metrics")[1], re.M)[1])


def assert_unproven(cluster):
    assert "No restore test has passed yet" in backup(cluster, "list").stdout
    wait_for(lambda: not any(map(proof_metric, cluster.nodes)), "no proof in the metrics")


@BOTH
def test_a_new_or_emptied_repository_is_restorable_and_unproven(make_cluster, kind):
    cluster = backed_up_cluster(make_cluster, size=2)
    assert cluster.primary().timeline() > 1
    insert(cluster, 1)
    backup(cluster, "verify")
    assert "last passed at" in backup(cluster, "list").stdout

    repository = kind(cluster)
    set_up(cluster, repository)
    assert list(repository.path.glob("archive/main/*/00000002.history"))
    assert_unproven(cluster)
    backup(cluster, "verify")
    assert "last passed at" in backup(cluster, "list").stdout

    repository.remove("*/main")
    set_up(cluster, repository)
    assert_unproven(cluster)
    insert(cluster, 2)
    assert_restorable(make_cluster, cluster, *repository.options)


def test_history_files_follow_a_changed_archive_command(make_cluster):
    cluster = init_cluster(make_cluster, 2)

    def archive_to(name):
        directory = new_directory(cluster, name)
        cluster.cli("edit-config", "--force", "--pg=archive_mode=on", f"--pg=archive_command=cp %p {directory}/%f")
        return directory

    first = archive_to("first")
    cluster.cli("restart", "--rolling", "--force", limit=300)
    name = f"{cluster.settle().timeline():08X}.history"
    wait_for((first / name).exists, "the history file in the first archive")
    wait_for((archive_to("own") / name).exists, "the history file in the second archive")

    repository = Directory(cluster)
    set_up(cluster, repository, "--replace-archive-command")
    insert(cluster, 1)
    assert_restorable(make_cluster, cluster, *repository.options)


@pytest.mark.parametrize("kind", ["directory", "s3"])
@pytest.mark.postgresql("stored_clusters")
def test_a_repository_that_0_3_0_left_without_history_is_completed(make_cluster, kind):
    cluster = stored.unpacked(make_cluster, f"0.3.0-no-history-{kind}")
    files = cluster.repository if kind == "directory" else Path(cluster.directory, "minio")
    assert list(files.rglob("archive.info")) and not list(files.rglob("0*.history"))
    repository, options = stored.open_repository(cluster, kind)
    stored.resume(cluster)
    wait_for(lambda: backup(cluster, "verify", check=False).returncode == 0, "a proof that replaces the failed one")
    assert_restorable(make_cluster, cluster, repository, *options)


@BOTH
def test_the_window_follows_the_files(make_cluster, kind):
    cluster = init_cluster(make_cluster, 1)
    node = set_up(cluster, repository := kind(cluster))

    def back_up(*options):
        """The list shows a backup as soon as it has ended."""
        label = re.search(r"Backup (\S+) is complete", backup(cluster, "now", *options).stdout)[1]
        shown = backup_json(cluster, "list")
        assert shown["backups"][-1]["label"] == label and shown["window_checked"], shown
        return shown["backups"][-1]

    def lose(segment):
        repository.remove(f"archive/main/*/*/{segment}-*")

    # The newest backup has no manifest, so a restore takes the one before.
    insert(cluster, 1)
    first, second = backup_json(cluster, "list")["backups"][0], back_up("--full")
    repository.remove(f"backup/main/{second['label']}/backup.manifest*")
    assert f"Restoring backup {first['label']}" in restore(cluster, "--to=latest", "--force").stdout
    restore(cluster, "cancel")

    lose(first["wal_stop"])
    assert_not_restorable(cluster, "backup_unrestorable")
    assert "NOT restorable: no backup" in backup(cluster, "list").stdout
    third = back_up("--full")
    assert backup_json(cluster, "list")["restorable_from"] == third["stop"]
    gone_everywhere(node, "backup_unrestorable")

    # The archive loses its end, and no later segment shows that.
    insert(cluster, 2)
    lose(lost := archive(cluster))
    assert_not_restorable(cluster, "backup_unrestorable")
    assert lost in seen_everywhere(node, "backup_unrestorable", "wrong")

    cluster.cli("edit-config", "--force", "--set", "backup.incremental_every=364d")
    seen_everywhere(node, "backup_window_gap", "note")
    gone_everywhere(node, "backup_unrestorable")
    insert(cluster, 3)
    assert_restorable(make_cluster, cluster, *repository.options)


def test_latest_is_refused_while_archiving_fails(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    target = insert(cluster, 1)
    insert(cluster, 2)
    archive(cluster)
    run(["chmod", "-R", "a-w", cluster.repository])
    insert(cluster, 3)
    assert "newest commits are not archived" in refused(cluster, "--to=latest", "--force", "--switch")
    assert_everywhere(cluster, [1, 2, 3])
    prepare(cluster, target)
    restore(cluster, "cancel")
    run(["chmod", "-R", "u+w", cluster.repository])
    assert_restorable(make_cluster, cluster, cluster.repository)


@BOTH
def test_a_repository_that_hangs(make_cluster, kind):
    cluster = init_cluster(make_cluster)
    former = set_up(cluster, repository := kind(cluster))
    target = insert(cluster, 1)
    archive(cluster)
    with repository.hanging():
        former.kill_all()
        new = cluster.wait_primary(other_than=former)
        insert(cluster, 2)
        assert "Restorable from" not in backup(cluster, "list", check=False).stdout
        said = refused(cluster, "--to", target, "--force", "--new-directory")
        assert re.search("has not answered|timeout after", said), said
        assert_not_restorable(cluster, "repository_unusable")
        assert "no member can read the repository" in backup(cluster, "list", check=False).stderr
    former.start()
    gone_everywhere(new, "repository_unusable")
    wait_for(lambda: backup_json(cluster, "list").get("gaps") == [], "a window without gaps", 120)
    assert_restorable(make_cluster, cluster, *repository.options)


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_a_nearly_full_disk_gets_no_copy(make_cluster):
    if isolation.obstacle():
        pytest.skip("a small file system needs a mount namespace")

    class SmallHost(Host):
        def __init__(self, cluster, label):
            super().__init__(cluster, label)
            self.disk = new_directory(cluster, "disk")
            options = f"size=650m,mode=700,uid={self.disk.stat().st_uid}"
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", self.disk], check=True)
            self.data, self.raft = str(self.disk / "data"), str(self.disk / "raft")

    cluster = init_cluster(make_cluster, 1, host_type=SmallHost)
    node = set_up(cluster, repository := Directory(cluster))
    try:
        target = insert(cluster, 1)
        with open(node.disk / "filler", "wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(node.disk).free - (70 << 20))
        assert "too little room" in failed_proof(cluster)
        assert "too little room" in refused(cluster, "--to", target, "--force") and not beside(node)
        insert(cluster, 2)
        assert "backup_unrestorable" not in {key[0] for key in in_doctor(node)}
        assert_restorable(make_cluster, cluster, *repository.options)
    finally:
        node.kill_all()
        subprocess.run(["umount", "--lazy", node.disk], check=True)
