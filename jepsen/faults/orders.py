"""What operators do at the wrong moment."""

import random
from concurrent.futures import ThreadPoolExecutor

from jepsen.faults.fault import Fault
from jepsen.hosts.plain import TTL_MAX


class Order(Fault):
    lasts = False

    def ask(self, node, path, method="POST", body=None):
        """(status or None, in words what was asked and answered)"""
        asked = f"{method} {path} {body or ''} at {node}"
        try:
            status, answer = node.rest(path, method, body, timeout=20)
            return status, f"{asked}: {status} {str(answer)[:80]}"
        except (OSError, ValueError) as error:
            return None, f"{asked}: {error!r}"

    def ask_anyone(self, *arguments, **more):
        return self.ask(self.random.choice(self.lab.nodes), *arguments, **more)


class Switchover(Order):
    def begin(self):
        return self.ask_anyone("/switchover", body={"leader": self.primary().name})[1]


class Restart(Order):
    def begin(self):
        return self.ask(self.someone(), "/restart", body={})[1]


class ChangeConfiguration(Order):
    """Keys that change nothing for the clients."""

    def begin(self):
        value = self.random.choice([{"loop_wait": self.random.randint(1, 3)}, {"ttl": self.random.randint(2, TTL_MAX)}])
        if "ttl" in value and self.lab.ttl < 1:  # the run stays below a second
            value["ttl"] = self.lab.ttl if value["ttl"] < TTL_MAX else 0.75
        return self.ask_anyone("/config", "PATCH", value)[1]


class Pause(Order):
    """Maintenance mode for a while."""

    lasts = True

    def begin(self):
        return self.ask_anyone("/config", "PATCH", {"pause": True})[1]

    def heal(self):
        self.insist(lambda: self.ask_anyone("/config", "PATCH", {"pause": None})[0] == 200)


class Storm(Order):
    """All of these at once, and twice."""

    def begin(self):
        kinds = (Switchover, Restart, ChangeConfiguration) * 2
        orders = [kind(self.lab, random.Random(self.random.random()), 0) for kind in kinds]
        with ThreadPoolExecutor(len(orders)) as pool:
            answers = list(pool.map(lambda order: order.begin(), orders))
        return "; ".join(answer[:60] for answer in answers)
