"""`restore table` brings a dropped table back with its definition (docs/restore/rows.md#a-dropped-table)."""

import re
import shlex
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from lab.features.restore import beside, refused, restore
from lab.features.rows_back import contents, definition, now, printed_statement, psql, shop, table
from lab.processes import run
from lab.sql import connect, query
from lab.story import step

GUARD = """
create function guard(int) returns int immutable language plpgsql as $$ begin
    if (select rolsuper from pg_catalog.pg_roles where rolname = session_user) then raise 'run by a superuser'; end if;
    return $1; end $$;
"""
ODD = r'''U&"Odd; '$do$ \00E9*\000A\000A\\! x"'''
SHOP = GUARD + rf"""
create function unqualified(int) returns int immutable language plpgsql as 'begin return guard($1); end';
create domain checked as int check (public.guard(value) > 0);
create type pair as (a checked, b text);
create table audit (n int);
create function note() returns trigger language plpgsql as 'begin insert into audit values (1); return new; end';
create table regions (id int primary key);
create table customers (id serial primary key, mail text not null unique, region int references regions,
    referrer int references customers, level checked default 1, p pair, found bool check (found),
    check (unqualified(id) > 0),
    twice int generated always as (id * 2) stored, motto text default E'a\\b\n\n'';') with (fillfactor = 70);
create index on customers (guard(id)) where mail <> '';
create trigger note before insert on customers for each row execute function note();
create rule twice as on delete to customers do also (insert into audit values (1); insert into audit values (2));
comment on table customers is E'two\n\nlines $do$ \\';
create policy own on customers to app, reader using (id > 0);
create table {ODD} (id bigint generated always as identity primary key, customer int references customers);
create table events (id serial, customer int references customers, primary key (id)) partition by range (id);
create table early partition of events for values from (0) to (3);
create table late partition of events for values from (3) to (999) partition by range (id);
create table latest partition of late default;
create index on early (customer);
create sequence free;
alter table customers add number int default nextval('free');
create table orders (customer int references customers on delete cascade);
create view "mail's $x" as select id from events;
create materialized view counted as select count(*) from "mail's $x";
insert into regions values (1), (2);
insert into customers (mail, region, referrer, p) values ('secret@example.com', 1, 2, '(1,x)'), ('b', 2, null, null);
insert into {ODD} (customer) values (1);
insert into events (customer) values (1), (1), (2), (2);
insert into orders values (1);
select setval('events_id_seq', 500, false);
alter table customers enable row level security, force row level security;
grant select, update (mail) on customers to reader with grant option;
grant usage on customers_id_seq to reader;
revoke insert on early from app;
alter default privileges grant all on tables to reader, public;
alter default privileges revoke truncate on tables from app;
alter default privileges grant all on sequences to reader;
"""


def test_the_definition_comes_back_and_never_runs_as_a_superuser(make_cluster):
    cluster, app = shop(make_cluster)
    primary = cluster.primary()
    superuser, names = primary.dsn(dbname="app"), ("customers", ODD, "events", "audit")
    query(superuser, "create role reader", "create role dba login password 'app' in role app, postgres")
    app.sql(SHOP)
    before, rows, since = definition(primary, "app"), contents(app, names), now(app)
    app.sql(f"drop table customers, {ODD}, events cascade; drop sequence free")

    (offer,) = re.findall(r"^  sudo pgquorum restore (.*)", restore(cluster, "find", "--since", since).stdout, re.M)
    said = restore(cluster, *shlex.split(offer), "--force").stdout
    statements, (path,) = printed_statement(said), re.findall(r"\\i '(.*)'", said)
    assert "ONLY THE ROWS" not in said and "log in as app and run" in said
    assert "secret@" not in said + Path(path).read_text()

    with step("no login that can be a superuser runs it, even if psql goes on after errors"):
        for dsn, first in ((superuser, ""), (superuser, "set role app;"), (superuser, "set session authorization app;"),
                           (psycopg2.extensions.make_dsn(app.dsn(), user="dba"), "")):
            errors = run(["psql", dsn, "-v", "ON_ERROR_ROLLBACK=on", "-f", "-"], input=first + statements).stderr
            assert re.findall("ERROR: +(.{30})", errors) == ["a superuser must not run the c"] * 2
            assert app.sql("select to_regclass('customers')") == [(None,)]

    with step("it gives up instead of holding up the writers of a parent"), closing(connect(app.dsn())) as writer:
        assert "BLOCKS WRITES to public.regions" in said
        writer.cursor().execute("begin; insert into regions values (3)")
        with pytest.raises(psycopg2.errors.LockNotAvailable):
            app.sql(statements)

    with step("the owner gets the rows, and no trigger fires"):
        assert psql(app.dsn(), f"set standard_conforming_strings = off;\n\\i '{path}'") == ""
        assert contents(app, names) == rows

    with step("what CASCADE took is named, and the printed commands bring it back"):
        assert re.findall("^- (.*)", said, re.M) == [
            "foreign key orders_customer_fkey of public.orders", "materialized view public.counted",
            "view public.\"mail's $x\""]
        dump = restore(cluster, *shlex.split(re.search(r"sudo pgquorum restore (dump .*) > views.sql", said)[1])).stdout
        psql(app.dsn(), "\n".join(re.findall(r"^ALTER TABLE .*|DROP SCHEMA .*", said, re.M)))
        psql(app.dsn(), dump)
        app.sql("""revoke all on "mail's $x", counted from reader, public;
                   grant all on "mail's $x", counted to app""")  # the default privileges have applied
        assert definition(primary, "app") == before

    with step("the sequences go on"):
        assert app.sql("insert into customers (mail) values ('c') returning id > 2, number > 2") == [(True, True)]
        assert app.sql(f"insert into {ODD} default values returning id > 1") == [(True,)]
        assert app.sql("insert into events default values returning id") == [(500,)]


CHANGING = GUARD + """
create table parents (id int primary key);
create table children (id serial primary key, parent int references parents);
create table parted (parent int references parents) partition by list (parent);
create table part partition of parted default;
create table elders (id serial primary key, parent int references parents);
create table heirs (more text, unique (id)) inherits (elders);
create type mood as enum ('good');
create table moods (m mood primary key);
create schema side;
create table side.t (id serial primary key);
create table checked (n int check (guard(n) > 0));
insert into parents values (1), (2);
insert into children (parent) values (1), (2);
insert into parted values (2);
insert into elders (parent) values (2);
insert into heirs (parent, more) values (1, 'x');
insert into moods values ('good');
insert into side.t default values;
insert into checked values (1);
grant select on children to leaver;
create table logs (n int) partition by list (n);
create table log partition of logs (primary key (n)) default;
create table tenants (id int primary key);
create table seats (id serial primary key, tenant int references tenants);
create table stock (id int primary key);
create table counts (id int primary key);
create function counted() returns trigger language plpgsql as
    'begin insert into counts values (new.id) on conflict (id) do nothing; return new; end';
create trigger counted after insert on stock for each row execute function counted();
create sequence loose;
create table numbered (id int default nextval('loose'));
create table due (day timestamptz check (day > now()));
insert into due values (now() + '1 microsecond');
insert into stock values (1);
insert into tenants values (1);
insert into seats (tenant) values (1);
create policy own on tenants using (id = current_setting('app.tenant')::int);
alter table tenants enable row level security, force row level security;
"""
OF_OTHERS = """
create table public.plain (id serial primary key);
create table public.borrowing (n int check (public.guard(n) > 0));
create domain public.wrapped as int check (public.guard(value) > 0);
create type public.wrapping as (w public.wrapped[]);
create table public.indirect (w public.wrapping);
create table public.orphaned (n int primary key);
alter table public.orphaned owner to leaver;
create schema closed;
grant usage on schema closed to app;
create table closed.given (n int primary key);
alter table closed.given owner to app;
create function public.audit() returns trigger language plpgsql as 'begin return new; end';
revoke all on function public.audit from public;
create trigger audit before insert on closed.given for each row execute function public.audit();
"""


def test_when_more_than_the_table_has_changed(make_cluster):
    cluster, app = shop(make_cluster)
    superuser = cluster.primary().dsn(dbname="app")
    query(superuser, "create role leaver")
    app.sql(CHANGING)
    query(superuser, OF_OTHERS)
    target = now(app)
    app.sql("drop table children, parted, moods, checked, closed.given; drop type mood; drop schema side cascade;"
            "drop table elders cascade; delete from parents where id = 2;"
            "drop table seats, counts, due, log; delete from stock; create sequence seats_id_seq")
    app.sql("drop table numbered; drop sequence loose; create sequence loose")
    query(superuser, "drop table public.plain, public.borrowing, public.indirect, public.orphaned", "drop role leaver")

    def only_rows(*names):
        said = table(cluster, *names)
        assert "ONLY THE ROWS" in said and "CREATE TABLE" not in said
        return said

    with step("a type that is gone is named before the statements, and the copy stays for another attempt"):
        said = only_rows("moods", "--to", target)
        assert re.search("(?s)needs the type public.mood, which is gone.*BEGIN;", said) and beside(cluster.primary())
        app.sql("create type mood as enum ('good')")
        psql(app.dsn(), printed_statement(table(cluster, "moods")))
        with pytest.raises(psycopg2.errors.UniqueViolation):
            app.sql("insert into moods values ('good')")

    with step("neither a deleted parent nor a dropped grantee keeps a table away"):
        said = table(cluster, "children", "parted")
        assert "The role leaver is gone" in said
        warnings = psql(app.dsn(), printed_statement(said))
        assert "is NOT VALID" in warnings and "is LEFT OUT" in warnings
        assert app.sql("select count(*) from children, parted") == [(2,)]
        with pytest.raises(psycopg2.errors.ForeignKeyViolation):
            app.sql("insert into children (parent) values (2)")

    with step("a live table gets its rows before a dropped one refers to it, and an heir needs its parent"):
        assert "needs the table public.elders" in only_rows("heirs")
        assert psql(app.dsn(), printed_statement(table(cluster, "heirs", "elders", "parents"))) == ""
        assert app.sql("select tableoid::regclass::text, parent from elders order by id") == [
            ("elders", 2), ("heirs", 1)]

    with step("a name that is taken, a parent that hides its rows, and a live trigger that needs the table's key"):
        assert "public.seats_id_seq is taken" in only_rows("seats")
        app.sql("alter sequence seats_id_seq rename to other")
        assert psql(app.dsn(), printed_statement(table(cluster, "seats", "stock", "counts"))) == ""
        assert app.sql("select relforcerowsecurity from seats, stock, counts, pg_class where relname = 'tenants'") == [
            (True,)]

    with step("a default's sequence that somebody has created again"):
        assert "public.loose was created again" in table(cluster, "numbered")

    with step("a partition that had a key of its own"):
        assert "public.log comes back WITHOUT its own keys" in table(cluster, "log")

    with step("if the definition fails, the rows alone can still come back"):
        said = table(cluster, "due")
        with pytest.raises(psycopg2.errors.CheckViolation):
            app.sql(printed_statement(said))
        app.sql(re.search("last resort.*?: (.*)", said)[1])
        assert app.sql("select count(*) from due") == [(1,)]

    with step("a schema that is gone, and one in which the owner may not create"):
        said = table(cluster, "side.t", "closed.given")
        query(superuser, re.search("^GRANT .*", said, re.M)[0])
        psql(app.dsn(), printed_statement(said))
        assert app.sql("insert into side.t default values returning id > 1") == [(True,)]

    with step("a superuser gets only definitions that superusers have written"):
        for name in ("borrowing", "indirect"):
            assert "function public.guard(integer) of the role app" in only_rows(name)
        assert "separate commands" in only_rows("plain", "checked")
        assert "the role leaver, was dropped" in only_rows("orphaned")
        psql(superuser, printed_statement(table(cluster, "plain")))
        assert query(superuser, "insert into public.plain default values returning id") == [(1,)]


def test_who_names_a_table_is_not_offered_the_switch(make_cluster):
    cluster, app = shop(make_cluster)
    app.sql("create table t ()")
    target = now(app)
    app.sql("drop table t")
    assert "--table is an option of `restore dump`" in refused(cluster, "--to", target, "--table=t")
    assert "has a copy of the data" in restore(cluster, "--to", target, "--force").stdout
    assert "RESTART YOUR APPLICATIONS" in restore(cluster, "switch", "--force").stdout
