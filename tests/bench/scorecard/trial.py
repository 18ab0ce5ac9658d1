"""One round: an event on a settled cluster, and its figure for each column."""

import contextlib
import functools
import time

from bench_common import fill_segment
from lab import checkers
from lab.processes import PATIENCE, Timeout, wait_for
from lab.shape import SteadyWriters
from lab.sql import query
from scorecard import actions, deliveries, layouts, probes, restorable
from scorecard.application import NAME, Application, hot_row_pages
from scorecard.columns import NEVER, announced_pause
from scorecard.consumers import PLUGINS, TABLE, table_rows

# Seconds. They define the columns, so PGQUORUM_TEST_PATIENCE does not change them.
PRIMARY_LIMIT = 75  # for a primary; it covers the slow standby's replay
WRITES_LIMIT = 150  # for its first commit; it covers the longest wait for a standby
HANG_LIMIT = 12  # for each session's next success, once the primary commits
ABSENCE = layouts.SENDER_TIMEOUT + 15  # after which a host that never returns is judged
REJOIN_LIMIT = 120
ARCHIVE_LIMIT = 60  # for the primary's own WAL
GAP_LIMIT = 15  # for that of a former primary
DELIVERY_LIMIT = 60  # for a consumer to catch up, once all copies have
VACUUM_LIMIT = 12  # for the standbys' next feedback
ALARM_LIMIT = 60  # as the alert PgquorumFindingWrong

CLEAN_PAGES = 4  # a read of the hot row that meets no dead version takes no more


def within(seconds, condition):
    """Its value, or None if it does not come true."""
    with contextlib.suppress(Timeout):
        return wait_for(condition, "", seconds / PATIENCE)
    return None


def sleep_until(moment):
    time.sleep(max(0, moment - time.monotonic()))


class Trial:
    """run() fills `result`, which keeps what was measured before an error."""

    def __init__(self, cluster, database, consumers, planned, settings):
        self.cluster, self.database, self.planned, self.settings = cluster, database, planned, settings
        self.consumers = consumers  # None in a run without them
        self.event = planned.event
        self.result = {**planned.fields(), "person": [], "errors": [], "remarks": []}
        self.hosts = list(cluster.nodes)  # without one that the fault has taken away
        self.repair = None  # brings that one back
        self.began = None  # the fault, or else the planned work
        self.work_began = self.work_judged_until = None  # up to the fault, or else until the clients stop
        self.steady = self.application = self.alarms = self.excess = None

    def run(self):
        primary = self.prepare()
        with contextlib.closing(probes.Alarms(self.hosts)) as self.alarms:
            with self.clients():
                with layouts.limits(self.cluster, self.event.layout) as slow:
                    self.start_jobs()
                    self.act(primary, slow)
                    resumed = self.await_writes()
                if not (self.event.for_good and resumed):
                    self.bring_back()
                whole = self.await_copies()
                if self.event.for_good:
                    sleep_until(self.began + ABSENCE)
                self.measure_pauses(resumed)
            if primary := within(PRIMARY_LIMIT, self.primary):
                self.count_rows(primary)
                self.count_failed_orders(primary)
            if whole:
                self.check_archive()
                self.count_deliveries(primary)
                self.measure_hot_row(primary)
                self.check_findings(primary)
            self.result["alarms"] = sorted(self.alarms.seen)

    @contextlib.contextmanager
    def clients(self):
        self.steady = SteadyWriters(self.cluster, interval=0.05, limit=PRIMARY_LIMIT + WRITES_LIMIT,
                                    table=TABLE if self.consumers else None)
        if self.consumers:
            self.steady.ids = self.consumers.ids
        with self.steady, contextlib.closing(Application(self.database)) as self.application:
            wait_for(lambda: all(session.connection for session in self.application.sessions.values()), "the logins")
            self.steady.wait_writes(1)
            yield
            self.work_judged_until = self.work_judged_until or time.monotonic()

    def primary(self):
        return next((host for host in self.hosts if host.status("/primary") == 200), None)

    # ---- the event ----

    def prepare(self):
        """Each round begins after a checkpoint, with all WAL replayed, and all but its current segment archived.

        That is filled from the application's database, so that the consumers do not receive the filling."""
        if self.consumers:
            self.consumers.begin_round()
        primary = self.cluster.settle()
        self.database.reset(primary)
        primary.sql("checkpoint")
        if self.cluster.bucket:
            self.cluster.wait_archived()
        else:
            primary.sql("select pg_switch_wal()")
        fill_segment(primary.dsn(dbname=NAME), self.planned.fill)
        self.cluster.wait_caught_up()
        return primary

    def start_jobs(self):
        """The first one runs without a fault."""
        if self.settings["jobs"]:
            session = self.database.batch.session
            session.connection = wait_for(session.connect, "the job's login")
            since = time.monotonic()
            self.database.batch.run(self.planned.job)
            self.result["job_alone"] = self.steady.history.longest_pause(since, self.steady.wait_writes(1).ended)
            self.application.start_jobs(self.planned.job)
        time.sleep(self.planned.moment)

    def act(self, primary, slow):
        self.application.last_job = not (self.event.work and self.event.fault)
        self.excess = probes.Excess(self.cluster.databases())
        self.began = self.work_began = time.monotonic()
        if self.event.work:
            self.work(primary, slow)
        if self.event.fault:
            time.sleep(self.planned.delay if self.event.work else 0)
            self.strike(primary, slow)

    def work(self, primary, slow):
        """A refused switchover is a valid outcome, and the row shows its cost."""
        answer = actions.WORK[self.event.work](primary, slow)
        if answer.returncode:
            reason = " ".join(answer.stdout.splitlines()[-1:] + answer.stderr.splitlines()[-2:])
            if not self.event.work.startswith("switchover"):
                self.result["person"].append(f"the {self.event.work} failed: {reason}")
            else:
                self.result["remarks"].append(f"{'refused' if self.primary() is primary else 'failed'}: {reason}")

    def strike(self, former, slow):
        primary = wait_for(self.primary, "a primary to begin with", PRIMARY_LIMIT)
        standby = next(host for host in (former, *self.cluster.databases()) if host not in (primary, slow))
        host = {"primary": primary, "standby": standby, "slow": slow, "witness": self.hosts[-1]}[self.event.host]
        said = probes.if_lost(primary, host)
        self.result.update(host=host.name, explained=said, announced=announced_pause(said))
        self.application.last_job = True
        self.excess = probes.Excess(other for other in self.cluster.databases() if other is not host)
        self.began = self.work_judged_until = time.monotonic()
        self.repair = actions.FAULTS[self.event.fault](host)
        if self.repair:
            self.hosts = self.alarms.hosts = [other for other in self.hosts if other is not host]

    def bring_back(self):
        if self.repair:
            self.repair()
        self.repair = None
        self.hosts = self.alarms.hosts = list(self.cluster.nodes)

    # ---- the columns ----

    def await_writes(self):
        """Returns whether they resume. Not every fault shows before the lease ends."""
        sleep_until(self.began + self.settings["ttl"] + 1)
        if not within(PRIMARY_LIMIT, self.primary):
            self.result["person"].append(f"no primary for {PRIMARY_LIMIT} s")
            self.result["remarks"].append(self.hosts[0].rest("/explain")[1]["summary"])
            return False
        try:
            resumed = self.steady.wait_writes(1, limit=WRITES_LIMIT / PATIENCE).ended
        except Timeout:
            self.result["person"].append(f"no commit for {WRITES_LIMIT} s")
            return False
        primary = wait_for(self.primary, "the primary", PRIMARY_LIMIT)
        self.result.update(excess=self.excess.megabytes(primary), lacked=self.excess.lacked_megabytes(primary))
        within(HANG_LIMIT, lambda: not self.application.not_served_since(resumed))
        self.result["hanging"] = self.application.not_served_since(resumed)
        return True

    def await_copies(self):
        """Returns whether each host that is there could take over again, and has replayed all WAL."""
        since, before = time.monotonic(), probes.received_megabytes(self.hosts)
        try:
            self.cluster.settle(self.hosts, REJOIN_LIMIT / PATIENCE)
            self.cluster.wait_caught_up(REJOIN_LIMIT / PATIENCE)
            self.result["back_seconds"] = time.monotonic() - since
        except Timeout as error:
            self.result["back_seconds"] = NEVER
            self.result["person"].append(f"a copy is not back: {str(error)[:300]}")
        self.result["back_megabytes"] = probes.received_megabytes(self.hosts) - before
        return self.result["back_seconds"] != NEVER

    def measure_pauses(self, resumed):
        if not resumed:
            self.result.update(pause=NEVER, slowest_route=NEVER)
            return
        now = time.monotonic()
        routes = self.application.pauses(self.began, now)
        self.result.update(pause=self.steady.history.longest_pause(self.began, now), routes=routes,
                           slowest_route=max(routes.values()))

    def count_rows(self, primary):
        acknowledged, lost = 0, []
        for writers in (self.steady, *self.application.all_writers()):
            dsn = primary.dsn() if writers is self.steady else primary.dsn(dbname=NAME)
            present = [row[0] for row in query(dsn, f"select id from {writers.table}")]
            acknowledged += len(writers.ok())
            lost += [f"{writers.table}: {op}" for op in checkers.lost(writers.history, present)]
            wrong = writers.history.invented(present) + checkers.epoch_violations(writers.history)
            self.result["errors"] += wrong[:3]
        self.result.update(acknowledged=acknowledged, lost=len(lost), first_lost=lost[:10],
                           one_disk=len(self.steady.on_one_disk), canceled=self.application.canceled())
        self.result["remarks"] += [f"on one disk: {op}" for op in self.steady.on_one_disk[:1]]

    def count_failed_orders(self, primary):
        if not self.event.work:
            return
        shop = self.application.shop
        present = {row[0] for row in query(primary.dsn(dbname=NAME), f"select id from {shop.table}")}
        for key, find in (("in_doubt", shop.in_doubt), ("cut", shop.cut)):
            orders = find(present, self.work_began, self.work_judged_until)
            self.result[key] = len(orders)
            if orders:
                self.result["remarks"].append(f"{key}: {orders[0]}")

    def check_archive(self):
        if not self.cluster.bucket:
            return
        try:
            self.cluster.wait_archived(ARCHIVE_LIMIT / PATIENCE)
        except Timeout as error:
            self.result["person"].append(f"no archiving: {str(error)[:300]}")
        commits = [(moment, restorable.position(lsn)) for moment, lsn in self.steady.positions]
        span = commits[0][1], commits[-1][1]
        within(GAP_LIMIT, lambda: not probes.missing_in_archive(self.cluster, *span))
        missing = probes.missing_in_archive(self.cluster, *span)
        backups = probes.backup_times(self.cluster) if missing else []
        self.result["unrestorable"] = restorable.unrestorable_seconds(commits, missing, backups)
        if missing:
            self.result["remarks"].append(f"not in the archive: {', '.join(missing)}")

    def count_deliveries(self, primary):
        """A consumer has caught up when it has all rows, or when its slot has passed them."""
        if not self.consumers:
            return
        due, position = table_rows(primary), primary.value("select pg_current_wal_flush_lsn()::text")

        def caught_up(slot):
            return (not deliveries.missing(self.consumers.received(slot), due)
                    or self.consumers.has_confirmed(primary, slot, position))

        counts = {"missing": 0, "phantom": 0}
        for slot in PLUGINS:
            if not within(DELIVERY_LIMIT, functools.partial(caught_up, slot)):
                self.result["remarks"].append(f"{slot} has not caught up in {DELIVERY_LIMIT} s")
            received = self.consumers.received(slot)
            wrong = {"missing": deliveries.missing(received, due),
                     "phantom": deliveries.phantom(received, table_rows(primary))}
            for key, rows in wrong.items():
                counts[key] += len(rows)
                if rows:
                    self.result["remarks"].append(f"{slot}: {len(rows)} {key}, IDs {rows[0]} to {rows[-1]}")
        self.result.update(counts, published=len(due))
        if any(counts.values()):
            self.consumers.stop()  # or the next round would inherit the fault

    def measure_hot_row(self, primary):
        within(VACUUM_LIMIT, lambda: hot_row_pages(primary) <= CLEAN_PAGES)
        self.result["hot_row"] = hot_row_pages(primary)

    def check_findings(self, primary):
        """One that is wrong and stays, although all hosts are back, calls the owner."""
        if not self.repair and not within(ALARM_LIMIT, lambda: not probes.findings(primary, ["wrong"])):
            self.result["person"] += sorted(probes.findings(primary, ["wrong"]))
