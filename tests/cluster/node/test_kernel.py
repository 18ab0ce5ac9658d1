"""Older kernels and container filters: a seccomp filter makes one system call fail with ENOSYS."""

import os

import pytest

from lab.processes import wait_for

PIDFD_OPEN, CLOSE_RANGE = 434, 436  # the same on amd64 and arm64

WRAPPER = """#!/usr/bin/python3
import ctypes, errno, os, struct, sys
rules = [(0x20, 0, 0, 0), (0x15, 0, 1, {number}), (0x06, 0, 0, 0x50000 | errno.ENOSYS), (0x06, 0, 0, 0x7fff0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
libc = ctypes.CDLL(None)
assert libc.prctl(38, 1, 0, 0, 0) == 0
assert libc.prctl(22, 2, struct.pack("HP", len(rules), ctypes.addressof(code)), 0, 0) == 0
os.execv({binary!r}, [{binary!r}, *sys.argv[1:]])
"""


def remove_system_call(node, number):
    path = os.path.join(node.directory, "old-kernel")
    with open(path, "w") as out:
        out.write(WRAPPER.format(number=number, binary=str(node.binary)))
    os.chmod(path, 0o755)
    node.binary = path


@pytest.mark.gate
def test_refuses_to_start_without_pidfd(make_cluster):
    node = make_cluster(size=1).nodes[0]
    remove_system_call(node, PIDFD_OPEN)
    node.start()
    assert node.wait_exit(10) == 1
    assert "Linux 5.3 or later is needed" in node.log()
    assert node.postmaster() is None


def test_killed_agent_restarts_without_close_range(make_cluster):
    cluster = make_cluster(size=1, ttl=20)
    node = cluster.nodes[0]
    remove_system_call(node, CLOSE_RANGE)
    cluster.start().wait_healthy()
    postmaster = node.postmaster()
    node.process.kill()
    node.wait_exit()
    node.start()
    wait_for(lambda: not node.running() or node.status("/primary") == 200, "the restarted agent")
    assert node.running() and node.postmaster() == postmaster
