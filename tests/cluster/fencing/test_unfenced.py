"""Confirmed commits survive a lost primary, also one that runs on unfenced, whatever the standbys' replay is doing."""

import json
import os
import shutil
import signal
from pathlib import Path

import pytest

from lab import checkers, processes
from lab.plain_postgres import major
from lab.processes import wait_for

RECEIVERS = "select count(*) from (select * from pg_stat_replication where application_name !~ '^pgquorum ') r"


@pytest.fixture
def quorum(make_cluster):
    cluster = make_cluster(dcs={"synchronous_mode": "quorum"}).start()
    cluster.wait_healthy()
    cluster.wait_quorum()
    return cluster


def unfence(node):
    pids = [node.process.pid, node.guard()]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in pids:
            os.kill(pid, number)
    node.process.wait()


def configure(node, **settings):
    node.extra = {"postgresql": {"parameters": settings}}
    node.write_config()
    node.process.send_signal(signal.SIGHUP)
    for name, value in settings.items():
        wait_for(lambda: node.value(f"show {name}") == value, f"{name} on {node}")


def pause(primary, standby):
    standby.sql("select pg_wal_replay_pause()")
    resume = "select case when pg_is_in_recovery() then pg_wal_replay_resume() end"
    return lambda: wait_for(lambda: standby.sql(resume), "replay to resume")  # PostgreSQL 12 may be restarting


def delay(primary, standby):
    configure(standby, recovery_min_apply_delay="10s")
    return lambda: None


def reader(primary, standby):
    """The agent ends this conflict itself, because commits may wait for the standby."""
    configure(standby, max_standby_streaming_delay="-1")
    primary.sql("create table locked ()")
    connection = standby.connect()
    connection.autocommit = False
    wait_for(lambda: standby.value("select to_regclass('locked')"), "the table")
    connection.cursor().execute("table locked")
    primary.sql("drop table locked")
    wait_for(lambda: standby.value("select count(*) from pg_locks where not granted"), "the conflict")
    return connection.close


def stopped_startup(primary, standby):
    pids = processes.freeze(lambda: standby.backends(": startup"))
    return lambda: processes.thaw(pids)


def assert_nothing_lost(cluster, writers, old):
    """Once no standby is connected, the former primary can acknowledge nothing more."""
    wait_for(lambda: old.value(RECEIVERS) == 0, "the standbys to leave the former primary")
    history = list(writers.history)
    present = cluster.wait_primary(other_than=old).value(f"select array_agg(id) from {writers.table}")
    problems = checkers.lost_writes(history, present)
    assert not problems, f"{len(problems)} problems:\n" + "\n".join(problems[:10])


# PostgreSQL 12 has to restart, which a stopped process does not let it do.
@pytest.mark.parametrize("hold", [pause, delay, reader] + [stopped_startup] * (major() >= 13))
def test_standby_with_held_replay_leaves(quorum, hold):
    old, (held, other) = quorum.wait_primary(), quorum.standbys()
    other.extra = {"tags": {"failover_priority": 2}}
    other.write_config()
    other.process.send_signal(signal.SIGHUP)
    with quorum.writers(multi=0) as writers:
        quorum.wait_caught_up()
        release = hold(old, held)
        writers.wait_writes(50)
        unfence(old)
        wait_for(lambda: old.value(RECEIVERS) == 0, "the standbys to leave the former primary")
        if hold is stopped_startup:  # it may have the most WAL, and could not be promoted
            release()
        quorum.wait_primary(other_than=old)
        assert_nothing_lost(quorum, writers, old)
        release()
        quorum.wait_healthy([held, other])
        old.start()
        quorum.wait_healthy()
    quorum.verify(writers)


def test_voter_does_not_return_after_restarts(quorum):
    """With the election held up, the lock stays free while the voter's agent and server restart."""
    old, (voter, other) = quorum.wait_primary(), quorum.standbys()
    with quorum.writers(multi=0) as writers:
        writers.wait_writes(20)
        frozen = other.freeze_postgres()
        unfence(old)
        streams = "select count(*) from pg_stat_replication where application_name = %s"
        wait_for(lambda: old.value(streams, voter.name) == 0, "the voter to leave")
        for end in (voter.kill_agent, voter.kill_all):
            end()
            voter.start()
            wait_for(lambda: "can confirm" in voter.log(), "the voter to wait for the other vote")
            assert voter.value("show primary_conninfo") == ""
            assert old.value(streams, voter.name) == 0
        processes.thaw(frozen)
        quorum.wait_primary(other_than=old)
        assert_nothing_lost(quorum, writers, old)


def test_standby_that_missed_the_election_leaves(make_cluster):
    cluster = make_cluster(size=3, dcs={"synchronous_mode": "quorum"})
    for name in ("w1", "w2"):
        cluster.founders.append(cluster.add_node(name))
        cluster.founders[-1].verb = "witness"
    members = cluster.nodes[:3]
    for node in cluster.nodes:
        node.write_config()
    old = cluster.start().wait_healthy(members)
    cluster.wait_quorum()
    away, chosen = (node for node in members if node is not old)
    away.sql("select pg_wal_replay_pause()")
    old.sql("create table behind ()")
    old.freeze_agent()  # or it would take the silent standby out of the synchronous set
    away.kill_agent()
    unfence(old)
    wait_for(lambda: "can confirm" in chosen.log(), "the election to wait for a vote")
    cluster.cli("failover", "--candidate", chosen.name, "--force", node=chosen)
    assert cluster.wait_primary(other_than=old) is chosen
    assert old.value(RECEIVERS) == 1
    away.start()
    wait_for(lambda: old.value(RECEIVERS) == 0, "the standby to leave the former primary")
    if major() >= 13:
        wait_for(lambda: "resumed the paused WAL replay" in away.log(), "the replay that commits wait for")
    cluster.wait_healthy([away, chosen])


def test_standbys_stay_with_a_primary_that_is_left_running_in_pause(quorum):
    old, standbys = quorum.wait_primary(), quorum.standbys()
    with quorum.writers(multi=0) as writers:
        quorum.cli("pause", "--wait")
        assert old.stop() == 0
        for node in standbys:
            wait_for(lambda: quorum.members(node)[old.name]["state"] == "unreachable", f"{node} to miss that agent")
        writers.wait_writes(20)
        assert old.value(RECEIVERS) == 2
        quorum.cli("failover", "--candidate", standbys[0].name, "--unfenced", old.name, "--force", node=standbys[0])
        quorum.patch({"pause": None}, standbys[0])
        quorum.wait_primary(other_than=old)
        assert_nothing_lost(quorum, writers, old)


def freeze_sender(primary, standby):
    query = "select pid from pg_stat_replication where application_name = %s"
    pid = wait_for(lambda: primary.value(query, standby.name), f"the WAL sender of {standby}")
    processes.freeze(lambda: [pid])


def commit_on_one_standby(primary, other):
    """Returns a query that is true where those commits are."""
    freeze_sender(primary, other)
    primary.sql("create table confirmed as select generate_series(1, 100)")
    return "select to_regclass('confirmed') is not null"


def test_candidate_confirms_nothing_during_its_promotion(make_cluster):
    """If it died, its position from before would let a standby without those commits take over."""
    cluster = make_cluster(dcs={"synchronous_mode": "on"})
    for node in cluster.nodes:
        node.extra = {"postgresql": {"pre_promote": f"sh -c 'touch {cluster.directory}/promoting; sleep 600'"}}
        node.write_config()
    old = cluster.start().wait_healthy()
    name = wait_for(lambda: [n for n, m in cluster.members().items() if m["role"] == "sync_standby"][0], "the set")
    unfence(old)
    wait_for(Path(cluster.directory, "promoting").exists, "pre_promote")
    assert old.value(f"{RECEIVERS} where application_name = %s and state = 'streaming'", name) == 0


def test_partial_segment_does_not_replace_a_longer_one(quorum):
    old, (held, other) = quorum.wait_primary(), quorum.standbys()
    archive = Path(quorum.directory, "archive")
    quorum.make_directory(archive)
    command = f"cp {archive}/%f %p || cp {archive}/%f.partial %p"
    quorum.cli("edit-config", "-s", f"postgresql.recovery_conf.restore_command={command}", "--force")
    for node in (held, other):
        wait_for(lambda: node.value("show restore_command").endswith(command), "restore_command")
    quorum.wait_healthy()
    pause(old, held)
    old.sql("create table before ()")
    segment = old.value("select pg_walfile_name(pg_current_wal_lsn())")
    quorum.give(shutil.copy(f"{old.data}/pg_wal/{segment}", archive / f"{segment}.partial"))
    has_all = commit_on_one_standby(old, other)
    old.kill_all()
    assert quorum.wait_primary(other_than=old).value(has_all)


def test_vote_after_a_backend_crash(quorum):
    """The receive position is NULL again then, and an earlier reading of the WAL files must not stand in for it."""
    first, (voter, other) = quorum.wait_primary(), quorum.standbys()
    quorum.patch({"postgresql": {"parameters": {"restart_after_crash": "on"}}})
    freeze_sender(first, voter)  # so that the other standby wins
    first.sql("create table ahead ()")
    frozen = other.freeze_postgres()
    first.kill_all()
    wait_for(lambda: "can confirm" in voter.log(), "the election to wait for a vote")
    voter.kill_all()
    voter.start()  # while the lock is free, so it reads its WAL files
    wait_for(lambda: "can confirm" in voter.log(), "the election to wait again")
    processes.thaw(frozen)
    assert quorum.wait_primary() is other
    first.start()
    old = quorum.wait_healthy()
    quorum.wait_quorum()
    configure(voter, recovery_min_apply_delay="1h")
    old.sql("create table before ()")
    has_all = commit_on_one_standby(old, first)
    writer = voter.backends("background writer")[0]
    old.kill_all()
    os.kill(writer, signal.SIGKILL)
    assert quorum.wait_primary(other_than=old).value(has_all)


def test_voter_with_a_broken_file_keeps_running(quorum):
    old, voter = quorum.wait_primary(), quorum.standbys()[0]
    base = Path(voter.data, "postgresql.base.conf")
    text, postmaster = base.read_text(), voter.postmaster()
    base.write_text(text + "work_mme = 8MB\n")
    old.kill_all()
    wait_for(lambda: any("work_mme" in line for line in voter.complaints()), "the error to be named")
    assert voter.postmaster() == postmaster and not quorum.primaries()
    base.write_text(text)
    quorum.wait_primary(other_than=old)


def test_defaults_that_wait_for_no_standby_are_named(quorum):
    primary = quorum.wait_primary()

    def forecast():
        primary.sql("select pg_logical_emit_message(true, '', '')")
        explained = json.loads(quorum.cli("explain", "--format=json").stdout)  # without credentials, names are hidden
        return next(row for row in explained if row["Member"] == primary.name)["If lost now"]

    primary.sql('create role "Batch"; alter role "Batch" in database postgres set synchronous_commit = off')
    primary.sql("alter database template1 set synchronous_commit = remote_apply")
    quorum.set_parameter("synchronous_commit", "local")
    scopes = 'off or local for the server, role "Batch" in database postgres'
    wait_for(lambda: forecast().endswith(scopes), "explain to name them")
    assert scopes in quorum.cli("doctor", check=False).stdout
    primary.sql('drop role "Batch"')
    quorum.set_parameter("synchronous_commit", "on")
    promise = ("no acknowledged write is lost, unless its client has canceled the commit or its session was ended; "
               "a logical consumer can be ahead (pgquorum doctor)")
    wait_for(lambda: forecast().endswith(promise), "the warning to end")


def test_no_detach_after_a_release(quorum):
    old, standbys = quorum.wait_primary(), quorum.standbys()
    quorum.cli("switchover", "--candidate", standbys[0].name, "--force")
    quorum.wait_healthy().kill_postmaster()
    quorum.wait_healthy()
    assert not [node for node in (old, *standbys) if "stopping the WAL receiver" in node.log()]
