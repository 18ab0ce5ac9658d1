"""In a container the agent is process 1: signals and the dead are its own matter."""

import os
import signal
import subprocess

import pytest

from lab import processes
from lab.processes import environment, run_user, wait_for


def processes_of(pid):
    """(pid, letter of its state) of all that descend from `pid`."""
    found = []
    for child in processes.all_pids():
        if processes.parent(child) == pid:
            with open(f"/proc/{child}/stat", encoding="utf-8", errors="replace") as file:
                found.append((child, file.read().rsplit(")", 1)[1].split()[0]))
            found += processes_of(child)
    return found


@pytest.mark.skipif(os.geteuid() != 0, reason="creating a PID namespace needs root")
def test_process_1(make_cluster):
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    user = run_user()
    command = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    command += ["setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups", cluster.binary, "run", node.config_path]
    with open(node.log_path, "ab") as log:
        node.process = subprocess.Popen(
            command,
            cwd=node.directory,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env=environment(HOME=node.directory, **{processes.MARK: node.mark}),
            start_new_session=True,
        )
    cluster.wait_primary()
    (first,) = processes.children(node.process.pid)

    # Its postmaster is killed: what that leaves behind is process 1's.
    (postmaster,) = [pid for pid in node.postgres_pids() if processes.parent(pid) in processes.children(first)]
    os.kill(postmaster, signal.SIGKILL)
    wait_for(lambda: postmaster not in node.postgres_pids(), "its end")
    cluster.wait_primary()
    wait_for(lambda: all(state != "Z" for _, state in processes_of(first)), "the dead to be collected")

    os.kill(first, signal.SIGTERM)
    assert node.wait_exit() == 0
    assert "stopped" in node.log()
