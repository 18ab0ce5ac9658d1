"""While commits wait for a standby, every statement is slow. After `init`, its values stay out of the log."""

from concurrent.futures import ThreadPoolExecutor

from lab.features.canceled_commits import begin_commit
from lab.host import init_cluster
from lab.processes import freeze, thawing, wait_for

WAITED = "select count(*) from pg_stat_activity where query ~ 'SECRET-' and now() - query_start > '2s'"


def test_a_stall_logs_no_values(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=["--strict"])
    primary = cluster.settle()
    primary.sql("create table tokens as select 'old' as token; create role clerk")
    senders = [pid for pid, in primary.sql("select pid from pg_stat_replication")]
    with ThreadPoolExecutor() as pool:
        with thawing(freeze(lambda: senders)):
            calls = [begin_commit(pool, primary, primary.connect(), "update tokens set token = 'SECRET-first'"),
                     begin_commit(pool, primary, primary.connect(), "alter role clerk password 'SECRET-password'"),
                     pool.submit(primary.sql, "update tokens set token = 'SECRET-behind-the-lock'")]
            wait_for(lambda: primary.value(WAITED) == len(calls), "each statement to be slow")
        for call in calls:
            call.result(60)
    primary.sql("do $$ begin raise log 'the last line'; end $$")
    wait_for(lambda: "the last line" in primary.log(), "PostgreSQL's log")
    assert [line for line in primary.log().splitlines() if "SECRET-" in line] == []
