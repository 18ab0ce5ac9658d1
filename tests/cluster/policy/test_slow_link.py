"""S127: a stop of the primary does not wait for a standby that would need minutes to catch up."""

import functools
import os

import pytest

from lab import isolation
from lab.backends.vip import CabledHost, VipCluster
from lab.features.major_upgrade import major_running, to, upgrade
from lab.features.sites import site_cluster
from lab.features.slow_link import far_behind
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import wait_for

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


def wait_sending(primary, standby):
    sends = "select 1 from pg_stat_replication where application_name = %s and sent_lsn > flush_lsn"
    wait_for(lambda: primary.sql(sends, standby.name), f"{primary} to send WAL to {standby}")

    def listed():
        return standby.name in [row["application_name"] for row in primary.rest("/patroni")[1].get("replication", [])]

    wait_for(listed, "the agent to see that")


def test_switchover_restart_and_stop(make_cluster):
    cluster = site_cluster(functools.partial(make_cluster, VipCluster), {"east": 2, "west": 1}, "standby",
                           witness="east", options=["--ttl=20"], host_type=CabledHost)
    first, second, remote = cluster.databases()
    same_data = remote.watch_data()
    with cluster.writers(each=False) as writers:
        with far_behind(cluster, remote) as still_behind:
            cluster.cli("switchover", "--force", "--candidate", second.name, limit=20)
            writers.wait_writes()

            wait_sending(second, remote)
            cluster.cli("restart", second.name, "--force", limit=20)
            assert cluster.settle([first, second]) is second

            wait_sending(second, remote)
            assert second.stop() == 0
            assert cluster.wait_primary() is first
            second.start()
            writers.wait_writes()
            assert still_behind()
        cluster.settle()
    cluster.verify(writers)
    assert same_data()


def test_major_upgrade(make_cluster):
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), options=["--ttl=20"], host_type=CabledHost,
                           bin_dir=programs_of(17))
    primary, _, remote = cluster.databases()
    with far_behind(cluster, remote, megabytes=64):
        result = upgrade(cluster, *to(18), "--yes", "--no-keeper")
        assert f"{remote} lagged" in result.stdout
        assert major_running(primary) == 18
        primary.sql("create table after_the_upgrade ()")
