"""A subscription into the cluster tells its publisher only of rows that the standbys have (S190)."""

import contextlib
import signal

import pytest

from lab.features.canceled_commits import MAJORS
from lab.features.held_consumers import publisher, set_strict, stalled
from lab.features.synchronous import wait_standbys
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.postgres_versions import programs_of
from lab.processes import alive, send, wait_for
from lab.sql import query
from lab.story import step

WORKER = "select pid from pg_stat_subscription where relid is null"


@contextlib.contextmanager
def subscribed(cluster, primary, options="enabled", settings=()):
    """Yields the publisher, once its first row has arrived."""
    with contextlib.closing(PlainPostgres(f"{cluster.directory}/outside", *free_ports(1), cluster.bin_dir)) as source:
        source.create()
        source.start("wal_level=logical", "fsync=off", *settings)
        query(source.dsn(), "create table orders (id bigint primary key)", "insert into orders values (0)",
              "create publication feed for table orders")
        primary.sql(f"create subscription feed connection %s publication feed with ({options})", source.dsn())
        wait_for(lambda: primary.value("select srsubstate from pg_subscription_rel") == "r", "the first copy")
        yield source


def write(source, number):
    """Returns a position inside that transaction."""
    return query(source.dsn(), f"insert into orders values ({number}) returning pg_current_wal_insert_lsn()")[0][0]


def is_confirmed(source, lsn):
    slot = f"select confirmed_flush_lsn > '{lsn}' from pg_replication_slots where slot_name = 'feed'"
    return query(source.dsn(), slot)[0][0]


def wait_withheld(source, lsn):
    report = ("select 1 from pg_stat_replication where application_name = 'feed' and flush_lsn is null"
              f" and replay_lsn > '{lsn}'")
    wait_for(lambda: is_confirmed(source, lsn) or query(source.dsn(), report), "the worker's report")
    assert not is_confirmed(source, lsn)


@pytest.mark.parametrize("major", MAJORS)
def test_a_report_waits_as_a_commit_does(make_cluster, major):
    cluster, primary = publisher(make_cluster, 1, "-p", "wal_receiver_timeout=5s", bin_dir=programs_of(major))
    set_strict(primary, False)
    with subscribed(cluster, primary, settings=["wal_sender_timeout=5s"]) as source:
        with step("it does not wait while the list of standbys is empty"):
            lsn = write(source, 1)
            wait_for(lambda: is_confirmed(source, lsn), "the report")

        with step("otherwise the rows arrive, the slot stays, and neither side times out"):
            set_strict(primary, True)
            worker, lsn = primary.value(WORKER), write(source, 2)
            wait_withheld(source, lsn)
            since = primary.value("select now()")
            heard = f"select last_msg_receipt_time > '{since}'::timestamptz + '12 s' from pg_stat_subscription"
            wait_for(lambda: primary.value(heard), "twelve seconds of messages")
            assert primary.value(WORKER) == worker and not is_confirmed(source, lsn)
            assert primary.value("select max(id) from orders") == 2

        with step("the publisher can stop, and the next worker holds the same rows back"):
            source.process.send_signal(signal.SIGINT)
            wait_for(lambda: source.process.poll() is not None, "the publisher's shutdown")
            source.start("wal_level=logical", "fsync=off")
            wait_withheld(source, lsn)

        with step("it goes on when commits do"):
            set_strict(primary, False)
            wait_for(lambda: is_confirmed(source, lsn), "the report")

        with step("it delays no fast shutdown"):
            set_strict(primary, True)
            lsn = write(source, 3)
            wait_withheld(source, lsn)
            cluster.cli("pause", "--wait")
            postmaster = primary.postmaster()
            send([postmaster], signal.SIGINT)
            wait_for(lambda: not alive(postmaster), "the shutdown")
            assert not is_confirmed(source, lsn)


@pytest.mark.parametrize("major", [13, 15, 18])
def test_the_next_primary_gets_the_rows_again(make_cluster, major):
    """Those of a table's first copy, of a prepared transaction, and of one that is streamed or applied in parallel."""
    cluster, old = publisher(make_cluster, 3, "-p", "max_prepared_transactions=1", "-s", "ttl=6",
                             bin_dir=programs_of(major))
    standbys = wait_standbys(cluster, 2, quorum=1)
    options = {13: "enabled", 15: "two_phase, streaming", 18: "two_phase, streaming = parallel"}[major]
    settings = "max_prepared_transactions=1", "logical_decoding_work_mem=64kB"
    counts = "select (select count(*) from orders), (select count(*) from later)"
    with subscribed(cluster, old, options, settings) as source, contextlib.closing(source.connect()) as blocker:
        if major >= 15:
            wait_for(lambda: old.value("select subtwophasestate from pg_subscription") == "e", "two_phase")
        old.sql("create table later (id int)")
        query(source.dsn(), "create table later as select generate_series(1, 100) as id",
              "create publication later for table later")
        old.sql("create subscription later connection %s publication later with (enabled = false)", source.dsn())
        blocker.cursor().execute("begin; select txid_current()")  # the first copy waits for its slot
        old.sql("alter subscription later enable")

        with step("the subscription is no risk"):
            assert "subscription" not in cluster.cli("doctor", node=old, check=False).stdout

        with step("the primary gets rows that no standby has, and is lost"), stalled(old, *standbys):
            blocker.cursor().execute("rollback")
            query(source.dsn(), "insert into orders select generate_series(1, 5000)",
                  "begin; insert into orders values (5001); prepare transaction 'order'", "commit prepared 'order'")
            lsn = write(source, 5002)
            wait_for(lambda: old.sql(counts) == [(5003, 100)], "the rows")
            wait_withheld(source, lsn)
            assert [node.sql(counts) for node in standbys] == [[(1, 0)]] * 2
            old.kill_all()

        new = cluster.wait_primary()
        wait_for(lambda: new.sql(counts) == [(5003, 100)], "the same rows")
        wait_for(lambda: is_confirmed(source, lsn), "the report")
