"""Commits beyond a fork: kept in a copy if the primary should have had them, and counted when they are discarded."""

import re
import shutil
from pathlib import Path

import pytest

from lab import processes
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.kept_commits import copies, read_copy, rescue
from lab.features.sites import site_cluster
from lab.features.snapshots import Snapshot
from lab.host import Host, init_cluster, token, voters
from lab.processes import wait_for

TIMES = r"written from \d{4}-\d\d-\d\d [\d:]{8} to \d{4}-\d\d-\d\d [\d:]{8} UTC"


def insert(node, rows, prefix=""):
    for row in rows:
        node.sql(f"{prefix}insert into t values ({row})")


def wait_confirming(primary):
    query = "select count(*) from pg_stat_replication where sync_state <> 'async' and state = 'streaming'"
    wait_for(lambda: primary.value(query), "a standby that confirms commits")


def lose_wal(make_cluster, leave):
    """The primary acknowledges 30 rows, and is elected again with 10 of them while the only standby is away."""
    cluster = make_cluster(size=0)
    primary, standby, witness = (Host(cluster, name) for name in ("n1", "n2", "w"))
    standby.join(primary.complete("init", "--address", "127.0.0.1", "--ignore-callers")["token"])
    witness.join(token(primary, "create", "--witness")["token"])
    cluster.cli("edit-config", "--force", "--set", "boot_timeout=0")
    wait_confirming(primary)
    primary.sql("create table t (id int)")
    insert(primary, range(10))
    primary.sql("checkpoint")
    ((name, offset),) = primary.sql("select * from pg_walfile_name_offset(pg_current_wal_insert_lsn())")
    insert(primary, range(10, 30))
    primary.kill_all()
    away = leave(standby)
    with open(f"{primary.data}/pg_wal/{name}", "r+b") as file:
        file.seek(offset)
        file.write(bytes(16))
    primary.start()
    wait_for(lambda: primary.status("/primary") == 200, "the former primary to be elected again")
    assert primary.value("select count(*) from t") == 10
    return cluster, primary, standby, away


def rows_in(copy, node):
    """As the runbook says for `commits_missing`."""
    Path(copy, "standby.signal").unlink()
    return read_copy(copy, node, "select count(*) from t")


def test_commits_that_the_primary_lost_are_kept_until_a_person_removes_them(make_cluster):
    cluster, primary, standby, _ = lose_wal(make_cluster, lambda node: node.kill_all())
    # With the history file, as from an archive, the standby would stream the new timeline before any comparison.
    cluster.give(shutil.copy(f"{primary.data}/pg_wal/00000002.history", f"{standby.data}/pg_wal"))
    standby.start()
    assert re.search(TIMES, seen_everywhere(primary, "commits_missing", "wrong", standby, "n2 had 20 commits"))
    wait_confirming(primary)
    assert "discarded" not in standby.log()
    standby.stop()
    standby.start()
    seen_everywhere(standby, "commits_missing", "wrong", standby, "n2 had 20 commits")
    (copy,) = copies(standby)
    assert rows_in(copy.rename(copy.with_name("rescued")), standby) == 30
    gone_everywhere(primary, "commits_missing")


def test_running_standby_keeps_them_too(make_cluster):
    _, primary, standby, frozen = lose_wal(make_cluster, lambda node: node.freeze_all())
    processes.thaw(frozen)
    seen_everywhere(primary, "commits_missing", "wrong", standby, "n2 had 20 commits")
    wait_confirming(primary)
    (copy,) = copies(standby)
    assert rows_in(copy, standby) == 30


def test_without_room_not_even_reinit_touches_the_data(make_cluster):
    cluster, primary, standby, _ = lose_wal(make_cluster, lambda node: node.kill_all())
    same_data = standby.watch_data()
    wal, tablespace = Path(standby.directory, "wal"), Path(standby.directory, "tablespace")
    Path(standby.data, "pg_wal").rename(wal)
    Path(standby.data, "pg_wal").symlink_to(wal)
    version = Path(standby.data, "PG_VERSION").read_text().strip()
    catalog = cluster.wait_primary().value("select catalog_version_no from pg_control_system()")
    cluster.make_directory(tablespace)
    cluster.make_directory(tablespace / f"PG_{version}_{catalog}")  # or it would count as not mounted
    Path(standby.data, "pg_tblspc", "99999").symlink_to(tablespace)
    ballast = tablespace / "table"
    with ballast.open("wb") as file:
        file.truncate(shutil.disk_usage(tablespace).total)
    cluster.give(ballast)
    standby.start()
    seen_everywhere(primary, "commits_missing_no_copy", "wrong", standby, "n2 has 20 commits")
    attempts = standby.log().count("checking whether the primary lacks")
    cluster.cli("reinit", standby.name, "--force")
    wait_for(lambda: standby.log().count("checking whether the primary lacks") > attempts, "another attempt")
    assert "MB of free space" in standby.log()
    assert same_data() and not standby.postmaster() and not copies(standby)
    ballast.write_bytes(b"small")
    seen_everywhere(primary, "commits_missing", "wrong", standby)
    wait_confirming(primary)
    gone_everywhere(primary, "commits_missing_no_copy")
    (copy,) = copies(standby)
    assert Path(copy, "pg_tblspc/99999/table").read_bytes() == b"small"
    shutil.rmtree(copy / "pg_tblspc/99999")
    assert rows_in(copy, standby) == 30


@pytest.mark.parametrize("how", ["pg_rewind", "a base backup"])
def test_unacknowledged_commits_are_only_counted(make_cluster, how):
    cluster = init_cluster(make_cluster)
    old = cluster.wait_primary()
    if how != "pg_rewind":
        old.edit({"postgresql": {"use_pg_rewind": False, "remove_data_directory_on_diverged_timelines": True}})
    old.sql("create table t (id int)")
    cluster.wait_caught_up()
    processes.freeze(lambda: old.backends("walsender"))
    insert(old, range(7), "set synchronous_commit = local; ")
    old.kill_all()
    cluster.wait_primary(other_than=old)
    old.start()
    new = cluster.settle()
    assert re.search(TIMES, seen_everywhere(new, "commits_discarded", "note", old, f"{how} discarded 7 commits"))
    assert f"{how} discarded 7 commits" in old.log()
    assert in_api(new)["commits_discarded", "note", old.name].startswith("no client was told")
    assert not copies(old) and not any(level == "wrong" for _, level, _ in in_api(new))


def take_over_without_a_row(make_cluster):
    """Only the lost primary has the row 2. Replication is asynchronous, so only the takeover makes it keep that."""
    cluster = init_cluster(make_cluster, size=2, options=["--ttl", "3"])
    old, new = cluster.nodes
    cluster.cli("edit-config", "--force", "--set", "synchronous_mode=off")
    old.sql("create table t as select 1 as n")
    cluster.wait_caught_up()
    new.stop()
    insert(old, [2])
    old.kill_all()
    new.start()
    wait_for(lambda: new.rest("/patroni")[1]["pgquorum"].get("data"), "the standby to inspect its data")
    cluster.cli("takeover", f"--lost={old.name}", node=new)
    return cluster, old, new


def test_data_that_is_mounted_late_after_a_takeover(make_cluster):
    cluster, old, new = take_over_without_a_row(make_cluster)
    volume = Path(old.data).rename(Path(old.directory, "volume"))
    old.start()
    cluster.settle()
    old.stop()
    shutil.rmtree(old.data)
    volume.rename(old.data)
    old.start()
    wait_for(lambda: copies(old), "the copy")
    cluster.settle()
    cluster.cli("rotate", "--force", node=new)
    seen_everywhere(new, "commits_kept", "wrong", old, "1 commit after")


def test_no_room_after_a_takeover_and_then_a_recovery(make_cluster):
    cluster, old, new = take_over_without_a_row(make_cluster)
    ballast = Path(old.data, "ballast")
    with ballast.open("wb") as file:
        file.truncate(shutil.disk_usage(old.data).total)
    old.start()
    seen_everywhere(new, "commits_kept", "wrong", old, "1 commit after")
    wait_for(lambda: old.rest("/patroni")[1]["pgquorum"]["reason_code"] == "commits_kept", "it to wait for room")
    assert not old.postmaster() and not copies(old)
    old.stop()
    new.stop()
    backup = Path(new.directory, "raft-backup")
    cluster.cli("raft", "backup", backup, node=new)
    shutil.rmtree(new.raft)
    cluster.cli("raft", "restore", backup, node=new, input="restore main\n")
    new.start()
    cluster.wait_primary()
    ballast.unlink()
    cluster.cli("raft", "reseed", node=old)
    old.edit({"raft": {"partner_addrs": [new.peer_address]}}, reload=False)
    old.start()
    assert rescue(old, new, "1 commit after") == [1, 2]


def test_a_second_primary_that_booted_twice_and_is_reseeded(make_cluster):
    """Its row is on a timeline with the real primary's ID, and it never hears that it was replaced."""
    cluster = init_cluster(make_cluster, size=2, options=["--ttl", "3"])
    stale, real = cluster.nodes
    cluster.cli("edit-config", "--force", "--set", "synchronous_mode=off", "--set", "boot_timeout=1")
    stale.sql("create table t as select 1 as n")
    snapshot = Snapshot(stale)
    cluster.switchover()
    lead_unheard(snapshot, real, [2], [])
    recreate(stale, real)
    assert rescue(stale, real) == [1, 2]


@pytest.mark.parametrize("mode", ["quorum", "false"])
@pytest.mark.parametrize("end", [Host.stop, Host.kill_all])
def test_a_second_primary_that_has_repeated_a_promotion(make_cluster, end, mode):
    """Its timeline has the ID and the beginning of one that the real primary descends from."""
    cluster = init_cluster(make_cluster, size=2, options=["--ttl", "3"])
    stale, real = cluster.nodes
    cluster.cli("edit-config", "--force", "--set", "boot_timeout=1", "--set", f"synchronous_mode={mode}")
    stale.sql("create table t as select 1 as n")
    real.stop()
    stale.stop()
    snapshot = Snapshot(stale)
    stale.start()
    real.start()
    cluster.settle().sql("create table more as select generate_series(1, 10000)")
    cluster.switchover()
    lead_unheard(snapshot, real, [2], end=end)
    recreate(stale, real)
    assert rescue(stale, real) == [1, 2]


@pytest.mark.parametrize("real_rows, stale_rows", [(10000, 0), (0, 10000)], ids=["less_wal", "more_wal"])
def test_a_reverted_site_has_repeated_a_promotion(make_cluster, real_rows, stale_rows):
    """Its primary had a synchronous standby, so only the Raft log shows that the cluster never knew of it."""
    cluster = site_cluster(make_cluster, {"east": 2, "west": 1}, mode="standby", options=["--ttl", "3"])
    stale, neighbour, real = cluster.nodes
    cluster.cli("edit-config", "--force", "--set", "boot_timeout=0")  # or east would wait for west (S283)
    stale.sql("create table t as select 1 as n")
    for node in (real, neighbour, stale):
        node.stop()
    snapshots = [Snapshot(stale), Snapshot(neighbour)]
    for node in cluster.nodes:
        node.start()
    assert cluster.settle() is stale
    timeline = stale.timeline()
    stale.sql(f"create table more as select generate_series(1, {real_rows}); insert into t values (3)")
    cluster.cli("switchover", "--site", "west", "--force")
    wait_for(lambda: voters(real) == [real.name], "the vote to move")

    real.kill_all()
    for snapshot in snapshots:
        snapshot.revert()
    stale.start()
    neighbour.start()
    wait_for(lambda: neighbour.status("/quorum") == 200, "the reverted site to lead, with its standby")
    assert stale.timeline() == timeline
    insert(stale, [2])
    for _ in range(3 if stale_rows else 0):
        stale.sql(f"begin; create table more as select generate_series(1, {stale_rows}); rollback")
        stale.sql("select pg_switch_wal()")
    stale.kill_all()
    neighbour.kill_all()

    real.start()
    cluster.wait_primary()
    cluster.cli("raft", "reseed", node=stale)
    stale.edit({"raft": {"partner_addrs": [real.peer_address]}}, reload=False)
    stale.start()
    recreate(stale, real)
    assert rescue(stale, real) == [1, 2]
    assert stale.sql("select n from t order by n") == [(1,), (3,)]


def test_a_site_is_reverted_after_a_takeover(make_cluster):
    """Its primary has more WAL than the fork, so only the records show that pg_rewind would begin too late."""
    cluster = site_cluster(make_cluster, {"east": 2, "west": 1}, mode="standby", options=["--ttl", "3"])
    stale, neighbour, real = cluster.nodes
    cluster.cli("edit-config", "--force", "--set", "boot_timeout=0")  # or east would wait for west (S283)
    stale.sql("create table t as select 1 as n; create table u (n int)")
    for node in (real, neighbour, stale):
        node.stop()
    snapshots = [Snapshot(stale), Snapshot(neighbour)]
    for node in cluster.nodes:
        node.start()
    assert cluster.settle() is stale
    stale.sql("insert into u values (3)")
    cluster.wait_caught_up()
    for snapshot in snapshots:
        snapshot.revert()
    wait_for(lambda: not real.rest("/cluster")[1]["quorum"], "the standby site to miss the majority")
    cluster.cli("takeover", f"--lost={stale.name}", f"--lost={neighbour.name}", node=real)

    real.kill_all()
    stale.start()
    neighbour.start()
    wait_for(lambda: neighbour.status("/quorum") == 200, "the reverted site to lead, with its standby")
    insert(stale, [2])
    stale.sql("begin; create table more as select generate_series(1, 10000); rollback")
    stale.sql("select pg_switch_wal()")
    stale.kill_all()
    neighbour.kill_all()

    real.start()
    cluster.wait_primary()
    stale.start()
    recreate(stale, real)
    assert rescue(stale, real) == [1, 2]
    assert stale.sql("select n from u") == [(3,)]


def recreate(stale, real):
    """As node-down.md says. After a crash, WAL that is too short starts a base backup automatically."""
    seen_everywhere(real, "commits_kept", "wrong", stale)
    wait_for(lambda: stale.rest("/patroni")[1]["pgquorum"]["reason_code"] == "diverged"
             or real.cluster.members(real)[stale.name]["state"] == "streaming", "it to rejoin, or to rule out a rewind")
    assert "running pg_rewind" not in stale.log()
    if stale.postmaster() is None:
        real.cluster.cli("reinit", "--force", stale.name, node=real)


def lead_unheard(snapshot, real, *boots, end=Host.stop):
    """The reverted host commits some rows at each boot, and is then reseeded."""
    stale, cluster = snapshot.node, real.cluster
    cluster.cli("pause", "--wait")
    snapshot.revert()
    real.kill_agent()
    for rows in boots:
        stale.start()
        wait_for(lambda: stale.status("/primary") == 200, "the reverted host to lead")
        insert(stale, rows)
        end(stale)
    real.start()
    cluster.wait_primary()
    cluster.cli("resume", node=real)
    cluster.cli("raft", "reseed", node=stale)
    stale.edit({"raft": {"partner_addrs": [real.peer_address]}}, reload=False)
    stale.start()
