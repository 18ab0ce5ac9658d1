"""A member that returns needs neither a base backup nor a person."""

import re
from pathlib import Path

from lab.features import releases
from lab.features.configuration import configure
from lab.features.divergence import diverge, remove_wal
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


def diverged_beside_a_late_archive(make_cluster):
    """Only the archive has the new primary's first segment, and the former primary cannot read the archive yet.
    Returns both, and a function that brings the archive."""
    cluster = init_cluster(make_cluster)
    archive, mount = Path(cluster.directory, "archive"), Path(cluster.directory, "mount")
    cluster.make_directory(archive)
    configure(cluster, "-p", "archive_mode=on", "-p", f"archive_command=cp %p {archive}/%f",
              "-p", "wal_keep_size=16MB", "-s", f"postgresql.recovery_conf.restore_command=cp {mount}/%f %p")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = cluster.settle()
    primary.sql("create table accounts as select n, 100 balance from generate_series(1, 5000) n")
    primary.sql("select pg_switch_wal()")
    primary.sql("checkpoint")
    old, new = diverge(cluster, "update accounts set balance = 0 where n % 100 = 0")
    wait_for(lambda: new.sql("insert into accounts values (0, 1) returning n"), "a commit")
    remove_wal(new, [node for node in cluster.nodes if node is not old])
    return old, new, lambda: mount.symlink_to(archive)


def wait_stuck(node):
    wait_for(lambda: re.search("has already been removed|incorrect prev-link", node.log()),
             "the rewound server to look for WAL")


def test_a_rewound_member_waits_for_the_archive(make_cluster):
    old, new, bring_archive = diverged_beside_a_late_archive(make_cluster)
    has_same_data = old.watch_data()
    old.start()
    wait_stuck(old)
    bring_archive()
    old.cluster.wait_healthy()
    old.cluster.wait_caught_up()
    assert has_same_data() and old.sql(BALANCES) == new.sql(BALANCES) == [(5001, 500001)]


def test_a_member_that_has_replayed_discarded_commits_is_recreated(make_cluster):
    """Release 0.7.0 leaves it in that state."""
    old, new, bring_archive = diverged_beside_a_late_archive(make_cluster)
    current, old.binary = old.binary, releases.install(old.cluster, "0.7.0")
    old.start()
    wait_stuck(old)
    assert old.stop() == 0
    bring_archive()
    old.binary = current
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
