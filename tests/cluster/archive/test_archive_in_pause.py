"""A failover waits for the archive's segments only if they can hold a commit that the successor lacks (S134)."""

from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from lab.features.backups import UNSCHEDULED, archive, assert_restorable, backed_up_cluster, backup, new_directory
from lab.features.configuration import configure
from lab.features.history_files import name, wait_archived, with_archive, write
from lab.features.restore import assert_everywhere, insert, restore
from lab.features.scripts import own_binaries
from lab.plain_postgres import bin_dir
from lab.processes import freeze, wait_for


def start(make_cluster, mode):
    """Each member notes what it asks the archive for."""
    cluster = with_archive(make_cluster(ttl=6, dcs={"synchronous_mode": mode}), "on")
    for node in cluster.nodes:
        command = f"echo %f >> {node.directory}/asked; cp {cluster.archive}/%f %p"
        node.extra["postgresql"]["recovery_conf"] = {"restore_command": command}
        node.write_config()
    primary = cluster.start().settle()
    wait_archived(primary, write(primary, "before"))
    primary.sql("insert into t values ('streamed')")
    cluster.wait_caught_up()
    cluster.wait_known_caught_up(cluster.standbys())
    wait_skipping(cluster.standbys())
    for node in cluster.nodes:
        Path(node.directory, "asked").unlink(missing_ok=True)
    return cluster, primary


def wait_skipping(standbys):
    wait_for(lambda: all(Path(node.raft, "skip-archive").exists() for node in standbys), "the standbys to stream")


def asked(node):
    path = Path(node.directory, "asked")
    return path.read_text(encoding="ascii").split() if path.exists() else []


def values(node):
    return {value for value, in node.sql("select a from t")}


def crash(cluster, primary):
    primary.kill_postmaster()


def switch_over(cluster, primary):
    cluster.cli("switchover", "--force")


def lose_host(cluster, primary):
    primary.kill_all()


@pytest.mark.parametrize("fault, mode", [(crash, "off"), (switch_over, "off"), (lose_host, "quorum")])
def test_a_proven_successor_asks_only_for_its_timeline_id(make_cluster, fault, mode):
    cluster, old = start(make_cluster, mode)
    standbys = cluster.standbys()
    fault(cluster, old)
    new = cluster.wait_primary(other_than=old)
    new.sql("insert into t values ('after')")
    for node in standbys:
        wait_for(lambda: "after" in values(node), f"{node} to follow")
        assert [file for file in asked(node) if not file.endswith(".history")] == []
    assert name(2) in asked(new)


def test_a_change_of_role_tries_no_configuration(make_cluster):
    """After `backup setup`, a standby's archive_command differs from the primary's (S151)."""
    cluster = make_cluster(size=2)
    for node in cluster.nodes:
        note = f'case "$*" in *--log_min_messages=fatal*) echo try >> {node.directory}/asked; esac'
        own_binaries(node, postgres=f'{note}; exec {bin_dir()}/postgres "$@"\n')
    cluster.start().settle()
    backup(cluster, "setup", "--force", "--repository", str(new_directory(cluster)), *UNSCHEDULED)
    former = cluster.settle()
    tried = [asked(node) for node in cluster.nodes]
    assert all(tried)

    switch_over(cluster, former)
    assert "standby.signal" not in cluster.settle().value("show archive_command")
    assert "standby.signal" in former.value("show archive_command")
    assert [asked(node) for node in cluster.nodes] == tried


def test_an_asynchronous_successor_replays_what_only_the_archive_has(make_cluster):
    cluster, old = start(make_cluster, "off")
    cluster.patch({"maximum_lag_on_failover": 1 << 30})
    for pid, in old.sql("select pid from pg_stat_replication"):
        freeze(lambda: [pid])
    wait_archived(old, write(old, "only archived"))
    old.kill_all()
    assert "only archived" in values(cluster.wait_primary(other_than=old))


def test_a_standby_that_cannot_stream_goes_back_to_the_archive(make_cluster):
    """It does so without its agent too."""
    cluster, primary = start(make_cluster, "off")
    standbys = cluster.standbys()
    standbys[0].kill_agent()
    primary.sql("alter role replicator nologin")
    primary.sql("select pg_terminate_backend(pid) from pg_stat_replication")
    write(primary, "only archived")
    for node in standbys:
        wait_for(lambda: "only archived" in values(node), f"{node} to restore the segment")


def test_a_standby_whose_replay_was_held_up_does_not_pass_the_fork(make_cluster):
    """A report delays its replay until after the failover. The archive has the lost primary's WAL beyond the fork."""
    cluster, old = start(make_cluster, "quorum")
    successor, reporting = cluster.standbys()
    reporting.extra["tags"] = {"nosync": True}  # the agent would end the report on a standby that commits can wait for
    reporting.write_config()
    assert reporting.rest("/reload", "POST", {})[0] == 202
    wait_for(lambda: old.value("show synchronous_standby_names") == f"ANY 1 ({successor.name})", "the synchronous set")
    old.sql("create table report (n int)")
    cluster.wait_caught_up()
    wait_for(lambda: reporting.value("select to_regclass('report') is not null"), "the table")
    with closing(psycopg2.connect(reporting.dsn())) as report:
        report.cursor().execute("select * from report")
        old.sql("truncate report")
        wait_for(lambda: not Path(reporting.raft, "skip-archive").exists(), "replay to be held up")
        for node in (reporting, successor):
            old.sql("insert into t values (%s)", node.name)
            freeze(lambda: [old.value("select pid from pg_stat_replication where application_name = %s", node.name)])
        old.sql("select pg_logical_emit_message(false, '', 'beyond the fork')")
        wait_archived(old, old.value("select pg_walfile_name(pg_switch_wal())"))
        old.kill_all()
        assert cluster.wait_primary(other_than=old) is successor
        wait_skipping([reporting])
    wait_for(lambda: successor.name in values(reporting), "the standby to follow")
    assert "pg_rewind" not in reporting.whole_log()


def test_a_rewind_takes_from_the_archive_what_a_checkpoint_has_removed(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    if cluster.settle().value("select current_setting('server_version_num')::int") < 130000:
        pytest.skip("pg_rewind can use the archive from PostgreSQL 13")
    configure(cluster, "-s", "ttl=6", "-s", "auto_reinit_per_day=0", "-p", "wal_keep_size=16MB")
    old = cluster.settle()
    old.sql("checkpoint")
    insert(cluster, 1)
    archive(cluster)
    insert(cluster, 2)
    cluster.wait_caught_up()
    for pid, in old.sql("select pid from pg_stat_replication"):
        freeze(lambda: [pid])
    old.sql("select pg_logical_emit_message(false, '', 'beyond the fork')")
    archive(cluster)
    old.sql("checkpoint")
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    old.start()
    assert assert_everywhere(cluster, [1, 2]) is new
    assert "could not find previous WAL record" not in old.whole_log()


def test_a_restore_follows_a_fork_that_the_archived_wal_has_passed(make_cluster):
    """The lost primary has archived a batch job's WAL, of which the standbys have nothing."""
    cluster = backed_up_cluster(make_cluster)
    configure(cluster, "-s", "ttl=6")
    old, standbys = cluster.settle(), cluster.standbys()
    insert(cluster, 1)
    cluster.wait_caught_up()
    wait_skipping(standbys)
    for pid, in old.sql("select pid from pg_stat_replication"):
        freeze(lambda: [pid])
    old.sql("set synchronous_commit = local; insert into t values (-1)")
    old.sql("select pg_logical_emit_message(false, '', repeat('x', 40 << 20))")
    wait_archived(old, old.value("select pg_walfile_name(pg_switch_wal())"))
    old.kill_all()

    new = cluster.wait_primary(other_than=old)
    target = insert(cluster, 2)
    insert(cluster, 3)
    old.start()
    assert assert_everywhere(cluster, [1, 2, 3]) is new
    wait_for(lambda: list(cluster.repository.glob("archive/*/*/*.failover")), "the note of the failover")
    assert_restorable(make_cluster, cluster, cluster.repository)
    keeper = cluster.settle()
    restore(cluster, "--to", target, "--force")
    restore(cluster, "switch", "--force")
    assert_everywhere(cluster, [1, 2], but=keeper)
