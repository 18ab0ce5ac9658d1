"""An application's errors are counted from the log, and one that only fails is reported. tests/unit/test_applications.c
has the stories; these tests show that real servers give the evidence that it assumes."""

import contextlib
import json
import threading
from pathlib import Path

import psycopg2
import pytest

from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.notifications import Receiver
from lab.host import init_cluster
from lab.processes import wait_for
from lab.sql import query

SECRET = "4111-1111"


def create(primary, name):
    primary.sql(f"create role {name} login password 'right'")
    primary.sql(f"create database {name} owner {name}")
    assert not error_of(primary, name, "create table orders (id serial primary key, card int)")


def error_of(node, name, statement, **login):
    login = {"user": name, "dbname": name, "password": "right", **login}
    try:
        with contextlib.closing(node.connect(**login)) as session:
            session.cursor().execute(statement)
    except psycopg2.Error as error:
        return str(error)
    return None


def errors(cluster):
    rows = json.loads(cluster.cli("activity", "--format=json").stdout)["errors"]
    return {(row["member"], row["role"], row["sqlstate"]): row for row in rows}


@contextlib.contextmanager
def running(node, statements):
    """Runs each application's statement every second, in a new session."""
    done = threading.Event()

    def run():
        while not done.wait(1):
            for name, statement in statements.items():
                error_of(node, name, statement)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def failing(node, level="wrong"):
    rows = node.rest("/findings")[1]["findings"]
    return sorted(row["what"].split()[5] for row in rows
                  if (row["code"], row["level"]) == ("application_failing", level))


def test_failing_applications_are_named_and_their_values_stay_private(make_cluster):
    cluster = init_cluster(make_cluster, 2, options=("--ttl", "30"))
    primary, standby = cluster.primary(), cluster.standbys()[0]
    cluster.cli("edit-config", "--force", "-s", "alarm_failing_after=30")
    order = "insert into orders default values"
    statements = dict.fromkeys(("shop", "blog", "wiki", "jobs"), order)
    for name in statements:
        create(primary, name)

    with running(primary, statements), Receiver() as receiver:
        receiver.subscribe(cluster)
        wait_for(lambda: sum(row["commits"] > 25 for row in standby.rest("/clients")[1]["databases"]
                             if row["database"] in statements and row["commits"]) == 4 or
                 primary.value("show server_version_num") < "15", "the commits", 60)
        statements["shop"] = f"insert into orders (card) values ('{SECRET}')"
        statements["wiki"] = "insert into orders values (1)"
        primary.sql("alter role blog password 'changed'")
        statements["jobs"] = f"set lock_timeout = 50; {order}"
        assert error_of(standby, "shop", "", user="nobody", dbname="<stranger>")
        with contextlib.closing(primary.connect(dbname="jobs")) as forgotten:
            forgotten.cursor().execute("begin; lock orders")
            wait_for(lambda: failing(standby) == ["blog", "jobs", "shop"], "the three findings", 120)
        assert f'"{SECRET}"' in cluster.cli("doctor", check=False).stdout
        assert cluster.cli("status", check=False).returncode == 1
        counted = errors(cluster)
        assert "password authentication failed" in cluster.cli("activity").stdout
        assert SECRET in counted[primary.name, "shop", "22P02"]["message"]
        assert counted[primary.name, "wiki", "23505"]["count"] > 8
        assert counted[standby.name, "nobody", "28P01"]["database"] == "<stranger>"
        wait_for(lambda: "SQLSTATE 2" in str(receiver.messages), "the notification", 60)

        bundle = Path(primary.directory, "bundle.txt")
        cluster.cli("doctor", "--bundle", str(bundle), check=False)
        assert "application_failing" in bundle.read_text() and "PostgreSQL tells role" not in bundle.read_text()
        paths = "/findings /clients /cluster /activity /metrics /verdict /patroni /raft /explain".split()
        public = str([receiver.messages, *(node.rest(path) for path in paths for node in cluster.nodes)])
        assert not [text for text in (SECRET, "stranger>", "nobody\"", "'nobody'") if text in public]  # S121
        assert primary.status("/primary") == 200  # S120

        statements["shop"] = order
        primary.sql("alter role blog password 'right'")
        gone_everywhere(standby, "application_failing")


def test_a_new_error_is_sent_beside_a_heartbeat_and_an_old_one_never(make_cluster):
    cluster = init_cluster(make_cluster, 2, options=("--ttl", "30"))
    first, second = cluster.primary(), cluster.standbys()[0]
    cluster.cli("edit-config", "--force", "-s", "alarm_failing_after=30")
    heartbeat = "insert into orders default values; commit"
    statements = {"legacy": f"{heartbeat}; insert into orders values (null)", "shop": heartbeat}
    for name in statements:
        create(first, name)

    with Receiver() as receiver:
        receiver.subscribe(cluster)
        with running(first, statements):
            history = Path(second.raft, "known-errors.json")
            wait_for(lambda: any(error for error, _, _ in json.loads(history.read_text())), "the shared history", 120)
            assert failing(first, "note") == ["legacy"]
        cluster.switchover()
        second.kill_agent()
        second.start()
        cluster.settle()
        statements["shop"] = statements["legacy"]
        with running(second, statements):
            receiver.wait("began", "application_failing", second.name, limit=120)
            assert (failing(first, "risk"), failing(first, "note")) == (["shop"], ["legacy"])
        assert "legacy" not in str(receiver.messages)


BATCHES = """create procedure batches() language plpgsql as $$ begin
    loop insert into orders default values; perform pg_sleep(8); commit; end loop; end $$"""


def test_slow_commits_count_as_writes(make_cluster):
    """Later transactions end before each batch does, and the procedure's rows reach no counter while it runs."""
    cluster = init_cluster(make_cluster, 1, options=("--ttl", "30"))
    primary = cluster.primary()
    cluster.cli("edit-config", "--force", "-s", "alarm_failing_after=30")
    create(primary, "shop")
    assert not error_of(primary, "shop", f"create table items (of_order int references orders); {BATCHES}")
    loader = threading.Thread(target=error_of, args=(primary, "shop", "call batches()"))
    loader.start()
    try:
        wait_for(lambda: query(primary.dsn(dbname="shop"), "table public.orders offset 3"), "four batches", 90)
        with running(primary, {"shop": "insert into items values (-1)"}):
            wait_for(lambda: "SQLSTATE 23503" in str(in_api(primary)), "the finding", 90)
            assert (failing(primary), failing(primary, "risk")) == ([], ["shop"])
    finally:
        primary.sql("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'shop'")
        loader.join()


@pytest.mark.parametrize("destination", ["pipe", "stderr", "csvlog", "jsonlog"])
def test_the_log_is_followed_across_a_restart_of_the_agent(make_cluster, destination):
    cluster = make_cluster(size=1, ttl=120)
    node = cluster.nodes[0]
    parameters = {"log_line_prefix": "%m [%p] %q%u@%d ", "logging_collector": "off" if destination == "pipe" else "on"}
    node.extra = {"postgresql": {"parameters": parameters}}
    node.write_config()
    cluster.start().wait_primary()
    if destination == "jsonlog" and node.value("show server_version_num") < "15":
        pytest.skip("jsonlog needs PostgreSQL 15")
    if destination != "pipe":
        cluster.cli("edit-config", "--force", "-p", f"log_destination={destination}")
    create(node, "shop")

    def counted(statement, sqlstate):
        assert error_of(node, "shop", statement)
        return (sqlstate, "shop") in [(row["sqlstate"], row["database"]) for row in node.rest("/clients")[1]["errors"]]

    wait_for(lambda: counted("select * from missing", "42P01"), "the error", 60)
    postmaster = node.postmaster()
    node.kill_agent()
    node.start()
    cluster.wait_primary()
    node.sql("select pg_rotate_logfile()")
    wait_for(lambda: counted("select missing from orders", "42703"), "the next error", 60)
    assert node.postmaster() == postmaster and node.rest("/clients")[1]["unwatched"] == {}
    assert destination != "pipe" or 'column "missing" does not exist' in node.log()

    cluster.cli("edit-config", "--force", "-p", "log_min_messages=fatal")
    wait_for(lambda: not error_of(node, "shop", "insert into orders default values") and
             "not watched" in in_api(node).get(("not_tried", "note", node.name), ""), "the note", 60)


def test_a_sequence_or_its_column_near_the_end(make_cluster):
    cluster = make_cluster(size=1).start()
    node = cluster.wait_primary()
    node.sql("create table orders (id serial); create sequence tickets maxvalue 100 cycle;"
             "select setval('tickets', 99);"
             "create sequence wide; create table items (id int default nextval('wide'));"
             "create table big (id bigserial); select setval('big_id_seq', 2147483000);"
             "create sequence locked maxvalue 100; select setval('locked', 99)")

    with contextlib.closing(node.connect()) as migration:
        migration.cursor().execute("begin; alter sequence locked increment 2")
        for sequence, words in ("orders_id_seq", "90 percent of its range"), ("wide", "of column public.items.id"):
            node.sql(f"select setval('{sequence}', 1940000000)")
            node.rest("/reload", "POST")
            wait_for(lambda words=words: words in str(in_api(node)), words, 150)
            seen_everywhere(node, "sequence_ending", "risk", node, f"public.{sequence}")
            node.sql(f"select setval('{sequence}', 1)")
        node.rest("/reload", "POST")
        gone_everywhere(node, "sequence_ending")
