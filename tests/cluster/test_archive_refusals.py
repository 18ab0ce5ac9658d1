"""Two servers can offer the archive different files of one name. A file that no recovery needs must not stay queued."""

import glob
from pathlib import Path

from lab.features.backups import assert_restorable, backed_up_cluster, backup
from lab.features.findings import in_doctor, seen_everywhere
from lab.processes import thaw, wait_for


def start(make_cluster):
    """Without archive_timeout, all promotions of a test begin in one segment."""
    cluster = backed_up_cluster(make_cluster)
    primary = cluster.primary()
    primary.sql("alter system set archive_timeout = 0")
    primary.sql("select pg_reload_conf()")
    primary.sql("select pg_switch_wal()")
    primary.sql("create table t as select 1 as n")
    cluster.wait_caught_up()
    return cluster, primary


def archived(cluster, pattern):
    return list(cluster.repository.glob(f"archive/*/*/*/{pattern}"))


def wait_rejoined(cluster, primary, promoted):
    seen_everywhere(primary, "promoted_outside", "risk", promoted)
    assert cluster.settle() is primary


def wait_no_backlog(cluster):
    wait_for(lambda: not any(glob.glob(f"{node.data}.unarchived-*") for node in cluster.nodes), "empty backlogs")
    wait_for(lambda: "archiving_fails" not in {key[0] for key in in_doctor(cluster.primary())}, "the alarm's end")


def test_failover_after_a_promotion_by_hand(make_cluster):
    """Both promotions archive a .partial segment. PostgreSQL would retry the second for ever, and archive no more."""
    cluster, primary = start(make_cluster)
    promoted = cluster.standbys()[0]
    frozen = promoted.freeze_agent()
    promoted.sql("select pg_promote()")
    wait_for(lambda: archived(cluster, "*.partial-*"), "the first partial segment in the archive")
    thaw(frozen)
    wait_rejoined(cluster, primary, promoted)

    primary.sql("insert into t values (2)")
    primary.kill_all()
    successor = cluster.wait_primary(other_than=primary)
    successor.sql("insert into t values (3)")
    primary.start()
    cluster.settle()
    wait_for(lambda: "already exists in the repo1 archive with a different checksum" in successor.log(), "the refusal")
    # The repository also has the timeline of the promotion by hand, so the command asks which one is meant.
    assert_restorable(make_cluster, cluster, cluster.repository, f"--timeline={successor.timeline()}")
    wait_no_backlog(cluster)


def test_promotion_by_hand_while_the_repository_is_down(make_cluster):
    """The cluster cannot learn that the ID is taken, and uses it too. The other timeline's WAL must not get there."""
    cluster, primary = start(make_cluster)
    promoted = cluster.standbys()[0]
    away = Path(f"{cluster.repository}.away")
    cluster.repository.rename(away)
    frozen = promoted.freeze_agent()
    promoted.sql("select pg_promote()")
    stray = promoted.value("select pg_walfile_name(pg_switch_wal())")
    thaw(frozen)
    wait_rejoined(cluster, primary, promoted)
    wait_for(lambda: not glob.glob(f"{promoted.data}.unarchived-*"), f"{promoted} to give up its own timeline")

    primary.sql("insert into t values (2)")
    primary.kill_postmaster()
    successor = cluster.wait_primary(other_than=primary)
    successor.sql("insert into t values (3)")
    assert successor.value("select pg_walfile_name(pg_current_wal_lsn())") == stray
    away.rename(cluster.repository)
    cluster.settle()
    wait_for(lambda: backup(cluster, "list", check=False).returncode == 0, "a member to read the repository again")
    assert_restorable(make_cluster, cluster, cluster.repository)
    wait_no_backlog(cluster)
