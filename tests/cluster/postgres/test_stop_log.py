"""A stop writes none of the applications' statements or values into the log."""

import io
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2.errors
import pytest

from lab.features.canceled_commits import MAJORS, await_standby, begin_commit
from lab.features.configuration import configure
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import run, wait_for
from lab.story import step, with_long_lease

SECRET = "hunter2"
SCHEMA = """create table t (what text); create table locked as select 1; create table slow (what text);
    create function run(statement text) returns void language plpgsql parallel safe as 'begin execute statement; end';
    create function sleep() returns trigger language plpgsql as 'begin perform pg_sleep(600); return new; end';
    create trigger sleep before insert on slow for each row execute function sleep()"""
# PostgreSQL would log these as STATEMENT, as CONTEXT, as QUERY, and from a parallel worker too.
BUSY = (f"select pg_sleep(600), '{SECRET}'",
        f"select run($$select pg_sleep(600), '{SECRET}'$$)",
        f"select run($$select pg_sleep(600), '{SECRET}' from locked$$)",
        "select set_config(name, 'on', false) from pg_settings where name ~ '^(force|debug)_parallel_(mode|query)';"
        f"select run($$select pg_sleep(600), '{SECRET}'$$)")


def begin_work(pool, node, major):
    """Returns the work once each session is inside its statement. The first holds the lock."""
    def begin(statement):
        return pool.submit(node.connect().cursor().execute, statement)

    def wait_busy():
        busy = "select count(*) from pg_stat_activity where wait_event in ('PgSleep', 'relation')"
        wait_for(lambda: node.value(busy) == len(work), "the statements")

    work = [begin("begin; lock table locked; select pg_sleep(600)")]
    wait_busy()
    work += map(begin, BUSY)
    work.append(pool.submit(node.connect().cursor().copy_expert, "copy slow from stdin", io.StringIO(f"{SECRET}\n")))
    bound = [Path(programs_of(major), "pgbench"), "-nt1", "-Mextended", f"-Dvalue={SECRET}", "-f-", node.dsn()]
    work.append(pool.submit(run, bound, input="select pg_sleep(600), length(:value)"))
    wait_busy()
    return work


def keep_writing(session):
    while True:
        session.cursor().execute(f"insert into t values ('{SECRET}')")


@pytest.mark.parametrize("major", MAJORS)
def test_only_ordinary_errors_have_their_statements(make_cluster, major):
    cluster = with_long_lease(init_cluster(make_cluster, size=1, bin_dir=programs_of(major)))
    configure(cluster, "-s", "synchronous_mode=off", "-p", "log_min_error_statement=warning",
              *["-p", "log_parameter_max_length_on_error=-1"] * (major >= 13))
    node = cluster.settle()
    node.sql(SCHEMA)
    pool = ThreadPoolExecutor(16)

    def assert_ended_quietly(work, postmaster):
        assert all(each.exception(120) is not None for each in work)
        wait_for(lambda: node.postmaster() not in (None, postmaster) and node.value("select true"), "the next start")
        assert [line for line in node.whole_log().splitlines() if SECRET in line] == []

    with step("a restart ends long statements, and sessions at the gate"):
        postmaster, work = node.postmaster(), begin_work(pool, node, major)
        work += [pool.submit(keep_writing, node.connect()) for _ in range(2)]
        wait_for(lambda: node.sql("select 1 from t limit 1"), "a write")
        cluster.cli("restart", node.name, "--force")
        assert_ended_quietly(work, postmaster)
        assert "terminating connection due to administrator command" in node.whole_log()

    for name, number in (("fast", signal.SIGINT), ("immediate", signal.SIGQUIT), ("killed", signal.SIGKILL)):
        with step(f"a stop without the gate, as by fencing, also ends a waiting commit: {name}"):
            cluster.settle()
            postmaster, work = node.postmaster(), begin_work(pool, node, major)
            await_standby(node, "absent")
            commit = f"do $$ begin insert into t values ('{SECRET}'); commit; end $$"
            work.append(begin_commit(pool, node, node.connect(), commit))
            node.sql("alter system reset synchronous_standby_names")  # for the next start
            os.kill(postmaster, number)
            assert_ended_quietly(work, postmaster)

    with step("an ordinary error and a timeout are logged as ever"):
        with pytest.raises(psycopg2.errors.DivisionByZero):
            node.sql("select run('select 7 / 0')")
        with pytest.raises(psycopg2.errors.QueryCanceled):
            node.sql("set statement_timeout = 100; select pg_sleep(601)")
        for words in ("STATEMENT:  select run('select 7 / 0')", 'CONTEXT:  SQL statement "select 7 / 0"', "(601)"):
            wait_for(lambda words=words: words in node.whole_log(), words)
