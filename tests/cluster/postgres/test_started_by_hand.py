"""A member whose PostgreSQL, or whose data directory, the owner has touched without the agent (S144)."""

import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from lab.features.backups import backed_up_cluster
from lab.features.canceled_commits import begin_commit
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.kept_commits import copies, pg_ctl, rescue
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for

AGREES = "agree with those of"
DOUBTS = {"start_unverified", "promoted_outside", "rejoin_refused", "commits_kept"}


def try_by_hand(node):
    pg_ctl(node, "start")
    pg_ctl(node, "stop")


def rejoins_unsuspected(node, primary):
    assert node.cluster.settle() is primary
    node.cluster.wait_caught_up()
    assert not DOUBTS & {code for code, *_ in in_api(node)}
    assert not copies(node)


def keep_little_wal(cluster):
    cluster.cli("edit-config", "--force", "--pg=wal_keep_size=16MB", "--set=postgresql.use_slots=false")
    for node in cluster.databases():
        wait_for(lambda node=node: node.value("show wal_keep_size") == "16MB", f"the setting on {node}")
        wait_for(lambda node=node: not node.value("select count(*) from pg_replication_slots"), "the slots to go")


def remove_old_wal(primary, node):
    """From `node`, as a week's work does."""
    current = Path(node.data, "pg_wal", primary.value("select pg_walfile_name(pg_current_wal_insert_lsn())"))

    def is_removed():
        primary.sql("select pg_logical_emit_message(true, '', ''), pg_switch_wal()")
        primary.sql("checkpoint")
        end = primary.value("select pg_current_wal_flush_lsn()")
        for standby in primary.cluster.databases():
            if standby is not primary and standby.postmaster():
                wait_for(lambda standby=standby: standby.value(f"select pg_last_wal_replay_lsn() >= '{end}'"), "replay")
                standby.sql("checkpoint")
        return not current.exists()

    wait_for(is_removed, f"{node} to remove its WAL")


def test_wal_that_ends_where_the_primarys_does(make_cluster):
    """With archiving, each clean shutdown ends a segment and writes one record, so no position tells the two apart."""
    cluster = backed_up_cluster(make_cluster)
    first, (second, tried) = cluster.settle(), cluster.standbys()
    first.sql("create table t with (fillfactor = 10) as select 0 as n from generate_series(1, 50)")
    first.sql("select pg_switch_wal()")
    first.sql("checkpoint")
    cluster.wait_caught_up()
    tried.stop()
    first.sql("update t set n = 1")
    cluster.cli("switchover", "--force", "--candidate", second.name, node=first)

    signal = Path(tried.data, "standby.signal")
    signal.rename(away := Path(tried.directory, "signal"))
    try_by_hand(tried)
    away.rename(signal)
    try_by_hand(tried)
    tried.start()
    seen_everywhere(second, "rejoin_refused", "wrong", tried)
    assert "the WAL here differs from that of" in tried.log()
    assert len(copies(tried)) == 1 and tried.postmaster() is None

    cluster.cli("reinit", "--force", "--wait", tried.name, node=second)
    cluster.wait_caught_up()
    assert tried.value("select sum(n) from t") == 50


def test_a_harmless_start_is_cleared(make_cluster):
    cluster = init_cluster(make_cluster)
    primary, (standby, _) = cluster.settle(), cluster.standbys()
    with cluster.writers() as writers:
        for stop in (standby.stop, standby.kill_all, standby.kill_agent):
            stop()
            standby.start()
            rejoins_unsuspected(standby, primary)
        assert AGREES not in standby.whole_log()  # the agent's own starts need no comparison

        standby.stop()
        writers.wait_writes()
        try_by_hand(standby)
        standby.start()
        rejoins_unsuspected(standby, primary)
        assert standby.whole_log().count(AGREES) == 1

        cluster.cli("pause", "--wait")
        pg_ctl(standby, "restart")
        wait_for(lambda: standby.whole_log().count(AGREES) == 2, "the comparison of the adopted server")
        cluster.cli("resume", "--wait")
        rejoins_unsuspected(standby, primary)
    cluster.verify(writers)


@pytest.mark.parametrize("story", ["writes", "writes and is a standby again", "reads"])
def test_a_former_primary_keeps_what_it_has_committed_without_its_agent(make_cluster, story):
    """S113. The owner gets it going without the standbys, and tidies up afterwards."""
    cluster = init_cluster(make_cluster)
    former = cluster.settle()
    former.sql("create table t as select 1 as n")
    former.kill_all()
    primary = cluster.wait_primary()

    pg_ctl(former, "start")
    former.sql("alter system set synchronous_standby_names = ''")
    former.sql("select pg_reload_conf()")
    wait_for(lambda: former.value("show synchronous_standby_names") == "", "the reload")
    former.sql("select from t" if story == "reads" else "insert into t values (2)")
    former.sql("alter system reset synchronous_standby_names")
    pg_ctl(former, "stop")
    if "standby" in story:
        run(["touch", f"{former.data}/standby.signal"])
        pg_ctl(former, "start")
    former.start()
    if story == "reads":
        rejoins_unsuspected(former, primary)
    else:
        assert rescue(former, primary, "no synchronous standby") == [1, 2]
        assert "no client was told" not in former.log()


def test_a_former_primary_keeps_a_waiting_commit_that_it_has_shown_without_its_agent(make_cluster):
    """S113. No commit follows that start, so the WAL does not tell."""
    cluster = init_cluster(make_cluster)
    former = cluster.settle()
    former.sql("create table t as select 1 as n")
    for pid in former.backends("walsender"):
        os.kill(pid, signal.SIGSTOP)
    with ThreadPoolExecutor() as pool, closing(former.connect()) as session:
        try:
            begin_commit(pool, former, session, "insert into t values (2)")
        finally:
            former.kill_all()
    primary = cluster.wait_primary()

    pg_ctl(former, "start")
    assert former.value("select max(n) from t") == 2
    pg_ctl(former, "stop")
    former.start()
    assert rescue(former, primary, "no synchronous standby") == [1, 2]


@pytest.mark.parametrize("story", ["lost", "stopped", "killed session", "reads"])
def test_a_former_primary_keeps_what_it_has_committed_in_single_user_mode(make_cluster, story):
    """S113. No standby can connect in that mode, and it does not write postmaster.opts."""
    cluster = init_cluster(make_cluster)
    former = cluster.settle()
    former.sql("create table t as select 1 as n")
    if story == "stopped":  # the standbys then have the shutdown checkpoint, so no start lies wholly beyond the fork
        former.stop()
    else:
        former.kill_all()
    primary = cluster.wait_primary()

    statements = "select from t\n" if story == "reads" else "insert into t values (2)\n"
    if story == "killed session":
        statements += "copy t to program 'kill -9 $(head -1 postmaster.pid | tr -d -)'\n"
    Path(former.data, "standby.signal").unlink(missing_ok=True)
    run([f"{bin_dir()}/postgres", "--single", "-D", former.data, "-c", "synchronous_standby_names=", "postgres"],
        input=statements, check=story != "killed session")
    former.start()
    if story == "reads":
        rejoins_unsuspected(former, primary)
    else:
        assert rescue(former, primary, "no synchronous standby") == [1, 2]


def test_the_archive_has_what_the_primary_has_removed(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=2, witness=True)
    primary = cluster.settle()
    (standby,) = (node for node in cluster.databases() if node is not primary)
    keep_little_wal(cluster)
    standby.kill_agent()
    primary.sql("create table t as select 1 as n")
    wait_for(lambda: standby.value("select to_regclass('t')"), "the standby to replay")
    pg_ctl(standby, "restart")
    pg_ctl(standby, "stop")
    remove_old_wal(primary, primary)
    standby.start()
    rejoins_unsuspected(standby, primary)
    assert AGREES in standby.log()


def test_what_cannot_be_compared_is_reported_and_loses_ties(make_cluster):
    cluster = init_cluster(make_cluster)
    primary, tried, other = cluster.nodes
    keep_little_wal(cluster)
    tried.kill_agent()
    remove_old_wal(primary, tried)
    pg_ctl(tried, "restart")
    tried.start()
    seen_everywhere(primary, "start_unverified", "note", tried)
    cluster.settle()
    cluster.wait_caught_up()

    cluster.cli("switchover", "--force", node=primary)
    assert cluster.settle() is other  # otherwise the lower name wins
    cluster.cli("reinit", "--force", "--wait", tried.name, node=other)
    gone_everywhere(other, "start_unverified")


@pytest.mark.parametrize("agent", ["stopped", "paused"])
def test_a_refresh_from_the_primary_is_no_promotion(make_cluster, agent):
    """As with rsync and PostgreSQL's list of exclusions, which keeps the standby's own pgsql_tmp files."""
    cluster = init_cluster(make_cluster, size=2, witness=True)
    primary, standby, _ = cluster.nodes
    if agent == "paused":
        cluster.cli("pause", "--wait")
        pg_ctl(standby, "stop")
    else:
        standby.stop()
    names = ("pg_backup_start('', true)", "pg_backup_stop(false)")
    if primary.value("select current_setting('server_version_num')::int < 150000"):
        names = ("pg_start_backup('', true, false)", "pg_stop_backup(false, false)")
    with closing(primary.connect()) as session:
        cursor = session.cursor()
        cursor.execute(f"select {names[0]}")
        skipped = shutil.ignore_patterns("pgsql_tmp*", "postmaster.pid", "pg_replslot", "*.conf", "pg_stat_tmp")
        shutil.copytree(primary.data, standby.data, ignore=skipped, dirs_exist_ok=True)
        run(["chown", "-R", f"--reference={primary.data}", standby.data], as_root=True)
        if agent == "paused":
            seen_everywhere(primary, "promoted_outside", "risk", standby)
        cursor.execute(f"select labelfile from {names[1]}")
        label = Path(standby.data, "backup_label")
        label.write_text(cursor.fetchone()[0], encoding="ascii")
        os.chown(label, os.stat(standby.data).st_uid, -1)
    if agent == "paused":
        gone_everywhere(primary, "promoted_outside")
        cluster.cli("resume", node=primary)
    else:
        standby.start()
    rejoins_unsuspected(standby, primary)
