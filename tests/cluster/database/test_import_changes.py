"""What a real source does while an import follows it, and the rehearsal of `--finish`."""

import contextlib
import re
import shutil
from pathlib import Path

import psycopg2
import pytest

from lab.features.configuration import configure
from lab.features.imports import (PASSWORD, SETTINGS, SMALL, WAITS, cancel, contents, database, finish_error, follow,
                                  source_of, traces)
from lab.features.procedures import terminal
from lab.host import init_cluster
from lab.processes import run, wait_for
from lab.sql import query
from lab.story import with_long_lease

MANUAL = Path(__file__).parents[3] / "docs/move/import.md"


@pytest.fixture
def node(make_cluster):
    (only,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    configure(only.cluster, "-p", "wal_retrieve_retry_interval=200ms")
    return only


def rehearse(node, *options, **more):
    return database(node, "import", "--finish", "--check", *options, **more)


OURS = "DO $$ BEGIN EXECUTE format('{}', (SELECT pubname FROM pg_publication)); END $$;"
TABLES = """CREATE TABLE calm AS SELECT 1 AS id; ALTER TABLE calm ADD PRIMARY KEY (id);
CREATE TABLE rewritten (LIKE t INCLUDING INDEXES); CREATE TABLE replaced (LIKE t INCLUDING INDEXES);
CREATE TABLE unpublished (LIKE t INCLUDING INDEXES); CREATE TABLE dropped (id serial PRIMARY KEY);
INSERT INTO rewritten TABLE t; INSERT INTO replaced TABLE t; INSERT INTO unpublished TABLE t;
CREATE VIEW seen AS TABLE replaced; CREATE UNIQUE INDEX once ON t (n);
CREATE TABLE items (id int REFERENCES t, day int, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
CREATE TABLE items_1 PARTITION OF items FOR VALUES IN (1); CREATE TABLE items_2 PARTITION OF items FOR VALUES IN (2);
CREATE TABLE items_rest PARTITION OF items DEFAULT; INSERT INTO items VALUES (1, 1), (1, 2)"""
CHANGES = (
    "ALTER TABLE rewritten ALTER n TYPE int USING n + 1",
    "DROP TABLE dropped, replaced CASCADE; CREATE TABLE replaced (LIKE t INCLUDING INDEXES);"
    " CREATE VIEW seen AS TABLE replaced",
    OURS.format("ALTER PUBLICATION %I DROP TABLE unpublished") + "UPDATE unpublished SET n = 9;"
    + OURS.format("ALTER PUBLICATION %I ADD TABLE unpublished"),
    "TRUNCATE t, items; DROP INDEX once", "INSERT INTO t VALUES (1, 1), (2, 1); INSERT INTO items VALUES (1, 2)",
    "DROP TABLE items_1; INSERT INTO items VALUES (2, 1); ALTER TABLE items DETACH PARTITION items_2",
    "CREATE TABLE items_3 PARTITION OF items FOR VALUES IN (3); INSERT INTO items VALUES (2, 3)",
    "CREATE TABLE added (id serial, t int REFERENCES t); INSERT INTO added (t) VALUES (1); CREATE INDEX ON items (day)",
    "GRANT SELECT ON added, calm TO readers",
)


def test_what_replication_does_not_send_is_brought(node):
    with source_of(node.cluster, SMALL + TABLES) as source:
        follow(node, source)
        for change in CHANGES:
            source.sql("SET ROLE shop", change)
        with contextlib.closing(source.connect(dbname="shop", application_name="web")):
            rehearsed = rehearse(node)
        assert {table["name"].removeprefix("public."): table["action"] for table in rehearsed["tables"]} == {
            "rewritten": "compare", "unpublished": "compare", "replaced": "copy", "items_2": "copy", "items_3": "copy",
            "added": "copy"}
        assert [(each["role"], each["application"]) for each in rehearsed["clients"]] == [("postgres", "web")]
        assert "CREATE INDEX items_day_idx" in rehearsed["text"] and rehearsed["pause_seconds"] > 0
        source.sql("UPDATE added SET t = 2")  # it has no replica identity, so it must not have been published
        database(node, "import", "--finish")
        assert contents(node, "--create") == contents(source, "--create") and not traces(node)
        with pytest.raises(psycopg2.errors.ForeignKeyViolation):
            query(node.dsn(dbname="shop"), "DELETE FROM t")


DETAILS = """CREATE TABLE counted (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY);
CREATE TABLE keyed (id int NOT NULL, n int CONSTRAINT one UNIQUE); CREATE UNIQUE INDEX key ON keyed (id);
ALTER TABLE keyed REPLICA IDENTITY USING INDEX key, CLUSTER ON one; COMMENT ON CONSTRAINT one ON keyed IS 'once';
CREATE TABLE split (id int NOT NULL, n int) PARTITION BY LIST (id); CREATE UNIQUE INDEX split_key ON split (id);
CREATE TABLE split_1 PARTITION OF split FOR VALUES IN (1);
ALTER TABLE split_1 REPLICA IDENTITY USING INDEX split_1_id_idx;
CREATE TABLE redefined (id int PRIMARY KEY, n int); CREATE STATISTICS s ON id, n FROM redefined;
COMMENT ON STATISTICS s IS 'both';
CREATE DOMAIN amount AS int; CREATE TABLE rewritten (id int PRIMARY KEY, n int, m amount);
INSERT INTO counted DEFAULT VALUES; INSERT INTO keyed VALUES (1, 1); INSERT INTO split VALUES (1, -5);
INSERT INTO redefined VALUES (1, -5); INSERT INTO rewritten VALUES (1, -5, -5);
ALTER TABLE redefined ADD CHECK (n > 0) NOT VALID; ALTER TABLE rewritten ADD CONSTRAINT plus CHECK (n > 0) NOT VALID;
COMMENT ON CONSTRAINT plus ON rewritten IS 'new rows'; ALTER DOMAIN amount ADD CHECK (VALUE > 0) NOT VALID;
CREATE TABLE old (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
CREATE TABLE old_1 PARTITION OF old FOR VALUES IN (1, 3);
INSERT INTO old VALUES (1, -5), (3, -6); ALTER TABLE old ADD CHECK (n > 0) NOT VALID;
CREATE TABLE old_2 PARTITION OF old FOR VALUES IN (2);
CREATE TRIGGER same BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
COMMENT ON TRIGGER same ON t IS 'falls'; COMMENT ON COLUMN t.n IS 'falls'; CREATE POLICY falls ON t USING (true);
CREATE RULE falls AS ON DELETE TO t DO INSTEAD NOTHING"""


def test_the_details_of_a_definition_are_brought(node):
    with source_of(node.cluster, SMALL + DETAILS) as source:
        follow(node, source)
        source.sql("SET ROLE shop", "DROP TABLE t; ALTER TABLE counted ALTER id DROP IDENTITY, ALTER n SET INCREMENT 2",
                   "ALTER INDEX key SET (fillfactor = 80); ALTER INDEX one SET (fillfactor = 80)",
                   "ALTER INDEX split_key RENAME TO split_id; ALTER TABLE redefined ALTER n SET DEFAULT 1",
                   "ALTER TABLE rewritten ALTER id TYPE int USING id + 1")
        source.sql(OURS.format("ALTER PUBLICATION %I DROP TABLE old_1") + "DELETE FROM old WHERE id = 3")
        rehearse(node)
        source.sql("UPDATE keyed SET n = 2; UPDATE split SET n = 2")
        database(node, "import", "--finish")
        assert contents(node, "--create") == contents(source, "--create")


# The rows with -5 violate `plus`. It is valid in the heirs that are named late.
HEIRS = """CREATE TABLE base (id int PRIMARY KEY, n int); CREATE TABLE kid (PRIMARY KEY (id)) INHERITS (base);
CREATE TABLE grandkid (PRIMARY KEY (id)) INHERITS (kid); CREATE TABLE other (PRIMARY KEY (id)) INHERITS (base);
CREATE TABLE whole (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
CREATE TABLE part PARTITION OF whole FOR VALUES IN (1);
CREATE TABLE bare PARTITION OF whole FOR VALUES IN (4) PARTITION BY LIST (id);
INSERT INTO kid VALUES (1, -5); INSERT INTO grandkid VALUES (1, -5); INSERT INTO whole VALUES (1, -5);
ALTER TABLE base ADD CONSTRAINT plus CHECK (n > 0) NOT VALID;
ALTER TABLE whole ADD CONSTRAINT plus CHECK (n > 0) NOT VALID;
COMMENT ON CONSTRAINT plus ON base IS 'origin'; COMMENT ON CONSTRAINT plus ON other IS 'heir';
CREATE TABLE late_kid (PRIMARY KEY (id)) INHERITS (base); CREATE TABLE late_part PARTITION OF whole FOR VALUES IN (2);
INSERT INTO late_kid VALUES (2, 5); INSERT INTO whole VALUES (2, 5)"""
CHECKS = """SELECT conrelid::regclass::text, conname, convalidated, conislocal, coninhcount FROM pg_constraint
    WHERE contype = 'c' AND conrelid >= 16384 ORDER BY 1, 2"""


@pytest.mark.parametrize("change", [
    "ALTER TABLE kid SET (fillfactor = 80)",
    "ALTER TABLE part SET (fillfactor = 80)",
    "ALTER TABLE late_kid SET (fillfactor = 80); ALTER TABLE late_part SET (fillfactor = 80)",
    "ALTER TABLE bare ALTER n SET DEFAULT 1",
    "CREATE TABLE new_part AS SELECT 3 AS id, -5 AS n; ALTER TABLE new_part ALTER id SET NOT NULL,"
    " ADD CONSTRAINT plus CHECK (n > 0) NOT VALID; ALTER TABLE whole ATTACH PARTITION new_part FOR VALUES IN (3);"
    " CREATE TABLE new_kid AS TABLE new_part; ALTER TABLE new_kid ALTER id SET NOT NULL,"
    " ADD CONSTRAINT plus CHECK (n > 0) NOT VALID; ALTER TABLE new_kid INHERIT base",
], ids=["child", "partition", "valid", "partitioned", "new"])
def test_the_heirs_of_a_constraint_that_is_not_valid(node, change):
    with source_of(node.cluster, HEIRS) as source:
        follow(node, source)
        source.sql("SET ROLE shop", change)
        rehearse(node)
        database(node, "import", "--finish")
        assert contents(node, "--create") == contents(source, "--create")
        assert query(node.dsn(dbname="shop"), CHECKS) == source.sql(CHECKS)


REFERENCED = """CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (1) TO (2); CREATE TABLE p_rest PARTITION OF p DEFAULT;
CREATE TABLE p2 PARTITION OF p FOR VALUES FROM (2) TO (4) PARTITION BY LIST (id);
CREATE TABLE deep PARTITION OF p2 FOR VALUES IN (2); INSERT INTO p VALUES (1), (2);
CREATE TABLE c (id int PRIMARY KEY, p int CONSTRAINT up REFERENCES p); COMMENT ON CONSTRAINT up ON c IS 'stays';
CREATE TABLE d (id int PRIMARY KEY REFERENCES p) PARTITION BY LIST (id); CREATE TABLE d1 PARTITION OF d DEFAULT;
INSERT INTO c VALUES (1, 1), (2, 2); INSERT INTO d VALUES (1), (2)"""
ARCHIVED = """CREATE SCHEMA "Archive" AUTHORIZATION "Sales ""team"; GRANT USAGE ON SCHEMA "Archive" TO readers;
ALTER TABLE t SET SCHEMA "Archive"; INSERT INTO "Archive".t (n) VALUES (3)"""
# The definitions, and the changes. A rehearsal follows each change.
STORIES = {
    "a referenced partition is altered": (REFERENCED, ["ALTER TABLE p1 SET (autovacuum_enabled = off)"]),
    "referenced and referencing partitions are renamed": (REFERENCED, [
        "ALTER TABLE deep RENAME TO deeper", "ALTER TABLE p1 RENAME TO p_one; ALTER TABLE d1 RENAME TO d_one"]),
    "a referenced row moves to the default partition": (REFERENCED, [
        "ALTER TABLE c DROP CONSTRAINT up; DROP TABLE d; DROP TABLE p1; INSERT INTO p VALUES (1);"
        " ALTER TABLE c ADD CONSTRAINT up FOREIGN KEY (p) REFERENCES p"]),
    "a table moves to a new schema": (SMALL, [ARCHIVED, 'INSERT INTO "Archive".t (n) VALUES (4)']),
    "a table returns from a new schema": (SMALL, [
        ARCHIVED, 'ALTER TABLE "Archive".t SET SCHEMA public; DROP SCHEMA "Archive"']),
    "only an heir is validated": (HEIRS, ["UPDATE base SET n = 1; ALTER TABLE kid VALIDATE CONSTRAINT plus"]),
}


def test_changes_with_consequences_for_other_objects(node):
    with source_of(node.cluster, "SELECT") as source:
        for story, (definitions, changes) in STORIES.items():
            source.renew(definitions)
            follow(node, source)
            for change in changes:
                source.sql("SET ROLE shop", change)
                assert "may stall" not in rehearse(node)["text"], story
            database(node, "import", "--finish")
            assert contents(node, "--create") == contents(source, "--create"), story
            assert query(node.dsn(dbname="shop"), CHECKS) == source.sql(CHECKS), story
            node.sql("DROP DATABASE shop WITH (FORCE)")


def test_renamed_tables_that_get_rows(node):
    with source_of(node.cluster, SMALL + TABLES) as source:
        follow(node, source)
        source.sql("SET ROLE shop", "ALTER TABLE t RENAME TO u; ALTER TABLE calm RENAME TO briefly",
                   "INSERT INTO u (n) VALUES (3); UPDATE u SET n = n + 10; INSERT INTO briefly VALUES (2)",
                   "INSERT INTO items VALUES (3, 1)")
        assert {table["name"]: table["action"] for table in rehearse(node)["tables"]}["public.u"] == "copy"
        source.sql("SET ROLE shop", "ALTER TABLE briefly RENAME TO calm; INSERT INTO calm VALUES (3)",
                   "ALTER TABLE u ADD m int; UPDATE u SET m = 1",
                   "ALTER TABLE items_1 RENAME TO items_one; INSERT INTO items VALUES (2, 1)")
        database(node, "import", "--finish")
        assert contents(node, "--create") == contents(source, "--create") and not traces(node)


def test_a_function_does_not_fall_with_a_table_of_its_name(node):
    with source_of(node.cluster, SMALL + """CREATE TABLE audit (id int PRIMARY KEY);
            CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit VALUES (1); END';
            CREATE TRIGGER audit AFTER INSERT ON t EXECUTE FUNCTION audit()""") as source:
        follow(node, source)
        source.sql("DROP FUNCTION audit CASCADE; DROP TABLE audit")
        assert "cannot bring" in rehearse(node, code=1)["error"] and "cannot bring" in finish_error(node)


def test_settings_that_change_meanwhile(node):
    with source_of(node.cluster, SMALL) as source:
        follow(node, source)
        source.sql("ALTER SYSTEM SET lock_timeout = '7s'", "SELECT pg_reload_conf()",
                   "ALTER DATABASE shop SET timezone = 'Asia/Tokyo'",
                   "ALTER DATABASE shop SET statement_timeout = '1h'")
        assert "TimeZone has changed" in rehearse(node, code=1)["error"] and "TimeZone" in finish_error(node)
        source.sql("ALTER DATABASE shop RESET timezone")
        uri = database(node, "import", "--finish")["uri"]
        assert query(uri, "SELECT current_setting('lock_timeout'), current_setting('statement_timeout')",
                     password=PASSWORD) == [("7s", "1h")]


def test_a_doubt_about_all_tables(node):
    definitions = SMALL + "CREATE TYPE pair AS (a int, b int); CREATE TABLE p (id int PRIMARY KEY, v pair);"
    with source_of(node.cluster, "SELECT") as source:
        for change in ("ALTER TYPE pair DROP ATTRIBUTE b; ALTER TYPE pair ADD ATTRIBUTE b int",
                       OURS.format("ALTER PUBLICATION %I SET (publish = insert)") + "UPDATE t SET n = 9"):
            source.renew(definitions + "INSERT INTO p VALUES (1, '(1,2)')")
            source.sql("INSERT INTO t (n) SELECT generate_series(1, 40000)")
            follow(node, source)
            source.sql("SET ROLE shop", change)
            rehearsed = rehearse(node)
            assert len(rehearsed["tables"]) == 2 and "MB/s" in rehearsed["text"]
            database(node, "import", "--finish")
            assert contents(node) == contents(source)
            node.sql("DROP DATABASE shop")


REFUSED = {
    "ALTER TABLE t ADD m int": "columns of public.t have changed",
    "CREATE EXTENSION hstore": "cannot bring: `CREATE EXTENSION",
    "DO $$ BEGIN LOOP BEGIN PERFORM pg_terminate_backend(active_pid), pg_drop_replication_slot(slot_name)"
    " FROM pg_replication_slots; EXIT; EXCEPTION WHEN object_in_use THEN END; END LOOP; END $$": "ignore_slots",
}


def test_the_rehearsal_refuses_as_the_finish_does(node):
    with source_of(node.cluster, SMALL) as source:
        for change, words in REFUSED.items():
            source.renew(SMALL)
            follow(node, source)
            source.sql("SET ROLE shop", change)
            assert words in rehearse(node, code=1)["error"] and words in finish_error(node)
            cancel(node, source)
            assert not node.sql("SELECT 1 FROM pg_database WHERE datname = 'shop' UNION ALL"
                                " SELECT 1 FROM pg_roles WHERE rolname = 'shop'")


@pytest.mark.parametrize("side", ["source", "cluster"])
def test_a_revert_with_equal_positions(node, side):
    with source_of(node.cluster, SMALL) as source:
        def start():
            if side == "source":
                source.start(*SETTINGS, "autovacuum=off")
            else:
                node.start()
                node.cluster.settle()

        def write(n):
            """After a new segment's start, equal commits end at equal positions."""
            source.sql("SELECT txid_current()", "SELECT pg_switch_wal()", f"INSERT INTO t VALUES (100 + {n}, {n})")

        stage = follow(node, source)["slot"]
        stop, disk = (source.stop, source.data) if side == "source" else (node.stop, node.directory)
        stop()
        run(["cp", "-a", disk, f"{disk}.snapshot"], as_root=True)
        start()
        write(7)
        wait_for(lambda: query(node.dsn(dbname=stage), "SELECT 1 FROM public.t WHERE n = 7"), "the row")
        if side == "cluster":
            ((end, _),) = source.sql("SELECT pg_current_wal_insert_lsn(), txid_current()")
            wait_for(lambda: source.sql(f"SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn > '{end}'"),
                     "its confirmation")
        stop()
        shutil.rmtree(disk)
        Path(f"{disk}.snapshot").rename(disk)
        start()
        write(8)
        assert "reverted to a snapshot" in finish_error(node)
        assert "reverted to a snapshot" in database(node, "list")["imports"][0]["text"]
        cancel(node, source)


def test_a_table_that_is_rewritten_as_the_copy_begins(node):
    """The import creates its roles after it has read the definitions, and before it takes its snapshot."""
    with source_of(node.cluster, SMALL) as source, contextlib.closing(source.connect(dbname="shop")) as rewriter:
        uri = source.uri().replace("shop@", "postgres@")
        with contextlib.closing(node.connect()) as holder:
            holder.cursor().execute("BEGIN; CREATE ROLE shop")
            with terminal(node, "database", "import", uri) as process:
                wait_for(lambda: node.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), "the import's roles")
                rewriter.cursor().execute("BEGIN; ALTER TABLE t ALTER n TYPE int USING n + 1")
                holder.cursor().execute("ROLLBACK")
                wait_for(lambda: source.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), "the import's lock")
                rewriter.cursor().execute("COMMIT")
                assert "public.t was rewritten" in process.communicate(timeout=120)[0]


def test_the_servers_settings_arrive(node):
    settings = {"default_transaction_isolation": "serializable", "statement_timeout": "1min", "bytea_output": "escape",
                "search_path": '"$user", "A, b", store', "standard_conforming_strings": "off"}
    with source_of(node.cluster, "CREATE SCHEMA store") as source:
        source.stop()
        source.start(*SETTINGS, *(f"{name}={value}" for name, value in settings.items()), "work_mem=5MB")
        source.sql("SET ROLE shop", "CREATE TABLE pages (id int PRIMARY KEY, body bytea)",
                   "CREATE INDEX ON pages (md5(body::text)); INSERT INTO pages VALUES (1, 'one')")
        assert re.search("not carried over: .*work_mem", follow(node, source)["text"])
        source.sql("INSERT INTO pages VALUES (2, 'two')", "SET ROLE shop; CREATE INDEX ON pages (upper(body::text))")
        uri = database(node, "import", "--finish")["uri"]
        for name, value in settings.items():
            assert query(uri, f"SHOW {name}", password=PASSWORD) == [(value,)]
        for where in ("md5(body::text) IN (md5('one'), md5('two'))", "upper(body::text) IN ('ONE', 'TWO')"):
            assert len(query(uri, "SET enable_seqscan = off", f"SELECT id FROM pages WHERE {where}",
                             password=PASSWORD)) == 2


def test_the_check_finds_what_would_fail_after_the_copy(node):
    with source_of(node.cluster, """CREATE TABLE units (name text PRIMARY KEY);
            CREATE FUNCTION known(text) RETURNS bool LANGUAGE sql AS 'SELECT $1 IN (SELECT name FROM units)';
            CREATE TABLE items (unit text PRIMARY KEY CHECK (known(unit)))""") as source:
        assert "items_unit_check calls public.known" in follow(node, source, "--check", code=1)["error"]
        source.sql("ALTER FUNCTION known SET search_path = public", "ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'",
                   "SELECT pg_reload_conf()")
        text = follow(node, source, "--check")["text"]
        assert "seems to use units" in text and "max_slot_wal_keep_size = 1GB" in text


def test_a_slot_that_is_lost_during_the_copy(node):
    definitions = WAITS + "CREATE TABLE t (id int PRIMARY KEY CHECK (waits())); INSERT INTO t VALUES (1)"
    with source_of(node.cluster, definitions) as source:
        source.sql("ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'", "SELECT pg_reload_conf()")
        node.sql("CREATE ROLE barrier")
        with terminal(node, "database", "import", source.uri().replace("shop@", "postgres@"), "--follow") as process:
            wait_for(lambda: node.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), "the load")
            source.sql(*["SELECT txid_current()", "SELECT pg_switch_wal()"] * 3, "CHECKPOINT")
            assert "Raise max_slot_wal_keep_size = 1MB" in process.communicate(timeout=120)[0]
        assert process.returncode == 1 and not source.traces() and not traces(node)


def test_a_providers_session_and_a_rotated_password(node):
    with source_of(node.cluster, SMALL + "RESET ROLE; CREATE ROLE watch LOGIN SUPERUSER PASSWORD 'w'") as source:
        follow(node, source)
        source.sql("ALTER ROLE shop PASSWORD 'new one'",
                   "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots", "INSERT INTO t (n) VALUES (3)")
        with contextlib.closing(source.connect(dbname="shop", user="watch", password="w")) as monitor:
            with contextlib.closing(source.connect(dbname="shop", user="shop", password="'new one'")):
                rehearsed = rehearse(node, password="new one")
            assert re.findall(r"--ignore-role \w+", rehearsed["text"]) == ["--ignore-role watch"]
            monitor.cursor().execute("BEGIN; INSERT INTO t (n) VALUES (4)")
            assert "still in use" in database(node, "import", "--finish", "--ignore-role=watch", code=1)["error"]
            monitor.cursor().execute("COMMIT")
            database(node, "import", "--finish", "--ignore-role=watch")
        assert contents(node) == contents(source) and "new one" not in node.whole_log()

        node.sql("DROP DATABASE shop")
        database(node, "import", source.uri(), "--follow", password="new one")
        source.sql("ALTER ROLE shop PASSWORD 'third'")
        database(node, "import", "--cancel", password="third")
        assert not source.traces()


def test_a_slow_transaction_arrives(node):
    definitions = """CREATE FUNCTION slow() RETURNS bool LANGUAGE sql AS
        $$ SELECT pg_sleep(CASE current_database() WHEN 'shop' THEN 0 ELSE 0.01 END) IS NOT NULL $$;
        CREATE TABLE t (id int PRIMARY KEY CHECK (slow()), body text)"""
    with source_of(node.cluster, definitions) as source:
        source.sql("ALTER ROLE shop SET wal_sender_timeout = '5s'")
        follow(node, source)
        source.sql("INSERT INTO t SELECT n, repeat('x', 1500) FROM generate_series(1, 800) n")
        database(node, "import", "--finish")
        assert "replication timeout" not in Path(source.directory, "log").read_text()
        assert contents(node) == contents(source)


def test_the_way_back(make_cluster):
    """Runs the manual's SQL."""
    recipe = MANUAL.read_text().split("## A way back")[1].split("\n## ")[0]
    role, publication, subscription, sequences, lifting = re.findall(r"```sql\n(.*?)```", recipe, re.S)

    def psql(server, script):
        return run([f"{source.programs}/psql", "-XAtq", "-v", "ON_ERROR_STOP=1", server.dsn(dbname="shop")],
                   input=script).stdout

    cluster = with_long_lease(init_cluster(make_cluster, size=3))
    configure(cluster, "-p", "wal_level=logical")
    cluster.cli("restart", "--rolling", "--pending", "--force")
    node = cluster.settle()
    hosts = "127.0.0.1,127.0.0.1,127.0.0.1 port=" + ",".join(str(each.pg_port) for each in cluster.nodes)
    with source_of(cluster, SMALL) as source:
        follow(node, source)
        node.sql(role)
        made = database(node, "import", "--finish")
        source.sql(*re.findall(r"ALTER DATABASE .*;", made["text"]), name="postgres")
        psql(node, publication)
        cluster.cli("slots", "wait", "way_back")
        psql(source, subscription.replace("10.0.0.1,10.0.0.2,10.0.0.3", hosts))
        node = cluster.switchover()
        query(made["uri"], "INSERT INTO t (n) VALUES (3), (4); DELETE FROM t WHERE n = 1", password=PASSWORD)
        end = node.value("SELECT pg_current_wal_lsn()")
        arrived = f"SELECT 1 FROM pg_replication_slots WHERE slot_name = 'way_back' AND confirmed_flush_lsn >= '{end}'"
        wait_for(lambda: node.sql(arrived), "the slot")
        assert source.sql("TABLE t") == query(node.dsn(dbname="shop"), "TABLE t")
        psql(source, lifting + psql(node, sequences))
        assert query(source.uri(), "INSERT INTO t (n) VALUES (5) RETURNING id", password=PASSWORD) == [(5,)]
        assert not node.sql("SELECT 1 FROM pg_replication_slots WHERE slot_name = 'way_back'")
