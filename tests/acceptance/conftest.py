"""Scenarios of one file follow each other: when one fails, those behind it in the file are not tried. At the end the times
that were seen stand beside the limits of the reference."""


import pytest

import reference
from lab.cluster import Cluster

FAILED = pytest.StashKey[str]()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    report = outcome.get_result()
    if report.failed:
        item.parent.stash.setdefault(FAILED, item.name)
        for cluster in Cluster.live:
            report.sections.append((f"cluster {cluster.scope} in {cluster.directory}", cluster.report()))


def pytest_runtest_setup(item):
    if FAILED in item.parent.stash:
        pytest.skip(f"{item.parent.stash[FAILED]} has failed")


def pytest_terminal_summary(terminalreporter):
    terminalreporter.section("seconds until it was so, and the reference's limit")
    for scenario, what, seen, limit in reference.times:
        terminalreporter.write_line(f"{scenario:<7}{seen:7.2f} {limit:4}  {'OVER ' if seen > limit else ''}{what}")


@pytest.fixture(scope="module")
def place():
    """What the scenarios of one file have in common: directory of the archive, certificate, clusters."""
    made = reference.Place()
    try:
        yield made
        crashes = [line for cluster in made.clusters for line in cluster.crashes()]
        assert not crashes, "\n".join(crashes[:20])
    finally:
        made.close()


@pytest.fixture(scope="module")
def batman(place):
    return reference.Scoped(place)
