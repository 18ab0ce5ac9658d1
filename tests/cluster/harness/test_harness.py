"""The pieces of the harness itself, without pgquorum."""

import os
import signal
import subprocess
import sys
import time
import types

import psycopg2
import pytest

from lab import checkers, processes
from lab.cluster import Node
from lab.plain_postgres import PlainPostgres, temporary_directory
from lab.ports import free_ports
from lab.writer import Writers, create_table

pytestmark = pytest.mark.gate


@pytest.fixture
def directory():
    import shutil

    path = temporary_directory()
    yield path
    shutil.rmtree(path)


def test_new_data_are_told_from_the_old(tmp_path):
    version = tmp_path / "PG_VERSION"
    version.touch()
    same_data = Node.watch_data(types.SimpleNamespace(data=tmp_path))
    assert same_data()
    version.unlink()
    version.touch()  # ext4 gives it the number of the other, if that is free
    assert not same_data()


def sleeper(**kwargs):
    # A child that has a child itself, as the shell waits for the second command.
    return subprocess.Popen(["/bin/sh", "-c", "sleep 600; true"], start_new_session=True, **kwargs)


def test_processes_are_found_by_mark_and_directory(directory):
    mark = f"test-{os.getpid()}"
    ours = sleeper(env=processes.environment(**{processes.MARK: mark}))
    there = sleeper(cwd=directory)
    other = sleeper(env=processes.environment(**{processes.MARK: mark + "0"}))
    try:
        # Asleep, so that the child has done its exec: before it, its parent waits in vfork() and cannot stop.
        for find in (lambda: processes.with_mark(mark), lambda: processes.working_in(directory)):
            processes.wait_for(lambda: [processes.state(pid) for pid in find()] == ["S", "S"], "child of the child")
        assert ours.pid in processes.with_mark(mark)
        assert there.pid in processes.working_in(directory)

        stopped = processes.freeze(lambda: processes.with_mark(mark))
        assert len(stopped) == 2 and all(processes.state(pid) == "T" for pid in stopped)
        processes.wait_for(lambda: processes.state(other.pid) == "S", "the other process to sleep, not to be stopped")
        processes.thaw(stopped)
        processes.wait_for(lambda: all(processes.state(pid) == "S" for pid in stopped), "thaw")

        processes.kill(lambda: processes.with_mark(mark))
        assert processes.with_mark(mark) == [] and ours.wait() == -signal.SIGKILL
        assert processes.alive(other.pid) and processes.alive(there.pid)
    finally:
        for process in (ours, there, other):
            processes.kill(lambda: [p for p in [process.pid] + processes.children(process.pid) if processes.alive(p)])
            process.wait()


def test_a_parent_in_vfork_is_frozen_and_killed(directory):
    # posix_spawn() waits for the exec of its child, here for ever: the child's first act is to open a FIFO
    # that nobody writes to.
    fifo = os.path.join(directory, "fifo")
    os.mkfifo(fifo)
    code = f"import os; os.posix_spawn('/bin/true', ['true'], {{}}, file_actions=[(os.POSIX_SPAWN_OPEN, 0, {fifo!r}, os.O_RDONLY, 0)])"
    mark = f"test-vfork-{os.getpid()}"
    parent = subprocess.Popen(
        ["/usr/bin/python3", "-c", code], env=processes.environment(**{processes.MARK: mark}), start_new_session=True
    )
    try:
        processes.wait_for(
            lambda: sorted(processes.state(pid) for pid in processes.with_mark(mark)) == ["D", "S"], "vfork"
        )
        frozen = processes.freeze(lambda: processes.with_mark(mark))
        assert parent.pid in frozen and len(frozen) == 2
    finally:
        processes.kill(lambda: processes.with_mark(mark))
        assert parent.wait() == -signal.SIGKILL


def test_waiting_ends():
    with pytest.raises(processes.Timeout, match="never comes"):
        processes.wait_for(lambda: False, "what never comes", limit=0.05)


def test_ports_are_free_and_different():
    ports = free_ports(20)
    assert len(set(ports)) == 20


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a namespace")
def test_killed_servers_leave_no_shared_memory(directory):
    """Of the machine's 4096 segments, one would be lost with every server that is killed and deleted."""
    code = f"""
from lab.plain_postgres import PlainPostgres
from lab.processes import kill
server = PlainPostgres({directory!r} + "/pg", {free_ports(1)[0]})
server.create()
server.start()
kill(server.pids)
"""

    def segments():
        with open("/proc/sysvipc/shm") as file:
            return {line.split()[1] for line in file}

    before = segments()
    subprocess.run([sys.executable, "-c", code], cwd=os.path.dirname(__file__) + "/../..", check=True)
    assert segments() <= before


def rows(server, table):
    with server.connect() as connection, connection.cursor() as cursor:
        cursor.execute(f"select id from {table}")
        return [row[0] for row in cursor]


def test_writers_against_a_plain_server(directory):
    """Crash, freeze and a server that forgets: what the clients note must be true, and losing a write must
    be found."""
    server = PlainPostgres(os.path.join(directory, "pg"), free_ports(1)[0])
    server.create()
    try:
        server.start("pgquorum.epoch=7")
        create_table(server.connect(), "t")
        with Writers([server.dsn(), server.dsn(target_session_attrs="read-write")], "t", limit=0.5) as writers:
            assert writers.wait_writes(50).epoch == 7

            pids = processes.freeze(server.pids)
            processes.wait_for(
                lambda: any(op.outcome == checkers.UNKNOWN and op.ended for op in list(writers.history)),
                "an operation given up",
            )
            processes.thaw(pids)
            writers.wait_writes(20, what="writes after the freeze")

            processes.kill(server.pids)
            server.process.wait()
            processes.wait_for(
                lambda: writers.history[-1].outcome == checkers.FAIL and "connect" in writers.history[-1].error,
                "refused connections",
            )
            server.start("pgquorum.epoch=8")
            writers.wait_writes(20, above_epoch=7, what="writes after the crash")

            writers.pause()
            count = len(writers.history)
            moment = time.monotonic()
            assert len(writers.history) == count
            writers.resume()
            assert writers.wait_writes(5).begun > moment

        assert checkers.epoch_violations(writers.history) == []
        present = rows(server, "t")
        assert writers.history.lost(present) == []
        assert writers.history.invented(present) == [] != writers.history.invented([*present, 0])
        first = writers.history.first_above(7)
        assert (first.epoch, writers.epoch(), writers.history.first_above(8)) == (8, 8, None)
        last = max(op.ended for op in writers.ok() if op.epoch == 7)
        assert writers.history.longest_pause() >= writers.history.longest_pause(last, first.ended) > 0
        assert all(op.ended is not None for op in writers.history)

        victim = writers.ok()[len(writers.ok()) // 2].id
        with server.connect() as connection, connection.cursor() as cursor:
            cursor.execute("delete from t where id = %s", (victim,))
        assert len(writers.history.lost(rows(server, "t"))) == 1
    finally:
        server.close()


def test_two_open_primaries_cannot_hide(directory):
    """A promoted standby beside a primary that nobody stopped: the checker must see it."""
    ports = free_ports(2)
    primary = PlainPostgres(os.path.join(directory, "a"), ports[0])
    standby = PlainPostgres(os.path.join(directory, "b"), ports[1])
    primary.create()
    try:
        primary.start("pgquorum.epoch=1")
        create_table(primary.connect(), "t")
        standby.clone(primary)
        standby.start("pgquorum.epoch=2")
        with Writers([primary.dsn(), standby.dsn()], "t") as writers:
            writers.wait_writes(20)
            processes.wait_for(
                lambda: any("25006" in op.error for op in list(writers.history)), "a refusal by the standby"
            )
            with standby.connect() as connection, connection.cursor() as cursor:
                cursor.execute("select pg_promote()")
            writers.wait_writes(20, above_epoch=1)
            writers.wait_writes(20)
        assert checkers.epoch_violations(writers.history) != []
        assert checkers.lost_writes(writers.history, rows(standby, "t")) != []
    finally:
        standby.close()
        primary.close()


def test_an_impolite_writer_cancels_and_repeats(directory):
    server = PlainPostgres(os.path.join(directory, "a"), *free_ports(1))
    server.create()
    try:
        server.start("synchronous_standby_names=nobody")
        owner = server.connect(options="'-c synchronous_commit=local'")
        create_table(owner, "t")
        with Writers([server.dsn()], "t", cancel_after=[0.1]) as writers:
            writers.wait_writes(2, what="canceled commits that count as acknowledged")
            with owner.cursor() as cursor:
                cursor.execute("begin; lock t")
                op = processes.wait_for(lambda: "57014" in writers.history[-1].error and writers.history[-1], "a cancel")
                cursor.execute("insert into t values (%s) on conflict do nothing; commit", [op.id])
            writers.wait_writes(1)
        assert op.outcome == checkers.OK
        assert writers.history.lost(rows(server, "t")) == []
    finally:
        server.close()
