"""File systems of their own, whose faults hit one directory only."""

import contextlib
import os
import pwd

import pytest

from lab.backends.namespaces import command, cut_power_of_disk
from lab.processes import run_user, using


class Disk:
    """A file system of its own in a file, that can be made to hang: whoever writes to it waits in the
    kernel until it is thawed, SIGKILL or not."""

    def __init__(self, image, path, megabytes=768, mkfs=("mkfs.ext4", "-m", "0")):
        self.image, self.path, self.frozen = image, path, False
        with open(image, "wb") as file:
            file.truncate(megabytes << 20)
        command(*mkfs, "-q", image)
        self.mount()
        # lost+found would make the directory a used one.
        with contextlib.suppress(FileNotFoundError):
            os.rmdir(os.path.join(path, "lost+found"))
        user = pwd.getpwnam(run_user())
        os.chown(path, user.pw_uid, user.pw_gid)
        os.chmod(path, 0o700)

    def mount(self):
        try:
            command("mount", "-o", "loop", self.image, self.path)
        except RuntimeError as error:
            os.unlink(self.image)
            pytest.skip(f"no file system can be mounted from a file here: {error}")

    def fail(self):
        """As after an error of the device: the kernel makes the file system read-only, open files or not."""
        command("mount", "-o", "remount,abort", self.path)

    def cut_power(self):
        """What was not synced is lost. repair() brings the rest back, once nothing uses the disk."""
        cut_power_of_disk(self.path)

    def repair(self):
        assert not (users := using(self.path)), f"these still use {self.path}: {users}"
        command("umount", self.path)
        self.mount()

    def freeze(self):
        command("fsfreeze", "--freeze", self.path)
        self.frozen = True

    def thaw(self):
        if self.frozen:
            command("fsfreeze", "--unfreeze", self.path)
            self.frozen = False

    def close(self):
        self.thaw()
        command("umount", "-l", self.path)
        os.unlink(self.image)


class Disks(list):
    def for_data(self, cluster):
        """Puts each node's data directory on a disk of its own."""
        for node in cluster.nodes:
            cluster.make_directory(node.data)
            self.append(Disk(f"{node.directory}/image", node.data))
