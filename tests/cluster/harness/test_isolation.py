"""Nothing leaks out of a test's namespaces, and its outcome does come out."""

import ctypes
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from lab import isolation, processes

pytestmark = [
    pytest.mark.gate,
    pytest.mark.skipif(bool(isolation.obstacle()), reason=f"no namespaces: {isolation.obstacle()}"),
]


def namespaces():
    return {os.readlink(f"/proc/self/ns/{kind}") for kind in ("net", "ipc", "pid", "mnt")}


AT_COLLECTION = namespaces()


def test_a_test_has_its_own_namespaces():
    assert namespaces().isdisjoint(AT_COLLECTION)
    assert sorted(processes.all_pids()) == [1, os.getpid()]


def test_ports_processes_and_shared_memory_do_not_leak():
    def leak():
        listener = socket.create_server(("127.0.0.1", 5432))
        subprocess.Popen(["sleep", "600"], start_new_session=True, pass_fds=[listener.fileno()])
        Path("/dev/shm/leaked").touch()
        return ctypes.CDLL(None).shmget(0, 4096, 0o1600)

    with socket.create_server(("127.0.0.1", 5432)):
        assert isolation.isolated(leak) >= 0
    assert sorted(processes.all_pids()) == [1, os.getpid()]
    assert os.listdir("/dev/shm") == []
    assert Path("/proc/sysvipc/shm").read_text().splitlines()[1:] == []


def test_every_outcome_is_reported(tmp_path):
    shutil.copy(isolation.__file__, tmp_path / "conftest.py")
    (tmp_path / "test_outcomes.py").write_text("""
import os, pytest, threading
@pytest.fixture
def broken_teardown():
    yield
    raise RuntimeError
def test_killed(): os.kill(os.getpid(), 9)
def test_exits(): os._exit(0)
def test_hangs(): threading.Event().wait()
def test_fails(): assert 1 == 2
def test_skips(): pytest.skip("the reason")
def test_passes(broken_teardown): pass
""")
    result = subprocess.run([sys.executable, "-m", "pytest", "-ra"], cwd=tmp_path, capture_output=True, text=True,
                            env={**os.environ, "PGQUORUM_TEST_SECONDS": "10"})
    assert result.returncode == 1
    for text in ("4 failed, 1 passed, 1 skipped, 1 error", "exited with 137", "assert 1 == 2", "the reason",
                 "in test_hangs"):
        assert text in result.stdout
