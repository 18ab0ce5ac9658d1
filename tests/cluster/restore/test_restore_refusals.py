"""What `pgquorum restore` refuses, warns of and leaves off. The cases share clusters, which are slow to make."""

import os
import re
import shutil
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from lab import isolation
from lab.features import damaged_pages
from lab.features.backups import UNSCHEDULED, archive, backed_up_cluster, backup, backup_json, new_directory
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.restore import assert_everywhere, beside, insert, prepare, record, refused, restore, rows
from lab.host import Host, init_cluster
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.processes import wait_for


class HostWithOwnDisk(Host):
    def __init__(self, cluster, label):
        super().__init__(cluster, label)
        self.disk = new_directory(cluster, f"disk-{label}")
        owner = self.disk.stat()
        options = f"size=2g,mode=700,uid={owner.st_uid},gid={owner.st_gid}"
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", self.disk], check=True)
        self.data = str(self.disk / "data")

    def leave_free(self, megabytes):
        size = shutil.disk_usage(self.disk).used + (megabytes << 20)
        subprocess.run(["mount", "-o", f"remount,size={size}", self.disk], check=True)


@pytest.fixture
def cluster(make_cluster):
    """Three members, with an encrypted repository."""
    if isolation.obstacle() or os.geteuid() != 0:
        pytest.skip("a small file system needs root and a mount namespace")
    made = init_cluster(make_cluster, host_type=HostWithOwnDisk)
    made.repository = new_directory(made)
    said = backup(made, "setup", f"--repository={made.repository}", "--encrypt", *UNSCHEDULED).stderr
    made.passphrase = re.search(r"passphrase +(\w+)", said)[1]
    made.wait_healthy()
    yield made
    for node in made.nodes:
        node.kill_all()
        subprocess.run(["umount", "--lazy", node.disk], check=True)


@pytest.fixture
def publisher(cluster):
    """A cursor on a server that publishes the table `fed`."""
    server = PlainPostgres(os.path.join(cluster.directory, "publisher"), *free_ports(1))
    server.create()
    server.start("wal_level=logical")
    cursor = server.connect().cursor()
    cursor.execute("create table fed (n int); create publication p for table fed")
    yield cursor, server.dsn()
    server.close()


@contextmanager
def replaced(path, content):
    before = path.read_bytes()
    path.write_bytes(content)
    yield
    path.write_bytes(before)


def assert_harmless(cluster, message, *words):
    """The restore fails with this message. No server has stopped, and a new row reaches all of them."""
    primary, postmasters = cluster.primary(), [node.postmaster() for node in cluster.nodes]
    before = rows(primary)
    said = refused(cluster, *words, "--force")
    assert re.search(message, said) and "nothing was switched" in said and cluster.passphrase not in said
    assert record(cluster)["state"] == "failed"
    insert(cluster, before[-1] + 1)
    assert assert_everywhere(cluster, [*before, before[-1] + 1]) is primary
    assert postmasters == [node.postmaster() for node in cluster.nodes]
    assert not any(beside(node) or "procedure restore: leave" in node.log() for node in cluster.nodes)


def check_too_little_room(cluster):
    worker, ballast = cluster.standbys()[0], Path(cluster.primary().data, "ballast")
    with ballast.open("wb") as file:
        file.truncate(500 << 20)
    backup(cluster, "now")
    ballast.unlink()
    worker.leave_free(150)
    message, words = r"too little room for .*: \d+ MB are free, and \d+ MB are needed", ("--member", worker.name)
    assert_harmless(cluster, message, "--to=latest", *words)
    assert_harmless(cluster, f"{message}.*use --in-place", "--to=latest", *words, "--new-directory")
    worker.leave_free(2000)


def check_a_wrong_key(cluster):
    """The list of backups is encrypted again, with another passphrase. The archive goes on working."""
    cipher = ["openssl", "enc", "-aes-256-cbc", "-md", "sha1", "-pass"]
    info = cluster.repository / "backup/main/backup.info"
    plain = subprocess.run([*cipher, f"pass:{cluster.passphrase}", "-d", "-in", info], check=True, capture_output=True)
    other = subprocess.run([*cipher, "pass:other"], input=plain.stdout, check=True, capture_output=True).stdout
    with replaced(info, other), replaced(info.with_suffix(".info.copy"), other):
        assert_harmless(cluster, "passphrase is wrong", "--to=latest")


def check_a_missing_segment(cluster):
    primary = cluster.primary()
    archive(cluster)
    primary.sql("create table lost ()")
    name = primary.value("select pg_walfile_name(pg_current_wal_insert_lsn())")
    archive(cluster)
    target = insert(cluster, rows(primary)[-1] + 1)
    (path,) = cluster.repository.glob(f"archive/*/*/*/{name}-*")
    aside = path.rename(cluster.repository / "aside")
    assert_harmless(cluster, f"segment {name} is missing .* last reachable time is 20", "--to", target)
    aside.rename(path)


def test_errors_change_nothing_and_subscriptions_stay_off(cluster, publisher):
    source, dsn = publisher
    keeper, first = cluster.primary(), backup_json(cluster, "list")["backups"][0]["label"]
    insert(cluster, 1)
    check_too_little_room(cluster)
    check_a_wrong_key(cluster)
    check_a_missing_segment(cluster)

    def slot():
        source.execute("select active, confirmed_flush_lsn from pg_replication_slots where slot_name = 's'")
        return source.fetchone()

    def fed(node):
        return [n for (n,) in node.sql("select n from fed order by n")]

    def assert_off(node):
        seen_everywhere(node, "subscription_disabled", "risk", node, "subscription s ")
        assert node.value("select subenabled from pg_subscription") is False
        assert slot() == position

    keeper.sql("create table fed (n int)")
    keeper.sql(f"create subscription s connection '{dsn}' publication p with (synchronous_commit = local)")
    source.execute("insert into fed values (1)")
    wait_for(lambda: keeper.sql("select n from fed, pg_subscription_rel where srsubstate = 'r'"), "the first row")
    newest = backup_json(cluster, "now", "--full")["result"]["label"]
    target, numbers = insert(cluster, 100), rows(keeper)
    bundle = cluster.repository / "backup/main" / newest / "bundle/1"
    bundle.write_bytes(bytes(bundle.stat().st_size))
    assert_harmless(cluster, f"cannot restore the backup {newest}.*--backup LABEL", "--to", target, "--new-directory")
    assert_harmless(cluster, "no backup with that label", "--to", target, "--backup=other")
    assert "--backup LABEL" in refused(cluster, "--to", target, "--force")  # in place, this costs a standby for a while
    assert assert_everywhere(cluster, [*numbers, 101, 102]) is keeper
    cluster.settle()

    # The original does not use its slot from here on, so only a copy could move it.
    keeper.sql("alter subscription s disable")
    position = wait_for(lambda: not (row := slot())[0] and row, "an unused slot")
    source.execute("insert into fed values (2)")
    worker = prepare(cluster, target, f"--backup={first}")
    assert record(cluster)["data"]["plan"]["backup"] == first
    query = "select subenabled, pid is null, (select sum(n) from fed) from pg_subscription, pg_stat_subscription"
    assert restore(cluster, "psql", "--", "-Atc", query, node=worker).stdout == "t|t|1\n"  # in recovery, none runs
    assert slot() == position

    keeper.sql("alter subscription s enable")
    wait_for(lambda: fed(keeper) == [1, 2], "the second row")
    restore(cluster, "switch", "--force")
    position = wait_for(lambda: not (row := slot())[0] and row, "an unused slot")
    source.execute("insert into fed values (3)")
    assert assert_everywhere(cluster, numbers, but=keeper) is worker
    assert_off(worker)
    assert fed(worker) == [1]

    restore(cluster, "undo", "--force")
    assert assert_everywhere(cluster, [*numbers, 101, 102]) is keeper
    assert_off(keeper)
    assert fed(keeper) == [1, 2]
    keeper.sql("alter subscription s enable")
    gone_everywhere(keeper, "subscription_disabled")
    wait_for(lambda: fed(keeper) == [1, 2, 3], "the third row, and each only once")


def test_a_dump_does_not_wait_for_a_lock_of_the_copy(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    node.sql("create table dropped ()")
    with closing(node.connect()) as session:
        session.cursor().execute("begin; drop table dropped")
        target = insert(cluster, 1)
        session.cursor().execute("commit")
    assert "were locked at the target" in restore(cluster, "--to", target, "--force").stdout
    assert "LOCK TABLE public.dropped" in refused(cluster, "dump", "--table", "dropped", node=node)
    assert "\n1\n\\.\n" in restore(cluster, "dump", "--table", "t", node=node).stdout


def test_the_repositorys_member_and_a_lost_primary_are_named(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    witness = cluster.node("w1")
    backup(cluster, "setup", f"--repository=member:w1{witness.directory}/backups", *UNSCHEDULED)
    lost = cluster.wait_healthy(cluster.databases())
    (worker,) = (node for node in cluster.databases() if node is not lost)

    def asked(*words):
        return cluster.cli(*words, node=witness, input="n\n", check=False).stdout

    warning = f"w1 holds the backup repository, in {witness.directory}/backups."
    assert warning in asked("remove", "w1") and warning in asked("leave")
    assert "Are you sure" in (said := asked("remove", worker.name)) and "repository" not in said

    insert(cluster, 1)
    assert_everywhere(cluster, [1])
    worker.stop()
    insert(cluster, 2)  # the standby lacks this commit, so it cannot take over
    archive_name = lost.value("select pg_walfile_name(pg_switch_wal())")
    wait_for(lambda: lost.value("select last_archived_wal >= %s from pg_stat_archiver", archive_name), "the archive")
    lost.kill_all()
    worker.start()
    cluster.nodes.sort(key=lambda node: node is not worker)  # commands go to the worker
    wait_for(lambda: restore(cluster, "status", check=False).returncode == 0, "a majority")
    wait_for(lambda: all(row["role"] != "leader" for row in cluster.members().values()), "a free lock", 120)
    assert prepare(cluster, "latest") is worker

    needs, place = f"An undo NEEDS {lost.name}", f"of {worker.name} to DATA_DIR.restore-{record(cluster)['id']} "
    said = refused(cluster, "switch", input="n\n")
    assert needs in said and place in said
    restore(cluster, "switch", "--force")
    said = restore(cluster, "status").stdout
    assert needs in said and f"has moved the data directory {place}" in said
    assert Path(f"{worker.data}.restore-{record(cluster)['id']}", "standby.signal").exists()
    assert rows(worker) == [1, 2]


def test_a_backup_with_a_damaged_page_is_restored_with_a_warning(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    cluster.cli("edit-config", "--force", "-s", "auto_heal=false", "-s", "scrub_every=0")
    damaged_pages.fill(cluster)
    for node in cluster.nodes:
        damaged_pages.damage(node)
    backup(cluster, "now")
    target = insert(cluster, 1)
    insert(cluster, 2)
    assert "has pages with a wrong checksum" in restore(cluster, "--to", target, "--force").stdout
