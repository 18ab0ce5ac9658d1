"""A crashed primary that starts as a standby can replay past the fork of a timeline that it finds in the archive."""

import contextlib
import glob
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab.features.configuration import configure
from lab.features.scripts import script
from lab.plain_postgres import bin_dir
from lab.processes import freeze, run, thaw, wait_for


def replay_past_the_fork(old, new):
    """The start that the agent of an isolated primary makes, after it has fetched the history file."""
    run(["cp", f"{new.data}/pg_wal/00000002.history", f"{old.data}/pg_wal"])
    run(["touch", os.path.join(old.data, "standby.signal")])
    options = f"-c restore_command=false -c primary_conninfo= -p {old.pg_port}"
    run([f"{bin_dir()}/pg_ctl", "start", "-W", "-D", old.data, "-l", f"{old.directory}/start.log", "-o", options])
    wait_for(lambda: "in archive recovery" in run([f"{bin_dir()}/pg_controldata", old.data]).stdout, "crash recovery")
    run(["cp", *glob.glob(f"{new.data}/pg_wal/000000020*"), f"{old.data}/pg_wal"])


def test_closed_standby_past_the_fork_is_rewound(make_cluster):
    cluster = make_cluster().start()
    old = cluster.wait_healthy()
    old.sql("create table t (id int)")
    session = old.connect().cursor()  # its subtransactions keep the server closed when it starts as a standby
    session.execute("begin;" + "savepoint s; insert into t values (0); release s;" * 70)
    old.sql("checkpoint")
    cluster.wait_caught_up()
    freeze(lambda: old.backends("walsender"))
    old.sql("insert into t values (1)")
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    new.sql("insert into t select 2 from generate_series(1, 1000)")

    replay_past_the_fork(old, new)
    frozen = freeze(lambda: [new.postmaster()])  # no comparison before the position is read from the WAL files
    old.start()
    wait_for(lambda: "accepts no connections" in old.log() and "cannot compare" in old.log(), "a failed comparison")
    thaw(frozen)
    wait_for(lambda: "own position: " in old.log(), "the comparison of timelines")
    assert "no divergence" not in old.log()
    wait_for(lambda: old.sql("select distinct id from t") == [(2,)], f"{old} to follow {new}")


def test_open_standby_past_the_fork_loses_the_election(make_cluster):
    cluster = make_cluster().start()
    old = cluster.wait_healthy()
    old.sql("create table t (id int)")
    cluster.wait_caught_up()
    freeze(lambda: old.backends("walsender"))
    old.sql("insert into t select 1 from generate_series(1, 5000)")  # further than the next timeline gets
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    (other,) = (node for node in cluster.nodes if node not in (old, new))
    new.sql("insert into t values (2)")
    wait_for(lambda: other.sql("table t") == [(2,)], f"{other} to follow {new}")

    replay_past_the_fork(old, new)
    wait_for(lambda: old.sql("select distinct id from t") == [(1,)], f"{old} to accept connections")
    new.kill_all()
    old.start()
    assert cluster.wait_primary(other_than=new) is other
    assert "acquiring the leader lock" not in old.log()
    wait_for(lambda: old.sql("table t") == [(2,)], f"{old} to follow {other}")


def standby_past_the_fork(make_cluster):
    """It has crashed with WAL beyond the fork after it had got the history file. Returns it, and the new primary."""
    cluster = make_cluster(size=5, ttl=5, dcs={"maximum_lag_on_failover": 1 << 30}).start()
    old = cluster.wait_healthy()
    ahead, *others = cluster.standbys()
    old.sql("create table t (id int)")
    cluster.wait_caught_up()
    ahead.sql("checkpoint")
    for node in others:
        node.kill_all()
    old.sql("insert into t values (1)")
    wait_for(lambda: ahead.sql("table t") == [(1,)], "the abandoned row")
    for node in (ahead, old):
        node.kill_all()
    for node in others:
        node.start()
    new = cluster.wait_healthy(others)
    new.sql("insert into t select 2 from generate_series(1, 1000)")
    run(["cp", "-p", f"{new.data}/pg_wal/00000002.history", f"{ahead.data}/pg_wal"])
    return ahead, new


def test_standby_past_the_fork_does_not_stream(make_cluster):
    ahead, new = standby_past_the_fork(make_cluster)
    log = Path(ahead.directory, "pglog/postgresql.log")
    before = len(log.read_text())
    ahead.start()
    wait_for(lambda: ahead.sql("select distinct id from t") == [(2,)], f"{ahead} to follow {new}")
    wait_for(lambda: "started streaming WAL" in log.read_text()[before:], "the stream")
    before_rewind = log.read_text()[before:].split("received fast shutdown request")[0]
    assert "redo starts" in before_rewind and "started streaming WAL" not in before_rewind


def test_standby_past_the_fork_confirms_nothing_after_a_slow_archive(make_cluster):
    """While it waits for restore_command, it looks like a standby that needs the primary's WAL to open."""
    ahead, new = standby_past_the_fork(make_cluster)
    configure(new.cluster, "-p", f"synchronous_standby_names={ahead.name}")
    wait_for(lambda: new.value("show synchronous_standby_names") == ahead.name, "the synchronous standby")
    log = Path(ahead.directory, "pglog/postgresql.log")
    log.write_text("")
    fetch = script(new.cluster, "fetch", f"""case $1 in *.history) exit 1;; esac
        until grep -q -e 'primary_conninfo" changed' -e 'shutdown request' {log}; do sleep 0.05; done
        exit 1""")
    ahead.extra = {"postgresql": {"recovery_conf": {"restore_command": f"{fetch} %f %p"}}}
    ahead.write_config()
    with contextlib.closing(new.connect()) as session, ThreadPoolExecutor(1) as thread:
        session.autocommit = True
        commit = thread.submit(session.cursor().execute, "insert into t values (3)")
        ahead.start()
        try:
            wait_for(commit.done, "the commit", 120)
        finally:
            session.cancel()
        commit.result()
    confirming = ahead.postmaster()
    wait_for(lambda: ahead.sql("select distinct id from t order by 1") == [(2,), (3,)], f"{ahead} to follow {new}")
    assert ahead.postmaster() == confirming  # a server that was past the fork would have needed a restart for that
