"""`backup setup` beside missing mounts, lost hosts and dead repositories; ending backups; their authority."""

import os
import shutil
import signal
from pathlib import Path

import pytest

from lab.features import s3
from lab.features.backups import UNSCHEDULED, archive, assert_restorable, backup, new_directory, rows
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.procedures import terminal
from lab.features.restore import insert, restore
from lab.features.rotation import restart_all
from lab.host import Host, init_cluster
from lab.processes import run, wait_for

pytestmark = pytest.mark.skipif(shutil.which("pgbackrest") is None, reason="needs Debian's pgbackrest")


def section(node):
    return node.rest("/config")[1].get("backup")


def refused(cluster, *options):
    before = section(cluster.nodes[0])
    result = backup(cluster, "setup", *options, check=False)
    assert result.returncode == 1 and section(cluster.nodes[0]) == before, result
    return result.stdout + result.stderr


def waiting_segment(primary):
    primary.sql("SELECT pg_logical_emit_message(true, 'test', '')")
    name = primary.value("SELECT pg_walfile_name(pg_switch_wal())")
    return Path(primary.data, "pg_wal/archive_status", f"{name}.ready")


def pushes():
    return run(["pgrep", "-f", "^pgbackrest .* archive-push"], check=False).stdout.split()


class Directory:
    def __init__(self, cluster, name):
        self.path = new_directory(cluster, name)
        self.options = [f"--repository={self.path}"]

    def empty(self):
        for entry in self.path.iterdir():
            shutil.rmtree(entry)

    def hang(self):
        info = self.path / "archive/main/archive.info"
        os.mkfifo(self.path / "pipe", 0o644)  # opening it hangs
        (self.path / "pipe").rename(info)


class Bucket(s3.Bucket):
    def __init__(self, cluster, _):
        super().__init__(cluster)
        for name, text in (("key", s3.KEY), ("secret", s3.SECRET)):
            (self.home / name).write_text(text)
            self.options.append(f"--s3-{name}-file={self.home / name}")

    def empty(self):
        self.stop()
        shutil.rmtree(self.data / "db")
        self.start()

    def hang(self):
        self.process.send_signal(signal.SIGSTOP)


def test_nothing_is_created_or_archived_under_a_mount_point(make_cluster):
    cluster = init_cluster(make_cluster, 2)
    own = [new_directory(cluster, f"{node}/own") for node in cluster.nodes]
    assert "is not shared" in refused(cluster, "--repository=/proc/self/cwd/own")
    assert not any((path / "archive").exists() for path in own)

    point = new_directory(cluster)
    backup(cluster, "setup", f"--repository={point}", *UNSCHEDULED)
    primary = cluster.settle()
    cluster.cli("edit-config", "--force", "--set", "backup.check_every=2s")
    insert(cluster, 1)
    archive(cluster)
    disk = point.rename(point.with_name("disk"))
    new_directory(cluster)
    assert "mount that" in refused(cluster, "--keep=7d")
    assert not os.listdir(point)

    # The stanza that a failed setup of 0.3.0 has left there.
    run(["cp", "-a", f"{disk}/.", point])
    (point / "archive/main/pgquorum.mark").write_text("1")
    insert(cluster, 2)
    ready = waiting_segment(primary)
    wait_for(lambda: primary.value("SELECT last_failed_wal FROM pg_stat_archiver") == ready.stem, "a failed attempt")
    seen_everywhere(primary, "repository_unusable", "wrong", primary, "mount that")
    assert "mount that" in refused(cluster, "--keep=7d")
    assert ready.exists()

    shutil.rmtree(point)
    disk.rename(point)
    gone_everywhere(primary, "repository_unusable")
    cluster.cli("edit-config", "--force", "--set", "backup.repository_id=null")  # as 0.3.0 has stored it
    seen_everywhere(primary, "repository_unmarked", "note")
    backup(cluster, "setup")
    gone_everywhere(primary, "repository_unmarked")
    insert(cluster, 3)
    assert_restorable(make_cluster, cluster, point)


@pytest.mark.parametrize("kind", [Directory, Bucket])
def test_a_repository_is_emptied_and_then_hangs(make_cluster, kind):
    cluster = init_cluster(make_cluster, 1)
    (node,) = cluster.nodes
    first = kind(cluster, "first")
    backup(cluster, "setup", *first.options, *UNSCHEDULED)
    first.empty()
    assert "with --repository" in refused(cluster, "--keep=7d")
    backup(cluster, "setup", *first.options)
    insert(cluster, 1)
    assert_restorable(make_cluster, cluster, *first.options)

    first.hang()
    insert(cluster, 2)
    waiting_segment(node)
    wait_for(pushes, "an archive command that hangs")
    second = Directory(cluster, "second")
    backup(cluster, "setup", *second.options)
    assert_restorable(make_cluster, cluster, second.path)


@pytest.mark.parametrize("kind", [Directory, Bucket])
def test_no_wal_piles_up_after_backups_have_ended(make_cluster, kind):
    cluster = init_cluster(make_cluster, 1)
    (node,) = cluster.nodes
    first = kind(cluster, "first")
    backup(cluster, "setup", *first.options, *UNSCHEDULED)
    first.hang()
    ready = waiting_segment(node)
    wait_for(pushes, "an archive command that hangs")
    cluster.cli("edit-config", "--force", "--set", "backup=null")
    wait_for(lambda: not ready.exists(), "the release of the WAL")

    node.kill_agent()
    node.start()
    cluster.settle()
    cluster.cli("edit-config", "--force", "--pg", "work_mem=5MB")
    wait_for(lambda: node.value("SHOW work_mem") == "5MB", "the new agent's postgresql.conf")
    ready = waiting_segment(node)
    wait_for(lambda: ready.with_suffix(".done").exists(), "the release of later WAL")
    assert node.value("SHOW archive_mode") == "on"
    seen_everywhere(node, "no_backups", "note")

    # A command of the operator's wins, also from the file that ours includes.
    base = Path(node.data, "postgresql.base.conf")
    before = base.read_text()
    base.write_text(f"{before}\narchive_command = 'true own'\n")
    node.sql("SELECT pg_reload_conf()")
    wait_for(lambda: node.value("SHOW archive_command") == "true own", "the operator's command")
    base.write_text(before)

    second = Directory(cluster, "second")
    backup(cluster, "setup", *second.options, *UNSCHEDULED)
    insert(cluster, 1)
    assert_restorable(make_cluster, cluster, second.path)


def test_setup_while_a_member_is_down_and_while_a_restore_waits(make_cluster):
    cluster = init_cluster(make_cluster, 2, witness=True)
    standby = cluster.node("n2")
    standby.kill_all()
    primary = cluster.settle()
    first, second, third = (Directory(cluster, name) for name in ("first", "second", "third"))
    assert f"does not run on member {standby}" in backup(cluster, "setup", *first.options, *UNSCHEDULED).stdout
    standby.start()
    cluster.settle()
    if standby.value("SHOW archive_mode") == "off":  # it has started before it had the settings
        seen_everywhere(primary, "pending_restart", "risk", standby)
        cluster.cli("restart", "--rolling", "--pending", "--force")
    cluster.switchover()
    target = insert(cluster, 1)
    insert(cluster, 2)
    archive(cluster)

    restore(cluster, "--to", target, "--force", "--in-place")
    backup(cluster, "setup", "--keep=7d")
    restore(cluster, "switch", "--force")
    first.empty()
    backup(cluster, "setup", *second.options)
    assert rows(cluster.wait_primary()) == [1]
    assert "ONLY data" in cluster.cli("remove", cluster.primary().name, input="n\n", check=False).stdout
    assert_restorable(make_cluster, cluster, second.path)

    restore(cluster, "undo", "--force")
    backup(cluster, "setup", *third.options)
    assert rows(cluster.wait_primary()) == [1, 2]
    assert_restorable(make_cluster, cluster, third.path)


def test_a_failover_in_each_phase_of_setup(make_cluster):
    cluster = init_cluster(make_cluster, options=["--ttl=6"])
    points = ("restart.before_stop", "inspect.after_job", "create.before_job", "create.after_job", "reach.after_job",
              "backup.before_job")
    for number, name in enumerate(points):
        former, place = cluster.settle(), Directory(cluster, f"repository{number}")
        other = cluster.standbys()[0]
        insert(cluster, number)
        words = ("setup", *place.options, *UNSCHEDULED)
        with cluster.held_at(name) as point, terminal(other, "backup", *words) as command:
            point.reached()
            former.kill_all()
            cluster.wait_primary(other_than=former)
            point.release()
            said = command.communicate(timeout=240)[0]
        if name == "restart.before_stop":  # a rolling restart ends when it loses a member
            assert command.returncode == 1 and f"member {former} is not ready" in said, said
            backup(cluster, *words, node=other)
        else:
            assert command.returncode == 0, said
        assert list(place.path.glob("backup/main/*F")), said
        former.start()
        cluster.settle()
        cluster.cli("restart", "--rolling", "--pending", "--force", limit=300)
    assert_restorable(make_cluster, cluster, place.path)


def test_a_removed_host_loses_the_repository_of_a_witness(make_cluster):
    cluster = init_cluster(make_cluster, 3, witness=True)
    witness = cluster.node("w1")
    disk = Path(witness.directory, "backups")
    backup(cluster, "setup", f"--repository=member:w1{disk}", *UNSCHEDULED)
    primary = cluster.settle()
    removed = next(node for node in cluster.databases() if node is not primary)
    cluster.nodes.sort(key=lambda node: node is not primary)
    removed.stop()
    assert "Close their port" in cluster.cli("remove", removed.name, "--force").stderr
    cluster.nodes.remove(removed)
    cluster.settle()

    def reads():
        words = ["pgbackrest", f"--config={removed.raft}/backup/pgbackrest.conf", "--io-timeout=2", "repo-ls"]
        return run(words, check=False).returncode == 0

    assert reads()
    rotate = ("rotate", "--now", "--force")
    for number, fault in enumerate((lambda: cluster.cli("procedure", "cancel"), lambda: restart_all(cluster))):
        before = section(primary)["authority"]
        with cluster.held_at("rotate.after_drop") as point, terminal(primary, *rotate):
            assert section(point.reached())["authority"] != before
            fault()
        primary = cluster.settle()
        wait_for(lambda: "procedure" not in primary.rest("/cluster")[1], "the end of the rotation")
        insert(cluster, number)
        archive(cluster)

    wait_for(lambda: not wrong(primary), "a healthy cluster")
    with terminal(primary, *rotate) as command:
        while command.poll() is None:
            assert not wrong(primary)
            waiting_segment(primary)
        assert "Rotated: the CA of the backups" in command.stdout.read()
    assert not reads()
    assert "from the standby" in backup(cluster, "now").stdout
    assert not wrong(primary)
    assert_restorable(make_cluster, cluster, disk)


def wrong(node):
    return {key: what for key, what in in_api(node).items() if key[1] == "wrong"}


class Ipv6Host(Host):
    address = "::1"


def test_members_with_ipv6_addresses(make_cluster):
    cluster = init_cluster(make_cluster, 2, host_type=Ipv6Host)
    disk = Path(cluster.nodes[0].directory, "backups")
    assert "from the standby" in backup(cluster, "setup", f"--repository=member:n1{disk}", *UNSCHEDULED).stdout
    insert(cluster, 1)
    assert_restorable(make_cluster, cluster, disk)
