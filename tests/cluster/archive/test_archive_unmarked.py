"""S138: a standby that is cut off in the padding behind a WAL switch keeps that segment without an archive status, and
with the tail of a recycled file. It must neither stop archiving later, nor hide a gap."""

import contextlib
import glob
import hashlib
import os
import signal
from pathlib import Path

import pytest

from lab import isolation
from lab.backends.namespaces import command
from lab.backends.vip import CabledHost, VipCluster
from lab.features import pgbackrest, stored
from lab.features.archive import Archive, digest
from lab.features.backups import UNSCHEDULED, archive, assert_restorable, backed_up_cluster, backup, new_directory
from lab.features.configuration import set_in_auto_conf
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.received_wal import archived, outgrow
from lab.host import init_cluster
from lab.processes import wait_for

cabled = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
REFUSED = "already exists in the repo1 archive with a different checksum"
SEGMENT_SIZE = 16 << 20


def cabled_cluster(make_cluster):
    cluster = make_cluster(VipCluster, size=0)
    init_cluster(lambda **_: cluster, options=["--ttl=20"], host_type=CabledHost)
    cluster.repository = new_directory(cluster)
    return cluster


def roles(cluster):
    """Writes row 1. Returns the cluster, its primary, another standby, and the standby that will be cut off."""
    primary = cluster.settle()
    primary.sql("create table t as select 1 as n")
    archive(cluster)
    return cluster, primary, *cluster.standbys()


def start(make_cluster):
    cluster = cabled_cluster(make_cluster)
    backup(cluster, "setup", "--repository", str(cluster.repository), *UNSCHEDULED)
    cluster.cli("edit-config", "--force", "-p", "archive_timeout=0")
    return roles(cluster)


def start_with_always(make_cluster):
    """`backup setup` allows only archive_mode = on, so the owner runs pgBackRest."""
    cluster = cabled_cluster(make_cluster)
    sample = pgbackrest.settings()["postgresql"]
    parameters = {**sample["parameters"], "archive_mode": "always", "archive_timeout": "0"}
    for node in cluster.nodes:  # by a reload, since a start whose trial is slow goes on with the previous values
        node.edit({"postgresql": {"parameters": parameters}})
    wait_for(lambda: all(member.get("pending_restart") for member in cluster.members().values()), "the parameters")
    for node in (*cluster.standbys(), cluster.primary()):
        node.stop()
        node.environ = pgbackrest.variables(str(cluster.repository), node.directory, node.data)
        node.edit({"postgresql": {"recovery_conf": sample["recovery_conf"]}})
    pgbackrest.tool(cluster.nodes[0], "--no-online", "stanza-create")
    for node in cluster.nodes:
        node.start()
    cluster.settle()
    assert {node.value("show archive_mode") for node in cluster.nodes} == {"always"}
    return roles(cluster)


def wal_file(node, name):
    return Path(node.data, "pg_wal", name)


def statuses(node, name):
    return {path.suffix for path in Path(node.data, "pg_wal", "archive_status").glob(f"{name}.*")}


@contextlib.contextmanager
def receiving_padding(cluster, primary, standby):
    """Yields the name of a segment with row 2, of which the standby has replayed the switch. The padding would take two
    minutes, so the block must end the standby's stream."""
    primary.sql("insert into t values (2)")
    cluster.wait_caught_up()
    name = primary.value("select pg_walfile_name(pg_current_wal_lsn())")
    with wal_file(standby, name).open("r+b") as file:
        file.seek(SEGMENT_SIZE // 2)
        file.write(b"recycled" * (SEGMENT_SIZE // 16))
    device = ("dev", standby.machine.port, "root")
    command("tc", "qdisc", "add", *device, "tbf", "rate", "1mbit", "burst", "32kb", "latency", "100ms")
    try:
        switch = primary.value("select pg_switch_wal()::text")
        wait_for(lambda: standby.value("select pg_last_wal_replay_lsn() >= %s::pg_lsn", switch), "the switch's replay")
        yield name
    finally:
        command("tc", "qdisc", "del", *device)


def cut_off(cluster, primary, standby):
    """Returns the name of the segment that the standby has without a status."""
    with receiving_padding(cluster, primary, standby) as name:
        receiver = standby.value("select pid from pg_stat_wal_receiver")
        os.kill(receiver, signal.SIGTERM)
        wait_for(lambda: standby.value("select pid from pg_stat_wal_receiver") != receiver, "another WAL receiver")
    primary.sql("insert into t values (3)")
    cluster.wait_caught_up()
    cluster.settle()
    assert not statuses(standby, name) and digest(wal_file(standby, name)) != digest(wal_file(primary, name))
    return name


@cabled
def test_switch_back(make_cluster):
    cluster, first, second, slow = start(make_cluster)
    with receiving_padding(cluster, first, slow) as name:
        cluster.cli("switchover", "--force", "--candidate", second.name, node=first)
    second.sql("insert into t values (3)")
    cluster.wait_caught_up()
    assert not statuses(slow, name)
    cluster.switchover(slow)
    outgrow(cluster, slow, name)
    assert not wal_file(slow, name).exists() and REFUSED not in slow.log()

    slow.sql("insert into t values (4)")
    assert_restorable(make_cluster, cluster, cluster.repository)


@cabled
def test_marked_segment_that_the_archive_lacks_is_archived_without_its_tail(make_cluster):
    cluster, first, other, slow = start(make_cluster)
    set_in_auto_conf(first, "archive_command", "false")
    first.sql("select pg_reload_conf()")
    wait_for(lambda: first.value("show archive_command") == "false", "the failing command")
    name = cut_off(cluster, first, slow)
    seen_everywhere(slow, "archiving_fails", "wrong", first)
    other.edit({"tags": {"nofailover": True}})
    wait_for(lambda: cluster.members(slow)[other.name]["tags"]["nofailover"], "the tag")
    first.kill_all()
    assert cluster.wait_primary(other_than=first) is slow
    slow.sql("insert into t values (4)")
    archive(cluster)
    assert statuses(slow, name) == {".done"}
    (path,) = wait_for(lambda: archived(cluster, name), "the new primary to fill the gap")
    assert hashlib.sha1(wal_file(first, name).read_bytes()).hexdigest() in path.name

    Path(first.data, "postgresql.auto.conf").write_text("", encoding="utf-8")
    first.start()
    wait_for(lambda: f"archived {name}" in first.log(), "the former primary's backlog")
    cluster.settle()
    assert_restorable(make_cluster, cluster, cluster.repository)


@cabled
def test_always_archives_the_bytes_that_the_primary_wrote(make_cluster):
    cluster, first, _, slow = start_with_always(make_cluster)
    name = cut_off(cluster, first, slow)
    written = digest(wal_file(first, name))
    wait_for(lambda: all(statuses(node, name) == {".done"} for node in cluster.nodes if node is not slow), "the others")
    (copy,) = archived(cluster, name)
    copy.unlink()
    cluster.switchover(slow)
    assert digest(wal_file(slow, name)) == written
    wait_for(lambda: statuses(slow, name) == {".done"}, "the new primary to archive the segment")
    assert [path.name for path in archived(cluster, name)] == [copy.name]  # which has its checksum
    slow.sql("insert into t values (4)")
    archive(cluster)


@pytest.mark.postgresql("stored_clusters")
@pytest.mark.parametrize("role", ["primary", "former-primary"])
def test_upgrade_frees_a_stuck_archiver(make_cluster, role):
    cluster = stored.unpacked(make_cluster, f"0.5.0-stuck-{role}")
    slow, name, last = cluster.node(cluster.facts["stuck"]), cluster.facts["refused"], cluster.facts["last"]
    if role == "primary":
        assert statuses(slow, name) == {".ready"} and not archived(cluster, last)
    else:
        assert glob.glob(f"{slow.data}.unarchived-*/{name}")

    stored.resume(cluster)
    wait_for(lambda: archived(cluster, last) and not glob.glob(f"{slow.data}.unarchived-*"), "an empty backlog")
    gone_everywhere(slow, "archiving_fails")
    assert not glob.glob(f"{slow.data}/pg_wal/xlogtemp.pgquorum*")
    assert_restorable(make_cluster, cluster, cluster.repository)


def test_copy_that_lacks_a_commit_stays_reported(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    cluster.cli("edit-config", "--force", "-p", "archive_timeout=0")
    primary = cluster.primary()
    wait_for(lambda: primary.value("show archive_timeout") == "0", "the setting")
    primary.sql("create table t as select 1 as n")
    name = primary.value("select pg_walfile_name(pg_current_wal_lsn())")
    early = new_directory(cluster, "early") / name
    push = primary.value("show archive_command").replace("%p", str(early))
    primary.sql(f"copy (select where false) to program $$cp pg_wal/{name} {early} && {push}$$")
    primary.sql("insert into t values (2)")
    primary.sql("select pg_switch_wal()")

    wait_for(lambda: primary.log().count(f"{name} stays unarchived: the archive has another") > 1, "two comparisons")
    assert statuses(primary, name) == {".ready"}
    seen_everywhere(primary, "archiving_fails", "wrong", primary, words=name)


def test_second_destination_that_is_down_loses_nothing(make_cluster):
    """restore_command finds the segment, because the command has failed only after its first destination."""
    two = Archive(make_cluster, size=1, restore_command="cp DIR/first-%f %p",
                  command="cp %p DIR/first-%f && test ! -e CLOSED && cp %p DIR/%f")
    two.close()
    (name,) = two.write(two.first, 1)
    wait_for(lambda: "although restore_command finds an identical file" in two.first.log(), "the comparison")
    assert statuses(two.first, name) == {".ready"}
    two.open()
    two.write(two.first, 1)
    two.wait_complete()
