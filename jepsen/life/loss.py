"""The promise of docs/guarantees/safety.md that a primary follows the loss of any one host, without an operator."""

import time
from contextlib import suppress

import psycopg2
from jepsen.life.faults import Isolated
from jepsen.life.truth import MINUTE
from lab import checkers, processes, shape
from life import Loss

FAILOVER = 6  # leases for which the owner waits for a primary that is not promised
BATCH_JOB = 40  # seconds in which one begins and outruns the link
SYNCHRONOUS_ROLES = ("sync_standby", "quorum_standby")


def is_up(lab, host):
    """Its agent answers, and so does its PostgreSQL."""
    with suppress(psycopg2.Error):
        if host in lab.reachable() and host.status("/liveness") == 200:
            return host.verb == "witness" or host.value("select true")
    return False


def synchronous(cluster):
    return frozenset(row["name"] for row in cluster.get("members", []) if row["role"] in SYNCHRONOUS_ROLES)


class LostHost(Isolated):
    """It is cut off, and sometimes loses power, until writes resume without it. Most other faults end sooner. In the
    production shape it mostly happens while the standbys lack the WAL of a batch job."""

    lasts = False

    def begin(self):
        owner, lab = self.owner, self.lab
        down = frozenset(host.name for host in lab.hosts if not is_up(lab, host))
        primary, before = owner.application.host, lab.get("/cluster")
        if lab.shaped and self.random.random() < 0.8:
            self.wait_for_batch_job()
        super().begin()
        (host,), lost = self.hosts, time.monotonic()
        after = lab.get("/cluster") or before  # the set may have changed meanwhile
        if self.random.random() < 0.5:
            host.cut_power()
        in_standby_site = frozenset(node.name for node in lab.nodes if node not in lab.may_vote(primary))
        loss = Loss(host.name, primary.name, down, synchronous(before) & synchronous(after),
                    frozenset(before.get("voters", [])), bool(before.get("pause")), in_standby_site)
        self.judge(loss, lost)
        self.heal()
        if not host.running():
            host.start()
        return f"{host}, then {owner.application.host} leads"

    def wait_for_batch_job(self):
        application = self.owner.application
        with application.jobs_without_rest(), suppress(processes.Timeout):
            shape.wait_lag_known(application.host, limit=BATCH_JOB)
            self.owner.counts["losses of a host in a batch job"] += 1

    def judge(self, loss, lost):
        owner = self.owner
        # A standby is missed only after a lease, and what the cluster does then must not stop the writes either.
        since = lost if loss.host == loss.primary else lost + self.lab.ttl
        limit = FAILOVER * self.lab.ttl if loss.excuse() else MINUTE

        def commits():
            return [(op.begun - since, op.ended - lost, op.server)
                    for op in checkers.acknowledged(owner.application.history[-100:]) if isinstance(op.server, str)]

        while time.monotonic() < lost + limit and not loss.followed(commits(), limit):
            time.sleep(0.2)
        owner.counts[f"losses of a host, exempt: {loss.excuse()}" if loss.excuse() else "losses of a host"] += 1
        for problem in loss.problems(commits(), limit):
            owner.report("failover", problem)


class LostPrimary(LostHost):
    def choose(self):
        return [self.owner.application.host]
