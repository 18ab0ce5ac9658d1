"""A consumer that polls its slot with SQL waits exactly when commits do (S190). The hold rests on the order of calls
inside PostgreSQL's functions, so this runs on every version."""

import signal
from concurrent.futures import ThreadPoolExecutor

import psycopg2.errors
import pytest

from lab.features.canceled_commits import HELD, MAJORS
from lab.features.held_consumers import publisher, set_strict, write_locally
from lab.postgres_versions import programs_of
from lab.processes import alive, send, wait_for
from lab.story import step

GET = "select data from pg_logical_slot_get_changes('cdc', null, null)"
CALLS = (GET, GET.replace("get", "peek"), GET.replace("get", "get_binary"), GET.replace("get", "peek_binary"),
         "select pg_replication_slot_advance('cdc', pg_current_wal_flush_lsn())")
POSITION = "select confirmed_flush_lsn from pg_replication_slots"


@pytest.mark.parametrize("major", MAJORS)
def test_a_poller_waits_as_a_commit_does(make_cluster, major):
    cluster, primary = publisher(make_cluster, 1, bin_dir=programs_of(major))
    set_strict(primary, False)
    primary.sql("select pg_create_logical_replication_slot('cdc', 'test_decoding')")
    session = primary.connect()
    pool = ThreadPoolExecutor()  # not in a `with`, which after a failure would wait for the held poller for ever

    def rows(call):
        cursor = session.cursor()
        cursor.execute(call)
        return [int(data.split(":")[-1]) for data, in cursor if "INSERT" in data]

    def begin_held(call):
        poll = pool.submit(rows, call)
        held = f"select 1 from pg_stat_activity where {HELD} and pid = {session.get_backend_pid()}"
        wait_for(lambda: poll.done() or primary.sql(held), "the poller")
        assert not poll.done(), call
        return poll

    with step("it does not wait while the list of standbys is empty"):
        primary.sql("insert into orders values (1)")
        assert rows(GET) == [1]

    with step("each function waits, and a cancel request ends that without moving the slot"):
        set_strict(primary, True)
        write_locally(primary, 2)
        position = primary.value(POSITION)
        for call in CALLS:
            poll = begin_held(call)
            session.cancel()
            wait_for(poll.done, "the end of the canceled call", 30)
            assert isinstance(poll.exception(), psycopg2.errors.QueryCanceled)
            assert primary.value(POSITION) == position

    with step("it goes on when commits do"):
        poll = begin_held(GET)
        set_strict(primary, False)
        assert poll.result(30) == [2]

    with step("a fast shutdown ends it"):
        set_strict(primary, True)
        write_locally(primary, 3)
        poll = begin_held(GET)
        cluster.cli("pause", "--wait")
        postmaster = primary.postmaster()
        send([postmaster], signal.SIGINT)
        wait_for(lambda: not alive(postmaster), "the shutdown")
        assert isinstance(poll.exception(30), psycopg2.Error)
