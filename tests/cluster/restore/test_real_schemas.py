"""A central table of three real applications is dropped, and later emptied. The owner is told, and follows only what
pgquorum prints. The schemas are the applications' own; each request reads and then writes, as theirs do."""

import contextlib
import os
import re
import shlex
import threading
from pathlib import Path

import psycopg2
import pytest

from lab.features.backups import backed_up_cluster
from lab.features.configuration import configure
from lab.features.notifications import Receiver
from lab.features.restore import restore
from lab.features.rows_back import definition, printed_statement, psql
from lab.processes import wait_for
from lab.sql import connect, query
from lab.story import step

SCHEMAS = os.environ.get("PGQUORUM_TEST_SCHEMAS")  # scripts/dev/schemas fills it
pytestmark = pytest.mark.skipif(not SCHEMAS, reason="needs PGQUORUM_TEST_SCHEMAS")

TOKEN = "md5(random()::text)"
# The central table, a request's writes, and a background job that does not need that table.
APPLICATIONS = {
    "roundcube": ("users",
                  f"with u as (insert into users (username) values ({TOKEN}) returning user_id)"
                  " insert into identities (user_id, name, email) select user_id, 'a', 'a@example.com' from u",
                  f"insert into session (sess_id, ip, vars) values ({TOKEN}, '', '')"),
    "tracker": ("tickets",
                "with t as (insert into tickets (queue) values (1) returning id)"
                " insert into transactions (objecttype, objectid) select 'RT::Ticket', id from t",
                f"insert into sessions (id) values ({TOKEN})"),
    "synapse": ("events",
                "with e as (insert into events (topological_ordering, event_id, type, room_id, processed, outlier,"
                f" stream_ordering) values (1, {TOKEN}, 'm.room.message', '!a', true, false,"
                " nextval('events_stream_seq')) returning event_id)"
                " insert into event_edges (event_id, prev_event_id) select event_id, 'first' from e",
                f"insert into user_ips values ('@a', {TOKEN}, 'a', '', '', 0)"),
}
# Synapse has none, since the tool's rollbacks would confirm its errors.
TOOLS = dict.fromkeys(("roundcube", "tracker"), ("select total_time from pg_stat_statements",))


def request(name):
    central, writes, _ = APPLICATIONS[name]
    return f"select * from {central} limit 1", writes


@contextlib.contextmanager
def running(dsns):
    """Yields the numbers of served requests. A monitoring tool has had an error of class 42 from the start.
    Roundcube connects for each request. The others keep their sessions, whose rollbacks the server then leaves out."""
    done, served = threading.Event(), dict.fromkeys(dsns, 0)
    pools = {name: connect(dsns[name]) for name in ("tracker", "synapse")}

    def serve(name):
        if name not in pools:
            query(dsns[name], *request(name))
            return
        for statement in request(name):
            pools[name].cursor().execute(statement)

    def run():
        while not done.wait(1):
            for name, dsn in dsns.items():
                for statement in (APPLICATIONS[name][2], *TOOLS.get(name, ())):
                    with contextlib.suppress(psycopg2.Error):
                        query(dsn, statement)
                with contextlib.suppress(psycopg2.Error):
                    serve(name)
                    served[name] += 1

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield served
    finally:
        done.set()
        thread.join()
        for session in pools.values():
            session.close()


def follow(cluster, dsn, name, since):
    listed = restore(cluster, "find", "--since", since, "--dbname", name).stdout
    if offer := re.search(r"^  sudo pgquorum restore (.*)", listed, re.M):
        words = shlex.split(offer[1])
    else:
        table, target = re.search(r"\| (public\.\w+) .* (\w+/\w+) +\|", listed).groups()
        words = ["table", table, "--dbname", name, "--to", target]
    said = restore(cluster, *words, "--force").stdout
    assert f"log in as {name} " in said
    assert "WARNING" not in psql(dsn, printed_statement(said))
    psql(dsn, "\n".join(re.findall(r"^ALTER TABLE .*|DROP SCHEMA .*", said, re.M)))


def test_a_central_table_is_dropped_and_emptied(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    configure(cluster, "-s", "ttl=20")
    primary = cluster.primary()
    dsns = {name: primary.dsn(dbname=name, user=name, password="app") for name in APPLICATIONS}
    for name, dsn in dsns.items():
        query(primary.dsn(), f"create role {name} login password 'app'", f"create database {name} owner {name}")
        psql(dsn, Path(SCHEMAS, f"{name}.sql").read_text(), "--single-transaction")
    before = {name: definition(primary, name) for name in dsns}

    def rows(name):
        return query(dsns[name], f"select t::text from {APPLICATIONS[name][0]} t order by 1")

    def alarms():
        return [event["what"] for message in list(receiver.messages) for event in message["events"]
                if (event["event"], event.get("code")) == ("began", "application_failing")]

    with Receiver() as receiver, running(dsns) as served:
        receiver.subscribe(cluster)
        with step("healthy applications raise no alarm, although the tool's error is reported"):
            wait_for(lambda: str(primary.rest("/findings")).count("failing queries") == len(TOOLS), "the notes", 240)
            assert {row["level"] for row in primary.rest("/findings")[1]["findings"]
                    if row["code"] == "application_failing"} == {"note"}
            assert min(served.values()) > 20 and alarms() == []

        with step("the owner is told of each dropped table, and the history marks it"):
            since, kept = primary.value("select clock_timestamp()::text"), {}
            for name, (central, _, _) in APPLICATIONS.items():
                kept[name] = rows(name)
                query(dsns[name], f"drop table {central} cascade")
            wait_for(lambda: all(f"database {name} " in str(alarms()) for name in dsns), "the messages", 180)
            assert "restore find" in cluster.cli("doctor", check=False).stdout
            past = cluster.cli("activity", "--since", since).stdout
            assert all(re.search(f"risk: .*database {name} ", past) for name in dsns), past

        with step("each table is as before, and the applications write again"):
            for name, dsn in dsns.items():
                follow(cluster, dsn, name, since)
                assert definition(primary, name) == before[name] and set(kept[name]) <= set(rows(name))
                wait_for(lambda name=name, count=served[name]: served[name] > count, "a request")

    with step("the same after TRUNCATE"):
        for name, dsn in dsns.items():
            since, former = primary.value("select clock_timestamp()::text"), rows(name)
            query(dsn, f"truncate {APPLICATIONS[name][0]} cascade")
            follow(cluster, dsn, name, since)
            assert definition(primary, name) == before[name] and rows(name) == former
            query(dsn, *request(name))
