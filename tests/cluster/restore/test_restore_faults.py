"""A restore whose repository or keeper is lost, backups that are awkward but good, and what a dump includes."""

import re
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import datetime
from pathlib import Path

import pytest

from lab.features import s3
from lab.features.backups import (UNSCHEDULED, archive, assert_restorable, backed_up_cluster, backup, backup_json,
                                  new_directory)
from lab.features.findings import in_api, seen_everywhere
from lab.features.restore import (assert_everywhere, beside, insert, prepare, record, refused, restore, rows,
                                  with_an_accident)
from lab.features.sessions import overflow_subtransactions
from lab.host import Host, init_cluster, token
from lab.processes import run, wait_for


class Repository:
    """Set up on the cluster. `files` has its files; each object of a bucket is a directory there."""

    def __init__(self, cluster, kind):
        self.bucket = s3.Bucket(cluster) if kind == "s3" else None
        if self.bucket is None:
            self.files = new_directory(cluster)
            self.options = [f"--repository={self.files}"]
        else:
            self.files, self.options = self.bucket.data / "db", list(self.bucket.options)
            for name, text in ("key", s3.KEY), ("secret", s3.SECRET):
                Path(cluster.directory, name).write_text(text)
                self.options.append(f"--s3-{name}-file={cluster.directory}/{name}")
        backup(cluster, "setup", *self.options, *UNSCHEDULED)
        cluster.settle()


@pytest.fixture(params=["directory", "s3"])
def kind(request):
    return request.param


def full_backup(cluster):
    return backup_json(cluster, "now", "--full")["result"]["label"]


def expire(node, label):
    run(["pgbackrest", f"--config={node.raft}/backup/pgbackrest.conf", "--stanza=main", "expire", f"--set={label}"])


def test_the_only_member_keeps_its_data_until_the_first_write(make_cluster, kind):
    cluster = init_cluster(make_cluster, size=1)
    repository, (node,) = Repository(cluster, kind), cluster.nodes
    numbers = []

    def commit():
        numbers.append(len(numbers))
        return insert(cluster, numbers[-1])

    def assert_refused(message, target, *options):
        postmaster = node.postmaster()
        assert message in refused(cluster, "--to", target, "--in-place", "--force", *options)
        assert node.postmaster() == postmaster

    def assert_given_back(fault):
        """It strikes when the server has stopped and the copy is about to begin."""
        target = commit()
        commit()
        with ThreadPoolExecutor() as pool, node.held_at("restore_copy.before_job") as point:
            command = pool.submit(refused, cluster, "--to", target, "--in-place", "--force")
            point.reached()
            assert node.postmaster() is None
            fault()
        command.result()
        commit()
        assert rows(node) == numbers

    def power_cut():
        node.kill_all()
        node.start()
        wait_for(lambda: restore(cluster, "cancel", check=False).returncode == 0, "the cancel")

    commit()
    label = full_backup(cluster)
    bundle = repository.files / "backup/main" / label / "bundle/1"
    if kind == "s3":
        shutil.rmtree(bundle)
    else:
        bundle.write_bytes(bytes(bundle.stat().st_size))
    assert_refused(f"files of the backup {label} are missing or damaged", commit(), f"--backup={label}")
    expire(node, label)

    if kind == "directory":  # a segment far from the target, which only the replay used to read
        names = [(commit(), archive(cluster))[1] for _ in range(6)]
        later = "select clock_timestamp() > %s::timestamptz + '1s'"  # the search for the target goes back by a second
        wait_for(lambda since=commit(): node.value(later, since), "a later target")
        target = commit()
        (segment,) = repository.files.glob(f"archive/*/*/*/{names[0]}-*")
        content = segment.read_bytes()
        segment.write_bytes(b"damaged")
        assert_refused(names[0], target)
        segment.write_bytes(content)

    label = full_backup(cluster)
    assert_given_back(lambda: expire(node, label))
    assert_given_back(lambda: restore(cluster, "cancel"))
    assert_given_back(power_cut)
    assert_restorable(make_cluster, cluster, *repository.options)


def test_the_window_does_not_pass_wal_that_the_primary_has_kept(make_cluster):
    """The agent archives the segment that the stop has completed, while PostgreSQL archives the later ones."""
    cluster, target = with_an_accident(make_cluster, size=1)
    (node,) = cluster.nodes
    with ThreadPoolExecutor() as pool, node.held_at("restore_copy.before_job") as point:
        command = pool.submit(refused, cluster, "--to", target, "--in-place", "--force")
        point.reached()
        kept = sorted(Path(node.data).parent.glob(f"{Path(node.data).name}.unarchived-*/0*"))
        assert kept
        for segment in kept:
            segment.chmod(0)
        restore(cluster, "cancel")
    command.result()
    cluster.settle()
    wait_for(lambda: node.rest("/backups")[1].get("current"), "a check of the repository")
    later = "select clock_timestamp() > %s::timestamptz + '1s'"  # the window has whole seconds
    wait_for(lambda since=insert(cluster, 4): node.value(later, since), "the next second")
    behind_the_gap = node.value("select date_trunc('second', clock_timestamp())")
    insert(cluster, 5)
    archived = archive(cluster)
    wait_for(lambda: cluster.members(node)[node.name]["pgquorum"].get("last_archived", {}).get("wal") == archived,
             "the member's status")
    # `backup list` would wait for the next check, which finds the gap.
    assert datetime.fromisoformat(node.rest("/backups")[1]["restorable_to"]) < behind_the_gap

    for segment in kept:
        segment.chmod(0o600)
    assert_restorable(make_cluster, cluster, cluster.repository)


def test_unreadable_settings_are_not_left_behind(make_cluster):
    cluster, target = with_an_accident(make_cluster, size=1)
    (node,) = cluster.nodes
    settings = Path(node.data, "own.d/memory.conf")
    settings.parent.mkdir()
    settings.write_text("work_mem = 7MB\n")
    Path(node.data, "dangling.conf").symlink_to("missing")

    for unreadable, options in (settings, []), (settings.parent, ["--in-place"]):
        unreadable.chmod(0)
        assert f"cannot read {unreadable}" in refused(cluster, "--to", target, "--force", *options)
        unreadable.chmod(0o755)
        assert_everywhere(cluster, [1, 2, 3])

    prepare(cluster, target)
    (copy,) = beside(node)
    assert (copy / "own.d/memory.conf").read_text() == "work_mem = 7MB\n"


def holds_received_wal(node):
    (member,) = node.rest("/cluster")[1]["members"]
    return member.get("holds_received_wal", False)


def test_a_ready_copy_needs_no_repository(make_cluster, kind):
    cluster = init_cluster(make_cluster, size=1)
    repository, (node,) = Repository(cluster, kind), cluster.nodes
    target = insert(cluster, 1)
    insert(cluster, 2)
    prepare(cluster, target)
    if kind == "s3":
        repository.bucket.stop()
    else:
        shutil.rmtree(repository.files)
    node.kill_all()
    node.start()
    cluster.wait_primary()
    assert restore(cluster, "psql", "--", "-Atc", "table t").stdout.endswith("1\n")
    restore(cluster, "switch", "--force")
    assert_everywhere(cluster, [1])
    assert holds_received_wal(node)
    cluster.cli("edit-config", "-s", "backup=null", "--force")
    wait_for(lambda: not holds_received_wal(node), "the release of WAL that no repository will take")
    restore(cluster, "undo", "--force")
    assert_everywhere(cluster, [1, 2])
    assert not beside(node)

    second = new_directory(cluster, "second")
    backup(cluster, "setup", f"--repository={second}", *UNSCHEDULED)
    assert_restorable(make_cluster, cluster, second)


def test_the_repository_moves_while_a_copy_waits(make_cluster):
    cluster, target = with_an_accident(make_cluster, size=2)
    prepare(cluster, target)
    shutil.rmtree(cluster.repository)
    second = new_directory(cluster, "second")
    backup(cluster, "setup", f"--repository={second}")  # its first backup has the data that is to be discarded
    restore(cluster, "switch", "--force")
    restore(cluster, "finish", "--force")
    insert(cluster, 4)
    assert_everywhere(cluster, [1, 2, 4])
    backup(cluster, "now")
    assert_restorable(make_cluster, cluster, second)


def test_expiry_during_the_wait_and_after_an_undo(make_cluster, kind):
    cluster = init_cluster(make_cluster, size=1)
    repository, (node,) = Repository(cluster, kind), cluster.nodes
    target = insert(cluster, 1)
    insert(cluster, 2)
    prepare(cluster, target)
    newer = full_backup(cluster)
    expire(node, record(cluster)["data"]["plan"]["backup"])
    restore(cluster, "switch", "--force")
    insert(cluster, 3)
    assert rows(node) == [1, 3]
    full_backup(cluster)
    if kind == "s3":  # a repository that hangs is not waited for
        repository.bucket.process.send_signal(signal.SIGSTOP)
    restore(cluster, "undo", "--force")
    if kind == "s3":
        repository.bucket.process.send_signal(signal.SIGCONT)
    insert(cluster, 4)
    expire(node, newer)  # the backup that is left has the discarded data
    assert re.search("no backup .*of timeline 3", refused(cluster, "--to=latest", "--force"))
    backup(cluster, "now")
    assert rows(node) == [1, 2, 4]
    assert_restorable(make_cluster, cluster, *repository.options)


def test_good_backups_that_postgresql_makes_awkward(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes

    # As if the backup had read a page while it was written: the WAL has its image.
    node.sql("create table torn with (autovacuum_enabled = off) as select generate_series(1, 100) n")
    node.sql("checkpoint")
    with open(Path(node.data, node.value("select pg_relation_filepath('torn')")), "r+b") as file:
        file.seek(7000)
        file.write(b"damage")
    backup(cluster, "now")
    node.sql("insert into torn values (0)")
    assert backup_json(cluster, "verify")["result"]["checksums"]

    insert(cluster, 1)
    with closing(overflow_subtransactions(cluster, node)):
        full_backup(cluster)
        target = insert(cluster, 2)
        insert(cluster, 3)
        assert backup_json(cluster, "verify")["result"]["checksums"]
        assert "more than 64 subtransactions" in restore(cluster, "--to", target, "--force").stdout
        assert "cannot be read before the switch" in refused(cluster, "dump")
        restore(cluster, "switch", "--force")
    assert_everywhere(cluster, [1, 2])


def test_a_dump_has_all_rows_of_its_tables(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    cluster.primary().sql('''
        create table orders (n int) partition by range (n);
        create schema "Other's";
        create table "Other's".middle partition of orders default partition by list (n);
        create table "Other's"."Leaf ""1"".*" partition of "Other's".middle default;
        create table "Other's".orders (n int); create table hidden () inherits ("Other's".orders);
        create table "Mixed" (n int); create table child () inherits ("Mixed"); create table plain (n int);
        insert into orders values (1); insert into hidden values (2); insert into child values (3);
        insert into plain values (4)''')
    prepare(cluster, "latest")

    def dumped(*patterns):
        lines = restore(cluster, "dump", *(f"--table={pattern}" for pattern in patterns)).stdout.splitlines()
        return sorted(int(line) for line in lines if line.isdigit())

    assert dumped("orders") == dumped("ORD?R*") == dumped("public.(orders|none)") == [1]
    assert dumped('"Other\'s".orders') == [2] and dumped("*.orders") == [1, 2]
    assert dumped('"Mixed"', "plain", "orders") == [1, 3, 4]
    assert dumped() == [1, 2, 3, 4]
    for pattern in "Mixed", "none":
        assert "no matching tables" in refused(cluster, "dump", "--table=plain", f"--table={pattern}")
    assert "--dbname is given more than once" in restore(cluster, "dump", "--dbname=none", "--dbname=postgres").stderr


def test_a_keeper_that_was_reinstalled(make_cluster):
    cluster, target = with_an_accident(make_cluster)
    keeper = cluster.primary()
    worker = prepare(cluster, target, "--switch")
    assert f"{keeper.name} keeps the former data" in restore(cluster, "status", node=worker).stdout
    keeper.kill_all()
    shutil.rmtree(keeper.data)
    keeper.start()
    seen_everywhere(worker, "restore_keeper_lost", "risk", keeper, "empty data directory")

    cluster.drop_node(keeper)
    wait_for(lambda: cluster.members(worker)[keeper.name]["state"] != "running", "the keeper's loss")
    again = Host(cluster, "again", keeper.name, keeper)
    assert again.setup("join", token(worker, "create")["token"])["code"] == 0
    cluster.nodes.append(again)
    again.start()
    wait_for(lambda: "is gone" in str(again.rest("/explain")[1]), "the reason")
    wait_for(lambda: ("restore_keeper_lost", "risk", again.name) in in_api(worker), "the finding")
    said = restore(cluster, "status", node=worker).stdout
    assert "an undo is impossible" in said and "keeps the former data" not in said
    assert "has lost it" in refused(cluster, "undo", "--force", node=worker)
    restore(cluster, "finish", "--force", node=worker)
    assert_everywhere(cluster, [1, 2])


def test_recover_on_the_keeper_names_the_undo(make_cluster):
    cluster, target = with_an_accident(make_cluster)
    keeper = cluster.primary()
    prepare(cluster, target, "--switch")
    lost = [node for node in cluster.nodes if node is not keeper]
    for node in lost:
        cluster.drop_node(node)
    keeper.stop()
    said = cluster.cli("recover", *(f"--lost={node.name}" for node in lost), node=keeper).stdout
    assert "restore undo" in said and "PostgreSQL accepts writes" not in said
    keeper.start()
    wait_for(lambda: restore(cluster, "status", check=False).returncode == 0, "the agent")
    restore(cluster, "undo", "--force")
    insert(cluster, 4)
    assert rows(keeper) == [1, 2, 3, 4]


def test_a_switch_that_is_canceled_meanwhile_does_not_report_success(make_cluster):
    cluster, target = with_an_accident(make_cluster, size=1)
    worker = prepare(cluster, target)
    with ThreadPoolExecutor() as pool, worker.held_at("restore_promote.before_job") as point:
        switch = pool.submit(restore, cluster, "switch", "--force", check=False)
        point.reached()
        cluster.cli("procedure", "cancel", limit=120)
    assert switch.result().returncode == 1 and "another request" in switch.result().stderr
    assert_everywhere(cluster, [1, 2, 3])
