"""Clusters whose first data directory is made by the operator's own command (acceptance 3)."""

import os

import pytest

from lab.features.scripts import script, sql
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.ports import free_ports
from lab.processes import run, wait_for


@pytest.fixture
def origin(make_cluster):
    """A cluster of one node, not started, and another PostgreSQL whose roles have passwords of their own. It
    archives its WAL."""
    cluster = make_cluster(size=1, scope="restored")
    plain = PlainPostgres(os.path.join(cluster.directory, "origin"), free_ports(1)[0])
    plain.archive = os.path.join(cluster.directory, "archive")
    cluster.make_directory(plain.archive)
    plain.create()
    plain.start("archive_mode=on", f"archive_command=cp %p {plain.archive}/%f", "max_connections=150")
    sql(plain, "alter role postgres password 'of the origin'", "create role replicator replication login")
    yield cluster, plain
    plain.close()


def bootstrap_by(cluster, method, section):
    node = cluster.nodes[0]
    node.extra = {"bootstrap": {"method": method, method: section}}
    node.write_config()
    return node


def test_clone_of_a_running_cluster(origin):
    """Acceptance 3.1. The configured passwords hold although nobody knows the old ones."""
    cluster, plain = origin
    sql(plain, "create table cloned as select 42 as a")
    command = script(
        cluster,
        "clone",
        'for word; do case $word in --datadir=*) d=${word#*=};; --dbname=*) c=${word#*=};; --walmethod=*) w=${word#*=};; esac; done\n'
        f'exec {bin_dir()}/pg_basebackup -D "$d" -d "$c" -X "$w" -c fast\n',
    )
    node = bootstrap_by(cluster, "pg_basebackup", {"command": command, "dbname": plain.dsn(), "walmethod": "stream"})
    cluster.start()
    cluster.wait_healthy()
    assert node.value("select a from cloned") == 42
    assert node.value("show max_connections") == "100", "this cluster's own settings"
    # A standby uses the replication role.
    cluster.add_node("n2").start()
    cluster.wait_healthy()


def backup(plain):
    path = os.path.join(plain.directory, "backup")
    run([f"{bin_dir()}/pg_basebackup", "-D", path, "-X", "none", "-c", "fast", "-d", plain.dsn()])
    return path


def history(plain):
    """Rows before and after a named point, all in the archive."""
    sql(plain, "create table entries as select 'before' as a")
    path = backup(plain)
    sql(plain, "insert into entries values ('wanted')")
    sql(plain, "select pg_create_restore_point('here')")
    sql(plain, "insert into entries values ('unwanted')")
    with plain.connect() as connection, connection.cursor() as cursor:
        cursor.execute("select pg_walfile_name(pg_switch_wal())")
        last = cursor.fetchone()[0]
    wait_for(lambda: os.path.exists(os.path.join(plain.archive, last)), "the last segment in the archive")
    plain.stop()
    return path


def check_restored(cluster, node):
    cluster.start()
    cluster.wait_healthy()
    assert node.sql("select a from entries order by a") == [("before",), ("wanted",)]
    assert node.timeline() == 2, "a restore to a point begins a timeline"
    assert not os.path.exists(os.path.join(node.data, "recovery.signal"))
    with open(os.path.join(node.data, "postgresql.conf"), encoding="utf-8") as file:
        assert "'here'" not in file.read(), "the target was for once"


def test_point_in_time(origin):
    """Acceptance 3.2, up to a target. A key of the operator's own arrives as an argument; a first attempt that fails
    leaves nothing in the way."""
    cluster, plain = origin
    path, seen = history(plain), os.path.join(cluster.directory, "arguments")
    command = script(
        cluster,
        "restore",
        f'echo "$@" >> {seen}\n'
        'for word; do case $word in --datadir=*) d=${word#*=};; esac; done\n'
        f'cp -a {path} "$d"\n'
        f'test $(wc -l < {seen}) -gt 1 || {{ echo "the tape is torn" >&2; exit 3; }}\n',
    )
    section = {
        "command": f"{command} first",
        "test-argument": "test-value",
        "recovery_conf": {
            "restore_command": f"cp {plain.archive}/%f %p",
            "recovery_target_name": "here",
            "recovery_target_timeline": "latest",
            "recovery_target_action": "promote",
        },
    }
    node = bootstrap_by(cluster, "backup_restore", section)
    check_restored(cluster, node)
    with open(seen, encoding="utf-8") as file:
        first = file.readline().split()
    assert first[0] == "first" and set(first[1:]) == {"--test-argument=test-value", "--scope=restored", f"--datadir={node.data}"}
    assert "the tape is torn" in node.log()


def test_recovery_settings_of_the_method(origin):
    """keep_existing_recovery_conf: a backup program has written the settings itself."""
    cluster, plain = origin
    sql(plain, "alter database template1 rename to renamed")  # the recovery must find another database
    path = history(plain)
    node = cluster.nodes[0]
    settings = f"restore_command = 'cp {plain.archive}/%f %p'\nrecovery_target_name = 'here'\n"
    command = script(
        cluster,
        "restore",
        f"test $# = 0\ncp -a {path} {node.data}\n"
        f"cat >> {node.data}/postgresql.auto.conf <<'END'\n{settings}END\ntouch {node.data}/recovery.signal\n",
    )
    bootstrap_by(cluster, "tool", {"command": command, "no_params": True, "keep_existing_recovery_conf": True})
    check_restored(cluster, node)
