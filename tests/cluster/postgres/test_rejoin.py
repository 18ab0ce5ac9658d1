"""A former primary rejoins under restrictive pg_hba rules, and pg_rewind starts only when it can finish."""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from lab.cluster import ROOT
from lab.features.configuration import configure
from lab.features.replicas import wait_listed
from lab.features.scripts import own_binaries
from lab.plain_postgres import bin_dir
from lab.processes import freeze, thaw, wait_for

LOCAL = "local all all trust"
CLIENTS = "host all all 127.0.0.1/32 scram-sha-256"
REPLICATION = "host replication replicator 127.0.0.1/32 scram-sha-256"
LITTLE_WAL = {"wal_keep_size": "16MB", "wal_keep_segments": 1, "archive_mode": "on", "archive_command": "true"}


def start(make_cluster, dcs=None, **postgresql):
    """Two databases and a witness. Returns the cluster, the primary and the standby."""
    cluster = make_cluster(dcs=dcs)
    cluster.nodes[2].verb = "witness"
    for node in cluster.nodes:
        # The file size limit protects the disk if pg_rewind ever copies the sparse file of a test.
        own_binaries(node, pg_rewind=f'ulimit -f 100000; exec {bin_dir()}/pg_rewind "$@"\n')
        node.extra["postgresql"].update(postgresql)
        node.write_config()
    primary = healthy(cluster.start())
    return cluster, primary, cluster.standbys()[0]


def healthy(cluster):
    return cluster.wait_healthy(cluster.nodes[:2])


def diverge(cluster, primary):
    cluster.wait_caught_up()
    freeze(lambda: primary.backends("walsender"))
    primary.sql("create table diverged ()")
    primary.kill_all()
    cluster.wait_primary(other_than=primary)


def assert_rewound(cluster, node):
    healthy(cluster)
    assert node.value("select to_regclass('diverged') is null")
    assert "running pg_rewind" in node.log()


def key_file(node, mode):
    path = Path(node.data, "server.key")
    path.write_text("key\n")
    node.cluster.give(path)
    path.chmod(mode)
    return path


def test_sample_allows_replication_from_loopback():
    assert REPLICATION in yaml.safe_load(Path(ROOT, "conf", "pgquorum.yml").read_text())["postgresql"]["pg_hba"]


def test_running_standby_without_local_replication_login(make_cluster):
    """After a partition the former primary already runs as a standby when it learns of the new primary."""
    cluster, old, _ = start(make_cluster, use_unix_socket_repl=True, pg_hba=[LOCAL, CLIENTS, REPLICATION])
    diverge(cluster, old)
    Path(old.data, "standby.signal").touch()
    cluster.give(Path(old.data, "standby.signal"))
    old.start()
    assert_rewound(cluster, old)


def test_switchover_with_only_a_remote_replication_login(make_cluster):
    rules = [LOCAL, "host template1 all all reject", CLIENTS, REPLICATION]
    dcs = {"postgresql": {"remove_data_directory_on_rewind_failure": True}}
    cluster, old, new = start(make_cluster, dcs, use_unix_socket=True, database="template1", pg_hba=rules)
    cluster.cli("switchover", "--candidate", new.name, "--force")
    assert healthy(cluster) is new
    # pg_rewind does need an SQL login.
    diverge(cluster, new)
    new.start()
    wait_listed(cluster, "pg_hba.conf rejects connection")
    wait_for(lambda: "retrying pg_rewind" in new.log(), "a pause before the next attempt")
    assert "reinitializing" not in new.log()


def test_failed_comparison_is_reported(make_cluster):
    cluster, primary, standby = start(make_cluster, use_unix_socket=True)
    primary.sql(
        "set synchronous_commit = local; alter role replicator nologin; alter role rewind_user nologin;"
        "alter role postgres password 'changed'"
    )
    standby.stop()
    standby.start()
    wait_listed(cluster, "not streaming from")
    wait_listed(cluster, 'role "replicator" is not permitted to log in')


def test_read_only_file(make_cluster):
    cluster, old, new = start(make_cluster)
    key, _ = key_file(old, 0o400), key_file(new, 0o400)
    diverge(cluster, old)
    old.start()
    assert_rewound(cluster, old)
    assert key.stat().st_mode & 0o777 == 0o400


def assert_refused(cluster, node, cause):
    node.start()
    wait_listed(cluster, cause)
    assert node.stop() == 0
    assert "half-way" not in node.log()


def test_obstacles_on_the_source_leave_the_data_intact(make_cluster):
    cluster, old, new = start(make_cluster)
    diverge(cluster, old)
    key = key_file(new, 0)
    assert_refused(cluster, old, 'server.key" for reading: Permission denied')
    key.chmod(0o600)
    disk = os.statvfs(old.data)
    os.truncate(key, 2 * disk.f_bavail * disk.f_frsize)
    assert_refused(cluster, old, "MB of free space")
    key.unlink()
    old.start()
    assert_rewound(cluster, old)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file to another user")
def test_file_of_another_user(make_cluster):
    """pg_rewind cannot overwrite it, but can remove it."""
    cluster, old, new = start(make_cluster)
    os.chown(key_file(old, 0o644), 0, 0)
    source = key_file(new, 0o600)
    diverge(cluster, old)
    assert_refused(cluster, old, "cannot overwrite server.key")
    source.unlink()
    old.start()
    assert_rewound(cluster, old)


def fill_segments(primary):
    primary.sql("create table if not exists filler (i int)")
    for _ in range(4):
        primary.sql("insert into filler values (1)")
        last = primary.value("select pg_walfile_name(pg_switch_wal())")
    wait_for(Path(primary.data, "pg_wal", "archive_status", last + ".done").exists, "the archiver")


def test_crash_recovery_keeps_the_wal_for_pg_rewind(make_cluster):
    cluster, old, _ = start(make_cluster, dcs={"postgresql": {"use_slots": False, "parameters": LITTLE_WAL}})
    fill_segments(old)
    diverge(cluster, old)
    old.start()
    assert_rewound(cluster, old)


def test_rewind_keeps_the_wal_from_the_redo_point(make_cluster):
    """Replay after a rewind begins at the redo point of a checkpoint, which the new primary has long removed."""
    parameters = {**LITTLE_WAL, "checkpoint_timeout": "1h", "max_wal_size": "100GB"}
    cluster, old, _ = start(make_cluster, dcs={"postgresql": {"use_slots": False, "parameters": parameters}})
    old.sql("create table dirty as select generate_series(1, 100000)")
    backup = old.value("select proname from pg_proc where proname in ('pg_backup_start', 'pg_start_backup')")
    arguments = "'spread', false" + (", false" if backup == "pg_start_backup" else "")
    with ThreadPoolExecutor() as pool:
        checkpoint = pool.submit(old.sql, f"select {backup}({arguments})")
        wait_for(lambda: old.sql("select 1 from pg_stat_activity where wait_event = 'CheckpointDone'"), "a checkpoint")
        fill_segments(old)
        configure(cluster, "-p", "checkpoint_completion_target=0")
        checkpoint.result()
    diverge(cluster, old)
    old.start()
    assert_rewound(cluster, old)


def test_demotion_keeps_the_wal_for_pg_rewind(make_cluster):
    """A primary that loses its lease writes a shutdown checkpoint. The long ttl gives it the time."""
    cluster, old, _ = start(make_cluster, dcs={"ttl": 15, "postgresql": {"use_slots": False, "parameters": LITTLE_WAL}})
    old.sql("checkpoint")
    needed = Path(old.data, "pg_wal", old.value("select redo_wal_file from pg_control_checkpoint()"))
    fill_segments(old)
    postmaster, setting = old.postmaster(), "select setting from pg_settings where name like 'wal_keep_s%'"
    configured = old.value(setting)
    frozen = freeze(lambda: [node.process.pid for node in cluster.nodes if node is not old])
    wait_for(lambda: old.postmaster() != postmaster, "the demotion")
    assert needed.exists()
    thaw(frozen)
    healthy(cluster)
    assert old.value(setting) == configured


def test_crash_recovery_without_template1(make_cluster):
    cluster, old, _ = start(make_cluster)
    old.sql("alter database template1 rename to renamed")
    diverge(cluster, old)
    old.start()
    wait_for(lambda: "running pg_rewind" in old.log(), "pg_rewind")
    assert_rewound(cluster, old)
    assert "pg_rewind failed" not in old.log()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small file system")
def test_rewind_on_a_nearly_full_wal_disk(make_cluster):
    """The new primary's WAL fits only once pg_rewind has removed the diverged segments."""
    cluster, old, new = start(make_cluster, dcs={"maximum_lag_on_failover": 10**10})
    cluster.wait_caught_up()
    freeze(lambda: old.backends("walsender"))
    for _ in range(6):
        old.sql("drop table if exists diverged; create table diverged (); select pg_switch_wal()")
    old.kill_all()
    cluster.wait_primary(other_than=old)
    for number in range(5):
        new.sql(f"create table t{number} (); select pg_switch_wal()")
    wal = Path(old.data, "pg_wal")
    size = sum(path.stat().st_size for path in wal.iterdir()) + (55 << 20)
    moved = wal.rename(Path(old.directory, "wal"))
    wal.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "wal", wal], check=True)
    try:
        subprocess.run(["cp", "-a", f"{moved}/.", wal], check=True)
        old.start()
        assert_rewound(cluster, old)
        assert "too little free space" in old.log()
    finally:
        subprocess.run(["umount", "-l", wal], check=True)
