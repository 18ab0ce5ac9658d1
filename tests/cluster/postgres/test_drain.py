"""A planned stop of the primary leaves no commit in doubt, and cuts no short transaction (S300, L50)."""

import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg2.errors
import pytest

from lab.features.canceled_commits import MAJORS, await_standby, begin_commit
from lab.features.configuration import configure
from lab.features.shops import nothing_in_doubt
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import alive, wait_for
from lab.story import step, with_long_lease

AT_GATE = "select pid from pg_stat_activity where application_name = 'pgquorum gate'"


def session(node, *statements):
    connection = node.connect()
    for statement in statements:
        connection.cursor().execute(statement)
    return connection


def rows(connection, statement):
    cursor = connection.cursor()
    cursor.execute(statement)
    return cursor.fetchall() if cursor.description else []


def commit_once_others_wait(connection):
    while not rows(connection, f"select pg_stat_clear_snapshot(); {AT_GATE}"):
        connection.cursor().execute("select pg_sleep(0.02)")
    connection.cursor().execute("commit")


def stop_service(primary):
    assert primary.stop() == 0
    primary.start()


EVENTS = {"switchover": lambda primary: primary.cluster.switchover(),
          "restart": lambda primary: primary.cluster.cli("restart", primary.name, "--force"),
          "stop": stop_service}


@pytest.mark.parametrize("event", [pytest.param("switchover", marks=pytest.mark.gate), "restart", "stop"])
def test_every_commit_gets_its_answer(cluster, event):
    primary = with_long_lease(cluster).settle()
    primary.sql("create table orders (what text)")
    forgotten = session(primary, "begin; insert into orders values ('forgotten')")
    with nothing_in_doubt(primary.connect, lambda statement: cluster.wait_primary().sql(statement)):
        begun = session(primary, "begin; insert into orders values ('last')")
        last = ThreadPoolExecutor().submit(commit_once_others_wait, begun)
        EVENTS[event](primary)
    assert last.exception(30) is None and cluster.settle().sql("table orders") == [("last",)]
    assert "and rolled the long ones back" in primary.whole_log()
    forgotten.close()


def test_a_lock_at_the_gate_cuts_no_short_transaction(cluster):
    primary = with_long_lease(cluster).settle()
    primary.sql("create table numbers (n int)")
    locker, writer = session(primary, "begin; insert into numbers values (1)"), session(primary)

    def keep_writing():
        while True:
            writer.cursor().execute("insert into numbers values (0)")

    def lock_once_the_writer_waits():
        while not rows(locker, f"select pg_stat_clear_snapshot(); {AT_GATE} and pid = {writer_pid}"):
            locker.cursor().execute("select pg_sleep(0.02)")
        locker.cursor().execute("lock table numbers in exclusive mode; commit")

    writer_pid = writer.get_backend_pid()
    with ThreadPoolExecutor() as pool:
        writing, locking = pool.submit(keep_writing), pool.submit(lock_once_the_writer_waits)
        cluster.switchover()
    assert isinstance(writing.exception(), psycopg2.OperationalError) and locking.exception() is None
    assert cluster.settle().sql("select n from numbers where n > 0") == [(1,)]


def test_a_long_call_is_ended_at_its_waiting_commit(make_cluster):
    """It would go on for as long as its commits advance."""
    cluster = with_long_lease(init_cluster(make_cluster, size=1))
    configure(cluster, "-s", "synchronous_mode=off")
    node = cluster.settle()
    node.sql("""create table t (n int); create procedure steps() language plpgsql as
        'begin insert into t values (1); commit; insert into t values (2); end'""")
    ask, job, pool = session(node, "set application_name = 'pgquorum test'"), session(node), ThreadPoolExecutor()
    await_standby(node, "absent")
    call = begin_commit(pool, node, job, "call steps()")
    wait_for(lambda: rows(ask, "select 1 from pg_stat_activity where wait_event = 'SyncRep' and "
                               "state_change < now() - interval '1 s'"), "the call to be a long one")
    restart = pool.submit(cluster.cli, "restart", node.name, "--force")
    wait_for(lambda: rows(ask, "select 1 from pg_stat_activity where application_name = 'pgquorum drain' and "
                               "state = 'idle' and query like '%terminate%'"), "the end of the drain's first step")
    rows(ask, "alter system reset synchronous_standby_names")
    rows(ask, "select pg_reload_conf()")
    restart.result()
    assert isinstance(call.exception(30), psycopg2.OperationalError)
    assert cluster.settle().sql("table t") == [(1,)]


def test_a_switchover_strands_no_prepared_transaction(cluster):
    configure(cluster, "-p", "max_prepared_transactions=10")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = with_long_lease(cluster).settle()
    primary.sql("create table orders (what text)")

    def finish_in_two_phases(name):
        """The gate shuts before the first phase."""
        while not rows(shop[name], f"select pg_stat_clear_snapshot(); {AT_GATE}"):
            rows(shop[name], "select pg_sleep(0.02)")
        rows(shop[name], f"prepare transaction '{name}'")
        time.sleep(0.2)  # the transaction manager asks its other resource
        rows(shop[name], f"{name} prepared '{name}'")

    shop = {name: session(primary, f"begin; insert into orders values ('{name}')") for name in ("commit", "rollback")}
    with nothing_in_doubt(primary.connect, lambda statement: cluster.wait_primary().sql(statement)):
        orders = ThreadPoolExecutor().map(finish_in_two_phases, shop)
        new = cluster.switchover()
    assert new.sql("table pg_prepared_xacts") == [] and new.sql("table orders") == [("commit",)]
    assert len(list(orders)) == 2  # raises their errors


@contextlib.contextmanager
def shut_gate(node):
    """Acts as the agent does. Yields a function that runs a query past the gate."""
    agent, ended = session(node, "set application_name = 'pgquorum drain'", "select"), threading.Event()

    def keep_shut():
        while not ended.wait(0.05):
            rows(agent, "select")

    with ThreadPoolExecutor() as pool:
        pool.submit(keep_shut)
        try:
            yield lambda statement: rows(agent, statement)
        finally:
            ended.set()
    agent.close()


@pytest.mark.parametrize("major", MAJORS)
def test_the_gate(make_cluster, major):
    cluster = with_long_lease(init_cluster(make_cluster, size=1, bin_dir=programs_of(major)))
    configure(cluster, "-s", "synchronous_mode=off", "-p", "log_min_duration_statement=0")
    node = cluster.settle()
    node.sql("""create table t (what text);
        create procedure twice() language plpgsql as $$ begin
            perform pg_advisory_lock(1); insert into t values ('call'); commit; insert into t values ('call'); end $$;
        create table doomed (n int);
        create function end_session() returns trigger language plpgsql as
            'begin return case when pg_terminate_backend(pg_backend_pid()) then new end; end';
        create constraint trigger at_commit after insert on doomed initially deferred
            for each row execute function end_session()""")
    pool = ThreadPoolExecutor()

    def begin_held(ask, connection, statement):
        work = pool.submit(connection.cursor().execute, statement)
        wait_for(lambda: work.done() or (connection.get_backend_pid(),) in ask(AT_GATE), "the gate")
        assert not work.done(), statement
        return work

    with step("only a superuser shuts it"):
        node.sql("create role guest; create function as_owner() returns bigint security definer language sql as "
                 "'select count(*) from t'")
        guest = session(node, "set session authorization guest", "set application_name = 'pgquorum drain'")
        other = session(node, "set statement_timeout = '1500ms'")
        rows(guest, "select as_owner()")
        rows(other, "select")

    with step("it holds only what has not begun"):
        new, begun = session(node, "set application_name = shop"), session(node, "begin")
        start_backup = "pg_backup_start('', true)" if major >= 15 else "pg_start_backup('', true, false)"
        backup = session(node, f"select {start_backup}")
        sender = node.connect(replication="database")
        locker = session(node, "set application_name = 'pgquorum test'", "select pg_advisory_lock(1)")
        call = pool.submit(node.sql, "call twice()")
        wait_for(lambda: node.sql("select 1 from pg_locks where not granted"), "the procedure")
        with shut_gate(node) as ask:
            for exempt in (backup, sender, locker):
                assert rows(exempt, "select 1") == [(1,)]
            locker.close()
            call.result()
            begun.cursor().execute("insert into t values ('begun')")
            begun.cursor().execute("commit")
            following = begin_held(ask, begun, "begin")

            with step("a cancel request ends the wait"):
                insert = begin_held(ask, new, "insert into t values ('canceled')")
                new.cancel()
                assert isinstance(insert.exception(30), psycopg2.errors.QueryCanceled)
                assert ask("select pid from pg_stat_activity where application_name = 'shop'")
                assert "due to user request" in node.whole_log() and "'canceled'" not in node.whole_log()
            insert = begin_held(ask, new, "insert into t values ('new')")
            assert sorted(ask("table public.t")) == [("begun",), ("call",), ("call",)]

    with step("it opens by itself"):
        wait_for(lambda: insert.done() and following.done(), "the gate to open")
        assert insert.exception() is None and following.exception() is None and not node.sql(AT_GATE)

    with step("a termination just before the commit rolls it back"):
        begun.cursor().execute("insert into doomed values (1)")
        with shut_gate(node) as ask:
            with pytest.raises(psycopg2.OperationalError):
                begun.cursor().execute("commit")
            assert ask("table public.doomed") == []

    with step("one during the commit waits until the client has its answer"):
        await_standby(node, "absent")
        pid, commit = new.get_backend_pid(), begin_commit(pool, node, new, "insert into t values ('late')")
        with shut_gate(node) as ask:
            assert ask(f"select pg_terminate_backend({pid})") == [(True,)]
            ask("alter system reset synchronous_standby_names")
            ask("select pg_reload_conf()")
            assert commit.exception(30) is None
        with pytest.raises(psycopg2.OperationalError):
            rows(new, "select")
        wait_for(lambda: not alive(pid), "the session's end")
