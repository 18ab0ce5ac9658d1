"""The owner's monitoring in the life profile: /verdict, a webhook and a heartbeat, beside the application's commits."""

import time

from lab.features.notifications import Receiver
from service import Alarms, Signals

LIMIT = 120  # seconds
OUTAGE = 10  # seconds without a commit, after which the signals are worth reading
PLANNED = ("restore", "upgrade")  # the procedures that stop the application for as long as they need


class Monitoring:
    def __init__(self, owner):
        self.owner, self.alarms = owner, Alarms(LIMIT)
        self.receiver = Receiver(owner.lab.own_address)
        self.heartbeats, self.heartbeat = 0, time.monotonic()

    def subscribe(self):
        host = self.owner.lab.nodes[0]
        for channel in ("url", "heartbeat"):
            host.execute(self.owner.lab.binary, "-c", host.config_path, "notify", channel,
                         input=f"{self.receiver.url}\n")

    def signals(self):
        events = self.receiver.events()  # first, so that a new alarm never comes with an old verdict
        verdicts = [host.status("/verdict") for host in self.owner.lab.reachable()]
        return Signals(verdicts, events, self.heartbeat)

    def planned(self):
        rows = self.owner.lab.get("/procedures").get("procedures", [])
        return not self.owner.faults and any(row["state"] == "running" and row["kind"] in PLANNED for row in rows)

    def outage_awaits_verdict(self):
        served = self.owner.application.served()
        return time.monotonic() - served > OUTAGE and self.alarms.judged != served

    def look(self):
        now, served = time.monotonic(), self.owner.application.served()
        if self.receiver.heartbeats != self.heartbeats:
            self.heartbeats, self.heartbeat = self.receiver.heartbeats, now
        signals = self.signals()
        self.alarms.see_service(now, signals)
        if self.outage_awaits_verdict():
            self.alarms.see_outage(now, served, signals, self.planned())

    def wait_verdict(self):
        """Lets an outage last until the owner has been told, or should have been."""
        deadline = time.monotonic() + LIMIT + OUTAGE
        self.owner.application.resumes(OUTAGE)
        while self.outage_awaits_verdict() and time.monotonic() < deadline:
            time.sleep(1)

    def leave_alone(self):
        """A new cluster only serves its application, for longer than an alarm needs, and until a heartbeat."""
        end, heartbeats = time.monotonic() + LIMIT / 2, self.receiver.heartbeats
        while (time.monotonic() < end or self.receiver.heartbeats == heartbeats) and not self.alarms.problems:
            time.sleep(3)
            self.alarms.see_untouched(time.monotonic(), self.signals())
        return True
