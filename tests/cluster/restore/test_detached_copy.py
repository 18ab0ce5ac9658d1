"""A copy's foreign servers and subscriptions reach nothing, unless it replaces the original."""

import os

import psycopg2
import pytest
from psycopg2.extensions import parse_dsn

from lab.features.backups import INIT, archive, backed_up_cluster, backup
from lab.features.restore import refused, restore
from lab.host import Host
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.processes import wait_for
from lab.sql import query
from lab.story import step

DISABLED = "disabled_in_a_copy"
WRITE_BY_NAME = "SELECT dblink_exec('link', 'DELETE FROM stock')"


@pytest.fixture
def warehouse(make_cluster):
    server = PlainPostgres(os.path.join(make_cluster(size=0).directory, "warehouse"), *free_ports(1))
    server.create()
    server.start("wal_level=logical")
    query(server.dsn(), "CREATE TABLE stock AS SELECT 1 AS n; CREATE TABLE fed (n int); "
                        "CREATE PUBLICATION p FOR TABLE fed")
    yield server
    server.close()


def foreign_objects(warehouse):
    login = parse_dsn(warehouse.dsn())
    address = f"OPTIONS (host '{login['host']}', port '{login['port']}', dbname 'postgres')"
    return f"""CREATE EXTENSION postgres_fdw; CREATE EXTENSION dblink; CREATE EXTENSION file_fdw;
        CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw {address};
        CREATE SERVER link FOREIGN DATA WRAPPER dblink_fdw {address};
        CREATE SERVER named FOREIGN DATA WRAPPER postgres_fdw OPTIONS (service 'own');
        CREATE SERVER files FOREIGN DATA WRAPPER file_fdw;
        CREATE USER MAPPING FOR PUBLIC SERVER far OPTIONS (user '{login["user"]}');
        CREATE USER MAPPING FOR PUBLIC SERVER link OPTIONS (user '{login["user"]}');
        CREATE FOREIGN TABLE stock (n int) SERVER far;
        CREATE FOREIGN TABLE printed (n int) SERVER files OPTIONS (program 'echo 7')"""


def assert_detached(dsn):
    for statement, error in (("DELETE FROM stock", DISABLED), (WRITE_BY_NAME, DISABLED),
                             ("TABLE printed", "has no handler")):
        with pytest.raises(psycopg2.Error, match=error):
            query(dsn, statement)


def test_a_copy_reaches_no_other_server(make_cluster, warehouse):
    original = backed_up_cluster(make_cluster, size=1)
    (old,) = original.nodes
    for database in ("shut", "broken"):
        old.sql(f"CREATE DATABASE {database}")
    for database in ("postgres", "shut"):
        query(old.dsn(dbname=database), foreign_objects(warehouse))
    old.sql("ALTER DATABASE shut ALLOW_CONNECTIONS false; CREATE TABLE fed (n int)")
    source = f"{warehouse.dsn()} application_name='it\\'s'"
    for name in ("dropped", "kept"):
        old.sql(f"CREATE SUBSCRIPTION {name} CONNECTION %s PUBLICATION p WITH (copy_data = false)", source)
    old.sql("ALTER SUBSCRIPTION dropped DISABLE")
    backup(original, "now")
    old.sql("UPDATE pg_database SET datcollate = 'xx_XX.utf8' WHERE datname = 'broken'")
    archive(original)

    with step("the waiting copy of a restore"):
        restore(original, "--to=latest", "--force")
        assert DISABLED in refused(original, "psql", "--", "-c", WRITE_BY_NAME)
        for table in ("stock", "printed"):
            assert "restricted" in refused(original, "psql", "--", "-c", f"TABLE {table}")
        restore(original, "cancel")

    with step("a trial copy"):
        host = Host(make_cluster(size=0), "spare")
        warnings = str(host.setup(*INIT, original.repository)["warnings"])
        host.complete(*INIT, original.repository, changed=False)
        assert_detached(host.dsn())
        host.sql("ALTER DATABASE shut ALLOW_CONNECTIONS true")
        assert_detached(host.dsn(dbname="shut"))
        assert "foreign servers of the database broken" in warnings
        assert host.sql("SELECT datname FROM pg_database WHERE NOT datallowconn ORDER BY 1") == [
            ("broken",), ("template0",)]
        host.sql("DROP SUBSCRIPTION dropped")
        assert query(warehouse.dsn(), "SELECT count(*) FROM pg_replication_slots") == [(2,)]
        assert query(warehouse.dsn(), "TABLE stock") == [(1,)]

    with step("the owner turns each on"):
        host.sql("ALTER SERVER far OPTIONS (DROP service); "
                 "ALTER FOREIGN DATA WRAPPER file_fdw HANDLER file_fdw_handler")
        assert host.sql("TABLE stock UNION ALL TABLE printed") == [(1,), (7,)]
        assert host.value("SELECT srvoptions FROM pg_foreign_server WHERE srvname = 'named'") == [
            f"service={DISABLED}:own"]
        former = parse_dsn(host.value("SELECT subconninfo FROM pg_subscription"))
        assert (former["application_name"], former["password"]) == ("kept", source)
        query(warehouse.dsn(), "SELECT pg_create_logical_replication_slot('spare', 'pgoutput')")
        host.sql("ALTER SUBSCRIPTION kept CONNECTION %s", source)
        host.sql("ALTER SUBSCRIPTION kept SET (slot_name = 'spare')")
        host.sql("ALTER SUBSCRIPTION kept ENABLE")
        restore(host.cluster, "allow-jobs", "--force")
        query(warehouse.dsn(), "INSERT INTO fed VALUES (1)")
        for node in (host, old):
            wait_for(lambda: node.value("SELECT count(*) FROM fed") == 1, f"the row on {node}")

    with step("the original's successor keeps them"):
        old.stop()
        heir = Host(make_cluster(size=0), "heir")
        heir.complete(*INIT, original.repository, "--original-gone")
        assert heir.sql("TABLE stock UNION ALL TABLE printed") == [(1,), (7,)]
        assert heir.sql("SELECT subslotname, subconninfo FROM pg_subscription WHERE subname = 'kept'") == [
            ("kept", source)]
