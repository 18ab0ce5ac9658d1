"""Runs each test in its own network, IPC, PID and mount namespaces, so that no port, shared memory segment,
process or mount outlives it. A user other than root also gets a user namespace, with the same user ID.

    pytest -> child (creates the namespaces) -> process 1 (reaps orphans) -> the test and its fixtures

When process 1 exits, the kernel kills every process that is left in the namespace.
"""

import ctypes
import faulthandler
import fcntl
import functools
import os
import pickle
import signal
import socket
import struct
import tempfile
import traceback
from pathlib import Path

import pytest
from _pytest.runner import runtestprotocol

CLONE_NEWNS, CLONE_NEWIPC, CLONE_NEWUSER, CLONE_NEWPID, CLONE_NEWNET = 1 << 17, 1 << 27, 1 << 28, 1 << 29, 1 << 30
MS_NOSUID, MS_NODEV, MS_NOEXEC, MS_BIND, MS_REC, MS_PRIVATE = 2, 4, 8, 1 << 12, 1 << 14, 1 << 18
PR_SET_PDEATHSIG = 1
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
# A test's directories are in memory, so that it does not wait for the syncs of the other tests. The stated size is
# only what programs see as the disk's; four tests need about MEMORY_NEEDED.
IN_MEMORY, MEMORY_OPTIONS, MEMORY_NEEDED = "/tmp/pgquorum-lab", b"size=100G,mode=1777", 6 << 30
# A failed test can hang while it unwinds, for example in a thread whose commit waits. It then ends with its stacks.
TEST_SECONDS = float(os.environ.get("PGQUORUM_TEST_SECONDS", 0)) * float(os.environ.get("PGQUORUM_TEST_PATIENCE", 1))


class IsolationError(Exception):
    pass


def _libc(name, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def _mount(kind, target, flags, options=None):
    _libc("mount", kind.encode(), target.encode(), kind.encode(), ctypes.c_ulong(flags), options)


def bind(source, target):
    _mount(source, target, MS_BIND)


def _unshare():
    uid, gid = os.geteuid(), os.getegid()
    _libc("unshare", CLONE_NEWNS | CLONE_NEWIPC | CLONE_NEWPID | CLONE_NEWNET | (CLONE_NEWUSER if uid else 0))
    if uid:
        for name, text in (("setgroups", "deny"), ("uid_map", f"{uid} {uid} 1"), ("gid_map", f"{gid} {gid} 1")):
            Path("/proc/self", name).write_text(text)


def _prepare(in_memory):
    _mount("none", "/", MS_REC | MS_PRIVATE)
    _mount("proc", "/proc", MS_NOSUID | MS_NODEV | MS_NOEXEC)
    _mount("tmpfs", "/dev/shm", MS_NOSUID | MS_NODEV)
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    if in_memory and memory >= MEMORY_NEEDED and not os.environ.get("PGQUORUM_TEST_KEEP"):
        os.makedirs(IN_MEMORY, exist_ok=True)
        _mount("tmpfs", IN_MEMORY, 0, MEMORY_OPTIONS)
        os.environ["PGQUORUM_TEST_DIRECTORY"] = IN_MEMORY
    if os.geteuid() == 0:  # `ip netns add` keeps its names here
        os.makedirs("/run/netns", exist_ok=True)
        _mount("tmpfs", "/run/netns", MS_NOSUID | MS_NODEV)
    # Other tests use the same ports, and killed servers leave their lock files here.
    if os.geteuid() == 0 and os.path.isdir("/run/postgresql"):
        _mount("tmpfs", "/run/postgresql", MS_NOSUID | MS_NODEV)
    with socket.socket() as sock:
        fcntl.ioctl(sock, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def _fork_and_supervise():
    """Returns in the child only. The parent reaps children until that one has ended, and exits with its status."""
    child = os.fork()
    if child == 0:
        _libc("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
        return
    while (ended := os.wait())[0] != child:
        pass
    code = os.waitstatus_to_exitcode(ended[1])
    os._exit(code if code >= 0 else 128 - code)


def _child(function, in_memory, limit, file):
    try:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # the supervisors stay while an interrupted test tears down
        _unshare()
        _libc("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
        _fork_and_supervise()
        _prepare(in_memory)
        _fork_and_supervise()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        if limit:
            faulthandler.dump_traceback_later(limit, file=file, exit=True)
        file.write(pickle.dumps(function()))
        os._exit(0)
    except BaseException:
        file.write(traceback.format_exc().encode())
    finally:
        os._exit(1)


def isolated(function, in_memory=False, limit=0):
    """Calls function() in new namespaces and returns its result. A benchmark needs its directories on a disk."""
    with tempfile.TemporaryFile(buffering=0) as file:
        child = os.fork()
        if child == 0:
            _child(function, in_memory, limit, file)
        try:
            code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        except KeyboardInterrupt:
            os.waitpid(child, 0)
            raise
        file.seek(0)
        result = file.read()
    if code != 0 or not result:
        raise IsolationError(f"the process exited with {code} and no result\n{result.decode(errors='replace')}")
    return pickle.loads(result)


@functools.cache
def obstacle():
    """Why this user cannot create the namespaces; None if they can."""
    try:
        return isolated(lambda: None)
    except IsolationError as error:
        return str(error).splitlines()[-1]


def _reports(item):
    config = item.config

    def run():
        try:
            reports = runtestprotocol(item, log=False, nextitem=None)
        except KeyboardInterrupt:
            item.session._setupstate.teardown_exact(None)
            raise
        return [config.hook.pytest_report_to_serializable(config=config, report=report) for report in reports]

    try:
        found = isolated(run, in_memory=True, limit=TEST_SECONDS)
        return [config.hook.pytest_report_from_serializable(config=config, data=data) for data in found]
    except IsolationError as error:
        return [pytest.TestReport(item.nodeid, item.location, {}, "failed", str(error), "call")]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item):
    # The scenarios of an acceptance file share their clusters, so they are not isolated.
    if item.path.parent.name == "acceptance" or obstacle():
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    for report in _reports(item):
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def pytest_terminal_summary(terminalreporter):
    if obstacle():
        terminalreporter.write_line(f"the tests ran without their own namespaces: {obstacle()}")
