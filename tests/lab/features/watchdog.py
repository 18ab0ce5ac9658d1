"""A FIFO in place of a watchdog device."""

import os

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
