"""Faults of the replicated log's last bytes on the disk of one host."""

import os

from jepsen.faults.hosts import Host, PowerCut

DAMAGE = os.path.join(os.path.dirname(os.path.realpath(__file__)), "damage")


def at_boot(node, how):
    """The host finds its log so when it boots: its disks are there only then."""
    with open(os.path.join(node.directory, "at-boot"), "w", encoding="utf-8") as file:
        file.write(f"{DAMAGE} {how} {node.raft}/log\n")


class TornLog(PowerCut):
    """The power went in the middle of a write. That is ordinary: the host comes back as it was."""

    def end_host(self):
        super().end_host()
        at_boot(self.node, "tear")


class DamagedLog(Host):
    """A bit flips in what was written last. Such a node must not vote with what is left: it does not start, and the
    operator does what its log says, unless raft.auto_reseed has."""

    def begin(self):
        # One that forgets is enough.
        return super().begin() if self.primary_if_well() else "nobody: not all nodes are well"

    def end_host(self):
        super().end_host()
        self.logged = os.path.getsize(self.node.log_path)
        at_boot(self.node, "flip")

    def heal(self):
        super().heal()
        if self.node is not None:
            self.insist(lambda: self.logs(b"was reseeded automatically") or (self.refused() and self.node.run("raft", "reseed")))

    def logs(self, words):
        with open(self.node.log_path, "rb") as file:
            file.seek(self.logged)
            return words in file.read()

    def refused(self):
        return self.logs(b"raft/in-use/log is damaged")

    def complaint(self):
        return f"{self.node} {'was not mended' if self.refused() else 'did not notice that its log is damaged'}"
