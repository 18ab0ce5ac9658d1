"""The lab's session, to one node or to wherever the primary is."""

import random

from lab import writer

QUIET = "'-c log_min_messages=fatal'"  # the server's log is not for each refusal by a standby


class Watch(writer.Watch):
    primary = None  # where a roaming session was last served


class Session(writer.Session):
    def __init__(self, watch, nodes, pinned=None, limit=4.0, login=None, cancel_after=None):
        super().__init__(self.choose, limit)
        self.watch, self.nodes, self.pinned = watch, nodes, pinned
        self.node, self.login = pinned, login or {}
        self.cancel_after = cancel_after
        watch.sessions.append(self)

    def choose(self):
        if self.pinned is None:  # half of the time to where others found the primary
            self.node = random.choice(self.nodes + [self.watch.primary or self.nodes[0]] * len(self.nodes))
        return self.node.dsn(options=QUIET, application_name="jepsen", **self.login)

    def found_primary(self):
        if self.pinned is None:
            self.watch.primary = self.node
