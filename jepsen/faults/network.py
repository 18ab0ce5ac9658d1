"""Faults of the network. Clients reach every node all the time."""

import socket
import threading
import time

from jepsen.faults.fault import Fault


class Partition(Fault):
    def cut(self, pairs):
        """Drop what goes from a to b, for each (a, b)."""
        self.lab.network.cut(self, [(a.address, b.address) for a, b in pairs])

    def heal(self):
        self.lab.network.heal(self)


def both_ways(some, others):
    return [pair for a in some for b in others if a is not b for pair in ((a, b), (b, a))]


class PrimaryIsolated(Partition):
    def begin(self):
        node = self.primary()
        self.cut(both_ways([node], self.lab.hosts))
        return f"{node}"


class Halves(Partition):
    def begin(self):
        nodes = self.random.sample(self.lab.hosts, len(self.lab.hosts))
        middle = len(nodes) // 2
        self.cut(both_ways(nodes[:middle], nodes[middle:]))
        return f"{nodes[:middle]} | {nodes[middle:]}"


class Ring(Partition):
    """Each node still sees a majority, and no two the same one. Of three nodes one link is gone."""

    def begin(self):
        nodes = self.random.sample(self.lab.hosts, len(self.lab.hosts))
        size = len(nodes)
        reach = (size // 2 + 1) // 2
        pairs = [(i, j) for i in range(size) for j in range(size) if min((i - j) % size, (j - i) % size) > reach]
        self.cut([(nodes[i], nodes[j]) for i, j in pairs] or both_ways(nodes[:1], nodes[1:2]))
        return f"{nodes}"


class OneWay(Partition):
    def begin(self):
        node = self.someone()
        others = [other for other in self.lab.hosts if other is not node]
        if self.random.random() < 0.5:
            self.cut([(node, other) for other in others])
            return f"nobody hears {node}"
        self.cut([(other, node) for other in others])
        return f"{node} hears nobody"


class Flapping(Partition):
    """A host's link comes and goes."""

    def begin(self):
        node = self.someone()
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.flap, args=(node,), daemon=True)
        self.thread.start()
        return f"{node}"

    def flap(self, node):
        while not self.stopping.is_set():
            self.cut(both_ways([node], self.lab.hosts))
            self.stopping.wait(self.random.uniform(0.05, 1.5))
            super().heal()
            self.stopping.wait(self.random.uniform(0.05, 1.5))

    def heal(self):
        self.stopping.set()
        self.thread.join()


class Loss(Fault):
    """A fifth of a host's packets get lost."""

    def begin(self):
        node = self.someone()
        self.lab.network.lose([node.address])
        return f"{node}"

    def heal(self):
        self.lab.network.lose([])


class SlowLink(Fault):
    """A host receives a megabit per second, with a queue: what delays everything behind a copy."""

    node = None

    def begin(self):
        node = self.someone()
        if not node.running():
            return f"{node}: is down"
        self.lab.network.slow(node.address, "1mbit")
        self.node = node
        return f"{node}"

    def heal(self):
        if self.node is not None:
            try:
                self.lab.network.slow(self.node.address, None)
            except RuntimeError:
                pass  # it was booted meanwhile, with a new link


class Delay(Fault):
    """A host is far away: up to a lease there and back, packets overtake each other, and some come twice."""

    node = None

    def begin(self):
        node = self.someone()
        if not node.running():
            return f"{node}: is down"
        self.node = node
        seconds = self.lab.ttl / 2 * 10 ** self.random.uniform(-2, 0)
        self.lab.network.lengthen(self.node.address, seconds)
        return f"{self.node}: {seconds * 1000:.0f} ms each way, {self.measure(seconds)}"

    def measure(self, seconds):
        """That the fault is one: an answer takes that long."""
        begun = time.monotonic()
        try:
            socket.create_connection((self.node.address, self.node.rest_port), 4 * seconds + 1).close()
        except OSError as error:
            return f"{error}"
        took = time.monotonic() - begun
        assert took >= seconds, f"{self.node} answered after {took:.3f} s"
        return f"an answer took {took * 1000:.0f} ms"

    def heal(self):
        if self.node is not None:
            self.lab.network.shorten(self.node.address)
