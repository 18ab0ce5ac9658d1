"""What all faults have in common.

A fault begins, lasts for a while and is healed. Whom it hits is decided when it begins, by drawn numbers and the roles
of that moment. Neither begin() nor heal() may fail because of what other faults have done meanwhile.
"""

import threading
import time


LIMIT = 300  # seconds; only ends a hopeless wait


class Fault:
    lasts = True  # False: done at once, nothing to heal
    longer = 0  # seconds added to the planned duration
    insisting = achieved = None

    def __init__(self, lab, rng, seconds):
        self.lab, self.random, self.seconds = lab, rng, seconds

    def begin(self):
        """Do it; returns in words what was done."""
        raise NotImplementedError

    def heal(self):
        """Take it back. Must not wait for what only the end of another fault makes possible."""

    def insist(self, act):
        """As an operator does whose order was refused because of other faults: again, while those go on."""

        def again():
            end = time.monotonic() + LIMIT
            while not self.achieved and time.monotonic() < end:
                self.achieved = act()
                time.sleep(0.5)

        self.insisting = threading.Thread(target=again, daemon=True)
        self.insisting.start()

    def settle(self):
        """Called when every fault is healed: now all that was insisted on is done."""
        if self.insisting is not None:
            self.insisting.join()
            assert self.achieved, f"{type(self).__name__}: {self.complaint()}"

    def complaint(self):
        return "could not be taken back"

    def primary(self):
        """The node that says it is the primary, else any."""
        found = self.lab.primaries()
        return found[0] if found else self.random.choice(self.lab.nodes)

    def primary_if_well(self):
        """None: there is none, or a standby does not follow it."""
        primary = self.lab.primary()
        well = primary and all(node.status("/replica") == 200 for node in self.lab.nodes if node is not primary)
        return primary if well and self.lab.witnesses_well() and self.lab.tolerates_loss(primary) else None

    def someone(self):
        """The primary half of the time: that hurts most."""
        return self.primary() if self.random.random() < 0.5 else self.random.choice(self.lab.hosts)
