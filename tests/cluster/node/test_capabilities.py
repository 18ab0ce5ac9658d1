"""Which processes get the capabilities that the unit grants to the agent."""

import os
from pathlib import Path

import pytest

from lab import cluster as pgquorum_cluster
from lab.features.scripts import capabilities
from lab.processes import wait_for

NET_ADMIN = 1 << 12


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can grant capabilities")
def test_scripts_get_them_and_postgresql_does_not(make_cluster, monkeypatch):
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    directory = Path(node.directory)

    def script(name, command):
        (directory / name).write_text(f"#!/bin/sh\n{command}\n")
        (directory / name).chmod(0o755)
        return str(directory / name)

    def recorder(name):
        return script(name, f"cat /proc/self/status >$0.part && mv $0.part {directory}/{name}.status")

    def recorded(name):
        return capabilities(wait_for((directory / f"{name}.status").read_text, f"{name} to run"))

    def of(pid):
        return capabilities(Path(f"/proc/{pid}/status").read_text())

    node.binary = script("agent", "exec setpriv --reuid=postgres --regid=postgres --init-groups "
                                  f'--inh-caps=+net_admin --ambient-caps=+net_admin {cluster.binary} "$@"')
    node.extra = {"postgresql": {"callbacks": {"on_start": recorder("callback")}, "before_stop": recorder("hook")}}
    node.write_config()
    with monkeypatch.context() as patch:
        patch.setattr(pgquorum_cluster, "popen_user", dict)
        node.start()
    cluster.wait_primary()
    assert recorded("callback") == [NET_ADMIN] * 4
    assert of(node.postmaster()) == [0] * 4

    cluster.cli("restart", "--force")  # this server starts after scripts have run
    cluster.wait_primary().sql(f"copy (select where false) to program '{recorder('program')}'")
    assert recorded("hook") == [NET_ADMIN] * 4
    assert of(node.postmaster()) == recorded("program") == [0] * 4
    assert of(node.process.pid)[2] == of(node.guard())[2] == NET_ADMIN
