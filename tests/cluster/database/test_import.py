"""`pgquorum database`: import, list, password and repair-roles. An import is judged by pg_dump and by logins."""

import contextlib
import gzip
import json
import os
import re
import signal
import subprocess
from pathlib import Path

import psycopg2
import pytest

from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.procedures import terminal
from lab.host import init_cluster
from lab.plain_postgres import PlainPostgres, bin_dir, major
from lab.ports import free_ports
from lab.postgres_versions import programs_of
from lab.processes import environment, popen_user, run, wait_for
from lab.sql import query
from lab.story import with_long_lease

ROLES = '''SET password_encryption = 'scram-sha-256';
CREATE ROLE shop LOGIN CREATEDB PASSWORD 'of shop'; CREATE ROLE "Sales ""team" ROLE shop;
CREATE ROLE readers; CREATE ROLE web LOGIN PASSWORD 'of web' IN ROLE readers;
ALTER ROLE web SET search_path = a, public;
CREATE ROLE replicator LOGIN PASSWORD 'theirs'; CREATE ROLE boss SUPERUSER; CREATE ROLE unrelated;
SET password_encryption = md5; CREATE ROLE legacy LOGIN PASSWORD 'of legacy' '''
# Waits in the middle of a load, for as long as the role `barrier` exists.
WAITING = """CREATE TABLE public.t AS SELECT 1 AS n;
DO $$ BEGIN WHILE EXISTS (SELECT FROM pg_roles WHERE rolname = 'barrier') LOOP PERFORM pg_sleep(0.05); END LOOP; END $$;
"""


@contextlib.contextmanager
def old_server(cluster, programs=None):
    with contextlib.closing(PlainPostgres(f"{cluster.directory}/old", *free_ports(1), programs)) as server:
        server.create()
        Path(server.data, "pg_hba.conf").write_text("host all postgres samehost trust\nhost all all samehost md5\n")
        server.start("autovacuum=off", "fsync=off")
        query(server.dsn(), ROLES, "CREATE DATABASE shop OWNER shop")
        query(server.dsn(dbname="shop"), Path(__file__).with_name("import_objects.sql").read_text())
        yield server


def uri(server, user="postgres", name="shop"):
    return f"postgresql://{user}@127.0.0.1:{server.port}/{name}"


def database(node, *words, code=0, **more):
    done = node.cluster.cli("database", *words, "--format=json", node=node, check=False, **more)
    assert done.returncode == code, done.stderr
    return {**json.loads(done.stdout), "text": done.stderr}


def dump(server, *options, name="shop"):
    text = run([f"{bin_dir()}/pg_dump", *options, server.dsn(dbname=name)]).stdout
    text = text.replace(",\n    multirange_type_name = public.span_multirange", "")  # each range has one from 14 on
    text = text.replace("TO legacy, readers USING", "TO readers, legacy USING")  # the physical order of pg_authid
    return [line for line in text.splitlines() if not line.startswith(("-- Dumped", "\\restrict", "\\unrestrict"))]


def catalogs(node):
    return node.sql("SELECT a::text FROM pg_authid a UNION ALL SELECT datname FROM pg_database ORDER BY 1")


def as_role(node, role, password, sql, name="shop"):
    return query(node.dsn(user=role, password=f"'{password}'", dbname=name), sql)


def file_with(cluster, contents):
    path = Path(cluster.directory, "a dump")
    path.write_bytes(contents.encode() if isinstance(contents, str) else contents)
    return path


def refusal(node, source, *options, **more):
    before = catalogs(node)
    error = database(node, "import", source, *options, code=1, **more)["error"]
    assert catalogs(node) == before
    return error


@pytest.mark.postgresql("definitions_as_in_13")
def test_from_postgresql_13(make_cluster):
    cluster = with_long_lease(init_cluster(make_cluster, size=2))
    primary, standby = cluster.nodes
    with old_server(cluster, programs_of(13)) as old:
        before, written = catalogs(primary), query(old.dsn(), "SELECT txid_current_snapshot()")
        assert not database(standby, "import", uri(old), "--check")["changed"] and catalogs(primary) == before
        made = database(standby, "import", uri(old))
        assert dump(primary, "--create") == dump(old, "--create")
        assert query(old.dsn(), "SELECT txid_current_snapshot()") == written and set(before) < set(catalogs(primary))
        assert made["rows"] == 209 and "went on writing" not in made["text"] and "left_out_file" not in made
        assert "not checked" not in made["text"]
        assert query(made["uri"], "SELECT count(*) FROM totals", password="of shop") == [(100,)]
        assert query(primary.dsn(dbname="shop"), "SELECT 1 FROM pg_stats WHERE tablename = 'events'")
        assert as_role(primary, "web", "of web", "SELECT who, current_setting('search_path') FROM secrets") == [
            ("web", "a, public")]
        assert not primary.sql("SELECT 1 FROM pg_roles WHERE rolname ~ 'unrelated|import'"
                               " OR rolcreatedb AND NOT rolsuper OR shobj_description(oid, 'pg_authid') <> ''")
        assert "has objects" in refusal(primary, uri(old))

        assert "password of legacy was not carried over: it is an MD5 hash" in made["text"]
        database(primary, "password", "legacy", "--prompt", input="of legacy\n")
        assert as_role(primary, "legacy", "of legacy", "SHOW work_mem") == [("5MB",)]
        new = Path(database(standby, "password", "web")["password_file"]).read_text().strip()
        assert as_role(primary, "web", new, "SELECT 1")
        with pytest.raises(psycopg2.OperationalError, match="authentication failed"):
            as_role(primary, "web", "of web", "SELECT 1")
        database(primary, "password", "replicator", code=2)
        assert "no role" in database(primary, "password", "nobody", code=1)["error"]
        assert [(row["name"], row["owner"]) for row in database(standby, "list")["databases"]] == [
            ("postgres", "postgres"), ("shop", "shop")]
        assert "| shop " in cluster.cli("database", "list").stdout

        a_superusers_database_arrives_without_its_power(primary, old)
        the_application_keeps_its_limits_and_settings(primary, old)


def the_application_keeps_its_limits_and_settings(primary, old):
    """The role exists here already, and postgres has made its tables."""
    query(old.dsn(), "CREATE ROLE erp; CREATE ROLE worker LOGIN IN ROLE erp; ALTER ROLE erp SET search_path = app",
          "CREATE DATABASE erp OWNER erp")
    query(old.dsn(dbname="erp"), """
        CREATE SCHEMA app AUTHORIZATION erp; SET search_path = app;
        CREATE TABLE tenants AS SELECT unnest('{erp, other}'::name[]) AS who;
        ALTER TABLE tenants ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON tenants USING (who = user);
        CREATE POLICY every ON tenants TO postgres USING (true);
        CREATE TABLE facts AS SELECT 7 AS n; ALTER TABLE facts OWNER TO legacy; CREATE VIEW shown AS TABLE facts;
        GRANT SELECT ON tenants, shown TO erp""")
    password = Path(database(primary, "create", "erp")["password_file"]).read_text().strip()
    made = database(primary, "import", uri(old, name="erp"))
    assert query(made["uri"], "SELECT * FROM tenants, shown", password=password) == [("erp", 7)]
    assert "worker is a member of erp at the source, but not here" in made["text"]


def a_superusers_database_arrives_without_its_power(primary, old):
    query(old.dsn(), "CREATE DATABASE crm ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    query(old.dsn(dbname="crm"), """
        CREATE TABLE "é" AS SELECT 'ü' AS u; ALTER TABLE "é" OWNER TO replicator; GRANT SELECT ON "é" TO web;
        ALTER TABLE "é" ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY p ON "é" USING (true);
        CREATE TABLE own (); CREATE TABLE t (); ALTER TABLE t OWNER TO boss; GRANT SELECT ON pg_authid TO web;
        CREATE FUNCTION me() RETURNS name SECURITY DEFINER LANGUAGE sql AS 'SELECT user';
        CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
        CREATE EVENT TRIGGER audit ON sql_drop EXECUTE FUNCTION audit(); CREATE PUBLICATION whole FOR ALL TABLES;
        CREATE SUBSCRIPTION s CONNECTION 'host=/nonexistent password=hidden' PUBLICATION p WITH (connect = false)""")
    before = catalogs(primary)
    made = database(primary, "import", uri(old, name="crm"))
    password = Path(made["password_file"]).read_text().strip()
    assert query(made["uri"], 'SELECT me(), u FROM "é"', password=password) == [("crm", "ü")]
    assert set(before) < set(catalogs(primary)) and "hidden" not in made["text"]
    facts = ("SELECT has_table_privilege('web', 'pg_authid', 'SELECT'), (SELECT count(*) FROM pg_event_trigger),"
             " (SELECT subenabled FROM pg_subscription), rolsuper FROM pg_roles WHERE rolname = 'boss'")
    assert query(primary.dsn(dbname="crm"), facts) == [(False, 0, None, False)]
    primary.cluster.cli("psql", "-d", "crm", "-v", "ON_ERROR_STOP=1", "-f", made["left_out_file"])
    assert query(primary.dsn(dbname="crm"), facts) == [(True, 1, False, False)]


def test_without_a_superuser_and_from_files(make_cluster):
    cluster = with_long_lease(init_cluster(make_cluster, size=1, options=("--database", "app")))
    (node,) = cluster.nodes
    with old_server(cluster) as old:
        if major() >= 14:
            query(old.dsn(dbname="shop"), "SET ROLE shop; CREATE FUNCTION sign(a bool) RETURNS int"
                                          " BEGIN ATOMIC SELECT 1; SELECT CASE WHEN a THEN 1 END; END")
        assert "authentication failed" in refusal(node, uri(old, "shop"), input="wrong\n")
        assert "permission denied" in refusal(node, uri(old, "web"), "--check", input="of web\n")
        made = database(node, "import", uri(old, "shop"), input="of shop\n")
        assert dump(node, "--create") == dump(old, "--create")
        assert query(made["uri"], "SELECT 1", password="of shop") and "password of web was not" in made["text"]

        expected = dump(old)
        formats = ["-Fc", "-Fd", "-Ft", "-Z1 --clean", "--create --inserts --quote-all-identifiers"]
        for number, options in enumerate(formats):
            path = f"{cluster.directory}/dump{number}"
            run([f"{bin_dir()}/pg_dump", *options.split(), "-f", path, uri(old)])
            if os.geteuid() == 0:  # as with sudo, and a file that the agent's user cannot read
                os.chown(path, 0, 0)
                os.chmod(path, 0o700)
            made = database(node, "import", path, f"--dbname=copy '{number}", as_root=True)
            assert dump(node, name=f"'copy \\'{number}'") == expected and "left_out_file" not in made, options
            assert query(made["uri"], "TABLE cache", password="of shop") == [("100",)]

        plain = "\n".join(dump(old, "--no-owner", "--no-acl")) + "\n"
        made = database(node, "import", file_with(cluster, plain), "--dbname=app")
        password = Path(cluster.created["password_file"]).read_text().strip()
        assert query(made["uri"], "ALTER TABLE notes ADD more int", "TABLE cache", password=password) == [("100",)]
        assert not node.sql("SELECT 1 FROM pg_database WHERE datname ~ 'pgquorum'")
        bad_dumps_leave_nothing(node, old, plain)


def bad_dumps_leave_nothing(node, old, plain):
    table, marker = "CREATE TABLE t (n int);\nINSERT INTO t VALUES (1);\n", Path(node.directory, "marker")
    archive = Path(node.cluster.directory, "dump0").read_bytes()
    function = "CREATE FUNCTION f() RETURNS int LANGUAGE {} AS 'SELECT 1';"
    for contents, message in [
        ("", "creates no object"),
        (plain[:plain.index("é50")], "incomplete"),
        (plain[:plain.index("CREATE INDEX")], "incomplete"),
        (plain.replace("\n", " \n"), "blanks were added"),
        (plain.replace("\n", "\r"), "CR alone"),
        (plain.encode("utf-16"), "UTF-16"),
        (gzip.compress(plain.encode())[:-4], "gzip"),
        (archive[:-500], "pg_restore"),
        (run([f"{bin_dir()}/pg_dumpall", "-d", old.dsn()]).stdout, "pg_dumpall"),
        (f"BEGIN; {table}", "inside a transaction"),
        (f"{table}\\! touch {marker}\n", "meta-command"),
        (f"{table}\\connect postgres\n", "meta-command"),
        (f"{table}RESET ROLE; COPY t TO '{marker}';", "without a superuser"),
        (f"{table}ALTER TABLE t OWNER TO shop; SET ROLE shop; ALTER USER shop PASSWORD 'x';", "permission denied"),
        (f"{table}DO 'BEGIN CREATE EXTENSION file_fdw; END';", "permission denied"),
        (f"{table}CREATE EVENT TRIGGER e ON sql_drop \\! touch {marker}\nEXECUTE FUNCTION f();", "meta-command"),
        (f"{table}ALTER ROLE shop SET application_name = E'a'\n'b';", "continues an E'' string"),
        (function.format("sql SET \"plpgsql.variable_conflict\" TO 'error'") + "DO 'BEGIN PERFORM f(); END';",
         "without a superuser"),
        ("CREATE EXTENSION absent;", "n1: the extension absent"),
        ("CREATE DATABASE d WITH LOCALE = 'xx_XX.UTF-8';", "n1: the locale"),
        ('CREATE TABLE t (a text COLLATE pg_catalog."xx_XX");', "n1: the locale"),
    ]:
        assert message in refusal(node, file_with(node.cluster, contents), "--dbname=bad")
    assert not marker.exists()
    for definition in (function.format("c"), function.format("sql LEAKPROOF"), "CREATE FOREIGN DATA WRAPPER w;",
                       function.format("sql SET work_mem TO '1MB' SET session_replication_role TO 'replica'")):
        assert "without a superuser" in refusal(node, file_with(node.cluster, definition), "--dbname=bad", "--check")
    cut = file_with(node.cluster, archive[:-500])
    assert "pg_restore" in refusal(node, cut, "--dbname=bad", "--check")
    directory = Path(node.cluster.directory, "dump1")
    rows = next(directory.glob("[0-9]*.dat*"))
    rows.rename(directory.with_name("elsewhere"))
    rows.symlink_to(directory.with_name("elsewhere"))
    directory.chmod(0o755)
    assert "not a regular file" in refusal(node, directory, "--dbname=bad")
    path = file_with(node.cluster, table + "\n" * 1000)
    assert "--dbname" in refusal(node, path)
    assert "--owner" in refusal(node, path, "--dbname=bad", "--owner=postgres")
    os.truncate(path, 1 << 42)
    assert "room" in refusal(node, path, "--dbname=bad")
    path.unlink()


def test_a_dump_from_windows_and_a_source_that_was_made_read_only(make_cluster):
    cluster = with_long_lease(init_cluster(make_cluster, size=1))
    (node,) = cluster.nodes
    with old_server(cluster) as old:
        path = Path(cluster.directory, "inserts.sql")
        run([f"{bin_dir()}/pg_dump", "--inserts", "-f", path, uri(old)])
        expected = query(old.dsn(dbname="shop"), "TABLE public.notes")
        query(old.dsn(), "ALTER DATABASE shop CONNECTION LIMIT 0",
              *(f"ALTER {what} SET default_transaction_read_only = on"
                for what in ("DATABASE shop", "ROLE shop", "ROLE shop IN DATABASE shop")))
        made = database(node, "import", uri(old))
    for fix in re.findall(r"ALTER .*;", made["text"]):
        node.sql(fix)
    assert query(made["uri"], "DELETE FROM cache RETURNING key", password="of shop") == [("100",)]

    made = database(node, "import", file_with(cluster, path.read_bytes().replace(b"\n", b"\r\n")), "--dbname=windows")
    assert query(made["uri"], "TABLE notes", password="of shop") == expected and "from writing" not in made["text"]


def test_time_limits_do_not_apply(make_cluster):
    cluster = with_long_lease(init_cluster(make_cluster, size=1))
    (node,) = cluster.nodes
    limits = "SELECT name, setting FROM pg_settings WHERE name ~ '^(statement|lock|transaction|idle_.*)_timeout$'"
    for name, _ in node.sql(limits):
        node.sql(f"ALTER ROLE ALL SET {name} = '1h'")
    database(node, "import", file_with(cluster, f"CREATE TABLE public.seen AS {limits};\n"), "--dbname=limits")
    assert query(node.dsn(dbname="limits"), "SELECT DISTINCT setting FROM public.seen") == [("0",)]

    with old_server(cluster) as old:
        query(old.dsn(), "ALTER ROLE ALL SET idle_in_transaction_session_timeout = 20")  # ours idles during the dump
        assert database(node, "import", uri(old))["rows"] > 0


PEOPLE = "CREATE TABLE people (id int PRIMARY KEY, name text); INSERT INTO people VALUES (1, 'Zoe');"
PLAIN = "CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower(unaccent($1))';"
FORCED = """CREATE POLICY own ON people USING (id = current_setting('shop.tenant', true)::int);
ALTER TABLE people ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;"""
# What a superuser has done in a database with PEOPLE; who logs in; whether it can be imported; what the import says.
SCHEMAS = {
    "index": (f"CREATE EXTENSION unaccent; {PLAIN} CREATE INDEX i ON people (plain(name)); CLUSTER people USING i;"
              "COMMENT ON INDEX i IS 'x'; CREATE INDEX sound ON people (name)", "shop", True,
              "left out: CREATE INDEX i"),
    "unique": (f"CREATE EXTENSION unaccent; {PLAIN} CREATE UNIQUE INDEX ON people (plain(name))", "shop", False,
               "unaccent"),
    "report": ("CREATE FUNCTION heads() RETURNS int LANGUAGE plpgsql SET search_path FROM CURRENT AS 'BEGIN RETURN"
               " (SELECT count(*) FROM people); END'; CREATE MATERIALIZED VIEW report AS SELECT heads();"
               "ALTER FUNCTION heads RESET ALL", "postgres", True, "left out: REFRESH"),
    "comment": ("CREATE INDEX i ON people (name); COMMENT ON INDEX i IS 'kept'", "shop", True, "1 in all"),
    "hidden": (FORCED, "shop", False, "public.people: row-level security"),
    "forced": (f"{FORCED} CREATE VIEW heads AS SELECT count(*) FROM people;"
               "CREATE MATERIALIZED VIEW kept AS TABLE people;"
               "CREATE FUNCTION find() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT id FROM public.people'",
               "postgres", True, "public.find(), public.heads, public.kept"),
    "sequence": ("CREATE SEQUENCE tickets", "shop", False, "public.tickets: permission denied"),
    "large": ("SELECT lo_from_bytea(7, 'x')", "shop", False, "large object 7"),
    "vendor": ("CREATE SCHEMA vendor CREATE TABLE own (n int)", "shop", False, "--exclude-schema"),
    "language": ("CREATE FUNCTION f(int) RETURNS int LANGUAGE internal AS 'int4abs'", "shop", False, "superuser"),
    "range": ("CREATE OPERATOR FAMILY f USING btree", "shop", False, "superuser"),
    "mappings": ("CREATE EXTENSION postgres_fdw; CREATE SERVER s FOREIGN DATA WRAPPER postgres_fdw;"
                 "CREATE USER MAPPING FOR shop SERVER s; CREATE USER MAPPING FOR web SERVER s", "postgres", True,
                 "is ready"),
    "postgis": ("CREATE EXTENSION postgis; CREATE EXTENSION postgis_topology; CREATE EXTENSION fuzzystrmatch;"
                "CREATE EXTENSION postgis_tiger_geocoder; SELECT topology.CreateTopology('roads');"
                "INSERT INTO spatial_ref_sys (srid) VALUES (990000); CREATE TABLE shops (place geometry);"
                "INSERT INTO shops VALUES ('POINT(1 2)'); CREATE INDEX ON shops USING gist (place)", "postgres", True,
                "is ready"),
    "partman": ("CREATE SCHEMA partman; CREATE EXTENSION pg_partman SCHEMA partman;"
                "CREATE TABLE log (at date NOT NULL) PARTITION BY RANGE (at);"
                "SELECT partman.create_parent('public.log', p_control := 'at', p_interval := '1 day', p_type :="
                " CASE WHEN extversion < '5' THEN 'native' ELSE 'range' END) FROM pg_extension"
                " WHERE extname = 'pg_partman'; INSERT INTO log VALUES (now())", "postgres", True, "is ready"),
}


def add_database(old, name, sql, options=""):
    query(old.dsn(), f'CREATE DATABASE "{name}" OWNER shop {options}')
    query(old.dsn(dbname=name), f"SET ROLE shop; {PEOPLE} RESET ROLE", sql)


def dump_file(old, name, *options, program="pg_dump"):
    path = Path(old.directory, f"{name}{len(os.listdir(old.directory))}")
    run([f"{bin_dir()}/{program}", *options, "-f", path, "-d", uri(old, name=name)])
    return path


@contextlib.contextmanager
def pooler(old, mode):
    (port,) = free_ports(1)
    Path(old.directory, "users").write_text('"postgres" ""\n')
    Path(old.directory, "pooler.ini").write_text(
        f"[databases]\n* = host=127.0.0.1 port={old.port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n"
        f"unix_socket_dir =\nauth_type = trust\nauth_file = users\npool_mode = {mode}\n")
    with subprocess.Popen(["/usr/sbin/pgbouncer", "-q", "pooler.ini"], cwd=old.directory, **popen_user()) as process:
        try:
            address = f"postgresql://postgres@127.0.0.1:{port}/comment"
            wait_for(lambda: query(address, "SELECT 1"), "PgBouncer")
            yield address
        finally:
            process.kill()


def test_the_check_and_the_import_agree(make_cluster):
    """Needs `scripts/install-dependencies --extensions`."""
    (node,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    with old_server(node.cluster) as old:
        for name, (sql, login, works, text) in SCHEMAS.items():
            add_database(old, name, sql)
            words, before = ("import", uri(old, login, name)), catalogs(node)
            checked = database(node, *words, "--check", code=int(not works), input="of shop\n")
            assert ("may silently see fewer rows" in checked["text"]) == (name == "forced")
            assert catalogs(node) == before, name
            assert text in database(node, *words, code=int(not works), input="of shop\n")["text"], name
        node.sql("CREATE ROLE judge LOGIN SUPERUSER PASSWORD 'x'")
        for name, sql in (("comment", "SELECT obj_description('public.i'::regclass)"),
                          ("index", "SELECT 'public.sound'::regclass"),
                          ("forced", "SELECT relforcerowsecurity, (SELECT name FROM public.kept) FROM pg_class"
                                     " WHERE relname = 'people'"),
                          ("postgis", "SELECT st_x(place), srid, current_setting('search_path'),"
                                      " (SELECT name FROM topology) FROM shops, spatial_ref_sys WHERE srid = 990000"),
                          ("postgis", "SELECT initprivs::text FROM pg_init_privs"
                                      " WHERE objoid = 'topology'::regnamespace"),
                          ("partman", "TABLE partman.part_config")):
            assert as_role(node, "judge", "x", sql, name) == query(old.dsn(dbname=name), sql), name
        parts_are_left_out(node, old)


def parts_are_left_out(node, old):
    schemas = "SELECT nspname FROM pg_namespace WHERE nspname ~ 'endor|partman' UNION SELECT name FROM public.people"
    query(old.dsn(dbname="partman"), """CREATE SCHEMA "V.endor *" CREATE TABLE own (n serial PRIMARY KEY);
        INSERT INTO "V.endor *".own DEFAULT VALUES; GRANT USAGE ON SCHEMA "V.endor *" TO unrelated;
        DROP TABLE partman.template_public_log; DROP TABLE log""")
    sources = [[uri(old, "shop:of%20shop", "partman")], [dump_file(old, "partman")], [dump_file(old, "partman", "-Fc")],
               [dump_file(old, "postgres", program="pg_dumpall"), "--source-dbname=partman"]]
    for number, source in enumerate(sources):
        made = database(node, "import", *source, f"--dbname=part{number}", "--exclude-schema=V.endor *",
                        "--exclude-extension=pg_partman")
        assert sorted(query(node.dsn(dbname=f"part{number}"), schemas)) == [("Zoe",), ("partman",)]
        assert "left_out_file" not in made and "unrelated" not in made["text"]
    assert "no schema vendr" in refusal(node, uri(old), "--dbname=bad", "--exclude-schema=vendr")
    assert "no schema vendor" in refusal(node, *sources[3], "--dbname=bad", "--exclude-schema=vendor")
    assert "no database absent" in refusal(node, sources[3][0], "--source-dbname=absent")


def test_the_source_is_spared_and_values_keep_their_meaning(make_cluster):
    (node,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    with old_server(node.cluster) as old:
        old.stop()
        old.start("fsync=off", "timezone=Pacific/Auckland", "datestyle=iso,dmy", "wal_level=logical")
        add_database(old, "comment", """
            CREATE FUNCTION note() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RAISE LOG ''noted''; RETURN 1; END';
            CREATE INDEX ON people ((id + note())); CREATE TEXT SEARCH CONFIGURATION words (COPY = german);
            ALTER DATABASE comment SET default_text_search_config = 'public.words';
            SET default_text_search_config = 'public.words'; CREATE MATERIALIZED VIEW computed AS
            SELECT timestamptz '2026-03-14 12:00+00'::timestamp::text, '02/03/2026'::text::date, to_tsvector('Häuser');
            ALTER TABLE computed OWNER TO shop""")
        log = Path(old.directory, "log")
        calls = log.read_text().count("LOG:  noted")
        with pooler(old, "transaction") as address:
            before = query(address, "SELECT name, setting FROM pg_settings")
            assert "own host and port" in refusal(node, address, "--check")
            assert query(address, "SELECT name, setting FROM pg_settings") == before
        with pooler(old, "session") as address:
            assert "does not work through a pooler" in refusal(node, address, "--follow", "--check")
            made = database(node, "import", address)
        assert log.read_text().count("LOG:  noted") == calls > 0
        use = "SELECT *, current_setting('TimeZone'), current_setting('DateStyle') FROM computed"
        assert query(made["uri"], use, password="of shop") == query(old.dsn(dbname="comment"), use)

        add_database(old, "bytes", r"INSERT INTO people VALUES (2, E'M\374ller')",
                     "ENCODING SQL_ASCII LOCALE 'C' TEMPLATE template0")
        made = database(node, "import", dump_file(old, "bytes"), "--dbname=bytes")
        assert "TimeZone = " in made["text"] and query(made["uri"], "SELECT name FROM people WHERE id = 2",
                                                       password="of shop", client_encoding="LATIN1") == [("Müller",)]
        a_directory_names_no_file_outside(node, old)
    a_dump_gets_no_rights(node)


def a_directory_names_no_file_outside(node, old):
    add_database(old, "climbs", "SELECT lo_from_bytea(7, 'x')")
    temporary = Path(old.directory)
    (temporary / "decoy").write_text("2\tdecoy\n")
    for listing, name in (("toc.dat", rb"\x08\0\0\0\d{4}\.dat"), ("blobs*.toc", rb"blob_7\.dat")):
        for climb in (b"../decoy", *(b"../" * levels + bytes(temporary / "decoy") for levels in (250, 400))):
            directory = dump_file(old, "climbs", "-Fd", "-Z0")
            (path,) = directory.glob(listing)
            length = len(climb).to_bytes(4, "little") if listing == "toc.dat" else b""
            path.write_bytes(re.sub(name, length + climb, path.read_bytes(), count=1))
            assert "pg_restore" in refusal(node, directory, env={**environment(), "TMPDIR": str(temporary)})
    assert not list(temporary.glob("pgquorum-import-*"))


def a_dump_gets_no_rights(node):
    node.sql("CREATE ROLE other; ALTER TABLESPACE pg_default OWNER TO other")
    path = file_with(node.cluster, """
        CREATE TABLE seen AS SELECT rolbypassrls, (SELECT count(*) FROM pg_extension)
            FROM pg_roles WHERE rolname = user;
        CREATE EXTENSION cube; ALTER TABLE seen OWNER TO other;
        GRANT SELECT ON seen TO "a; $(b)\033[2J"; GRANT CREATE ON TABLESPACE pg_default TO PUBLIC;""")
    made = database(node, "import", path, "--dbname=limited")
    assert query(node.dsn(dbname="limited"), "TABLE public.seen") == [(False, 2)]
    assert "password 'a; $(b)?[2J' --prompt" in made["text"] and "\033" not in made["text"]
    assert node.sql("SELECT has_tablespace_privilege('public', 'pg_default', 'CREATE')") == [(False,)]
    assert "pg_default" in Path(made["left_out_file"]).read_text()


@contextlib.contextmanager
def half_loaded(node, primary, source, name):
    primary.sql("DROP ROLE IF EXISTS barrier; CREATE ROLE barrier")
    waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    earlier = set(primary.sql(waiting))
    with terminal(node, "database", "import", source, "--dbname", name) as process:
        wait_for(lambda: set(primary.sql(waiting)) - earlier or process.poll() is not None, "the load")
        assert process.poll() is None, process.stdout.read()
        yield process


def outcome(process, code):
    text = process.communicate(timeout=120)[0]
    assert process.returncode == code, text
    return text


def test_interruptions(cluster):
    primary, standby, _ = with_long_lease(cluster).nodes
    path = file_with(cluster, WAITING)

    def names():
        return sorted(name for (name,) in cluster.primary().sql("SELECT datname FROM pg_database WHERE oid >= 16384"))

    primary.sql("CREATE DATABASE taken")
    with half_loaded(standby, primary, path, "taken") as process:
        assert "another import" in refusal(primary, path, "--dbname=taken")
        query(primary.dsn(dbname="taken"), "CREATE TABLE public.mine AS SELECT 7", "DROP ROLE barrier")
        assert "has objects" in outcome(process, 1)
    assert query(primary.dsn(dbname="taken"), "TABLE public.mine") == [(7,)]

    with old_server(cluster) as old:
        query(old.dsn(dbname="shop"), """
            CREATE FUNCTION waits() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
            WHILE EXISTS (SELECT FROM pg_roles WHERE rolname = 'barrier') LOOP PERFORM pg_sleep(0.05); END LOOP;
            RETURN true; END $$; ALTER TABLE cache ADD CHECK (waits())""")
        source = uri(old, "shop:of%20shop")
        with half_loaded(standby, primary, source, "shop") as process:
            assert not any(word in run(["ps", "axww"]).stdout for word in ("of%20shop", "of shop"))
            process.send_signal(signal.SIGINT)
            assert "Nothing was imported" in outcome(process, 1)
        assert names() == ["taken"] and not primary.sql("SELECT 1 FROM pg_roles WHERE rolname ~ 'shop|import'")

        with half_loaded(standby, primary, source, "shop") as process:
            process.kill()
        assert "unfinished import" in cluster.cli("database", "list").stdout and "shop" not in names()

        with half_loaded(standby, primary, source, "shop") as process:
            primary.kill_postmaster()
            outcome(process, 1)
        cluster.wait_primary()
        primary = cluster.settle()
        assert "shop" not in names()

        with half_loaded(standby, primary, source, "shop") as process:
            query(old.dsn(dbname="shop"), "INSERT INTO notes VALUES ('late')")
            primary.sql("DROP ROLE barrier")
            assert "went on writing" in outcome(process, 0)

        with half_loaded(standby, primary, source, "unchecked") as process:
            query(old.dsn(), "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'")
            primary.sql("DROP ROLE barrier")
            text = outcome(process, 0)
            assert "unknown whether the source went on" in text and "cannot read the roles' memberships" in text
    assert names() == ["shop", "taken", "unchecked"]
    assert as_role(cluster.switchover(), "shop", "of shop", "SELECT count(*) FROM orders") == [(100,)]


def test_a_failed_import_leaves_the_roles_that_another_uses(make_cluster):
    (node,) = with_long_lease(init_cluster(make_cluster, size=1)).nodes
    with old_server(node.cluster) as old:
        add_database(old, "fast", "GRANT SELECT ON people TO readers")
        add_database(old, "slow", """GRANT SELECT ON people TO readers, legacy;
            CREATE FUNCTION waits() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
            WHILE EXISTS (SELECT FROM pg_roles WHERE rolname = 'barrier') LOOP PERFORM pg_sleep(0.05); END LOOP;
            RETURN true; END $$; ALTER TABLE people ADD CHECK (waits())""")
        with half_loaded(node, node, uri(old, name="slow"), "slow") as process:
            database(node, "import", uri(old, name="fast"))
            process.send_signal(signal.SIGINT)
            assert "Nothing was imported" in outcome(process, 1)
    assert as_role(node, "web", "of web", "SELECT name FROM people", "fast") == [("Zoe",)]
    assert not node.sql("SELECT 1 FROM pg_roles WHERE rolname = 'legacy'")


def test_roles_that_a_dump_has_changed(make_cluster):
    cluster = with_long_lease(init_cluster(make_cluster, size=2))
    primary, standby = cluster.nodes
    for role, change in (("replicator", "NOREPLICATION PASSWORD 'theirs'"), ("pgquorum", "PASSWORD 'theirs'")):
        primary.sql(f"ALTER ROLE {role} {change}")
        cluster.cli("reload", "--force")
        seen_everywhere(primary, "role_changed", "wrong", standby, f"cannot log in as {role}")
        assert "sudo pgquorum database repair-roles" in cluster.doctor()
        database(primary, "repair-roles")
        cluster.cli("reload", "--force")
        gone_everywhere(primary, "role_changed")
    cluster.settle()
    assert cluster.switchover() is standby


def test_scheduled_jobs_arrive_turned_off(make_cluster):
    if not Path(bin_dir(), "../lib/pg_cron.so").exists():
        pytest.skip("this PostgreSQL has no pg_cron")
    cluster = with_long_lease(init_cluster(make_cluster, size=1))
    (node,) = cluster.nodes
    with old_server(cluster) as old:
        old.stop()
        old.start("shared_preload_libraries=pg_cron", "cron.database_name=shop")
        query(old.dsn(dbname="shop"), "CREATE EXTENSION pg_cron; GRANT USAGE ON SCHEMA cron TO shop",
              "SELECT cron.schedule('tidy', '0 0 31 2 *', 'CALL tidy()')")
        assert "operate/extensions.md" in refusal(node, uri(old))
        cluster.cli("edit-config", "--force", "-p", "shared_preload_libraries=pg_cron",
                    "-p", "cron.use_background_workers=on")
        cluster.cli("restart", node.name, "--force")
        cluster.settle()
        made = database(node, "import", uri(old), "--dbname=store")
    assert "turned off" in made["text"]
    cluster.cli("psql", "-d", "store", "-v", "ON_ERROR_STOP=1", "-f", made["left_out_file"])
    assert node.value("SELECT has_schema_privilege('shop', 'cron', 'USAGE')")
    assert node.sql("SELECT jobname, database, username, active FROM cron.job") == [
        ("tidy", "store", "store_admin", False)]
    node.sql("SELECT cron.alter_job(1, schedule := '* * * * *', active := true)")
    wait_for(lambda: not query(node.dsn(dbname="store"), "TABLE public.cache"), "the job", limit=90)

    cluster.cli("edit-config", "--force", "-p", "cron.database_name=home")
    cluster.cli("restart", node.name, "--force")
    cluster.settle()
    query(node.dsn(), "SET allow_in_place_tablespaces = on", "CREATE TABLESPACE spare LOCATION ''")
    path = file_with(cluster, "CREATE EXTENSION pg_cron; ALTER DATABASE home SET default_tablespace TO 'spare';")
    database(node, "import", path, "--dbname=home")
    assert query(node.dsn(dbname="home"), "SELECT reltablespace, current_setting('default_tablespace') FROM pg_class"
                                          " WHERE oid = 'cron.job'::regclass") == [(0, "spare")]
