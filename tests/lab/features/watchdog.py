"""A FIFO or a FUSE file in place of a watchdog device."""

import os

from lab.features import fuse_watchdog
from lab.processes import wait_for


class Fifo:
    """For the driver `testing`, which writes the timeout, too."""

    driver = "testing"

    def __init__(self, node):
        self.path = os.path.join(node.directory, "watchdog")
        os.mkfifo(self.path)
        node.cluster.give(self.path)
        self.fd = os.open(self.path, os.O_RDONLY | os.O_NONBLOCK)
        self.text = ""
        self.known = 0

    def unheard(self):
        """What it was told after the last word that was heard."""
        try:
            self.text += os.read(self.fd, 65536).decode()
        except BlockingIOError:
            pass
        return self.text[self.known:]

    def heard(self, word):
        at = self.unheard().rfind(word)
        self.known += at + len(word) if at >= 0 else 0
        return at >= 0

    def hears(self, word):
        wait_for(lambda: self.heard(word), f"{word!r} at the watchdog")

    def close(self):
        os.unlink(self.path)


class Device(Fifo):
    """Takes the real ioctl."""

    driver = "default"

    def __init__(self, node):  # pylint: disable=super-init-not-called
        self.device = fuse_watchdog.FuseWatchdog(os.path.join(node.directory, "dev"))
        self.path = self.device.path
        self.known = 0

    def unheard(self):
        return self.device.text[self.known:]

    def close(self):
        self.device.close()


def watchdog_of(node):
    return (Device if fuse_watchdog.available() else Fifo)(node)
