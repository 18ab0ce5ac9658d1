"""Runs the examples of docs/operate/larger-disk.md. A bind mount stands for the disk, and the lab for systemd."""

import os
from pathlib import Path

import pytest

from lab import isolation
from lab.backends.debian import sh
from lab.features.examples import examples

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


def test_every_member_moves_under_load(cluster):
    stop, copy, start, remove = (example.commands for example in examples("operate/larger-disk.md"))
    assert "systemctl stop pgquorum" in stop and "systemctl start pgquorum" in start

    def run_on(node, commands):
        places = {"sudo ": "", "/dev/sdb1": f"--bind {node.directory}/disk", "/mnt/new": f"{node.directory}/new",
                  "/var/lib/postgresql": node.data}
        for printed, here in places.items():
            commands = commands.replace(printed, str(here))
        sh("sh", "-c", commands)

    primary = cluster.settle()
    try:
        with cluster.writers() as writers:
            for node in (*cluster.standbys(), primary):
                Path(node.directory, "disk").mkdir()
                node.stop()
                run_on(node, copy)
                marker = Path(node.data, "not_in_a_base_backup")
                marker.touch()
                cluster.give(marker)
                node.start()
                cluster.settle()
                run_on(node, remove)
                writers.wait_writes()
                assert Path(node.directory, "disk", marker.name).exists()
        cluster.verify(writers)
    finally:
        for node in cluster.nodes:
            node.kill_all()
            sh("umount", "--lazy", node.data, check=False)
