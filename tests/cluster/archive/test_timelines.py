"""Numbers of timelines (S8), and a standby whose WAL is gone."""

import glob
import os
import re
import signal

import psycopg2
import pytest

from lab import processes
from lab.cluster import PASSWORD
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.features.replicas import tag
from lab.processes import wait_for


def history(node, timeline):
    """Lines of the node's history file of that timeline, without comments; None when there is no file."""
    path = os.path.join(node.data, "pg_wal", f"{timeline:08X}.history")
    if not os.path.exists(path):
        return None
    with open(path, encoding="utf-8") as file:
        return [line.split() for line in file if line.strip() and not line.startswith("#")]


def test_two_promotions_unheard(make_cluster):
    """The new primary dies before anybody has streamed from it; another standby, still on the old timeline, is
    promoted next. It takes another number, so the dead one is rewound when it returns."""
    cluster = make_cluster()
    cluster.start()
    first = cluster.wait_healthy()
    second, third = [node for node in cluster.nodes if node is not first]
    old = first.timeline()
    first.sql("create table t (i int)")
    first.sql("insert into t select generate_series(1, 100)")
    cluster.wait_caught_up()
    third.extra = {"tags": {"nofailover": True}}
    third.write_config()
    third.process.send_signal(signal.SIGHUP)
    wait_for(
        lambda: cluster.members(first)[third.name].get("tags") == {"nofailover": True}, "the tag of the third node"
    )
    frozen = processes.freeze(lambda: third.backends("walreceiver"))
    assert frozen
    try:
        first.kill_all()
        assert cluster.wait_primary(other_than=first) is second
        second.sql("insert into t select generate_series(1001, 1100)")
        unheard = second.timeline()
        assert unheard > old
        wait_for(
            lambda: third.rest("/state")[1]["lock"]["timeline"] == unheard, "the number in the replicated state"
        )
        second.kill_all()
    finally:
        processes.thaw(frozen)
    first.start()
    # It may not lead: it was a primary, and the cluster has been on a newer timeline since.
    refusal = "must be compared with a later primary"
    wait_for(lambda: refusal in first.whole_log(), "the former primary's refusal")
    first.kill_agent()  # the next one finds a running standby, and has not seen that it was a primary
    said = first.whole_log().count(refusal)
    first.start()
    wait_for(lambda: first.whole_log().count(refusal) > said, "the refusal after a restart of the agent")
    third.extra = {}
    third.write_config()
    third.process.send_signal(signal.SIGHUP)
    assert cluster.wait_primary(other_than=first) is third
    third.sql("insert into t select generate_series(2001, 2100)")
    assert third.timeline() > unheard
    assert [int(line[0]) for line in history(third, third.timeline())][-1] == old
    second.start()
    assert cluster.wait_healthy() is third
    for node in cluster.nodes:
        assert node.timeline() == third.timeline()
        assert not glob.glob(os.path.join(node.data, "pg_wal", "archive_status", f"{unheard:08X}.history.ready"))
    cluster.wait_caught_up()
    for node in cluster.nodes:
        assert node.value("select count(*) from t") == 200
        assert node.value("select count(*) from t where i between 1001 and 1100") == 0
    assert "running pg_rewind from" in second.whole_log()
    assert history(second, third.timeline()) == history(third, third.timeline())


@pytest.mark.parametrize("ahead", [0, 100000])
def test_promotion_at_the_edge_of_a_timeline(make_cluster, ahead):
    """Standbys that have heard of a new timeline, and lose its primary before they have received anything of it: they
    have its history file and an empty segment. PostgreSQL prefers that to the complete one. With `ahead` bytes they had
    not even reached its beginning, and the next timeline names one as parent that they never followed."""
    cluster = make_cluster()
    cluster.start()
    first = cluster.wait_healthy()
    first.sql("create table t as select generate_series(1, 100) i")
    cluster.wait_caught_up()
    name, unheard = first.value("select pg_walfile_name(pg_current_wal_lsn())"), first.timeline() + 1
    standbys = cluster.standbys()
    for node in standbys:
        tag(node, nofailover=True)
    first.kill_all()
    wait_for(lambda: not any(node.sql("select 1 from pg_stat_wal_receiver") for node in standbys), "final positions")
    begin = max(node.value("select pg_last_wal_receive_lsn() + %s", ahead) for node in standbys)
    for node in standbys:
        wal = os.path.join(node.data, "pg_wal")
        with open(os.path.join(wal, f"{unheard:08X}.history"), "w", encoding="ascii") as file:
            file.write(f"{unheard - 1}\t{begin}\tno recovery target specified\n")
        with open(os.path.join(wal, f"{unheard:08X}{name[8:]}"), "wb") as file:
            file.truncate(16 << 20)
        for file in (f"{unheard:08X}.history", f"{unheard:08X}{name[8:]}"):
            cluster.give(os.path.join(wal, file))
    for node in standbys:
        tag(node)
    second = cluster.wait_primary(other_than=first)
    second.sql("insert into t select generate_series(101, 200)")
    assert second.timeline() > unheard
    first.start()
    assert cluster.wait_healthy() is second
    cluster.wait_caught_up()
    begins = [int(line[1].replace("/", ""), 16) for line in history(second, second.timeline())]
    assert begins == sorted(begins)
    for node in cluster.nodes:
        assert node.value("select count(*) from t") == 200
        with open(os.path.join(node.directory, "pglog", "postgresql.log"), encoding="utf-8") as file:
            assert "PANIC" not in file.read()


def test_timeline_of_received_wal(make_cluster):
    """A standby that has WAL of a new primary says so also when that one is gone and the control file still names
    the timeline before: else it would pass for one that cannot have acknowledged anything."""
    cluster = make_cluster()
    cluster.start()
    first = cluster.wait_healthy()
    second, third = [node for node in cluster.nodes if node is not first]
    cluster.cli("pause", "--wait", node=first)
    cluster.cli("switchover", "--candidate", second.name, "--force", node=first)
    assert cluster.wait_healthy() is second
    second.sql("create table t (i int)")
    cluster.wait_caught_up()
    new = second.timeline()
    second.kill_all()
    third.kill_agent()
    third.start()
    wait_for(lambda: third.rest("/patroni")[1].get("timeline") == new, "the new timeline of a standby without primary")


def test_wal_is_gone(make_cluster):
    """Without slots the primary removes WAL that an absent standby needs: that is said, and nothing is wiped
    until somebody asks for it."""
    cluster = make_cluster(
        dcs={"postgresql": {"use_slots": False, "parameters": {"wal_keep_size": "16MB", "max_wal_size": "80MB"}}}
    )
    cluster.start()
    leader = cluster.wait_healthy()
    absent = cluster.standbys()[0]
    same_data = absent.watch_data()
    absent.stop()
    segment = os.path.join(leader.data, "pg_wal", leader.value("select pg_walfile_name(pg_current_wal_lsn())"))
    leader.sql("create table filler (i int)")

    def removed():
        leader.sql("insert into filler values (1)")
        leader.sql("select pg_switch_wal()")
        leader.sql("checkpoint")
        return not os.path.exists(segment)

    wait_for(removed, "the removal of WAL")
    absent.start()
    wait_for(lambda: absent.metric("wal_gone"), "the metric")
    assert not leader.metric("wal_gone")
    wait_for(
        lambda: "has removed WAL that this node needs" in cluster.cli("list", node=leader).stdout, "the reason in list"
    )
    assert "pgquorum reinit" in absent.whole_log()
    assert same_data()
    cluster.cli("reinit", cluster.scope, absent.name, "--force", node=leader)
    assert cluster.wait_healthy() is leader
    wait_for(lambda: not absent.metric("wal_gone"), "the metric")


def crash_at_the_end_of_a_segment(node, session):
    wal = os.path.join(node.data, "pg_wal")
    last = max(name for name in os.listdir(wal) if re.fullmatch("[0-9A-F]{24}", name))
    obstacle = os.path.join(wal, f"{int(last, 16) + 1:024X}")
    os.mkdir(obstacle)
    with pytest.raises(psycopg2.Error):
        session.cursor().execute("select pg_logical_emit_message(false, 'test', repeat('x', 200 << 20))")
    os.rmdir(obstacle)


def test_record_lost_at_the_end_of_a_segment(make_cluster):
    """The primary dies in the middle of a record because it cannot make the next WAL file, as with a full disk. A
    standby that lacks no whole record takes over at once and writes over that one. The old primary has its beginning
    up to the end of the segment and asks for the next one, which the new primary is far from having written."""
    cluster = make_cluster()
    cluster.start()
    old = cluster.wait_healthy()
    epoch = old.epoch()
    with cluster.writers() as writers:
        writers.wait_writes(20)
        # A standby that receives the whole segment waits too, and its switch would also serve the old primary.
        frozen = processes.freeze(lambda: cluster.standbys()[1].backends("walreceiver"))
        crash_at_the_end_of_a_segment(old, old.connect())
        processes.thaw(frozen)
        writers.wait_writes(20, above_epoch=epoch)
        new = cluster.wait_healthy()
    assert new is not old
    assert f"{old} waits for WAL from" in new.whole_log()
    cluster.verify(writers)


def test_former_primary_rejoins_after_1100_promotions(make_cluster):
    cluster = make_cluster(ttl=10)
    old = cluster.nodes[0]
    plain = PlainPostgres(old.directory, old.pg_port)
    plain.create()
    processes.run([f"{bin_dir()}/pg_resetwal", "-l", f"{1101:08X}0000000000000005", plain.data])
    lines = "\n".join(f"{timeline}\t0/2000000\tno recovery target specified\n" for timeline in range(1, 1101))
    processes.run(["tee", f"{plain.data}/pg_wal/{1101:08X}.history"], input=lines)
    plain.start()
    with plain.connect().cursor() as cursor:
        cursor.execute("alter role postgres password %s", (PASSWORD,))
        cursor.execute("create role replicator login replication password %s", ("replication " + PASSWORD,))
    assert cluster.start().wait_healthy() is old
    cluster.wait_caught_up()
    same_data = old.watch_data()
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    old.start()
    assert cluster.wait_healthy() is new
    assert len(history(old, new.timeline())) == 1101 and same_data()
