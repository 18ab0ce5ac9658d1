"""Every door of the commit module, crossed with every way to lose the primary (S190). Nobody learns of a commit that no
standby has, and afterwards the subscriptions in both directions have the same rows as their publishers."""

import functools

import pytest

from lab import shape
from lab.features.door_faults import FAULTS, assert_nothing_leaves_the_primary
from lab.host import init_cluster
from lab.postgres_versions import programs_of

pytestmark = pytest.mark.skipif(bool(shape.obstacle()), reason=str(shape.obstacle()))


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.__name__)
@pytest.mark.parametrize("major", [13, 15, 18])
def test_nothing_leaves_the_primary(make_cluster, major, fault):
    cluster = init_cluster(functools.partial(make_cluster, shape.ShapedCluster), options=["--strict", "--ttl", "6"],
                           host_type=shape.ShapedHost, bin_dir=programs_of(major))
    assert_nothing_leaves_the_primary(cluster, fault)
