"""The story of docs/restore/rows.md, for any kind of host."""

import json
import re

from lab.features.application import Application
from lab.features.backups import backed_up_cluster
from lab.features.configuration import configure
from lab.features.restore import restore
from lab.plain_postgres import bin_dir
from lab.processes import run
from lab.sql import query

ORDER = "insert into orders (item) select 'tea ' || n from generate_series(1, {}) n"


def shop(make_cluster, size=1):
    """The cluster, and an application that owns the database `app`."""
    cluster = backed_up_cluster(make_cluster, size=size)
    configure(cluster, "-s", "ttl=20")
    primary = cluster.primary()
    query(primary.dsn(), "create role app login password 'app'", "create database app owner app")
    return cluster, Application(lambda: primary.address, "app", port=primary.pg_port, connect_timeout=20)


def now(app):
    return app.sql("select clock_timestamp()::text")[0][0]


def table(cluster, name, *options, **more):
    return restore(cluster, "table", name, "--dbname=app", "--force", *options, **more).stdout


def contents(app, names):
    return {name: app.sql(f"set extra_float_digits = 3; select t::text from {name} t order by 1") for name in names}


def printed_statement(said):
    return "\n".join(line for line in said.splitlines() if line.startswith("  "))


def psql(dsn, script, *options):
    """Stops at the first error. Returns the warnings."""
    return run(["psql", dsn, "-v", "ON_ERROR_STOP=1", *options, "-f", "-"], input=script).stderr


def definition(node, dbname):
    """All of the database but its rows, without the random key of psql's \\restrict."""
    dump = run([f"{bin_dir()}/pg_dump", "--schema-only", node.dsn(dbname=dbname)]).stdout
    return re.sub(r"^\\(un)?restrict .*", "", dump, flags=re.M)


def restored_name(said):
    return re.search(r"^(restored_.*) now has the", said, re.M)[1]


def deleted_rows_come_back(run_restore, app, dbname):
    """`run_restore(*words)` returns what `pgquorum restore` prints. `app` is an Application that may create tables."""
    with app.undisturbed():
        app.sql(f"create table orders (id serial primary key, item text); {ORDER.format(100)}")
        app.wait_writes(5)
        deleted = app.sql("delete from orders where id between 11 and 50 returning *")
        app.sql(f"{ORDER.format(200)}; update orders set item = 'coffee' where id = 1")
        today = app.sql("table orders order by id")

        (found,) = json.loads(run_restore("find", "--since", "yesterday", "--format=json"))
        assert [found[key] for key in ("Database", "Table", "Action", "Rows")] == [
            dbname, "public.orders", "delete", 40]
        said = run_restore("table", "orders", "--dbname", dbname, "--to", found["Target"], "--force")
        assert "triggers" in said and "on purpose" in said and "100 rows" in said and "setval" not in said
        assert "40 missing, 59 equal, 1 with the same key and other contents" in said
        assert app.sql("table orders order by id") == today

        for _ in range(2):
            app.sql(printed_statement(said))
            assert app.sql("table orders order by id") == sorted(today + deleted)
        assert app.sql(f"{ORDER.format(1)} returning id") == [(301,)]
        app.sql(re.search(r"DROP SCHEMA .*", said)[0])
        assert "No restore is in progress" in run_restore("status")
