"""Two servers can offer the archive different files of one name. A file that no recovery needs must not stay queued."""

import glob
from pathlib import Path

from lab.features.backups import archive, assert_restorable, backed_up_cluster, backup, rows
from lab.features.configuration import configure
from lab.features.findings import in_doctor, seen_everywhere
from lab.features.kept_commits import pg_ctl
from lab.processes import thaw, wait_for


def start(make_cluster):
    """Without archive_timeout, all promotions of a test begin in one segment."""
    cluster = backed_up_cluster(make_cluster)
    primary = cluster.primary()
    configure(cluster, "-p", "archive_timeout=0")
    primary.sql("select pg_switch_wal()")
    primary.sql("create table t as select 1 as n")
    cluster.wait_caught_up()
    return cluster, primary


def archived(cluster, pattern):
    return list(cluster.repository.glob(f"archive/*/*/*/{pattern}"))


def give_primarys_command(stray, primary):
    """Up to 0.5.0, a standby had an archive_command that works after a promotion by hand."""
    command = primary.value("select quote_literal(current_setting('archive_command'))")
    with Path(stray.data, "postgresql.conf").open("a", encoding="utf-8") as file:
        file.write(f"archive_command = {command.replace(primary.directory, stray.directory)}\n")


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
    give_primarys_command(promoted, primary)
    promoted.sql("select pg_reload_conf()")
    promoted.sql("select pg_promote()")
    wait_for(lambda: archived(cluster, f"{primary.timeline():08X}*.partial-*"), "its partial segment in the archive")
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
    assert not glob.glob(f"{promoted.data}.unarchived-*")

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


def test_reinit_of_a_member_with_the_clusters_timeline_id(make_cluster):
    """pgBackRest would let that member's history file replace the cluster's."""
    cluster, primary = start(make_cluster)
    promoted, successor = cluster.standbys()
    away = Path(f"{cluster.repository}.away")
    cluster.repository.rename(away)
    promoted.stop()
    pg_ctl(promoted, "start")
    pg_ctl(promoted, "promote")
    stray = promoted.value("select pg_walfile_name(pg_switch_wal())")
    primary.sql("insert into t values (2)")
    cluster.settle()
    cluster.switchover(successor)
    successor.sql("insert into t values (3)")
    assert successor.timeline() == int(stray[:8], 16)
    promoted.start()
    seen_everywhere(successor, "rejoin_refused", "wrong", promoted)
    away.rename(cluster.repository)
    archive(cluster)

    cluster.cli("reinit", promoted.name, "--force", "--wait", node=successor)
    cluster.settle()
    wait_no_backlog(cluster)
    wait_for(lambda: backup(cluster, "list", check=False).returncode == 0, "a member to read the repository again")
    assert_restorable(make_cluster, cluster, cluster.repository)


def test_runbook_after_a_standby_has_archived_under_the_clusters_timeline_id(make_cluster):
    """The standby has the primary's archive_command, as up to 0.5.0. The switchover comes before that member's agent
    returns, so no comparison sees both on one timeline."""
    cluster, primary = start(make_cluster)
    stray, successor = cluster.standbys()
    stray.stop()
    give_primarys_command(stray, primary)
    Path(stray.data, "standby.signal").unlink()
    pg_ctl(stray, "start")
    segment = stray.value("select pg_walfile_name(pg_switch_wal())")
    wait_for(lambda: archived(cluster, f"{segment}-*"), "the stray segment in the archive")
    pg_ctl(stray, "stop")
    primary.sql("insert into t values (2)")
    primary.sql("select pg_switch_wal()")
    wait_for(lambda: "with a different checksum" in primary.log(), "the refusal")
    cluster.settle()
    cluster.switchover(successor)

    stray.start()
    seen_everywhere(successor, "rejoin_refused", "wrong", stray)
    cluster.cli("reinit", stray.name, "--force", "--wait", node=successor)
    cluster.settle()
    backup(cluster, "now", "--full")
    for path in glob.glob(f"{primary.data}.unarchived-*/{segment}"):
        Path(path).unlink()
    assert [rows(node) for node in cluster.nodes] == [[1, 2]] * 3
    assert_restorable(make_cluster, cluster, cluster.repository)
    wait_for(lambda: "archiving_fails" not in {key[0] for key in in_doctor(successor)}, "the alarm's end")
