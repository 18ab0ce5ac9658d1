"""Disks that a test can fill. They need root and namespaces."""

import contextlib
import os
from pathlib import Path

from lab.host import Host
from lab.processes import run


def mount_disk(cluster, path, megabytes):
    os.makedirs(path, exist_ok=True)
    run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m,mode=700", "tmpfs", path], as_root=True)
    cluster.give(path)


class SmallHost(Host):
    """Its data and its Raft directory share one small disk."""

    disk_reserve = None
    disk_megabytes = 400

    def __init__(self, cluster, label):
        super().__init__(cluster, label)
        self.disk = os.path.join(self.directory, "disk")
        mount_disk(cluster, self.disk, self.disk_megabytes)
        self.data, self.raft = os.path.join(self.disk, "data"), os.path.join(self.disk, "raft")

    def fill(self, name="filler"):
        with contextlib.suppress(OSError), open(Path(self.disk, name), "ab", buffering=0) as file:
            while True:
                file.write(bytes(1 << 20))

    def leave_free(self, megabytes):
        """Enlarges or shrinks the disk."""
        disk = os.statvfs(self.disk)
        used = (disk.f_blocks - disk.f_bfree) * disk.f_frsize
        run(["mount", "-o", f"remount,size={used + (megabytes << 20)}", self.disk], as_root=True)
