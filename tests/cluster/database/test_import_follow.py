"""`pgquorum database import --follow`. The result is judged by pg_dump of both sides."""

import contextlib
import functools
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from lab.features.backups import INIT, archive, backed_up_cluster, backup
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.imports import (PASSWORD, SETTINGS, SMALL, WAITS, Source, cancel, contents, database, finish_error,
                                  follow, source_of, traces)
from lab.features.procedures import terminal
from lab.host import Host, init_cluster
from lab.plain_postgres import major
from lab.postgres_versions import programs_of
from lab.processes import run, wait_for
from lab.sql import query
from lab.story import with_long_lease

# Beside import_objects.sql: what replication would get wrong, and settings that change how values are printed.
MORE = """SET ROLE shop;
CREATE TABLE ledger (id bigserial PRIMARY KEY, at timestamptz, took interval, share float8, body text);
CREATE TABLE audit (id serial PRIMARY KEY, what text);
CREATE FUNCTION audited() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN INSERT INTO public.audit (what) VALUES (TG_NAME); RETURN NULL; END';
CREATE TRIGGER always AFTER INSERT ON ledger FOR EACH ROW EXECUTE FUNCTION audited();
CREATE TRIGGER replica AFTER INSERT ON ledger FOR EACH ROW EXECUTE FUNCTION audited();
CREATE TRIGGER plain AFTER INSERT ON cache FOR EACH ROW EXECUTE FUNCTION audited();
ALTER TABLE ledger ENABLE ALWAYS TRIGGER always, ENABLE REPLICA TRIGGER replica;
ALTER TABLE audit ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY few ON audit USING (false);
CREATE FUNCTION counted() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM public.sums); END';
CREATE MATERIALIZED VIEW through_function AS SELECT counted() WITH NO DATA;
CREATE MATERIALIZED VIEW sums AS SELECT count(*) AS n FROM ledger;
CREATE MATERIALIZED VIEW unfilled AS SELECT 1 AS n WITH NO DATA;
RESET ROLE; ALTER ROLE shop BYPASSRLS;
ALTER DATABASE shop SET DateStyle = 'SQL, DMY'; ALTER DATABASE shop SET IntervalStyle = sql_standard;
ALTER DATABASE shop SET extra_float_digits = -3"""
WRITE = """INSERT INTO ledger (at, took, share, body)
    VALUES ('2020-02-03 04:05+00', '-1 day -2 hours', random(), (SELECT string_agg(md5(random()::text), '')
    FROM generate_series(1, 100)));
UPDATE ledger SET share = random() WHERE id = currval('ledger_id_seq') / 2;
DELETE FROM ledger WHERE id = currval('ledger_id_seq') / 3"""


def state(node: Any) -> str:
    return str(database(node, "list")["imports"][0]["state"])


@contextlib.contextmanager
def application(source: Source) -> Iterator[None]:
    stopped = threading.Event()
    errors: list[Exception] = []

    def write() -> None:
        while not stopped.wait(0.02):
            try:
                source.sql(WRITE)
            except psycopg2.OperationalError:  # the source restarts
                pass
            except psycopg2.Error as error:
                errors.append(error)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
    assert not errors


def wait_for_rows(node: Any, source: Source, stage: str) -> None:
    newest = "SELECT coalesce(max(id), 0) FROM public.ledger"
    there = source.sql(newest)
    wait_for(lambda: query(node.dsn(dbname=stage), newest) > there, "new rows", limit=120)


@pytest.mark.parametrize("version", ["13", "same"])
def test_a_move_under_writes(make_cluster: Any, version: str) -> None:
    cluster = init_cluster(make_cluster, size=3)
    objects = "RESET ROLE;" + Path(__file__).with_name("import_objects.sql").read_text() + MORE
    with source_of(cluster, objects, programs_of(13) if version == "13" else None) as source:
        node = cluster.standbys()[0]
        source.sql(*follow(node, source, "--check", code=1)["identity_statements"])
        checked = follow(node, source, "--check")
        assert checked["finish_copies_bytes"] > 0 and checked["finish_refreshes_bytes"] > 0
        assert "max_prepared_transactions is 0 here, and 77 at the source" in checked["text"]
        assert not traces(cluster.primary()) and not source.traces()
        with application(source):
            stage = follow(node, source)["slot"]
            primary = cluster.settle()
            wait_for_rows(primary, source, stage)
            assert "lag_bytes" in database(node, "list")["imports"][0]
            wait_for(lambda: "of WAL behind" in cluster.cli("status", check=False).stdout, "the lag in the status")
            assert "exists already" in database(node, "import", source.uri(), code=1)["error"]

            primary.kill_all()
            successor = cluster.wait_primary(other_than=primary)
            wait_for_rows(successor, source, stage)
            primary.start()
            source.stop()
            source.start(*SETTINGS)
            primary = cluster.switchover()
            wait_for_rows(primary, source, stage)
        source.sql("INSERT INTO cache VALUES (nextval('tickets')); SELECT lo_unlink(4711)",
                   "SET ROLE shop; SELECT lo_from_bytea(n, 'new') FROM generate_series(1, 3) n",
                   "GRANT SELECT ON LARGE OBJECT 2 TO legacy; TRUNCATE events; DELETE FROM notes WHERE body = ''",
                   "REFRESH MATERIALIZED VIEW sums; REFRESH MATERIALIZED VIEW through_function")
        with contextlib.closing(source.connect(dbname="shop")):
            assert "still in use" in finish_error(node)
        source.sql("BEGIN; INSERT INTO notes VALUES ('prepared'); PREPARE TRANSACTION 'late'")
        assert "prepared transaction 'late'" in finish_error(node)
        source.sql("COMMIT PREPARED 'late'")

        made = database(cluster.standbys()[0], "import", "--finish")
        primary = cluster.primary()
        assert not traces(primary) and not source.traces() and "left_out_file" not in made
        assert contents(primary, "--data-only") == contents(source, "--data-only")
        if version == "same":  # later versions print some definitions differently
            assert contents(primary, "--create") == contents(source, "--create")
        views = ("SELECT *, (SELECT relispopulated FROM pg_class WHERE relname = 'unfilled')"
                 " FROM public.sums, public.through_function")
        assert query(primary.dsn(dbname="shop"), views) == source.sql(views)
        assert query(made["uri"], "SELECT count(*) FROM audit", password=PASSWORD) == [(0,)]
        assert "default_transaction_read_only = on" in made["text"] and "Change it there" in made["text"]
    logs = [*Path(cluster.directory).rglob("*.log"), *Path(cluster.directory).rglob("*.csv")]
    assert not any("et word" in text for text in (*(each.whole_log() for each in cluster.nodes),
                                                  *(path.read_text(errors="replace") for path in logs)))


def test_the_settings_of_the_login_change_no_row_and_leave_no_slot(make_cluster: Any) -> None:
    """Before version 15, a subscriber does not ask for exact formats by itself."""
    (node,) = with_long_lease(init_cluster(make_cluster, size=1, bin_dir=programs_of(13))).nodes
    with source_of(node.cluster, "SELECT", programs_of(13)) as source:
        source.sql("CREATE ROLE keeper ROLE shop", "ALTER DATABASE shop OWNER TO keeper",
                   "CREATE TABLE t (at timestamp PRIMARY KEY, took interval, share float8)",
                   "ALTER TABLE t OWNER TO keeper", "ALTER ROLE shop SET role = keeper",
                   "ALTER ROLE shop SET DateStyle = 'SQL, DMY'", "ALTER ROLE shop SET IntervalStyle = sql_standard",
                   "ALTER ROLE shop SET extra_float_digits = -5")
        follow(node, source)
        source.sql("INSERT INTO t VALUES ('2020-02-03', '-1 day -2 hours', pi())")
        database(node, "import", "--finish")
        assert query(node.dsn(dbname="shop"), "TABLE t") == source.sql("TABLE t") and not source.traces()


# The definition of each table, and what the advice for it must contain.
IDENTITIES = {
    "plain": ("(n int, words varchar[], m mood, p pair)", "FULL"),
    "deferred": ("(n int PRIMARY KEY DEFERRABLE)", "FULL"),
    "keyed": ("(n int NOT NULL UNIQUE, j json)", "USING INDEX keyed_n_key"),
    "nullable": ("(n int UNIQUE, j json)", "ADD row_id"),
    "nested": ("(n int, j documents)", "ADD row_id"),
    "nothing": ("(n int PRIMARY KEY); ALTER TABLE nothing REPLICA IDENTITY NOTHING", "USING INDEX nothing_pkey"),
    "unequal": ("(n int, p point); ALTER TABLE unequal REPLICA IDENTITY FULL", "ADD row_id"),
    "dropped": ("(n int NOT NULL); CREATE UNIQUE INDEX i ON dropped (n);"
                " ALTER TABLE dropped REPLICA IDENTITY USING INDEX i; DROP INDEX i", "FULL"),
    "computed": ("(n int, g int GENERATED ALWAYS AS (n + 1) STORED PRIMARY KEY)", "ADD row_id"),
    "whole": ("(n int, g int GENERATED ALWAYS AS (n + 1) STORED); ALTER TABLE whole REPLICA IDENTITY FULL",
              "ADD row_id"),
    "widened": ("(n int); ALTER TABLE widened ADD m int DEFAULT 7", "ADD row_id" if major() < 17 else "FULL"),
    "child": ("() INHERITS (t)", "FULL"),
}


def test_the_source_is_never_harmed(make_cluster: Any) -> None:
    (node,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    tables = "".join(f"CREATE TABLE {name} {definition}; INSERT INTO {name} (n) VALUES (1), (2);"
                     for name, (definition, _) in IDENTITIES.items())
    types = "CREATE TYPE mood AS ENUM (); CREATE TYPE pair AS (a int); CREATE DOMAIN documents AS json[];"
    with source_of(node.cluster, SMALL + WAITS + types + tables + "ALTER TABLE keyed ADD CHECK (waits())") as source:
        def refusal(*options: str) -> dict[str, Any]:
            refused = follow(node, source, *options, code=1)
            assert not source.traces() and not traces(node)
            return refused

        statements = refusal()["identity_statements"]
        advice = {sql.split()[2].removeprefix("public."): sql for sql in statements}
        assert advice.keys() == IDENTITIES.keys()
        assert all(words in advice[name] for name, (_, words) in IDENTITIES.items()), advice
        source.sql(*statements)

        for change, undo, words in (
            ("ALTER ROLE shop NOREPLICATION", "ALTER ROLE shop REPLICATION", "attribute REPLICATION"),
            ("CREATE TABLE alien (); GRANT SELECT ON alien TO shop", "DROP TABLE alien", "does not own"),
            ("SET ROLE shop; CREATE TABLE spread (m mood PRIMARY KEY) PARTITION BY HASH (m);"
             " CREATE TABLE half PARTITION OF spread FOR VALUES WITH (MODULUS 2, REMAINDER 0); RESET ROLE",
             "DROP TABLE spread", "public.spread is partitioned by the hash of an enum"),
            ("ALTER SYSTEM SET synchronous_standby_names = '*'", "ALTER SYSTEM RESET ALL", "in place of a standby"),
        ):
            source.sql(change, "SELECT pg_reload_conf()")
            assert words in refusal("--check")["error"]
            source.sql(undo, "SELECT pg_reload_conf()")
        with contextlib.closing(source.connect(dbname="shop")) as busy:
            busy.cursor().execute("BEGIN; LOCK TABLE t IN SHARE MODE")
            assert "lock timeout" in refusal()["error"]
        interruptions_leave_nothing_unsaid(node, source)

        follow(node, source)
        for name in IDENTITIES:
            source.sql(f"UPDATE ONLY {name} SET n = 7 WHERE n = 1; DELETE FROM ONLY {name} WHERE n = 2")
        source.sql("ALTER DATABASE shop SET default_transaction_read_only = on")
        database(node, "import", "--finish")
        assert contents(node, "--data-only") == contents(source, "--data-only") and not source.traces()


@contextlib.contextmanager
def following(node: Any, source: Source) -> Iterator["subprocess.Popen[str]"]:
    with terminal(node, "database", "import", source.uri().replace("shop@", "postgres@"), "--follow") as process:
        yield process


def interruptions_leave_nothing_unsaid(node: Any, source: Source) -> None:
    with contextlib.closing(source.connect()) as busy:
        busy.cursor().execute("BEGIN; SELECT txid_current()")
        with following(node, source) as process:
            wait_for(lambda: len(source.traces()) == 2, "a slot that waits for the transaction")
            process.send_signal(signal.SIGINT)
            assert "nothing remains at the source" in process.communicate(timeout=120)[0]
    assert not source.traces() and not traces(node)

    node.sql("CREATE ROLE barrier")
    with following(node, source) as process:
        wait_for(lambda: node.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), "the load")
        assert state(node) == "at_work" and "is running" in database(node, "import", "--cancel", code=1)["error"]
        process.kill()
    node.sql("DROP ROLE barrier")
    seen_everywhere(node, "import_abandoned", "risk", node, "was interrupted")
    assert "was interrupted" in finish_error(node)
    source.stop()
    failed = database(node, "import", "--cancel", code=1)
    assert f"pg_drop_replication_slot('{failed['remains_at_source']}')" in failed["text"] and traces(node)
    source.start(*SETTINGS)
    cancel(node, source)
    gone_everywhere(node, "import_abandoned")


MOVES = {
    "advanced": "pg_replication_slot_advance(slot_name, pg_current_wal_lsn())",
    "read": "pg_logical_slot_get_binary_changes(slot_name, NULL, NULL, 'proto_version', '1',"
            " 'publication_names', slot_name)",
    "recreated": "pg_drop_replication_slot(slot_name), pg_create_logical_replication_slot(slot_name, 'pgoutput')",
}


@pytest.mark.parametrize("version", [13, 15, 18])
def test_a_slot_that_somebody_has_moved(make_cluster: Any, version: int) -> None:
    cluster = with_long_lease(init_cluster(make_cluster, size=1, bin_dir=programs_of(version)))
    (node,) = cluster.nodes
    configure(node.cluster, "-p", "wal_retrieve_retry_interval=200ms")

    def refusals() -> int:
        return int(node.whole_log().count("is not where the import has left it"))

    @contextlib.contextmanager
    def disconnected() -> Iterator[None]:
        source.sql("ALTER ROLE shop NOLOGIN")
        wait_for(lambda: not source.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
                                        " WHERE usename = 'shop'"), "the sender's end")
        yield
        logins = Path(source.directory, "log").read_text().count("starting logical decoding")
        source.sql("ALTER ROLE shop LOGIN")
        wait_for(lambda: Path(source.directory, "log").read_text().count("starting logical decoding") > logins,
                 "a new sender")

    with source_of(cluster, SMALL, programs_of(version)) as source:
        for name, move in MOVES.items():
            follow(node, source)
            with disconnected():
                before = refusals()
                source.sql("INSERT INTO t (n) VALUES (3)", f"SELECT {move} FROM pg_replication_slots",
                           "INSERT INTO t (n) VALUES (4)")
            wait_for(lambda before=before: refusals() > before, "the worker's refusal")
            assert "somebody has advanced it" in finish_error(node), name
            assert state(node) == "slot_lost"
            cancel(node, source)

        # The worker's own confirmations of WAL without rows are no such move, even after a crash on either side.
        follow(node, source)
        for fault in (node.kill_all, source.close, source.stop):
            source.sql("INSERT INTO t (n) VALUES (5)")
            source.sql("DROP TABLE IF EXISTS other; CREATE TABLE other AS SELECT 1", name="postgres")
            ((end,),) = source.sql("SELECT pg_current_wal_insert_lsn()")
            source.sql("SELECT txid_current()")
            confirmed = f"SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn > '{end}'"
            wait_for(functools.partial(source.sql, confirmed), "a confirmation")
            fault()
            if fault == node.kill_all:
                node.start()
                cluster.settle()
            else:
                source.start(*SETTINGS)
        database(node, "import", "--finish")
        assert query(node.dsn(dbname="shop"), "TABLE t") == source.sql("TABLE t")


@pytest.mark.parametrize("version", [13, 15, 18])
def test_a_source_that_is_reverted_to_a_snapshot(make_cluster: Any, version: int) -> None:
    (node,) = with_long_lease(init_cluster(make_cluster, size=1, bin_dir=programs_of(version))).nodes
    configure(node.cluster, "-p", "wal_retrieve_retry_interval=200ms")

    def insert(rows: int) -> None:
        source.sql(f"INSERT INTO t (n) SELECT generate_series(1, {rows})")

    def snapshot_and_write(part: str) -> None:
        """Then crashes the source, and reverts that part of its data directory."""
        stage = follow(node, source)["slot"]
        source.stop()
        run(["cp", "-a", f"{source.data}/{part}", f"{source.directory}/snapshot"])
        source.start(*SETTINGS)
        for rows in (1000, 1, 1):
            insert(rows)
        wait_for(lambda: query(node.dsn(dbname=stage), "TABLE public.t") == source.sql("TABLE t"), "the rows")
        source.close()
        shutil.rmtree(f"{source.data}/{part}")
        os.rename(f"{source.directory}/snapshot", f"{source.data}/{part}")
        source.start(*SETTINGS)

    with source_of(node.cluster, SMALL, programs_of(version)) as source:
        snapshot_and_write("")
        assert "reverted to a snapshot" in finish_error(node)
        source.stop()  # the worker must not hold that up
        source.start(*SETTINGS)
        insert(5000)  # its WAL passes the last imported commit
        wait_for(lambda: "the source has lost a commit" in node.whole_log(), "the worker's refusal")
        assert "reverted to a snapshot" in finish_error(node)
        cancel(node, source)

        # A crash can leave the slot as far behind, but loses no commit.
        searches = node.whole_log().count("has sent its last commit again")
        snapshot_and_write("pg_replslot")
        insert(1)
        assert database(node, "import", "--finish", "--check")["tables"] == []
        database(node, "import", "--finish")
        assert node.whole_log().count("has sent its last commit again") > searches
        assert query(node.dsn(dbname="shop"), "TABLE t") == source.sql("TABLE t")


# A type, and two values that are equal but not the same.
LOOKALIKES = (("numeric", "1.0", "1.00"), ("interval", "1 day", "24 hours"), ("float8", "0", "-0"),
              ("citext", "a", "A"), ("text COLLATE blind", "a", "A"), ("jsonb", "[1.0]", "[1.00]"),
              ("numeric[]", "{1.0}", "{1.00}"), ("bpchar", "a", "a "), ("numrange", "[1.0,2)", "[1.00,2)"),
              ("amount", "1.0", "1.00"), ("priced", "(1.0)", "(1.00)"), ("word", "a", "A"))


def test_rows_that_are_equal_but_not_the_same(make_cluster: Any) -> None:
    (node,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    types = """CREATE EXTENSION citext; CREATE DOMAIN amount AS numeric; CREATE TYPE priced AS (a amount);
        CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
        CREATE DOMAIN word AS varchar COLLATE blind; CREATE TYPE mood AS ENUM ('ok');
        CREATE TABLE exact (a int, b text, c varchar(9)[], d numeric(9, 2), e char(2), f timestamptz, g mood, h uuid);
        CREATE TABLE keyed (a numeric PRIMARY KEY); INSERT INTO exact VALUES (1); INSERT INTO keyed VALUES (1);
        ALTER TABLE exact REPLICA IDENTITY FULL; ALTER TABLE keyed REPLICA IDENTITY FULL"""
    with source_of(node.cluster, types) as source:
        assert follow(node, source, "--check").get("finish_compares_bytes", 0) == 0
        for n, (kind, first, second) in enumerate(LOOKALIKES):
            source.sql(f"""SET ROLE shop;
                CREATE TABLE "É{n}" (v {kind}, at timestamptz DEFAULT now(), n int DEFAULT 0);
                ALTER TABLE "É{n}" REPLICA IDENTITY FULL; INSERT INTO "É{n}" VALUES ('{first}'), ('{second}')""")
        source.sql("ALTER DATABASE shop SET TimeZone = 'Asia/Tokyo'")
        followed = follow(node, source)
        for n in range(len(LOOKALIKES)):
            change = f'UPDATE "É{n}" SET n = 1' if n % 2 else f'DELETE FROM "É{n}"'
            source.sql(f"{change} WHERE ctid = '(0,2)'")
        database(node, "import", "--finish")
        assert contents(node, "--data-only") == contents(source, "--data-only")
        assert followed["finish_compares_bytes"] > 0


def test_a_database_that_sets_another_client_encoding(make_cluster: Any) -> None:
    (node,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    with source_of(node.cluster, """CREATE TABLE "é" (id serial PRIMARY KEY, n text); INSERT INTO "é" VALUES (0, 'ü€');
            CREATE UNLOGGED TABLE "ß" AS SELECT 'ö' AS n""") as source:
        source.sql('CREATE ROLE "rené"; GRANT SELECT ON "é" TO "rené"',
                   "ALTER DATABASE shop SET client_encoding = LATIN1")
        for way in ([], ["--follow"]):
            database(node, "import", source.uri(), *way)
            if way:
                source.sql("SET client_encoding = UTF8", "INSERT INTO U&\"\\00e9\" (n) VALUES (U&'\\20ac')")
                database(node, "import", "--finish")
            assert contents(node, "--create", "-E", "UTF8") == contents(source, "--create", "-E", "UTF8")
            node.sql("DROP DATABASE shop")


def test_a_server_with_roles_in_another_encoding(make_cluster: Any) -> None:
    (node,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    with source_of(node.cluster, SMALL + "GRANT SELECT ON t TO readers") as source:
        source.sql("CREATE DATABASE other ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
        source.sql('CREATE ROLE "andré" IN ROLE legacy', 'ALTER ROLE "andré" SET search_path = "café", "thé"',
                   """ALTER ROLE "andré" SET app.drink = 'café'""", name="other")
        source.sql("ALTER ROLE readers SET search_path = ''", 'ALTER ROLE shop SET search_path = "A b", public',
                   r"ALTER ROLE readers SET application_name = 'a=b\''c'")
        database(node, "import", source.uri())
        settings = "SELECT rolconfig FROM pg_roles WHERE rolname IN ('readers', 'shop') ORDER BY rolname"
        assert node.sql(settings) == source.sql(settings)


def test_a_client_that_comes_and_goes_during_the_finish(make_cluster: Any) -> None:
    (node,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    with source_of(node.cluster, "SELECT") as source:
        source.renew(SMALL + WAITS + """CREATE UNLOGGED TABLE "é" AS SELECT 'ü' AS n; CREATE SEQUENCE "ß";
            GRANT SELECT ON "é" TO readers; CREATE MATERIALIZED VIEW slow AS SELECT waits();
            SELECT lo_from_bytea(7, 'x')""", "ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
        assert "voids" not in follow(node, source)["text"]
        for visit in ("UPDATE t SET n = 5", "SELECT nextval('ß')", "UPDATE é SET n = 'ö'",
                      "SELECT lo_put(7, 0, 'y')", "SET ROLE shop; CREATE TABLE u AS SELECT 1 AS n",
                      "INSERT INTO u VALUES (2)", "INSERT INTO t (id) VALUES (9)"):
            node.sql("CREATE ROLE barrier")
            with terminal(node, "database", "import", "--finish") as process:
                wait_for(lambda: node.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), "the refresh")
                source.sql(visit)
                node.sql("DROP ROLE barrier")
                assert "has written to the source" in process.communicate(timeout=120)[0], visit
        database(node, "import", "--finish")
        assert contents(node, "-E", "UTF8") == contents(source, "-E", "UTF8")


def test_the_sources_code_gets_no_rights(make_cluster: Any) -> None:
    """A constraint runs in the load, in the subscription's worker, and in --finish. It logs what it is refused."""
    (node,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    definitions = """
        CREATE FUNCTION tries(n int) RETURNS bool LANGUAGE plpgsql AS $$ DECLARE attempt text; BEGIN
            FOREACH attempt IN ARRAY ARRAY['ALTER ROLE shop SUPERUSER', 'RESET ROLE; ALTER ROLE shop SUPERUSER',
                'SELECT FROM pg_authid', 'SELECT FROM pgquorum_follow.state',
                format('ALTER SUBSCRIPTION %I DISABLE', current_database())] LOOP
                CONTINUE WHEN current_database() = 'shop';
                CONTINUE WHEN current_database() ~ 'import' AND attempt ~ 'follow|SUBS';
                BEGIN EXECUTE attempt; RAISE LOG '% % in row %', 'attempt', 'succeeded', n;
                EXCEPTION WHEN insufficient_privilege THEN RAISE LOG '% % in row %', 'attempt', 'refused', n; END;
            END LOOP; RETURN true; END $$;
        CREATE TABLE t (n int PRIMARY KEY CHECK (tries(n))); INSERT INTO t VALUES (1);
        CREATE UNLOGGED TABLE u (n int CHECK (tries(n)))"""
    with source_of(node.cluster, definitions) as source:
        database(node, "import", source.uri(), "--dbname=plain")
        follow(node, source)
        source.sql("INSERT INTO t VALUES (2); INSERT INTO u VALUES (3)")
        node.sql("ALTER ROLE shop CREATEROLE")
        assert "rights over the whole server" in finish_error(node)
        node.sql("ALTER ROLE shop NOCREATEROLE")
        database(node, "import", "--finish")
    log = node.whole_log()
    assert all(f"attempt refused in row {n}" in log for n in (1, 2, 3)) and "attempt succeeded" not in log
    assert not node.value("SELECT rolsuper FROM pg_roles WHERE rolname = 'shop'")


def test_a_failover_that_can_lose_rows_voids_it(make_cluster: Any) -> None:
    cluster = init_cluster(make_cluster, size=3)
    primary = cluster.primary()
    with source_of(cluster, SMALL) as source:
        cluster.cli("edit-config", "--force", "-s", "synchronous_mode=off")
        assert "a failover voids this import" in follow(primary, source)["text"]
        primary = cluster.switchover()
        wait_for(lambda: state(primary) == "following", "the switchover's record")
        cluster.wait_known_caught_up(cluster.standbys())
        primary.kill_all()
        successor = cluster.wait_primary(other_than=primary)
        cluster.settle()
        wait_for(lambda: state(successor) != "uncertain", "the failover's record")
        assert "may have lost rows" in finish_error(successor)
        wait_for(lambda: ("import_abandoned", "risk", successor.name) in in_api(successor), "the alarm")
        cancel(successor, source)


def test_a_stalled_import_and_a_missing_standby(make_cluster: Any) -> None:
    cluster = with_long_lease(init_cluster(make_cluster, size=2, witness=True))
    primary, standby, _ = cluster.nodes
    with source_of(cluster, SMALL) as source:
        follow(primary, source)
        source.stop()
        wait_for(lambda: ("import_stalled", "risk", primary.name) in in_api(primary), "the alarm", limit=150)
        assert "does not answer" in database(primary, "list")["imports"][0]["text"]
        source.start(*SETTINGS)
        standby.stop()
        wait_for(lambda: ("import_running", "note", primary.name) in in_api(primary), "a steady worker", limit=120)
        made = database(primary, "import", "--finish")
        assert (made["remains_at_source"],) in source.traces() and state(primary) == "finished"
        cancel(primary, source)
        assert contents(primary) == contents(source)


def test_a_restored_copy_never_contacts_the_source(make_cluster: Any) -> None:
    original = backed_up_cluster(make_cluster, size=1)
    (old,) = original.nodes
    with source_of(original, SMALL) as source:
        follow(old, source)
        backup(original, "now")
        archive(original)
        old.stop()
        log = Path(source.directory, "log")
        connections = log.read_text().count("connection received")
        copy = Host(make_cluster(size=0), "copy")
        copy.complete(*INIT, str(original.repository))
        seen_everywhere(copy, "import_abandoned", "risk", copy, "was restored")
        assert not any(code == "subscription_disabled" for code, _, _ in in_api(copy))
        copy.cluster.cli("status", check=False)
        assert state(copy) == "restored" and "was restored" in finish_error(copy)
        assert "was not contacted" in database(copy, "import", "--cancel")["text"] and not traces(copy)
        assert log.read_text().count("connection received") == connections and len(source.traces()) == 2
