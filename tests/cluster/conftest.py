"""Fixtures of the cluster tests. Every test gets its own clusters: `make_cluster` creates them, and `shared`, `calm`
and `durable` are healthy three-node clusters."""

import pytest

import gate
from lab import holds, isolation
from lab.cluster import BINARY, Cluster


def pytest_configure(config):
    config.pluginmanager.register(isolation)
    config.pluginmanager.register(gate)
    for fixtures in ("backends.debian", "features.dashboard", "features.releases"):
        config.pluginmanager.import_plugin(f"lab.{fixtures}")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    report = outcome.get_result()
    if report.failed:
        used = [value for value in item.funcargs.values() if value in Cluster.live]
        for cluster in used or reversed(Cluster.live):  # what make_cluster has made is no argument
            report.sections.append((f"cluster {cluster.scope} in {cluster.directory}", cluster.report()))


def check_crashes(cluster):
    crashes = cluster.crashes()
    assert not crashes, "\n".join(crashes[:20])


@pytest.fixture
def make_cluster(request):
    made = []

    def make(kind=Cluster, shipped=False, lag=True, **options):
        cluster = kind(**options)
        made.append(cluster)
        if holds.wanted(request.node) and not shipped:
            holds.install(cluster, BINARY, lag)
        return cluster

    try:
        yield make
        for cluster in made:
            check_crashes(cluster)
    finally:
        for cluster in made:
            cluster.close()


@pytest.fixture
def shared(make_cluster):
    """A cluster with the settings that most tests share."""
    cluster = make_cluster().start()
    cluster.wait_healthy()
    return cluster


@pytest.fixture
def calm(make_cluster):
    """Its lease is so long that a slow machine does not end it: for tests in which clients must notice nothing."""
    cluster = make_cluster(ttl=20, scope="calm").start()
    cluster.wait_healthy()
    return cluster


@pytest.fixture
def durable(shared):
    """The shared cluster, where a commit is acknowledged only once a standby has it: nothing may be lost
    even when the primary disappears."""
    shared.set_parameter("synchronous_standby_names", "ANY 1 (*)")
    return shared
