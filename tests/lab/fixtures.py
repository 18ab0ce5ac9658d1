"""The pytest plugin of the tests with real nodes. Every test gets its own clusters: `make_cluster` creates them, `cluster`
is made by `init` and `join`, and `shared`, `calm` and `durable` have hand-written files."""

import pytest

from lab import holds, shortcuts
from lab.backends.disks import Disks
from lab.cluster import BINARY, Cluster
from lab.host import init_cluster

pytest_plugins = [
    "lab.isolation", "lab.backends.debian", "lab.features.blocks", "lab.features.dashboard", "lab.features.releases",
    "lab.postgres_versions", "lab.calls", "lab.store",
]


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
        make.may_be_saved = False
        if holds.wanted(request.node) and not shipped:
            holds.install(cluster, BINARY, lag)
        if shortcuts.wanted(request.node) and not shipped:
            shortcuts.use_cheap_verifiers(cluster)
        return cluster

    make.may_be_saved = shortcuts.wants_saved_cluster(request.node)
    try:
        yield make
        for cluster in made:
            check_crashes(cluster)
    finally:
        for cluster in made:
            cluster.close()


@pytest.fixture
def cluster(make_cluster):
    return init_cluster(make_cluster)


@pytest.fixture
def disks(make_cluster):
    """They are closed before the clusters."""
    yield (made := Disks())
    for disk in made:
        disk.close()


@pytest.fixture
def shared(make_cluster):
    """A cluster with the settings that most tests share."""
    cluster = make_cluster().start()
    cluster.settle()
    return cluster


@pytest.fixture
def calm(make_cluster):
    """Its lease is so long that a slow machine does not end it: for tests in which clients must notice nothing."""
    cluster = make_cluster(ttl=20, scope="calm").start()
    cluster.settle()
    return cluster


@pytest.fixture
def durable(shared):
    """The shared cluster, where a commit is acknowledged only once a standby has it: nothing may be lost
    even when the primary disappears."""
    shared.set_parameter("synchronous_standby_names", "ANY 1 (*)")
    return shared
