"""Runs the rows."""

from bench_common import progress
from survey import report
from survey.clock import Clock
from survey.row import Row
from survey.site import Site


def measure_row(site: Site, clock: Clock, row: Row, repeat: int) -> report.Result:
    """The two ways take turns, so that a busy moment meets both."""
    ours, by_hand = [], []
    for _ in range(repeat):
        site.run(row.before)
        if not ours:
            clock.wait_calm()
        by_hand.append(clock.measure(lambda: site.run(row.by_hand)))
        ours.append(clock.measure(lambda: site.run(row.ours)))
        site.run(row.after)
    return report.Result(row.label, report.median(ours), report.median(by_hand))


def measure_story(site: Site, clock: Clock, story: list[Row], repeat: int = 1) -> tuple[list[report.Result], list[str]]:
    """The results, and the failure that has ended the story, if any."""
    results = []
    for row in story:
        try:
            site.refresh()
            results.append(measure_row(site, clock, row, repeat))
        except AssertionError as error:
            progress(f"{row.label} has failed: {error}")
            return results, [f"`{row.label}` has failed"]
        progress(report.line(results[-1]))
    return results, []
