"""`scripts/demo --once` shows the README's promise. test_manual.py runs the README's own lines."""

import os
import re
import signal
import subprocess
import tempfile
from pathlib import Path

from lab.cluster import ROOT
from lab.processes import popen_user

# Root in a container of Podman or Docker lacks this capability.
DEMO = [*(["setpriv", "--bounding-set=-sys_ptrace"] if os.geteuid() == 0 else []), Path(ROOT, "scripts/demo")]


def test_once_finds_every_acknowledged_row():
    with tempfile.TemporaryDirectory() as parent:
        Path(parent).chmod(0o755)
        demo = Path(parent, "demo")
        result = subprocess.run([*DEMO, "--once", "--dir", demo], stdin=subprocess.DEVNULL,
                                text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=900)
        assert result.returncode == 0 and not demo.exists(), result.stdout
    found, acknowledged = re.search(r"Writes paused for [\d.]+ s, and (\d+) of (\d+) ack", result.stdout).groups()
    assert found == acknowledged and int(found) >= 40
    lost, successor = re.search(r"processes of (n\d), the primary.*?(n\d) has taken over", result.stdout, re.S).groups()
    assert lost != successor


def test_power_off_kills_a_node_and_fails_without_one():
    with tempfile.TemporaryDirectory() as demo:
        Path(demo).chmod(0o755)
        Path(demo, ".pgquorum-demo").touch()
        Path(demo, "n1").mkdir()
        command = [*DEMO, "--dir", demo, "--power-off", "n1"]
        with subprocess.Popen(["cat"], cwd=Path(demo, "n1"), stdin=subprocess.PIPE, start_new_session=True,
                              **popen_user()) as node:
            subprocess.run(command, check=True)
        assert node.returncode == -signal.SIGKILL
        again = subprocess.run(command, capture_output=True, text=True)
        assert (again.returncode, again.stdout, again.stderr) == (1, "", "demo: found no process of n1\n")


def test_stopping_spares_a_shell_in_a_node_and_removes_a_copys_segments(tmp_path):
    node = tmp_path / "demo/n1"
    node.mkdir(parents=True)
    (node.parent / ".pgquorum-demo").touch()
    segment = Path(f"/dev/shm/PostgreSQL.{2**32 + os.getpid()}")  # beyond the numbers of a real server
    maps = f"""
import mmap, os, signal
signal.signal(signal.SIGQUIT, lambda *_: (os.unlink("{segment}"), os._exit(2)))  # as a postmaster does
mapped = mmap.mmap(os.open("{segment}", os.O_RDWR), 0)
print(flush=True)
input()"""
    pipes = {"cwd": node, "stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "start_new_session": True}
    master, terminal = os.openpty()
    segment.write_bytes(b"x")
    try:
        with (subprocess.Popen(["/usr/bin/python3", "-c", maps], **pipes) as copy,
              subprocess.Popen(["sh", "-c", f"exec 3<>{os.ttyname(terminal)}; echo; cat"], **pipes) as shell):
            assert copy.stdout.readline() and shell.stdout.readline()
            subprocess.run([Path(ROOT, "scripts/demo"), "--stop", "--dir", node.parent], check=True)
        assert (copy.returncode, shell.returncode, segment.exists()) == (2, 0, False)
    finally:
        segment.unlink(missing_ok=True)
        os.close(master)
        os.close(terminal)
