"""A logical sender waits exactly when commits do, and that wait harms neither its consumer nor a stop (S190)."""

import contextlib
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.features.canceled_commits import HELD, MAJORS, begin_commit
from lab.features.configuration import configure
from lab.features.held_consumers import publisher, set_strict, stalled, write_locally
from lab.features.slot_consumer import Consumer
from lab.features.synchronous import names, wait_standbys
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.postgres_versions import programs_of
from lab.processes import alive, environment, send, wait_for
from lab.sql import query
from lab.story import step

SENDER = "select active_pid from pg_replication_slots where slot_name = 'cdc'"


@contextlib.contextmanager
def consuming(primary, **more):
    primary.sql("select pg_create_logical_replication_slot('cdc', 'test_decoding')")
    consumer = Consumer(primary.dsn(**more), "cdc", "orders")
    consumer.start()
    try:
        wait_for(lambda: consumer.sessions, "the consumer to connect")
        yield consumer
    finally:
        consumer.stop()


def wait_held(primary):
    held = f"select pid from pg_stat_activity where {HELD} and pid = ({SENDER})"
    return wait_for(lambda: primary.sql(held), "the sender to be held")[0][0]


@pytest.mark.parametrize("major", MAJORS)
def test_a_sender_waits_as_a_commit_does(make_cluster, major):
    cluster, primary = publisher(make_cluster, 3, bin_dir=programs_of(major))
    first, second = wait_standbys(cluster, 2, quorum=1)
    with consuming(primary) as consumer, ThreadPoolExecutor() as pool:
        with step("one standby of the quorum is enough"), stalled(primary, first):
            primary.sql("insert into orders values (1)")
            consumer.wait_for([1])

        with step("without any, the row and the position stay"), stalled(primary, first, second):
            before = primary.value("select pg_current_wal_insert_lsn()")
            commit = begin_commit(pool, primary, primary.connect(), "insert into orders values (2)")
            wait_held(primary)
            assert consumer.seen == [1]
            assert primary.value("select confirmed_flush_lsn <= %s from pg_replication_slots where slot_name = 'cdc'",
                                 before)
        commit.result()
        consumer.wait_for([2])

        with step("a termination ends a held sender at once"), stalled(primary, first, second):
            write_locally(primary, 3)
            sender = wait_held(primary)
            primary.sql("select pg_terminate_backend(%s)", sender)
            wait_for(lambda: not alive(sender), "its end")
            assert wait_held(primary) != sender and 3 not in consumer.seen

            with step("so does a consumer that leaves"):
                consumer.down.set()
                wait_for(lambda: primary.value(SENDER) is None, "a free slot")
                consumer.down.clear()
                wait_held(primary)
        consumer.wait_for([3])

    with step("the creation of a slot waits too, and ends with its client"), stalled(primary, first, second):
        program = [f"{programs_of(major)}/pg_recvlogical", "--create-slot", "--slot=new", "-d", primary.dsn()]
        creating = f"select pid from pg_stat_activity join pg_replication_slots on pid = active_pid where {HELD}"
        with subprocess.Popen(program, env=environment()) as client:
            try:
                ((sender,),) = wait_for(lambda: primary.sql(f"{creating} and slot_name = 'new'"), "the held creation")
            finally:
                client.kill()
        wait_for(lambda: not alive(sender), "its end")  # or such senders would use up those that the standbys need


@pytest.mark.parametrize("major", MAJORS)
def test_without_a_standby(make_cluster, major):
    cluster, primary = publisher(make_cluster, 1, bin_dir=programs_of(major))

    set_strict(primary, False)
    with consuming(primary) as consumer:
        with step("a sender does not wait while the list is empty"):
            primary.sql("insert into orders values (1)")
            consumer.wait_for([1])

        with step("in strict mode it waits until the list is empty again"):
            set_strict(primary, True)
            write_locally(primary, 2)
            wait_held(primary)
            assert consumer.seen == [1]
            set_strict(primary, False)
            consumer.wait_for([2])

        with step("a fast shutdown ends it without the agent's help"):
            set_strict(primary, True)
            write_locally(primary, 3)
            wait_held(primary)
            cluster.cli("pause", "--wait")
            postmaster, logged = primary.postmaster(), len(primary.whole_log())
            send([postmaster], signal.SIGINT)
            wait_for(lambda: not alive(postmaster), "the shutdown")
            wait_for(lambda: "database system is shut down" in primary.whole_log()[logged:], "the relayed log")
            assert 3 not in consumer.seen


def test_the_owners_list_holds_no_sender(make_cluster):
    cluster, primary = publisher(make_cluster, 1, "-s", "synchronous_mode=off")
    with consuming(primary, application_name="consumer") as consumer:
        with step("the list names an absent standby"):
            configure(cluster, "-p", "synchronous_standby_names=absent")
            wait_for(lambda: names(primary) == "absent", "the owner's list")
            write_locally(primary, 1)
            consumer.wait_for([1])

        with step("it names the consumer"):
            configure(cluster, "-p", "synchronous_standby_names=consumer")
            wait_for(lambda: primary.sql("select 1 from pg_stat_replication where sync_state = 'sync'"), "the consumer")
            primary.sql("insert into orders values (2)")
            assert 2 in consumer.seen


def test_a_consumer_with_a_members_name_does_not_wait_for_itself(make_cluster):
    cluster, primary = publisher(make_cluster, 2)
    (standby,) = wait_standbys(cluster, 1)
    with stalled(primary, standby), consuming(primary, application_name=standby.name) as consumer:
        write_locally(primary, 1)
        consumer.wait_for([1])


def test_a_long_wait_times_nobody_out(make_cluster):
    """The wait is several times as long as the limits at both ends."""
    cluster, primary = publisher(make_cluster, 2)
    (standby,) = wait_standbys(cluster, 1)
    with contextlib.closing(PlainPostgres(f"{cluster.directory}/outside", *free_ports(1))) as outside:
        outside.create()
        outside.start("wal_receiver_timeout=3s")
        source = primary.dsn(options="'-c wal_sender_timeout=3s'")
        query(outside.dsn(), "create table orders (id bigint primary key)",
              f"create subscription cdc connection $${source}$$ publication orders with (copy_data = false)")
        sender = wait_for(lambda: primary.value(SENDER), "the subscription")

        def rows():
            return query(outside.dsn(), "select id from orders order by id")

        with stalled(primary, standby):
            write_locally(primary, 1)
            wait_held(primary)
            since = primary.value("select now()")
            heard = f"select last_msg_receipt_time > '{since}'::timestamptz + '10 s' from pg_stat_subscription"
            wait_for(lambda: query(outside.dsn(), heard) == [(True,)], "ten seconds of keepalives")
            assert rows() == []
        wait_for(lambda: rows() == [(1,)], "the held row")
        primary.sql("insert into orders values (2)")
        wait_for(lambda: rows() == [(1,), (2,)], "the next row")
        assert primary.value(SENDER) == sender


def test_a_backlog_is_sent_while_newer_wal_waits(make_cluster):
    """A consumer that reconnects during a batch job gets all that the standbys have."""
    cluster, primary = publisher(make_cluster, 2)
    (standby,) = wait_standbys(cluster, 1)
    with consuming(primary) as consumer:
        consumer.down.set()
        wait_for(lambda: primary.value(SENDER) is None, "the consumer to leave")
        primary.sql("insert into orders values (1)")
        primary.sql("select pg_switch_wal()")  # the standby's position is then at a page's border, as during a job
        # Replay skips the rest of the segment, so it can get there before the standby has received that.
        replayed = "select least(flush_lsn, replay_lsn) = pg_current_wal_flush_lsn() from pg_stat_replication"
        wait_for(lambda: primary.value(replayed), "the standby's replay")
        with stalled(primary, standby):
            write_locally(primary, 2)
            consumer.down.clear()
            consumer.wait_for([1])
            wait_held(primary)
            assert consumer.seen == [1]
        consumer.wait_for([2])
