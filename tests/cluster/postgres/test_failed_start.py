"""What keeps PostgreSQL from starting is repaired where that is safe, and quoted otherwise."""

import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from lab import isolation
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.replicas import wait_listed
from lab.features.scripts import own_binaries
from lab.host import init_cluster
from lab.plain_postgres import bin_dir, major
from lab.processes import alive, popen_user, wait_for


def single(make_cluster, **parameters):
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    node.extra = {"postgresql": {"parameters": parameters}}
    node.write_config()
    cluster.start().wait_healthy()
    return cluster, node


def socket_path(node):
    return os.path.join(node.directory, f".s.PGSQL.{node.pg_port}")


def test_leftovers_are_repaired_before_the_first_attempt(make_cluster):
    cluster, node = single(make_cluster)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd="/", **popen_user()) as other:
        reused = f"{other.pid}\n{node.data}\n"
        for data_lock, socket_lock in (("", "\0" * 60), ("\0" * 90, reused), ("-" + reused, "")):
            node.kill_all()
            Path(node.data, "postmaster.pid").write_text(data_lock)
            Path(socket_path(node) + ".lock").write_text(socket_lock)
            Path(node.data, "pg_notify").rename(Path(node.directory, f"notify{len(data_lock)}"))
            os.chmod(node.data, 0o755)
            node.start()
            cluster.wait_healthy()
            assert "PostgreSQL did not start" not in node.log()


@pytest.mark.skipif(isolation.obstacle() is not None, reason="it chooses a PID in a namespace of its own")
def test_pid_of_the_lock_files_is_reused_during_the_start(make_cluster):
    """As in a restarted container, whose PIDs begin at 1 again."""
    cluster, node = single(make_cluster)
    node.kill_all()
    gate, waiting, pid = Path(node.directory, "gate"), Path(node.directory, "waiting"), 30000
    os.mkfifo(gate)
    own_binaries(node, postgres=f"""case "$*" in *" -C "* | -C* | *-V | *--version) ;; *--port=*)
        [ -e {waiting} ] || {{ : >{waiting}; read -r _ <{gate}; }}; esac; exec {bin_dir()}/postgres "$@"\n""")
    for lock in (Path(node.data, "postmaster.pid"), Path(socket_path(node) + ".lock")):
        lock.write_text(f"{pid}\n" + lock.read_text().partition("\n")[2])
    node.start()
    wait_for(waiting.exists, "the start")

    def take_pid():
        Path("/proc/sys/kernel/ns_last_pid").write_text(str(pid - 1))
        process = subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd="/", **popen_user())
        return process if process.pid == pid else process.communicate()[0]

    with wait_for(take_pid, "a process with that PID"):
        gate.write_text("go\n")
        cluster.wait_healthy()
    assert "PostgreSQL did not start" not in node.log()


def test_lock_of_a_socket_in_use_stays(make_cluster):
    cluster, node = single(make_cluster)
    node.stop()
    lock = Path(socket_path(node) + ".lock")
    lock.touch()
    cluster.give(lock)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(socket_path(node))
        cluster.give(socket_path(node))
        listener.listen()
        node.start()
        wait_listed(cluster, '.lock" is empty')
        assert lock.exists()
    cluster.wait_healthy()


@pytest.mark.parametrize(
    "parameters", [{}, {"logging_collector": "off"}, {"log_destination": "csvlog"}], ids=["collector", "stderr", "csv"]
)
def test_fatal_line_is_quoted(make_cluster, parameters):
    cluster, node = single(make_cluster, **parameters)
    obstacle = Path(node.data, "recovery.conf")
    obstacle.touch()
    fatal = 'FATAL: using recovery command file "recovery.conf" is not supported'
    answer = cluster.cli("restart", cluster.scope, node.name, "--force", check=False)
    assert fatal in answer.stdout + answer.stderr
    wait_listed(cluster, fatal)
    assert fatal in node.log()
    obstacle.unlink()
    cluster.wait_healthy()
    wait_for(lambda: "FATAL" not in cluster.cli("list").stdout, "the error to leave the output of list")


@pytest.mark.skipif(not Path(f"/usr/share/locale/ru/LC_MESSAGES/postgres-{major()}.mo").exists(), reason="no catalog")
def test_translated_error_is_quoted(make_cluster):
    cluster, node = single(make_cluster, lc_messages="C.UTF-8", logging_collector="on")
    own_binaries(node, postgres=f'LANGUAGE=ru LANG=C.UTF-8 LC_ALL= exec {bin_dir()}/postgres "$@"\n')
    node.stop()
    Path(node.data, "recovery.conf").touch()
    node.start()
    wait_listed(cluster, "PostgreSQL did not start: ВАЖНО: ")


@pytest.mark.parametrize("collector", ["off", "on"])
def test_standby_that_ends_at_the_same_record_after_each_start(make_cluster, collector):
    cluster = init_cluster(make_cluster, size=2)
    primary, (standby,) = cluster.primary(), cluster.standbys()
    standby.edit({"postgresql": {"parameters": {"logging_collector": collector}}}, reload=False)
    standby.stop()
    cluster.make_directory(directory := os.path.join(cluster.directory, "tablespace"))
    primary.sql("CREATE TABLE t AS SELECT generate_series(1, 300000)")
    primary.sql(f"CREATE TABLESPACE t LOCATION '{directory}'")
    primary.sql("DROP TABLESPACE t")
    os.rmdir(directory)
    standby.start()
    fatal = f'FATAL: directory "{directory}" does not exist'
    seen_everywhere(primary, "replay_fails", "wrong", standby, fatal)
    wait_listed(cluster, fatal)
    cluster.make_directory(directory)
    gone_everywhere(primary, "replay_fails")


def test_log_survives_the_exit_of_tee(make_cluster):
    """tee also exits after a write error."""
    _, node = single(make_cluster, logging_collector="off")
    pipe = os.path.realpath(f"/proc/{node.postmaster()}/fd/2").rsplit("/", 1)[1]
    readers = [path for path in Path("/proc").glob("[0-9]*") if os.path.realpath(path / "fd/0").endswith(pipe)]
    (tee,) = [int(path.name) for path in readers if (path / "comm").read_text() == "tee\n"]
    os.kill(tee, signal.SIGKILL)
    wait_for(lambda: not alive(tee), "tee to exit")
    node.sql("do $$ begin raise log 'still logging'; end $$")
    wait_for(lambda: "still logging" in node.log(), "the message")


def test_new_file_systems_as_data_directories(make_cluster):
    """Each has mode 0755 and an empty lost+found that only root can read."""
    cluster = make_cluster(size=2)
    for node in cluster.nodes:
        cluster.make_directory(node.data)
        os.chmod(node.data, 0o755)
        os.mkdir(os.path.join(node.data, "lost+found"), 0)
    cluster.start().wait_healthy()
    assert not any(os.path.exists(node.data + ".failed") for node in cluster.nodes)


def test_recovered_files_in_lost_and_found_stay(make_cluster):
    cluster = make_cluster(size=1)
    recovered = Path(cluster.nodes[0].data, "lost+found", "#1234")
    cluster.make_directory(recovered.parent)
    cluster.give(cluster.nodes[0].data)
    recovered.touch()
    cluster.start()
    wait_listed(cluster, "lost+found: Directory not empty")
    assert recovered.exists()


def test_reinit_keeps_the_data_until_the_source_accepts_the_login(make_cluster):
    cluster = make_cluster(size=2).start()
    primary = cluster.wait_healthy()
    (standby,) = cluster.standbys()
    same_data = standby.watch_data()
    primary.sql("alter role replicator nologin")
    cluster.cli("reinit", cluster.scope, standby.name, "--force")
    wait_for(lambda: "not permitted to log in" in standby.log(), "the refused login")
    assert same_data()
    primary.sql("alter role replicator login")
    cluster.wait_healthy()
    assert not same_data()
