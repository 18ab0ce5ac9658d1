"""With summarize_wal and archiving, a promotion waits for the WAL summarizer, which sleeps for up to 30 seconds."""

import os
import signal
import time
from pathlib import Path

import pytest

from lab.features.findings import seen_everywhere
from lab.processes import wait_for

pytestmark = pytest.mark.postgresql("summarize_wal")


def test_promotion_wakes_the_summarizer(make_cluster):
    parameters = {"summarize_wal": "on", "archive_mode": "on", "archive_command": "/bin/true"}
    cluster = make_cluster(size=2, ttl=20, dcs={"postgresql": {"parameters": parameters}}).start()
    primary = cluster.wait_healthy()
    (standby,) = cluster.standbys()
    primary.sql("create table ends_inside_a_segment ()")
    cluster.wait_caught_up()
    (summarizer,) = wait_for(lambda: standby.backends("walsummarizer"), "the summarizer")
    for _ in range(20):  # its sleep doubles each time that it finds no new WAL
        os.kill(summarizer, signal.SIGUSR1)
        time.sleep(0.05)
    reader = standby.connect().cursor()
    reader.execute("begin")
    primary.kill_postmaster()
    assert cluster.wait_primary(other_than=primary) is standby
    reader.execute("select pg_is_in_recovery()")  # a promotion that stalls terminates this session
    assert reader.fetchone() == (False,)


def archiving_cluster(make_cluster, **parameters):
    """Returns the cluster, its primary, its standby and the archive."""
    cluster = make_cluster(size=2, ttl=20)
    archive = Path(cluster.directory, "archive")
    cluster.make_directory(str(archive))
    cluster.dcs["postgresql"]["parameters"] = {
        **cluster.dcs["postgresql"].get("parameters", {}),
        "summarize_wal": "on", "archive_mode": "on", "archive_command": f"cp %p {archive}/%f", **parameters}
    for node in cluster.nodes:
        node.write_config()
    primary = cluster.start().wait_healthy()
    assert primary.value("show summarize_wal") == "on"
    primary.sql("create table t (i int)")
    cluster.wait_caught_up()
    return cluster, primary, cluster.standbys()[0], archive


def wait_summarizing(node):
    lsn = node.value("select pg_current_wal_lsn()")
    wait_for(lambda: node.value("show summarize_wal") == "on", "summarize_wal to be on")
    node.sql("insert into t values (0)")
    node.sql("checkpoint")
    wait_for(lambda: node.value("select summarized_lsn >= %s from pg_get_wal_summarizer_state()", lsn), "a new summary")


def test_standby_that_never_opened_is_promoted(make_cluster):
    cluster, primary, standby, archive = archiving_cluster(make_cluster)
    client = primary.connect()
    client.cursor().execute("begin;" + "savepoint s; insert into t values (1); release s;" * 70)
    primary.sql("checkpoint")
    cluster.wait_caught_up()
    standby.sql("checkpoint")
    standby.stop()
    standby.start()
    wait_for(lambda: primary.value("select count(*) from pg_stat_replication where state = 'streaming'"), "streaming")
    assert not standby.backends("walsummarizer")
    primary.prevent_start()
    primary.kill_postmaster()
    assert cluster.wait_primary(other_than=primary) is standby
    seen_everywhere(standby, "full_backup_needed", "risk", standby, "must be a full one")
    wait_summarizing(standby)
    (partial,) = wait_for(lambda: list(archive.glob("*.partial")), "the partial segment in the archive")
    assert not partial.with_suffix("").exists()


def test_promotion_with_summarization_turned_off_by_hand(make_cluster):
    """On PostgreSQL 17 the summarizer then misses the segment that was renamed to .partial."""
    cluster, primary, standby, _ = archiving_cluster(make_cluster)
    cluster.set_parameter("summarize_wal", "off")
    wait_for(lambda: not standby.backends("walsummarizer"), "the summarizer to end")
    primary.sql("select pg_switch_wal()")
    primary.sql("insert into t values (1)")
    cluster.wait_caught_up()
    primary.kill_postmaster()
    assert cluster.wait_primary(other_than=primary) is standby
    cluster.set_parameter("summarize_wal", "on")
    wait_summarizing(standby)


def test_summarizer_at_a_gap_is_off_until_the_gap_is_gone(make_cluster):
    cluster, primary, standby, _ = archiving_cluster(make_cluster, wal_keep_size="16MB")

    def next_segment(node):
        node.sql("insert into t values (1)")
        return node.value("select pg_walfile_name(pg_switch_wal())")

    cluster.set_parameter("summarize_wal", "off")
    wait_for(lambda: not standby.backends("walsummarizer"), "the summarizer to end")
    segments = [next_segment(primary) for _ in range(3)]
    primary.sql("checkpoint")
    cluster.wait_caught_up()
    Path(standby.data, "pg_wal", segments[1]).unlink()
    cluster.set_parameter("summarize_wal", "on")
    seen_everywhere(standby, "summarization_off", "risk", standby)
    primary.prevent_start()
    primary.kill_postmaster()
    assert cluster.wait_primary(other_than=primary) is standby

    def resumed():
        standby.sql("select pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) from pg_replication_slots")
        standby.sql("checkpoint")
        return standby.value("show summarize_wal") == "on"

    for _ in range(3):
        next_segment(standby)
    wait_for(resumed, "summarize_wal to be on")
    wait_summarizing(standby)
    seen_everywhere(standby, "full_backup_needed", "risk", standby)
