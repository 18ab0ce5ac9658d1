"""WAL streams between this release's commit module and the last release's."""

import os
import signal

from lab.features import releases
from lab.features.configuration import configure, set_in_auto_conf
from lab.features.streams import MEGABYTE, differing, end_streams, half_segment, streamed
from lab.host import init_cluster
from lab.processes import freeze, thawing, wait_for
from lab.shape import ShapedCluster, shaped_cluster
from lab.story import step, with_long_lease


def upgrade(node, program):
    """Its server gets the new module at its start."""
    node.stop()
    node.binary = program
    node.start()
    node.cluster.settle()


def test_either_side_may_be_older(make_cluster):
    cluster = make_cluster(size=0)
    current, cluster.binary = cluster.binary, releases.install(cluster, releases.LAST)
    primary = with_long_lease(init_cluster(lambda **_: cluster)).settle()
    newer, older = cluster.standbys()
    upgrade(newer, current)

    with step("an older primary serves a resumed stream, and sends its padding"):
        half_segment(primary)
        end_streams(primary)
        assert streamed(newer, primary) < MEGABYTE < streamed(older, primary)
        assert differing(primary) == [] and streamed(newer, primary) > 4 * MEGABYTE

    with step("an older standby gets plain messages"):
        cluster.switchover(to=newer)
        half_segment(newer)
        assert differing(newer) == [] and streamed(older, newer) > 16 * MEGABYTE


def test_an_older_successor_keeps_no_position_behind_its_fork(make_cluster):
    """S336. No agent ends that walsender here, as after a promotion without SQL."""
    cluster = make_cluster(ShapedCluster, size=0)
    current, cluster.binary = cluster.binary, releases.install(cluster, releases.LAST)
    old = with_long_lease(shaped_cluster(lambda *_, **__: cluster, backups=False)).settle()
    new, other = cluster.standbys()
    upgrade(other, current)
    configure(cluster, "-p", "wal_receiver_status_interval=1")
    cluster.cli("pause", "--wait")
    sender = f"select %s from pg_stat_replication where application_name = '{other}'"

    with step("the successor has a part of a record, and the other survivor streams it from there"):
        job = old.connect().cursor()
        cluster.limit_links(2_000_000)
        job.execute("select pg_logical_emit_message(false, '', repeat('x', 32 << 20))")
        wait_for(lambda: new.value("select pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn() > 300000"), "a part")
        old.lose_power()
        cluster.limit_links(None)
        for node in (new, other):
            node.freeze_agent()
        password = other.settings()["postgresql"]["authentication"]["replication"]["password"]
        conninfo = f"{other.value('show primary_conninfo')} host={new.address} password={password}"
        set_in_auto_conf(other, "primary_conninfo", conninfo)
        set_in_auto_conf(other, "primary_slot_name", "")
        other.sql("select pg_reload_conf()")
        wait_for(lambda: new.value(sender % "flush_lsn > pg_last_wal_replay_lsn()"), "its report")

    with step("the promotion ends that stream"), thawing(freeze(lambda: other.backends("startup"))):
        for receiver in new.backends("walreceiver"):
            os.kill(receiver, signal.SIGTERM)
        assert new.value("select pg_promote()")
        wait_for(lambda: new.sql(sender % "state") == [("startup",)], "the end of the stream")
        assert not new.value(sender % "flush_lsn > pg_last_wal_replay_lsn()")
