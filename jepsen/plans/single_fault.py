"""No single fault may need the operator. This watches the faults of a plan; the life profile has life/forward.py."""

import time
from contextlib import suppress

# One host crashes, loses power or is cut off. Damage and lost disks have manual steps (docs/guarantees/safety.md).
COVERED = {"primary-isolated", "kill-agent", "kill-guard", "kill-postmaster", "kill-backend", "kill-unsent",
           "kill-host", "power-cut", "torn-log", "freeze-host", "failover-drill"}


class SingleFaults:
    def __init__(self, lab):
        self.lab = lab
        self.faults = []  # as operations, since the cluster was last seen whole
        self.seen, self.problems = set(), []
        self.count = 0  # of the covered faults that stayed alone until the cluster was whole

    def check(self):
        """Call it before each fault, and after the last."""
        whole = self.is_whole()  # first, because the work precedes it
        work = self.manual_work() - self.seen
        self.seen |= work
        if len(self.faults) == 1 and (fault := self.faults[0]).f in COVERED:
            self.problems += [f"{fault.f} ({fault.value}) alone has needed the operator: {text}" for _, text in work]
            self.count += whole
        if whole:
            self.faults = []

    def manual_work(self):
        """The same step may be needed again, so each has a key."""
        work = set(enumerate(self.lab.operator.steps if self.lab.operator else ()))
        for node in self.lab.running():
            work |= {(node.name, f"{node} keeps commits in {copy}") for copy in node.kept_commits()}
        return work

    def is_whole(self):
        """The members may take a lease to notice a fault."""
        lab = self.lab
        if any(fault.ended is None or time.monotonic() < fault.ended + lab.ttl for fault in self.faults):
            return False
        with suppress(OSError, ValueError, KeyError):
            if primary := lab.primary():
                cluster = primary.rest("/cluster")[1]
                streaming = sum(member["state"] == "streaming" for member in cluster["members"])
                ready = streaming == len(lab.nodes) - 1 and not cluster.get("pause")
                return ready and lab.witnesses_well() and lab.tolerates_loss(primary)
        return False
