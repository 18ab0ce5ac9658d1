"""File systems of their own, whose faults hit one directory only."""

import os
import pwd
import subprocess

import pytest

from lab.processes import run_user


class Disk:
    """A file system of its own in a file, that can be made to hang: whoever writes to it waits in the
    kernel until it is thawed, SIGKILL or not."""

    def __init__(self, image, path, megabytes=768):
        self.image, self.path, self.frozen = image, path, False
        with open(image, "wb") as file:
            file.truncate(megabytes << 20)
        self.command("mkfs.ext4", "-q", "-m", "0", image)
        self.mount()
        # lost+found would make the directory a used one.
        os.rmdir(os.path.join(path, "lost+found"))
        user = pwd.getpwnam(run_user())
        os.chown(path, user.pw_uid, user.pw_gid)
        os.chmod(path, 0o700)

    def mount(self):
        command = ["mount", "-o", "loop", self.image, self.path]
        result = subprocess.run(command, capture_output=True, text=True, timeout=60)
        if result.returncode != 0:
            os.unlink(self.image)
            pytest.skip(f"no file system can be mounted from a file here: {result.stderr.strip()}")

    def fail(self):
        """As after an error of the device: the kernel makes the file system read-only, open files or not."""
        self.command("mount", "-o", "remount,abort", self.path)

    def repair(self):
        self.command("umount", self.path)
        self.mount()

    @staticmethod
    def command(*words):
        # A process of its own each time: one that waited for the frozen disk could not thaw it.
        result = subprocess.run(words, capture_output=True, text=True, timeout=60)
        assert result.returncode == 0, (words, result.stderr)

    def freeze(self):
        self.command("fsfreeze", "--freeze", self.path)
        self.frozen = True

    def thaw(self):
        if self.frozen:
            self.command("fsfreeze", "--unfreeze", self.path)
            self.frozen = False

    def close(self):
        self.thaw()
        self.command("umount", "-l", self.path)
        os.unlink(self.image)
