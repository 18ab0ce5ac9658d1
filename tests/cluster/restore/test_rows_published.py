"""`restore table` stops no subscriber, whatever the kind of publication."""

import contextlib
import re

from lab.features.configuration import configure
from lab.features.rows_back import now, printed_statement, restored_name, shop, table
from lab.plain_postgres import PlainPostgres, major
from lab.ports import free_ports
from lab.processes import wait_for
from lab.sql import query
from lab.story import step

TABLES = """create table orders (id int primary key); create table coupons (id serial primary key, note text);
    create table parts (id int primary key) partition by range (id); create table part partition of parts default"""
KINDS = {"listed": "table orders, coupons", "everything": "all tables", "whole_schema": "tables in schema public"}


def test_each_subscriber_goes_on(make_cluster):
    cluster, app = shop(make_cluster, size=2)
    configure(cluster, "-p", "wal_level=logical", "-s", "slots_automatic=false")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = cluster.settle()
    source, kinds = primary.dsn(dbname="app"), list(KINDS)[:3 if major() >= 15 else 2]
    app.sql(f"""{TABLES}; insert into orders select generate_series(1, 10); insert into parts table orders;
        insert into coupons (note) select (select string_agg(md5(n::text), '') from generate_series(1, 999) n)
        from orders""")
    query(source, "create publication inserts for table orders with (publish = 'insert')")

    with contextlib.closing(PlainPostgres(f"{cluster.directory}/outside", *free_ports(1))) as outside:
        outside.create()
        outside.start("max_logical_replication_workers=7", "wal_retrieve_retry_interval=200ms")

        def wait_rows(kind, name, count):
            wait_for(lambda: query(outside.dsn(dbname=kind), f"select count(*) from {name}") == [(count,)],
                     f"{count} rows of {name} at the subscriber of {kind}")

        for kind in kinds:
            query(source, f"create publication {kind} for {KINDS[kind]}")
            query(outside.dsn(), f"create database {kind}")
            query(outside.dsn(dbname=kind), TABLES,
                  f"create subscription {kind} connection $${source}$$ publication {kind}")
            wait_for(lambda kind=kind: query(outside.dsn(dbname=kind), "select bool_and(srsubstate = 'r') from"
                                             " pg_subscription_rel") == [(True,)], "the first copy")

        target = now(app)
        app.sql("drop table coupons, parts; delete from orders where id > 5")
        said = table(cluster, "orders", "coupons", "parts", "--to", target)
        assert re.search(f"publication {', '.join(kinds[1:])} covers public.coupons.*REFRESH PUBLICATION", said, re.S)
        assert "Subscribers of the publication inserts may still have the missing rows of public.orders" in said

        with step("the staged rows reach the standby"):
            (standby,) = cluster.standbys()
            staged = f"select count(*) from {restored_name(said)}"
            wait_for(lambda: query(standby.dsn(dbname="app"), staged) == [(10,)], "the staged rows")

        with step("the subscribers get the deleted rows again, and keep the dropped tables"):
            app.sql(printed_statement(said))
            app.sql("insert into coupons default values; insert into parts values (11); insert into orders values (11)")
            for kind in kinds:
                wait_rows(kind, "orders", 11)
            for kind in kinds[1:]:
                wait_rows(kind, "coupons", 11)
                wait_rows(kind, "parts", 11)
            wait_for(lambda: query(standby.dsn(dbname="app"), "select count(*) from coupons") == [(11,)], "the table")

        with step("the advice for rows that differ"):
            app.sql(re.search(r"DROP SCHEMA .*", said)[0])
            query(outside.dsn(dbname="everything"), "drop table coupons; create table coupons (id int, note text)",
                  "alter subscription everything refresh publication")
            wait_rows("everything", "coupons", 11)
