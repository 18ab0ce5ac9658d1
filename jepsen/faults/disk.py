"""Faults of the disks: one has PostgreSQL's data, one its WAL, one the replicated log."""

import os

from jepsen.faults.fault import Fault
from lab.backends import namespaces


class Disk(Fault):
    """Of one disk of a host, or of all."""

    node = None

    def begin(self):
        node = self.someone()
        disks = self.random.choice([*([disk] for disk in node.disks), list(node.disks)])
        if not node.running():
            return f"{node}: is down"
        self.node = node
        trouble = self.strike([node.inside(node.disks[disk]) for disk in disks])
        return f"{node}: {', '.join(disks)}{trouble or ''}"

    def strike(self, paths):
        """Where the disks are, as seen from here. Returns what is to be told, if anything."""
        raise NotImplementedError


class DiskHangs(Disk):
    """Whoever writes to a disk waits."""

    def strike(self, paths):
        namespaces.freeze(paths, self.seconds)

    def heal(self):
        if self.node is not None:
            namespaces.wait_thawed()


class DiskSlow(DiskHangs):
    """Each write takes up to a fifth of a second."""

    def strike(self, paths):
        namespaces.freeze(paths, self.seconds, 0.2, 0.02)


class DiskFull(Disk):
    """No byte left."""

    def strike(self, paths):
        self.fillers = [os.path.join(path, "filler") for path in paths]
        for path in self.fillers:
            try:
                self.fill(path)
            except OSError as error:
                return f": {error}"
        return None

    @staticmethod
    def fill(path):
        with open(path, "wb", buffering=0) as file:
            size = 256 << 20
            while size >= 4096:
                try:
                    os.posix_fallocate(file.fileno(), file.tell(), size)
                    file.seek(size, os.SEEK_CUR)
                except OSError:
                    size //= 2

    def heal(self):
        for path in self.fillers if self.node is not None else []:
            try:
                os.unlink(path)
            except OSError:
                pass  # the host was started anew: boot removes it
