"""The hosts' file systems. After a power cut, ext4 has the former version of a file that was replaced without fsync,
and XFS an empty one."""

import os
import tempfile

from lab import processes
from lab.backends import namespaces

XFS_MIN = 300 << 20


def make(image: str, kind: str, size: int) -> None:
    """An empty file system that belongs to the owner of the data. Memory is used only as far as it is filled."""
    owner = processes.popen_user()
    if os.path.exists(image):
        os.unlink(image)
    with open(image, "wb") as file:
        file.truncate(max(size, XFS_MIN) if kind == "xfs" else size)
    if kind == "ext4":
        options = f"root_owner={owner['user']}:{owner['group']},nodiscard"
        namespaces.command("mkfs.ext4", "-q", "-m", "0", "-E", options, image)
        return
    with tempfile.NamedTemporaryFile("w", encoding="ascii") as prototype:
        print(f"none\n0 0\nd--755 {owner['user']} {owner['group']}\n$", file=prototype, flush=True)
        namespaces.command("mkfs.xfs", "-q", "-K", "-p", prototype.name, image)


class SharedDisk:
    """A host's disk that the run can use too, also while the host is down. A host sees it from its next boot on."""

    def __init__(self, path: str, kind: str, size: int) -> None:
        self.path, self.image = path, f"{path}.image"
        self.options = "loop,discard,nouuid" if kind == "xfs" else "loop,discard"
        os.makedirs(path)
        make(self.image, kind, size)
        namespaces.command("mount", "-o", self.options, self.image, path)

    def sync(self) -> None:
        """For what the run itself has changed."""
        namespaces.command("sync", "--file-system", self.path)

    def cut_power(self) -> None:
        namespaces.cut_power_of_disk(self.path)

    def restore_power(self) -> None:
        """The other hosts' namespaces still hold the failed file system, so a copy of its image is mounted."""
        self.close()
        namespaces.command("cp", "--sparse=always", self.image, f"{self.image}.new")
        os.replace(f"{self.image}.new", self.image)
        namespaces.command("mount", "-o", self.options, self.image, self.path)

    def close(self) -> None:
        namespaces.command("umount", "--lazy", self.path)
