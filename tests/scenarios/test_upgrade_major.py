"""docs/upgrade/major.md: an owner tries a new major version, goes back, and then upgrades for good."""

import pytest

from lab.features.configuration import set_in_auto_conf
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.major_upgrade import (amcheck, assert_version, contents, fill, keeper_of, major_on_disk, old_cluster,
                                        record, refused, to, upgrade)
from lab.features.procedures import application, assert_rows, base_backups, fail_over, ids, postmasters
from lab.plain_postgres import major
from lab.processes import wait_for
from lab.story import step

NEW = 18 if major() < 18 else 19


def test_major_upgrade(make_cluster):
    old, to_new = major(), to(NEW)
    if old >= NEW:
        pytest.skip(f"the cluster must begin with a version before {NEW}")
    cluster = old_cluster(make_cluster, old)
    expected, primary = fill(cluster), cluster.settle()
    standby, keeper = cluster.standbys()
    primary.sql("create extension hstore version '1.4'; create table p (n int) partition by range (n);"
                "create table c partition of p default with (autovacuum_enabled = off); insert into p values (1)")
    for node, value in ((primary, "5MB"), (standby, "6MB")):
        set_in_auto_conf(node, "work_mem", value)

    def assert_data(version, nodes, discarded=frozenset()):
        leader = cluster.settle(nodes)
        assert assert_version(cluster, version, nodes) is leader
        writers.wait_writes(3)
        assert_rows(nodes, writers, discarded)
        assert [contents(node) for node in sorted(nodes, key=lambda node: node is leader)] == [expected] * len(nodes)
        return leader

    with application(cluster) as writers:
        primary.sql(f"alter table {writers.table} add version int default current_setting('server_version_num')::int")

        with step("the check and a declined question change nothing"):
            before = postmasters(cluster), primary.epoch(), primary.system_id()
            assert f"{keeper} keeps PostgreSQL {old}" in upgrade(cluster, *to_new, "--check").stdout
            assert "not confirmed" in refused(cluster, *to_new, input="n\n")
            assert postmasters(cluster) == before[0]

        with step("the upgrade converts the primary and a standby, and the keeper stays behind"):
            copies = base_backups(cluster)
            assert "ALTER EXTENSION hstore UPDATE;" in upgrade(cluster, *to_new, input="y\n").stdout
            assert primary.value("select count(*) from pg_stats where tablename in ('c', 'p')") == 2
            assert assert_data(NEW, [primary, standby]) is primary and base_backups(cluster) == copies
            assert [node.value("show work_mem") for node in (primary, standby)] == ["5MB", "6MB"]
            assert (primary.epoch(), primary.value("select count(*) from scratch")) == (before[1], 100)
            assert (keeper.postmaster(), major_on_disk(keeper), keeper.status("/replica")) == (None, old, 503)
            seen_everywhere(primary, "upgrade_unfinished", "risk", keeper, f"keeps version {old}")
            for words in (["reinit", keeper.name], ["failover", "--candidate", keeper.name]):
                assert cluster.cli(*words, "--force", check=False).returncode != 0

        with step("the converted standby takes over, and the keeper survives a reboot"):
            assert fail_over(cluster, writers, [primary, standby]) is standby
            amcheck(standby, NEW)
            keeper.kill_all()
            keeper.start()
            wait_for(lambda: f"keeps PostgreSQL {old}" in keeper.log(), "the keeper's agent")
            wait_for(lambda: cluster.members(primary)[keeper.name]["state"] != "unreachable", "the keeper's status")

        with step("the rollback discards the commits of the new version, and no others"):
            kept, epoch = ids(standby, writers, f"version < {NEW}0000"), standby.epoch()
            assert f"DISCARDS all that was committed on PostgreSQL {NEW}" in refused(cluster, "rollback", input="n\n")
            upgrade(cluster, "rollback", input="y\n")
            discarded = {op.id for op in writers.ok() if op.epoch <= epoch} - kept
            assert discarded and assert_data(old, cluster.nodes, discarded) is keeper
            assert keeper.system_id() == before[2]
            wait_for(lambda: all(record(cluster, node)["state"] == "canceled" for node in cluster.nodes), "its end")

        with step("a second upgrade is finished, and its keeper builds from its own files"):
            copies = base_backups(cluster)
            assert "was rolled back; empty it" in upgrade(cluster, *to_new, "--new-archive", "--yes").stdout
            keeper = keeper_of(cluster)
            assert "has built the new version from its own files" in upgrade(cluster, "finish", "--yes").stdout
            gone_everywhere(assert_data(NEW, cluster.nodes, discarded), "upgrade_unfinished")
            amcheck(cluster.switchover(keeper), NEW)
            assert_rows(cluster.nodes, writers, discarded)
            assert base_backups(cluster) == copies
            assert [line[0] for line in keeper.rest("/history")[1]] == [1]
