"""A member that returns needs neither a base backup nor a person."""

import pytest

from lab.features import stored
from lab.features.configuration import configure
from lab.features.divergence import bring_archive, diverge, diverged_beside_a_late_archive, remove_wal, wait_stuck
from lab.features.findings import seen_everywhere
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import freeze, wait_for

BALANCES = "select count(*), sum(balance) from accounts"


def test_a_rewind_from_a_quiet_primary(make_cluster):
    """The primary's next record would begin behind the header of a new segment."""
    cluster = init_cluster(make_cluster, size=2, witness=True)
    configure(cluster, "-p", "autovacuum=off")
    old, new = diverge(cluster)
    has_same_data = old.watch_data()
    freeze(lambda: new.backends("background writer"))  # it writes a record some seconds after the last one
    new.sql("checkpoint")
    wait_for(lambda: new.value("show synchronous_standby_names") == "", "the primary to commit alone")
    new.sql("select pg_switch_wal()")
    assert new.value("select (pg_current_wal_insert_lsn() - '0/0') % 16777216") == 40
    old.start()
    assert cluster.settle(limit=240) is new and has_same_data()


def test_a_rewound_member_waits_for_the_archive(make_cluster):
    old, new = diverged_beside_a_late_archive(init_cluster(make_cluster))
    has_same_data = old.watch_data()
    old.start()
    wait_stuck(old)
    bring_archive(old.cluster)
    old.cluster.wait_healthy()
    old.cluster.wait_caught_up()
    assert has_same_data() and old.sql(BALANCES) == new.sql(BALANCES) == [(5001, 500001)]


@pytest.mark.postgresql("stored_clusters")
def test_a_member_that_has_replayed_discarded_commits_is_recreated(make_cluster):
    """Release 0.7.0 leaves it in that state."""
    cluster = stored.unpacked(make_cluster, "0.7.0-replayed-discarded-commits")
    old = cluster.nodes.pop()
    new = stored.resume(cluster).primary()
    cluster.nodes.append(old)
    bring_archive(cluster)
    old.start()
    old.cluster.wait_healthy(limit=400)
    old.cluster.wait_caught_up()
    seen_everywhere(new, "auto_reinit", "note", old)
    assert old.sql(BALANCES) == new.sql(BALANCES) == [(5001, 500001)]


def test_a_rewound_member_whose_first_segment_is_gone_is_recreated(make_cluster):
    """That segment also has the checkpoint from which its recovery begins."""
    cluster = init_cluster(make_cluster)
    configure(cluster, "-p", "wal_keep_size=16MB")
    primary = cluster.settle()
    primary.sql("select pg_switch_wal()")
    primary.sql("checkpoint")
    old, new = diverge(cluster)
    wait_for(lambda: new.sql("select txid_current()"), "a commit")
    remove_wal(new, [node for node in cluster.nodes if node is not old])
    old.start()
    cluster.wait_healthy(limit=300)
    seen_everywhere(new, "auto_reinit", "note", old)


def test_a_week_needs_a_bound_on_slots(make_cluster):
    """PostgreSQL 12 has no max_slot_wal_keep_size."""
    def limits(major):
        config = init_cluster(make_cluster, size=1, bin_dir=programs_of(major)).primary().rest("/config")[1]
        return config.get("member_slots_ttl"), config.get("member_slots_vacuum_ttl")

    assert limits(13) == (7 * 24 * 3600, 1800)
    assert limits(12) == (None, None)
