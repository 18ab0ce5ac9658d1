"""The WAL-E samples in conf/ with the real program, following docs/backup/own-tools.md."""

import glob
from pathlib import Path

import pytest

from lab.features.replicas import reinit
from lab.features.wal_e import Store, add, entries, sample
from lab.postgres_versions import programs_of
from lab.processes import wait_for

pytestmark = pytest.mark.postgresql("exclusive_backups")


def came_from_wal_e(node):
    return "BACKUP METHOD: pg_start_backup" in Path(node.data, "backup_label.old").read_text(encoding="utf-8")


def restore(make_cluster, store, backup, target):
    """Returns the primary of a new cluster, which archives to a prefix of its own."""
    places = ("BACKUP_NAME", backup), ("2026-03-01 12:00:00+00", target)
    cluster = make_cluster(size=2, ttl=20, scope="restored")
    store.write_envdir(cluster, "origin")
    own = Store(cluster, lambda node: sample("wal-e-restore.yml", node, *places))
    return own, cluster.start().wait_healthy()


@pytest.mark.parametrize("major", [12, 13])
def test_failover_rewind_backlog_and_restore(make_cluster, monkeypatch, major):
    monkeypatch.setenv("PGQUORUM_TEST_BIN_DIR", programs_of(major))
    cluster = make_cluster(ttl=6)
    store = Store(cluster, prefetch=True)
    first = cluster.start().settle()  # without a backup, the standbys come from pg_basebackup
    others = cluster.standbys()
    add(first, "before the backup")
    backup = store.back_up(first)
    add(first, "after it")
    reinit(cluster, others[0])
    assert came_from_wal_e(others[0])

    store.close(first)
    backlog = add(first, "backlog 1", "backlog 2", "backlog 3")
    cluster.wait_caught_up()
    for node in others:
        node.kill_all()
    first.sql("insert into entries (entry) values ('abandoned')")  # its lease runs for a while
    first.kill_all()
    store.open()
    for node in others:
        node.start()
    second = cluster.wait_primary(other_than=first)
    add(second, "on the second primary")
    target = second.value("select now()::text")
    unwanted = add(second, "unwanted")
    same = first.watch_data()
    first.start()
    cluster.settle()
    assert "running pg_rewind" in first.log() and same()
    store.wait_holds(backlog | unwanted)
    wait_for(lambda: not glob.glob(f"{first.data}.unarchived-*"), "an empty backlog")
    wanted = ["before the backup", "after it", "backlog 1", "backlog 2", "backlog 3", "on the second primary"]
    cluster.wait_caught_up()
    assert [entries(node) for node in cluster.nodes] == [[*wanted, "unwanted"]] * 3
    wait_for(lambda: "archiv" not in cluster.doctor(), "doctor to be content")
    for node in cluster.nodes:
        node.kill_all()

    own, primary = restore(make_cluster, store, backup, target)
    add(primary, "in the new cluster")
    own.back_up(primary)
    (standby,) = own.cluster.standbys()
    reinit(own.cluster, standby)
    assert came_from_wal_e(standby)
    own.cluster.wait_caught_up()
    assert entries(primary) == entries(standby) == [*wanted, "in the new cluster"]


def test_patronis_script_is_gone(make_cluster):
    """The section is that of Patroni's manual. The path keeps an installed Patroni's script from being run."""
    cluster = make_cluster(size=2, ttl=20)
    script = f"{cluster.directory}/bin/patroni_wale_restore"
    method = {"command": script, "no_leader": 1, "envdir": "/etc/wal-e.d/env", "use_iam": 1, "no_params": None}
    store = Store(cluster, lambda node: {"postgresql": {"wal_e": method}})
    primary = cluster.start().settle()
    (standby,) = cluster.standbys()
    add(primary, "before the backup")
    store.back_up(primary)
    reinit(cluster, standby)
    assert not came_from_wal_e(standby)
    assert any("clone failed" in line and script in line for line in standby.complaints())

    standby.extra["postgresql"]["wal_e"] = sample("wal-e.yml", standby)["postgresql"]["wal_e"]
    standby.write_config()
    cluster.cli("reload", cluster.scope, standby.name, "--force")
    reinit(cluster, standby)
    assert came_from_wal_e(standby) and entries(standby) == ["before the backup"]


def test_pg_hba_conf_that_the_owner_keeps(make_cluster):
    """WAL-E's backups leave it out."""
    cluster = make_cluster(size=2, ttl=20)
    rules = cluster.nodes[0].config()["postgresql"]["pg_hba"]
    store = Store(cluster, lambda node: {"bootstrap": {"pg_hba": rules}})
    for node in cluster.nodes:
        node.extra["postgresql"]["pg_hba"] = None
        node.write_config()
    primary = cluster.start().settle()
    (standby,) = cluster.standbys()
    with open(f"{primary.data}/pg_hba.conf", "a", encoding="utf-8") as file:
        file.write("host all application 127.0.0.2/32 scram-sha-256\n")
    store.back_up(primary)
    reinit(cluster, standby)
    assert standby.value("select count(*) from pg_hba_file_rules where user_name = '{application}'") == 1


@pytest.mark.parametrize("failover", [False, True])
def test_primary_is_lost_during_a_backup(make_cluster, failover):
    """WAL-E takes exclusive backups, whose backup_label stays in the primary's data directory."""
    cluster = make_cluster(size=3 if failover else 1, ttl=6)
    store = Store(cluster)
    first = cluster.start().settle()
    add(first, "before the backup")
    # pg_control counts whole seconds. With a checkpoint in the second of the start, this could be a restored copy.
    wait_for(lambda: first.value("select now() - pg_postmaster_start_time() > '2s'"), "a later second")
    first.sql("select pg_start_backup('freeze_start', true)")
    for _ in range(3):
        add(first, *(["during it"] * 3))
        store.wait_idle(first)
        first.sql("checkpoint")
    store.close(first)
    backlog = add(first, "backlog 1", "backlog 2")
    cluster.wait_caught_up()
    wanted = entries(first)
    same = first.watch_data()
    first.kill_all()
    if failover:
        cluster.wait_primary(other_than=first)
    first.start()
    primary = cluster.settle()
    store.open()
    store.wait_holds(backlog | add(primary, "afterwards"))
    cluster.wait_caught_up()
    assert same() and entries(first) == [*wanted, "afterwards"]
    store.back_up(primary)
