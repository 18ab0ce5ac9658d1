"""Three boxes that follow docs/layouts/appliance.md run for years, and nobody visits.

After the page's one command the test only switches power, sets clocks and exchanges boxes. It sees what the application
and a monitoring system see. PGQUORUM_TEST_ROUNDS is the number of cuts. PGQUORUM_TEST_SEED chooses their moments, their
boxes and the clocks, but the boxes' own timing differs in every run.
"""

import collections
import math
import os
import random
import time

from lab.backends.boxes import BACKUPS, DATA, DISK_MB, cut_power, page
from lab.backends.namespaces import has_address
from lab.backends.systemd import boot
from lab.features.boxes import VIP, alarms, application, get, wait_no_alarm, wait_whole
from lab.processes import PATIENCE, wait_for
from lab.sql import query

CUTS = int(os.environ.get("PGQUORUM_TEST_ROUNDS", "10"))
SEED = int(os.environ.get("PGQUORUM_TEST_SEED", "1"))
DAY = 86400
END = 12 * 365.25 * DAY
# The dates on which the periods end. Each has its share of the cuts. After years without a backup the schedule takes no
# full one and expires nothing, so the last periods are ordinary weeks.
WEEK = 8 * DAY
DATES = [(END - 5 * WEEK) * number / 5 for number in range(1, 6)]
DATES += [END + DAY - WEEK * left for left in range(4, -1, -1)]
PERIODS = len(DATES)
ABSENCE, REPLACEMENTS = 1, {2: "box1", 4: "box2"}  # by period
WAL_STEP_MB = 8
WAL = f"select pg_logical_emit_message(true, 'load', repeat('x', 1 << 20)) from generate_series(1, {WAL_STEP_MB})"
SLACK = {"memory": 32, "data": 64, "backups": 8}  # MB by which two measurements of a level may differ


class Years:
    def __init__(self, shop, app):
        self.shop, self.boxes, self.app = shop, shop.hosts, app
        self.random, self.today = random.Random(SEED), 0  # the true time, in seconds from the machine's clock
        self.counts, self.samples = collections.Counter(), []

    def say(self, text):
        print(time.strftime("%T"), text, flush=True)

    def date(self, offset):
        return time.strftime("%F", time.gmtime(time.time() + offset))

    def switch_on(self, boxes, faulty=True):
        """A battery may be empty, or a clock far ahead."""
        for box in self.random.sample(boxes, len(boxes)):
            clocks = {"right": self.today, "1970": 60 - time.time(), "ahead": END}
            (clock,) = self.random.choices(list(clocks), (75, 20, 5)) if faulty else ["right"]
            self.counts[f"boots with the clock {clock}"] += 1
            box.set_clock(clocks[clock])
            box.power_on()

    def correct_clocks(self):
        """A time server answers."""
        for box in self.boxes:
            box.set_clock(self.today)

    def switch_off(self, boxes):
        assert [box for box in boxes if box.memory.kills()] == [], "a process was killed for lack of memory"
        cut_power(boxes)

    def cut(self, until=None):
        """A third of the cuts come while the boxes still recover from the one before. With `until`, all boxes stay off
        until that time, and then have it on their clocks."""
        if self.random.random() < 2 / 3:
            self.app.wait_writes(1)
            self.counts["cuts after writes had resumed"] += 1
        time.sleep(self.random.uniform(0, 3))
        if self.random.random() < 0.5:
            self.correct_clocks()

        running = self.shop.running()
        self.random.shuffle(running)
        if self.random.random() < 0.5:
            running.sort(key=lambda box: not has_address(box.pid, VIP))
        victims = running[:3 if until else self.random.choice((1, 1, 2, 3))]
        self.switch_off(victims)
        self.counts["cuts"] += 1
        self.counts[f"cuts of {len(victims)}"] += 1

        self.today = until or self.today
        if len(victims) == 1 and len(running) == 3 and self.random.random() < 0.3:
            time.sleep(self.random.uniform(3, 6))  # the others go on without it
        self.switch_on(victims, faulty=not until)
        days = [round(box.offset / DAY) for box in self.boxes]
        self.say(f"cut {self.counts['cuts']}: {victims}; clocks in days: {days}")

    def write_wal(self, megabytes):
        for _ in range(math.ceil(megabytes / WAL_STEP_MB)):
            wait_for(lambda: query(self.app.dsn(), WAL), "the primary to take more WAL", 180)
            time.sleep(0.4)

    def lose_repository(self, cuts):
        """Its box is off, while the application writes more WAL than a disk holds."""
        keeper = self.boxes[2]
        self.switch_off([keeper])
        for number in range(cuts + 1):
            if number > 0:
                self.cut()
            self.write_wal(DISK_MB[DATA] * 5 // 4 / (cuts + 1))
        self.today += 30 * DAY
        self.correct_clocks()
        self.say(f"without the repository: {alarms(self.shop.running())}")
        self.switch_on([keeper])
        wait_whole(self.boxes, 300)

    def replace(self, name):
        """The blank box has another address, and the other kind of file system."""
        (box,) = [box for box in self.boxes if box.name == name]
        self.switch_off([box])
        box.new_disks("xfs" if name == "box1" else "ext4")
        box.address += "0"
        self.shop.publish()
        self.switch_on([box])
        wait_whole(self.boxes, 300)
        self.counts["replacements"] += 1

    def measure(self):
        primary = wait_whole(self.boxes, 300)
        date = self.date(self.today - DAY)
        wait_for(lambda: (get(primary, "/backups")["last_backup"] or "") >= date, f"a backup after {date}", 900)
        self.app.check()
        self.samples.append({"memory": max(box.memory.used_mb() for box in self.boxes),
                             "data": max(box.disk_used_mb(DATA) for box in self.boxes),
                             "backups": self.boxes[2].disk_used_mb(BACKUPS)})
        self.say(f"{len(self.app.ok())} rows; MB: {self.samples[-1]}; alarms: {alarms(self.boxes)}")

    def rest(self):
        """Three days without a fault, at most. The schedule spaces scrubs and retries by hours, so the clocks run fast,
        in steps that the agents do not take for a leap."""
        end = self.today + 3 * DAY
        while self.today < end and alarms(self.boxes):
            self.today += 1800
            self.correct_clocks()
            time.sleep(3 * PATIENCE)
        self.say(f"{72 - (end - self.today) / 3600} hours of rest")

    def live(self, period):
        cuts = CUTS * (period + 1) // PERIODS - CUTS * period // PERIODS
        if period in REPLACEMENTS:
            self.replace(REPLACEMENTS[period])
        if period == ABSENCE:
            self.lose_repository(cuts - 1)
        else:
            for _ in range(cuts - 1):
                self.cut()
        self.cut(until=DATES[period])
        self.measure()
        if DATES[period] > END - 6 * WEEK:  # nothing expires while a proof is unfinished
            self.rest()


def test_nobody_visits(shop):
    assert CUTS >= PERIODS, "each period needs a cut"
    boot(shop.hosts)
    wait_whole(shop.hosts).run(page("Backups"))
    wait_whole(shop.hosts)

    with application(shop) as app:
        years = Years(shop, app)
        for period in range(PERIODS):
            years.live(period)
        years.say(dict(years.counts))
        years.measure()
        wait_no_alarm(shop.hosts)

    primary = wait_whole(shop.hosts)
    rows = "select count(*), sum(id) from writes"
    for box in shop.hosts:
        wait_for(lambda: query(app.dsn(), rows) == query(f"{app.dsn()} host={box.address}", rows),
                 f"{box} to have the rows of {primary}")
    starts = [backup["start"] for backup in get(primary, "/backups")["backups"]]
    assert min(starts) > years.date(END - 6 * WEEK), "the old backups have expired"
    assert years.counts["cuts"] == CUTS and years.today >= END
    assert [box for box in shop.hosts if box.memory.kills()] == []
    before, last = years.samples[-6:-3], years.samples[-3:]
    for name, slack in SLACK.items():
        assert max(sample[name] for sample in last) <= max(sample[name] for sample in before) + slack, years.samples
