"""The members' files differ for many good reasons, and none of them may count as missing data (S94).

The first test runs for PGQUORUM_CHURN_SECONDS, and at least until each event has happened once."""

import collections
import contextlib
import json
import os
import random
import threading
import time
from pathlib import Path

import psycopg2

from lab.features.backups import backed_up_cluster, backup, backup_json
from lab.features.configuration import add_tablespace, configure
from lab.features.damaged_pages import compare_files, fill, scrub, shorten, standbys
from lab.features.findings import seen_everywhere
from lab.plain_postgres import major
from lab.processes import wait_for
from lab.sql import query

SECONDS = float(os.environ.get("PGQUORUM_CHURN_SECONDS", "0"))
ROWS = "select g, md5(g::text), point(g, g), array[g % 50] from generate_series(1, {n}) g"
INDEXES = ["btree (id)", "hash (id)", "gist (p)", "spgist (p)", "gin (a)", "brin (id)"]
MOVE = "alter database {t} set tablespace {space}"
UNDISTURBED = threading.Lock()
# Each runs in one session, on a table {t} that exists.
WORK = [
    ["insert into {t} " + ROWS],
    ["insert into {t} " + ROWS, "checkpoint", "delete from {t}", "vacuum {t}"],
    ["delete from {t} where id > 100", "vacuum {t}", "insert into {t} " + ROWS],
    ["begin", "insert into {t} " + ROWS, "rollback", "vacuum (freeze) {t}"],
    ["copy {t} (id) from program 'seq {n}'"],  # extends in bulk from PostgreSQL 16
    ["truncate {t}"],
    ["begin", "truncate {t}", "insert into {t} " + ROWS, "checkpoint", "truncate {t}", "commit"],
    ["vacuum full {t}"],
    ["vacuum full pg_class"],
    ["vacuum full pg_shdescription"],
    ["drop table {t}"],
    ["begin", "drop table {t}", "select pg_sleep(1)", "commit"],
    ["create index on {t} using {index}"],
    ["create index concurrently on {t} using {index}"],
    ["create index concurrently on {t} using spgist (point(1 / (id - 90), 0))"],  # fails, and stays invalid
    ["reindex table {t}"],
    ["alter table {t} set unlogged"],
    ["alter table {t} set logged"],
    ["create temporary table brief as " + ROWS],
    ["set synchronous_commit = off", "create table {t}_copy as table {t}", "drop table {t}_copy"],
    ["create database {t}", "select pg_sleep(1)", "drop database {t}"],
    ["create database {t} {strategy}"],
    ["drop database if exists {t}"],
    ["alter table {t} set tablespace {space}"],
    [MOVE],
    ["checkpoint"],
]


def move_database(cluster, session, statement):
    """No crash may come before the restartpoints: a standby that replays a move twice truly loses the database."""
    if not UNDISTURBED.acquire(blocking=False):
        return
    try:
        session.cursor().execute(statement)
        cluster.wait_caught_up()
        for node in standbys(cluster):
            query(node.dsn(), "checkpoint")
    finally:
        UNDISTURBED.release()


def work(cluster, chance, stop, counts):
    """Many statements fail, because of an event or an earlier statement."""
    while not stop.wait(0.3):
        statements = ["create table if not exists {t} (id, text, p, a) as " + ROWS, *chance.choice(WORK)]
        with contextlib.suppress(psycopg2.Error), contextlib.closing(psycopg2.connect(cluster.multi_dsn())) as session:
            session.autocommit = True
            values = {"t": f"t{chance.randrange(5)}", "n": chance.choice([200, 1000, 3000]),
                      "index": chance.choice(INDEXES), "space": chance.choice(["second", "pg_default"]),
                      "strategy": "strategy file_copy" if session.server_version >= 150000 else ""}
            for statement in statements:
                if statement == MOVE:
                    move_database(cluster, session, statement.format(**values))
                else:
                    session.cursor().execute(statement.format(**values))
            counts["work"] += 1


@contextlib.contextmanager
def churn(cluster, seed, counts):
    stop = threading.Event()
    thread = threading.Thread(target=work, args=(cluster, random.Random(seed), stop, counts), daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(60)


@contextlib.contextmanager
def uncommitted_table(primary):
    """A crash orphans its file."""
    with contextlib.closing(primary.connect()) as session:
        session.cursor().execute("begin; create table orphan as select generate_series(1, 2000); checkpoint")
        yield


def failover(cluster, primary, _):
    with uncommitted_table(primary):
        primary.kill_all()
    cluster.wait_primary(other_than=primary)
    primary.start()


def crash_of_the_primary(_cluster, primary, _):
    started = primary.value("select pg_postmaster_start_time()")
    with uncommitted_table(primary):
        primary.kill_postmaster()
    wait_for(lambda: primary.value("select pg_postmaster_start_time()") != started, "its next start", 180)


def crash_of_a_standby(_cluster, _, standby):
    standby.kill_all()
    standby.start()


def switchover(cluster, _, standby):
    cluster.switchover(standby)


def base_backup(cluster, _, standby):
    cluster.cli("reinit", standby.name, "--force", "--wait")


def lag(cluster, _, standby):
    """The agent knows of a paused replay, but not of one that waits for a reader's lock."""
    with contextlib.suppress(psycopg2.Error), contextlib.closing(standby.connect()) as reader:
        reader.cursor().execute("begin; lock cold in access share mode")
        cluster.primary().sql("begin; lock cold; commit")
        compare_for(cluster, 6)


EVENTS = [failover, crash_of_the_primary, crash_of_a_standby, switchover, base_backup, lag]


def record(node):
    return json.loads(Path(node.raft, "page-damage.json").read_text())


def assert_no_difference(cluster):
    """A difference stays on record until a scrub or a base backup."""
    assert not {node: record(node) for node in cluster.nodes if record(node).get("holder")}


def compare_for(cluster, seconds):
    for _ in range(seconds // 2):
        with contextlib.suppress(psycopg2.Error):
            compare_files(*cluster.nodes)
        time.sleep(2)
        assert_no_difference(cluster)


def test_no_false_difference(cluster):
    seed, counts, end = random.randrange(1 << 32), collections.Counter(), time.monotonic() + SECONDS
    chance = random.Random(seed)
    print(f"seed {seed}")
    # Without feedback, a vacuum shortens a table right after the delete.
    configure(cluster, "-p", "max_wal_size=96MB", "-p", "min_wal_size=32MB", "-s", "postgresql.standby_feedback=false")
    if major() >= 17:
        add_tablespace(cluster, "second")
    fill(cluster)
    with churn(cluster, seed, counts):
        while counts["events"] < len(EVENTS) or time.monotonic() < end:
            with UNDISTURBED:
                EVENTS[counts["events"] % len(EVENTS)](cluster, cluster.settle(), chance.choice(standbys(cluster)))
                cluster.settle()
            compare_for(cluster, 14)
            said = scrub(cluster)
            counts.update(events=1, clean=said.count(" is clean"), uncompared=said.count("could not be compared"))
            assert_no_difference(cluster)
    print(dict(counts))
    assert counts["work"] > counts["events"] and counts["uncompared"] <= counts["clean"] / 4, counts

    # The comparisons were at work: they find a true difference.
    assert "could not be compared" not in scrub(cluster)
    standby = standbys(cluster)[0]
    shorten(standby)
    compare_files(standby)
    seen_everywhere(standby, "pages_missing", "wrong", standby, "table public.cold")


def test_no_false_difference_in_a_proof(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=2)
    seed, counts = random.randrange(1 << 32), collections.Counter()
    print(f"seed {seed}")
    with churn(cluster, seed, counts):
        for _ in range(2):
            assert backup_json(cluster, "verify")["result"]["compared"]
            cluster.switchover()
            assert backup_json(cluster, "verify")["result"]["compared"]
    backup(cluster, "now")
    assert backup_json(cluster, "verify")["result"]["compared"] and counts["work"] > 0
