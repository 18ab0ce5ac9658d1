"""A snapshot of a host's disk, as a hypervisor takes it."""

import shutil
from pathlib import Path

from lab.cluster import Node
from lab.processes import run, thawing


class Snapshot:
    """The host's data and Raft directories at one instant, whether or not it runs."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.image = Path(run(["mktemp", "-d", f"{node.cluster.directory}/snapshot-XXXX"]).stdout.strip())
        paths = {"data": node.data, "raft": node.raft}
        self.directories = {name: path for name, path in paths.items() if Path(path).exists()}
        with thawing(node.freeze_all()):
            for name, path in self.directories.items():
                run(["cp", "-a", path, self.image / name])

    def revert(self) -> None:
        """Leaves the host switched off. It can be repeated."""
        self.node.kill_all()
        for name, path in self.directories.items():
            shutil.rmtree(path)
            run(["cp", "-a", self.image / name, path])
