"""The columns, and when a cell is worse than the release's.

A result is a dictionary with the columns' keys. A value is a number, a list that counts by its length, NEVER, or absent
where it does not apply or could not be measured.
"""

import math
import re
import statistics
from typing import Callable, NamedTuple, Optional

NEVER = "never"
EXCESS_MEGABYTES = 1


class Column(NamedTuple):
    key: str
    title: str
    noise: Optional[float]  # in the column's unit; None if more is not worse
    share: float = 0  # of the release's value, if that is more noise
    summary: Callable = statistics.median  # of several rounds
    digits: int = 0

    def values(self, results):
        return [number(result[self.key]) for result in results if result.get(self.key) is not None]

    def is_worse(self, ours, released):
        """Than each of the release's rounds, by more than the noise."""
        new, old = self.values(ours), self.values(released)
        if self.noise is None or not new or not old:
            return False
        return self.summary(new) > max(old) + max(self.noise, self.share * max(old))


COLUMNS = (
    Column("lost", "Rows lost", 0, summary=max),
    Column("missing", "Missing", 0, summary=max),
    Column("phantom", "Phantom", 0, summary=max),
    Column("in_doubt", "In doubt", 0, summary=max),
    Column("cut", "Cut", 0, summary=max),
    Column("pause", "Pause s", 2, 0.3, digits=1),
    Column("announced", "Announced s", None),
    Column("lacked", "Lacked MB", None, digits=1),
    Column("excess", "Excess MB", EXCESS_MEGABYTES, summary=max, digits=1),
    Column("job_alone", "Job alone s", 2, 0.3, digits=1),
    Column("slowest_route", "Slowest route s", 4, 0.3, digits=1),
    Column("hanging", "Hanging", 0, summary=max),
    Column("one_disk", "On one disk", 0, 0.5, summary=max),
    Column("canceled", "Canceled", 6, 1, summary=max),
    Column("hot_row", "Hot row pages", 5, 1),
    Column("back_seconds", "Back s", 10, 0.5),
    Column("back_megabytes", "Back MB", 64, 0.5),
    Column("unrestorable", "Unrestorable s", 0, 0.5, summary=max),
    Column("alarms", "Alarms", 1, 0.5),
    Column("person", "Person", 0, summary=max),
)


def number(value):
    if value == NEVER:
        return math.inf
    return len(value) if isinstance(value, list) else value


def announced_pause(if_lost):
    """The seconds in that sentence of `explain`. None if it names none, as for a standby."""
    if found := re.search(r"about (\d+(?:\.\d+)?) s\b", if_lost):
        return float(found[1])
    return NEVER if "writes stop" in if_lost else None


def failures(result):
    """What makes a run fail, whatever the release did."""
    found = [f"a person was needed: {reason}" for reason in result.get("person", [])] + result.get("errors", [])
    if "lost" not in result:
        found.append("the rows could not be checked")
    elif result["lost"]:
        found.append(f"{result['lost']} acknowledged rows are lost")
    if result.get("one_disk") and not result["event"].startswith("witness/"):
        found.append(f"{result['one_disk']} commits were on one disk, with three database hosts")
    if (result.get("excess") or 0) > EXCESS_MEGABYTES:
        found.append(f"the confirming standby has received {result['excess']:.1f} MB more than it lacked")
    if result.get("missing"):
        found.append(f"the consumers lack {result['missing']} rows")
    if result.get("phantom"):
        found.append(f"the consumers have {result['phantom']} rows that the table lacks")
    if result.get("in_doubt"):
        found.append(f"planned work left {result['in_doubt']} commits in doubt")
    if result.get("cut"):
        found.append(f"planned work cut {result['cut']} short transactions")
    return found
