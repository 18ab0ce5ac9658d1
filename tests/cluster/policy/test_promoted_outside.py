"""A standby that somebody else than its agent promotes."""

import contextlib
import shutil
from pathlib import Path

import psycopg2.extras

from lab.features.backups import archive, assert_restorable, backed_up_cluster
from lab.features.findings import seen_everywhere
from lab.features.kept_commits import copies, pg_ctl, rescue
from lab.features.scripts import own_binaries
from lab.features.synchronous import BLOCK
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import freeze, run, thaw, wait_for
from lab.sql import query


def rows(node):
    return node.value("select array_agg(n order by n) from t")


def start(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    primary, standby, _ = cluster.nodes
    primary.sql("create table t as select 1 as n")
    cluster.wait_caught_up()
    return cluster, primary, standby


def promote_in_vain(node):
    """Returns the session, whose commit waits."""
    node.sql("select pg_promote()")
    session = psycopg2.connect(node.dsn(), async_=True)
    psycopg2.extras.wait_select(session)
    session.cursor().execute("insert into t values (-1)")
    wait_for(lambda: node.value("select count(*) from pg_stat_activity where wait_event = 'SyncRep'"), "a wait")
    return session


def lift_block(node):
    """As in the manual."""
    query(node.dsn(), "SET pgquorum.refuses_alter_system = off", "ALTER SYSTEM SET synchronous_standby_names = ''")
    node.sql("SELECT pg_reload_conf()")


def rejoins(node, primary):
    wait_for(lambda: node.value("select count(*) from pg_stat_wal_receiver"), f"{node} to stream")
    assert node.cluster.settle() is primary
    primary.sql("checkpoint")
    node.cluster.wait_caught_up()
    assert rows(node) == rows(primary)
    assert node.value("show synchronous_standby_names") == BLOCK


def test_its_discarded_timeline_wins_no_election(cluster):
    """pg_rewind leaves a segment of that timeline, whose ID is above the cluster's."""
    primary, (promoted, other) = cluster.settle(), cluster.standbys()
    primary.sql("create table t as select 1 as n")
    cluster.wait_caught_up()
    frozen = promoted.freeze_agent()
    promoted.sql("select pg_promote()")
    thaw(frozen)
    seen_everywhere(primary, "promoted_outside", "risk", promoted)
    assert cluster.settle() is primary

    sender = primary.value("select pid from pg_stat_replication where application_name = %s", promoted.name)
    freeze(lambda: [sender])
    primary.sql("insert into t values (2)")
    primary.kill_all()
    assert rows(cluster.wait_primary(other_than=primary)) == [1, 2]
    rejoins(promoted, other)


def test_a_rewind_fails_if_the_discarded_timeline_stays(make_cluster):
    """A directory stands for a segment that cannot be removed."""
    cluster = make_cluster()
    for node in cluster.nodes:
        segment = f"{node.data}/pg_wal/0000000200000000000000FF"
        own_binaries(node, pg_rewind=f'{bin_dir()}/pg_rewind "$@" && mkdir {segment}\n')
    cluster.start().wait_healthy()
    promoted = cluster.standbys()[0]
    frozen = promoted.freeze_agent()
    promoted.sql("select pg_promote()")
    thaw(frozen)
    wait_for(lambda: "cannot remove the WAL that pg_rewind has discarded" in promoted.log(), "the rewind")
    wait_for(lambda: promoted.postmaster() or "after an unfinished rewind" in promoted.log(), "its outcome")
    assert not promoted.postmaster()


def test_it_acknowledges_nothing_and_is_rewound(make_cluster):
    cluster, primary, standby = start(make_cluster)
    frozen = standby.freeze_agent()
    with contextlib.closing(promote_in_vain(standby)):
        thaw(frozen)
        seen_everywhere(primary, "promoted_outside", "risk", standby)
    rejoins(standby, primary)
    assert not copies(standby)

    # In pause, and without its agent, which therefore cannot rule out that the block was lifted.
    cluster.cli("pause", "--wait")
    standby.stop()
    with contextlib.closing(promote_in_vain(standby)):
        standby.start()
        wait_for(lambda: not standby.postmaster(), "the agent to stop it")
    cluster.cli("resume", node=primary)
    rejoins(standby, primary)
    seen_everywhere(primary, "promoted_outside", "risk", standby)
    assert rescue(standby, primary) == [-1, 1]


def test_what_it_wrote_without_the_block_is_kept(make_cluster):
    cluster, primary, standby = start(make_cluster)
    standby.stop()
    pg_ctl(standby, "start")
    pg_ctl(standby, "promote")
    lift_block(standby)
    standby.sql("insert into t values (2)")
    standby.start()
    assert rescue(standby, primary, "promoted outside") == [1, 2]
    rejoins(standby, primary)

    # Without a timeline of its own, and stopped before the agent returns.
    standby.stop()
    Path(standby.data, "standby.signal").unlink()
    pg_ctl(standby, "start")
    lift_block(standby)
    standby.sql("insert into t values (3)")
    pg_ctl(standby, "stop")
    standby.start()
    wait_for(lambda: copies(standby), "the copy")
    cluster.cli("reinit", "--force", standby.name, node=primary)
    assert rescue(standby, primary, "promoted outside") == [1, 3]
    rejoins(standby, primary)


def write_without_the_signal_file(stray, primary):
    primary.sql("create table t as select 1 as n")
    primary.cluster.wait_caught_up()
    stray.stop()
    signal = Path(stray.data, "standby.signal")
    signal.rename(away := Path(stray.directory, "signal"))
    pg_ctl(stray, "start")
    lift_block(stray)
    stray.sql("insert into t values (-1)")
    pg_ctl(stray, "stop")
    away.rename(signal)
    primary.sql("insert into t values (2)")


def test_it_archives_nothing(make_cluster):
    """Even a plain stop archives the current segment, under a name that the primary is about to use."""
    cluster = backed_up_cluster(make_cluster, size=2, witness=True)
    primary, stray = cluster.primary(), cluster.standbys()[0]
    write_without_the_signal_file(stray, primary)
    assert "pgquorum has not promoted this server" in Path(stray.directory, "by-hand.log").read_text()
    assert_restorable(make_cluster, cluster, cluster.repository, ledger=rows)

    stray.start()
    seen_everywhere(primary, "rejoin_refused", "wrong", stray)
    cluster.cli("reinit", "--force", "--wait", stray.name, node=primary)
    rejoins(stray, primary)
    cluster.cli("switchover", "--force", node=primary)
    assert cluster.settle() is stray
    stray.sql("insert into t values (3)")
    archive(cluster)
    assert stray.value("select failed_count from pg_stat_archiver") == 0


def test_a_start_by_hand_as_a_standby_hides_nothing(cluster):
    """pg_control is a standby's again, so only the WAL shows what has happened."""
    primary, (stray, _) = cluster.settle(), cluster.standbys()
    write_without_the_signal_file(stray, primary)
    primary.sql("create table more_wal as select generate_series(1, 10000)")
    pg_ctl(stray, "start")
    stray.start()
    seen_everywhere(primary, "ahead_of_primary", "wrong", stray)
    seen_everywhere(primary, "not_eligible", "risk", stray)
    assert rows(stray) == [-1, 1]
    cluster.cli("reinit", "--force", "--wait", stray.name, node=primary)
    rejoins(stray, primary)
    assert rows(stray) == [1, 2]


def test_putting_the_signal_file_back_hides_nothing(cluster):
    primary, (stray, successor) = cluster.settle(), cluster.standbys()
    write_without_the_signal_file(stray, primary)
    stray.start()
    seen_everywhere(primary, "rejoin_refused", "wrong", stray)
    assert len(copies(stray)) == 1

    cluster.cli("switchover", "--force", "--candidate", successor.name, node=primary)
    wait_for(lambda: f"this node has diverged from {successor}" in stray.log(), "the same verdict")
    cluster.cli("reinit", "--force", stray.name, node=successor)
    assert rescue(stray, successor, "promoted outside") == [-1, 1]
    rejoins(stray, successor)
    assert rows(stray) == [1, 2]


def test_an_unreadable_record_does_not_hide_the_promotion(make_cluster):
    cluster, primary, standby = start(make_cluster)
    standby.stop()
    pg_ctl(standby, "start")
    pg_ctl(standby, "promote")
    lift_block(standby)
    standby.sql("insert into t values (2)")
    pg_ctl(standby, "stop")
    (record,) = Path(standby.data).glob("*provenance")
    record.chmod(0)
    standby.start()
    wait_for(lambda: f"cannot read {record}" in standby.log(), "the complaint")
    record.chmod(0o600)
    assert rescue(standby, primary, "promoted outside") == [1, 2]
    rejoins(standby, primary)


def test_a_standby_that_streamed_from_it_follows_the_primary_again(cluster):
    """It has got the history file of that timeline, but none of its WAL."""
    primary, (relay, leaf) = cluster.settle(), cluster.standbys()
    primary.sql("create table t as select 1 as n")
    leaf.edit({"tags": {"replicatefrom": relay.name}})
    wait_for(lambda: relay.value("select count(*) from pg_stat_replication where state = 'streaming'"), "the cascade")
    leaf.sql("select pg_wal_replay_pause()")
    primary.sql("insert into t values (2)")
    cluster.wait_caught_up(have="receive")
    frozen = relay.freeze_agent()
    relay.sql("select pg_promote()")
    wait_for(Path(leaf.data, "pg_wal/00000002.history").exists, "the history file")
    thaw(frozen)
    wait_for(lambda: relay.value("select count(*) from pg_stat_wal_receiver"), f"{relay} to be rewound")
    leaf.sql("select pg_wal_replay_resume()")
    wait_for(lambda: "new target timeline is 2" in leaf.log(), "PostgreSQL to choose that timeline")
    # A stream that began before the fork can go on past it. The next one asks for the other timeline.
    primary.sql("insert into t values (3)")
    wait_for(lambda: relay.sql("select pg_terminate_backend(pid) from pg_stat_replication") is not None and
             "is behind recovery timeline 2" in leaf.log(), "PostgreSQL to ask for that timeline")
    primary.sql("insert into t values (4)")
    wait_for(lambda: rows(leaf) == [1, 2, 3, 4], "the new row", 120)


def test_only_the_operator_makes_it_the_leader(make_cluster):
    cluster, primary, standby = start(make_cluster)
    standby.kill_agent()
    primary.kill_all()
    pg_ctl(standby, "promote")
    lift_block(standby)
    standby.sql("insert into t values (2)")
    standby.start()
    wait_for(lambda: standby.rest("/patroni")[1]["pgquorum"]["reason_code"] == "promoted_outside", "it to stay stopped")
    cluster.cli("failover", "--force", "--candidate", standby.name, node=standby)
    assert cluster.wait_primary() is standby
    standby.sql("insert into t values (3)")
    primary.start()
    rejoins(primary, standby)
    assert rows(primary) == [1, 2, 3]


def test_the_block_ends_where_no_agent_would_lift_it(make_cluster):
    cluster, primary, standby = start(make_cluster)
    cluster.cli("pause", "--wait")
    pg_ctl(primary, "stop")
    wait_for(lambda: primary.rest("/state")[1]["lock"]["phase"] == "free", "the release of the lock")
    pg_ctl(primary, "start")
    wait_for(lambda: primary.status("/primary") == 200, "the former primary to lead again")
    primary.sql("insert into t values (2)")
    assert BLOCK not in Path(primary.directory, "by-hand.log").read_text()
    cluster.cli("resume")

    for mode, names in (("off", ""), ("on", BLOCK)):
        cluster.cli("edit-config", "--force", "--set", f"synchronous_mode={mode}")
        wait_for(lambda names=names: standby.value("show synchronous_standby_names") == names, f"mode {mode}")

    for node in reversed(cluster.nodes):
        node.stop()
    cluster.cli("reset", "--force", "--ignore-cluster", node=standby)
    (data,) = Path(standby.data).parent.glob(Path(standby.data).name + ".reset-*")
    assert run([f"{bin_dir()}/postgres", "-D", data, "-C", "synchronous_standby_names"]).stdout == "\n"


def test_reset_removes_the_block_that_0_5_0_has_written(make_cluster):
    cluster, primary, standby = start(make_cluster)
    for node in (standby, primary):
        node.stop()
    with Path(standby.data, "postgresql.conf").open("a") as conf:
        conf.write(f"synchronous_standby_names = '{BLOCK}'\n")
    cluster.cli("reset", "--force", "--ignore-cluster", node=standby)
    (data,) = Path(standby.data).parent.glob(Path(standby.data).name + ".reset-*")
    assert run([f"{bin_dir()}/postgres", "-D", data, "-C", "synchronous_standby_names"]).stdout == "\n"


def commits(copy, node):
    """Starts the copy as an owner's script does, as a server of its own. Returns whether it acknowledges a commit."""
    Path(copy, "standby.signal").unlink(missing_ok=True)
    Path(copy, "rules").write_text("local all all trust\n", encoding="ascii")
    options = f"-p 5499 -h '' -k {copy} -c ssl=off -c hba_file={copy}/rules"
    run([f"{bin_dir()}/pg_ctl", "start", "-D", copy, "-o", options, "-l", f"{copy}/log.txt"])
    try:
        address = {"host": str(copy), "port": 5499, "user": node.superuser()["username"], "dbname": "postgres"}
        with contextlib.closing(psycopg2.connect(**address)) as connection, connection.cursor() as cursor:
            cursor.execute("show synchronous_standby_names")
            if cursor.fetchone() != ("",):
                return False
            cursor.execute("update t set n = 0")
            connection.commit()
            return True
    finally:
        run([f"{bin_dir()}/pg_ctl", "stop", "-D", copy, "-m", "immediate"])


def test_a_copy_of_a_standby_is_not_blocked(make_cluster):
    cluster, _, standby = start(make_cluster)
    copy = Path(cluster.directory, "staging")
    role = standby.settings()["postgresql"]["authentication"]["replication"]
    source = standby.dsn(user=role["username"], password=role["password"])
    run([f"{bin_dir()}/pg_basebackup", "-w", "-d", source, "-D", copy, "-c", "fast", "--no-sync"])
    assert commits(copy, standby), "even on the member's own host"
    shutil.rmtree(copy)

    standby.stop()
    run(["cp", "-a", standby.data, copy])
    raft = Path(standby.raft)
    away = raft.rename(f"{raft}.away")
    assert commits(copy, standby), "on another host"
    away.rename(raft)
    assert not commits(copy, standby), "the member's host cannot tell it from the member"
    Path(copy, "pgsql_tmp.pgquorum-block").unlink()  # as in the manual
    assert commits(copy, standby)

    pg_ctl(standby, "start")
    promote_in_vain(standby).close()


def test_the_block_is_written_again(make_cluster):
    cluster, primary, standby = start(make_cluster)
    conf = Path(standby.data, "postgresql.conf")
    files = [Path(standby.data, "pgsql_tmp.pgquorum-block"), Path(standby.raft, "standby-block.conf")]

    def configured():
        return run([f"{bin_dir()}/postgres", "-D", standby.data, "-C", "synchronous_standby_names"]).stdout.strip()

    # As 0.5.0 has left a running standby.
    standby.kill_agent()
    lines = [line for line in conf.read_text().splitlines(keepends=True) if files[0].name not in line]
    conf.write_text("".join(lines) + f"synchronous_standby_names = '{BLOCK}'\n")
    for file in files:
        file.unlink(missing_ok=True)
    standby.start()
    wait_for(lambda: BLOCK not in conf.read_text(), "the setting to move")
    assert configured() == BLOCK

    # A refused value makes the agent build the file in another way.
    standby.edit({"postgresql": {"parameters": {"work_mem": "much", "temp_buffers": "9MB"}}})
    wait_for(lambda: standby.value("show temp_buffers") == "9MB", "the reload")
    assert "much" not in conf.read_text() and configured() == BLOCK

    standby.stop()
    cluster.cli("raft", "reseed", node=standby)
    assert configured() == BLOCK
    for file in files:
        file.unlink()
    standby.start()
    assert wait_for(lambda: standby.sql("show synchronous_standby_names"), "the start") == [(BLOCK,)]
    rejoins(standby, primary)
