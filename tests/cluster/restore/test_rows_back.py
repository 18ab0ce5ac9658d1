"""`restore find` and `restore table` (docs/restore/rows.md)."""

import json
import os
import re
import shlex
import signal
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from lab.features.backups import archive, backup_json
from lab.features.configuration import configure
from lab.features.procedures import terminal
from lab.features.restore import beside, refused, restore
from lab.features.rows_back import contents, deleted_rows_come_back, now, printed_statement, restored_name, shop, table
from lab.processes import run, wait_for
from lab.sql import connect, query
from lab.story import step

FILL = "insert into {} select generate_series(1, 30)"
PARTITIONED = """create table parts (n int primary key) partition by range (n);
    create table low partition of parts for values from (0) to (16);
    create table high partition of parts for values from (16) to (99)"""


def find(cluster, since, *options):
    return json.loads(restore(cluster, "find", "--since", since, "--format=json", *options).stdout)


def changes(found):
    return [(line["Action"], line["Table"], line.get("Rows")) for line in found]


def test_deleted_rows_come_back_and_the_only_standby_stays(make_cluster):
    cluster, app = shop(make_cluster, size=2)
    (standby,) = set(cluster.nodes) - {cluster.primary()}
    receiver = standby.value("select pid from pg_stat_wal_receiver")
    deleted_rows_come_back(lambda *words: restore(cluster, *words, node=standby, as_root=True).stdout, app, "app")

    words = "table", "orders", "--dbname=app", "--to=latest", "--force"
    assert "only standby" in refused(cluster, *words, "--in-place", node=standby)
    assert "overwrite the primary" in refused(cluster, *words, "--in-place", node=cluster.primary())
    assert "--switch is an option of `restore` without" in refused(cluster, *words, "--switch")
    assert "Expected table NAME" in refused(cluster, *words[:3])
    assert not beside(standby) and standby.value("select pid from pg_stat_wal_receiver") == receiver


def test_in_place_after_a_switchover_with_a_slow_standby(make_cluster):
    cluster, app = shop(make_cluster, size=3)
    app.sql("create table large as select (select string_agg(md5(random()::text), '') from generate_series(1, 40))"
            " from generate_series(1, 40000)")
    app.sql("truncate large")
    primary = cluster.switchover()
    worker, slow = set(cluster.nodes) - {primary}
    (found,) = find(cluster, "yesterday")
    restored = "select count(*) from pg_namespace where nspname like 'restored%'"
    restore(cluster, "--to", found["Target"], "--member", worker.name, "--in-place", "--force")

    with step("the load waits for a standby, and Ctrl-C leaves no table"):
        receiver = slow.value("select pid from pg_stat_wal_receiver")
        os.kill(receiver, signal.SIGSTOP)
        try:
            with terminal(worker, "restore", "table", "large", "--dbname=app") as command:
                said = ""
                while f"Waiting for {slow}" not in said:
                    line = command.stdout.readline()
                    assert line, said
                    said += line
                command.send_signal(signal.SIGINT)
        finally:
            os.kill(receiver, signal.SIGCONT)
        assert query(primary.dsn(dbname="app"), restored) == [(0,)]
        restore(cluster, "cancel")
        cluster.settle()

    with step("the overwritten standby returns, and has the table too"):
        name = restored_name(table(cluster, "large", "--to", found["Target"], "--in-place", node=worker))
        assert cluster.settle() is primary
        wait_for(lambda: query(worker.dsn(dbname="app"), f"select count(*) from {name}") == [(40000,)], "the rows")


def test_find(make_cluster):
    cluster, app = shop(make_cluster)
    primary = cluster.primary()
    configure(cluster, "-p", "max_prepared_transactions=2")
    wait_for(lambda: primary.value("select bool_or(pending_restart) from pg_settings"), "the pending restart")
    cluster.cli("restart", "--force")
    cluster.settle()
    for name in ("kept", "emptied", '"Gone"', "late", "locked"):
        app.sql(f"create table {name} (n int primary key, note text); {FILL.format(name)}")
    app.sql(f"{PARTITIONED}; {FILL.format('parts')}; create schema side; create table side.t (n int)")
    app.sql("alter table kept alter note set storage external; update kept set note = repeat('x', 99999) where n = 30")
    methods = primary.value("select enumvals from pg_settings where name = 'wal_compression'") or ["on", "off"]
    methods = [method for method in methods if method != "on" or "pglz" not in methods]  # it is shown as pglz
    for name in ("unnamed", *(f"packed_{method}" for method in methods)):  # no update of pg_class will show these names
        app.sql(f"create table {name} (n int); {FILL.format(name)}")
    primary.sql("checkpoint")

    with step("each kind of change is named and counted, and harmless ones are left out"):
        since = now(app)
        query(app.dsn(), "delete from kept where n = 30", "begin; delete from kept; rollback",
              "begin; savepoint s; delete from kept; rollback to s; update kept set note = '' where n <= 12; commit",
              "do $$ begin for i in 1..300 loop begin update kept set note = i where n = 1;"
              " exception when others then end; end loop; end $$",
              "vacuum full kept", "reindex table kept", "alter table kept alter n type bigint",
              "create temp table t (n int); drop table t", "create view v as select 1; drop view v",
              "delete from parts where n between 10 and 21", "truncate emptied", 'delete from "Gone"',
              'begin; drop table "Gone"; prepare transaction \'p\'', "commit prepared 'p'", "drop schema side cascade",
              "vacuum full pg_class", "drop table late")
        expected = [("update", "public.kept", 12), ("update", "public.kept", 300), ("delete", "public.parts", 12),
                    ("truncate", "public.emptied", None), ("delete", 'public."Gone"', 30),
                    ("drop", 'public."Gone"', None), ("drop", "t", None), ("drop", "public.late", None)]
        assert changes(find(cluster, since)) == expected
        assert changes(find(cluster, since, "--min-rows=1")) == [("delete", "public.kept", 1), *expected]
        assert find(cluster, since, "--dbname=postgres") == []

    with step("bad options are refused"):
        for said, *words in (("Expected --since",), ("as a time", "--since=x"), ("future", "--since=in 2h"),
                             ("number", "--since=today", "--min-rows=0"), ("no data", "--since=today", "--dbname=x")):
            assert said in refused(cluster, "find", *words)

    with step("the target lies before the lock, although others have committed since"):
        later = now(app)
        with closing(connect(app.dsn())) as session:
            session.cursor().execute("begin; truncate locked")
            app.sql("insert into emptied values (1)")
            too_late = now(app)
            session.cursor().execute("commit")
        assert "was locked" in refused(cluster, "table", "locked", "--dbname=app", "--to", too_late, "--force")
        restore(cluster, "cancel")
        (found,) = find(cluster, later)
        assert "the 30 rows" in table(cluster, found["Table"], "--to", found["Target"])

    for method in methods:
        with step(f"with wal_compression={method}, a dropped table has its name"):
            configure(cluster, "-p", f"wal_compression={method}")
            wait_for(lambda method=method: primary.value("show wal_compression") == method, "the setting")
            app.sql("vacuum full pg_class")  # its rows leave the places that earlier images have shown
            name = f"packed_{method}"
            ((oid,),), later = app.sql(f"select '{name}'::regclass::oid"), now(app)
            app.sql(f"drop table {name}")
            found = find(cluster, later)[0]
            assert changes([found]) == [("drop", f"public.{name}", None)]

    with step("a table can also be named by its OID"):
        assert f"30 rows that public.{name} had" in table(cluster, str(oid), "--to", found["Target"])

    with step("a gap is reported, and the search goes on behind it"):
        app.sql("delete from parts")
        (segment,) = cluster.repository.rglob(f"{archive(cluster)}-*")
        segment.unlink()
        app.sql("delete from kept")
        said = refused(cluster, "find", "--since", later)
        assert f"gap at the WAL segment {segment.name[:24]}" in said and "public.kept" in said
        assert find(cluster, now(app)) == []

    with step("a dropped table whose row of pg_class was last seen before the gap has its OID"):
        ((oid,),) = app.sql("select 'unnamed'::regclass::oid")
        app.sql("drop table unnamed")
        said = refused(cluster, "find", "--since", later)
        assert re.search(rf"OID {oid} +\| drop\? ", said), said


def test_find_bursts_and_dropped_databases(make_cluster):
    cluster, app = shop(make_cluster)
    primary = cluster.primary()
    app.sql("create table tickets (n int primary key); insert into tickets select generate_series(1, 100);"
            "create table comments (ticket int references tickets); create table jobs (n int);"
            "insert into comments select n from tickets, generate_series(1, 12) where n > 1")

    with step("a burst is listed once, above the housekeeping"):
        since = now(app)
        for _ in range(3):
            app.sql(f"{FILL.format('jobs')}; delete from jobs")
        deletes = [f"delete from comments where ticket = {n}; delete from tickets where n = {n}" for n in range(1, 41)]
        query(app.dsn(), *deletes[:20])
        amid = now(app)
        query(app.dsn(), *deletes[20:])
        found = find(cluster, since)
        assert sorted(changes(found[:2])) == [("delete", "public.comments", 39 * 12), ("delete", "public.tickets", 40)]
        assert changes(found[2:]) == [("delete", "public.jobs", 30)] * 3
        assert [(line.get("Commits"), line.get("Routine")) for line in found] == [(40, None)] * 2 + [(None, "yes")] * 3
        assert len(find(cluster, since, "--min-rows=1")) == len(found) + 40 + 39

    with step("a burst that began before the period has no target"):
        assert [line.get("Target") for line in find(cluster, amid)] == [None, None]

    with step("the offered command brings all rows of the burst"):
        (offer,) = re.findall(r"^  sudo pgquorum restore (.*)", restore(cluster, "find", "--since", since).stdout, re.M)
        put_back(app, restore(cluster, *shlex.split(offer), "--force").stdout)
        assert app.sql("select count(*), (select count(*) from comments) from tickets") == [(100, 99 * 12)]

    with step("a dropped database has its name, and a target at which it is still valid"):
        primary.sql("create database first")
        since = now(app)
        app.sql("insert into tickets values (101)")
        primary.sql("drop database first")
        primary.sql("checkpoint")  # so the next record for pg_database has an image of the page, and no row
        primary.sql("drop database app")
        primary.sql("create database third")
        primary.sql("drop database third")
        found = find(cluster, since)
        assert [(line["Action"], line["Database"]) for line in found] == [
            ("drop database", name) for name in ("first", "app", "third")]
        restore(cluster, "--to", found[1]["Target"], "--new-directory", "--force")
        assert "\n101\n" in restore(cluster, "dump", "--dbname=app", "--table=tickets").stdout


def test_a_table_that_another_role_has_created_again(make_cluster):
    cluster, app = shop(make_cluster)
    superuser = cluster.primary().dsn(dbname="app")
    app.sql(f"create table t (n int primary key); {FILL.format('t')}")
    target = now(app)
    query(superuser, "create role other login password 'app'",
          "drop table public.t; create table public.t (n int primary key); alter table public.t owner to other")
    said = table(cluster, "t", "--to", target)
    with pytest.raises(psycopg2.errors.InsufficientPrivilege):
        query(app.dsn(), f"table {restored_name(said)}", user="other")
    for handover in re.findall(r"^ALTER SCHEMA .*", said, re.M):
        query(superuser, handover)
    query(app.dsn(), printed_statement(said), user=re.search(r"log in as (\w+)", said)[1])
    assert query(superuser, "select count(*) from public.t") == [(30,)]


def test_a_copy_of_another_backup_is_not_used_silently(make_cluster):
    cluster, app = shop(make_cluster)
    app.sql(f"create table t (n int); {FILL.format('t')}")
    target, chosen = f"--to={now(app)}", f"--backup={backup_json(cluster, 'list')['backups'][0]['label']}"
    app.sql("delete from t")
    restore(cluster, target, chosen, "--force")
    assert "another target or backup" in refused(cluster, "table", "t", "--dbname=app", target)
    assert "--to TARGET" in refused(cluster, "table", "t", "--dbname=app", "--backup=other")
    assert "the 30 rows" in table(cluster, "t", target, chosen)


AWKWARD = """
create function guard(int) returns int immutable language plpgsql as $$ begin
    if (select rolsuper from pg_catalog.pg_roles where rolname = session_user) then raise 'run by a superuser'; end if;
    return $1; end $$;
create domain checked as int check (guard(value) > 0);
create type pair as (a checked, b text);
create type mood as enum ('good', 'bad');
create type span as range (subtype = checked);
create table "Odd; 'é" (id int generated always as identity primary key, d checked, ds checked[], p pair, ps pair[],
    m mood, s span, twice int generated always as (guard(id) * 2) stored, "a b" char(3), f float8, i interval, j json,
    r regclass, check (id > guard(0))) with (autovacuum_enabled = off);
create index on "Odd; 'é" ((id + guard(1)));
insert into "Odd; 'é" (d, ds, p, ps, m, s, "a b", f, i, j, r) values
    (1, '{2,null}', '(3,"x y")', '{"(4,z)"}', 'bad', '[1,5)', E'é\\t\\\\', 0.1::float8 + 0.2,
     '-1 day -2 h', '{}', 'low');
create table keyless (j json, c char(3));
insert into keyless values ('1', 'abc'), ('1', 'abc'), ('1', 'abc'), (null, null);
create table tenants (n int primary key);
insert into tenants values (1), (2);
create policy own on tenants using (n = guard(1));
alter table tenants enable row level security, force row level security;
create schema side;
create type side.kind as enum ('x');
create table side.gone as select 'x'::side.kind k;
create table side.keyless ();
create unlogged table scratch (n int);
create table restarted (id serial primary key, down int unique generated by default as identity (increment -1));
insert into restarted select from generate_series(1, 5);
insert into restarted values (2147483647);
create table events (n int) partition by list (n);
create table first partition of events for values in (1);
insert into events values (1);
create table whole (id serial primary key);
insert into whole default values;
create table large as select n, repeat('x', 1000000) from generate_series(1, 40) n;
alter database app set extra_float_digits = -3;
alter database app set intervalstyle = sql_standard;
"""


def test_tables_of_every_kind(make_cluster):
    cluster, app = shop(make_cluster)
    primary = cluster.primary()
    superuser, odd = primary.dsn(dbname="app"), '"Odd; \'é"'
    app.sql(f"{PARTITIONED}; {FILL.format('parts')}; {AWKWARD}")
    query(superuser, "create role other login password 'app'", "alter default privileges grant all on tables to other",
          "alter default privileges grant usage on schemas to public")

    def content(name):
        return app.sql(f"set extra_float_digits = 3; select t::text from {name} t order by 1")

    before = {name: content(name) for name in (odd, "parts", "public.keyless", "tenants", "side.gone")}
    target = now(app)
    app.sql(f"truncate {odd}, high, tenants; delete from keyless where ctid <> '(0,1)'; drop schema side cascade;"
            "truncate restarted restart identity; drop table whole, first; alter table large rename to renamed")

    with step("a wrong name costs no second restore"):
        assert "had no table" in refused(cluster, "table", "ordres", "--dbname=app", "--to", target, "--force")
        for said, *words in (("several schemas", "keyless"), ("unlogged", "scratch"), ("identifier", "a; b"),
                             ("another target", "parts", "--to=latest")):
            assert said in refused(cluster, "table", "--dbname=app", *words)

    said = table(cluster, *before, "--to", target)
    with step("each comes back, and only for its owner"):
        for name, original in zip(re.findall(r"^(restored_.*) now has the", said, re.M), before, strict=True):
            with pytest.raises(psycopg2.errors.InsufficientPrivilege):
                query(app.dsn(), f"table {name}", user="other")
            assert query(superuser, f"select has_table_privilege('other', $${name}$$, 'select')") == [(False,)]
            assert (content(name) == []) == (original == "tenants")
        app.sql(printed_statement(said))
        assert {name: content(name) for name in before} == before
        assert query(superuser, "select count(*) from tenants") == [(2,)]

    with step("sequences that have started again are advanced, but never set back"):
        app.sql("insert into restarted default values")
        said = table(cluster, "restarted")
        for keys in ((6, -7), (7, -8)):
            app.sql(printed_statement(said))
            assert app.sql("insert into restarted default values returning *") == [keys]

    with step("a dropped partition is part of its table again"):
        app.sql(printed_statement(table(cluster, "first")))
        assert app.sql("table events") == [(1,)]

    with step("a renamed table is found, and takes more than one batch"):
        said = table(cluster, "renamed")
        assert "INSERT INTO public.renamed" in said
        assert app.sql(f"select sum(n), sum(length(repeat)) from {restored_name(said)}") == [(820, 40000000)]

    with step("a dump brings a dropped table back with its sequence"):
        dump = restore(cluster, "dump", "--dbname=app", "--table=whole").stdout
        run(["psql", app.dsn(), "--single-transaction", "-v", "ON_ERROR_STOP=1", "-f", "-"], input=dump)
        assert app.sql("insert into whole default values returning id > 1") == [(True,)]

    with step("a table that is larger than the free space is refused"):
        (copy,), disk = beside(primary), os.statvfs(primary.data)
        ((path,),) = app.sql("select pg_relation_filepath('renamed')")
        with Path(copy, f"{path}.1").open("wb") as sparse:
            sparse.truncate(disk.f_blocks * disk.f_frsize)
        assert re.search("(?s)n1 has too little room.*restore dump", refused(cluster, "table", "large", "--dbname=app"))


def put_back(app, said, **login):
    """Runs the printed transaction in psql. Returns the rows that it has named as left out."""
    dsn = psycopg2.extensions.make_dsn(app.dsn(), **login)
    result = run(["psql", dsn, "-v", "ON_ERROR_STOP=1", "-f", "-"], input=printed_statement(said))
    return sorted(re.findall(r"WARNING:  left out of (.*)", result.stderr))


LINES = '"Line\'s $do$ %s"'
NINE = ("teams", "people", "orders", LINES, "notes", "events", "a.tags", "b.tags", "seats")
CASCADE = f"""
create table teams (id int generated always as identity primary key, name text, boss int not null);
create table people (id serial primary key, team int not null references teams on delete cascade,
    mentor int references people on delete cascade, email text, found bool, dropped int,
    twice int generated always as (id * 2) stored);
create unique index on people (lower(email)) where email <> '';
create table orders (person int references people on delete cascade deferrable initially deferred, n int, old json,
    primary key (person, n));
create table {LINES} (id int primary key, person int, n int, "loop" point,
    foreign key (n, person) references orders (n, person) on delete cascade);
create table notes (person int references people on delete cascade, j json, p point, f float8);
create table events (id int primary key, person int references people on delete cascade) partition by range (id);
create table early partition of events for values from (0) to (4);
create table late partition of events for values from (4) to (99);
create schema a; create schema b;
create table b.tags (id int primary key, team int references teams on delete cascade, other int);
create table a.tags (id int primary key, other int references b.tags on delete cascade deferrable initially deferred);
create table seats (id int primary key, team int references teams on delete cascade, place int unique deferrable);
insert into teams (name, boss) values ('red', 1), ('blue', 4);
insert into people (team, mentor, email)
    values (1, 3, 'a'), (1, 1, 'b'), (1, null, 'c'), (2, null, 'd'), (2, 4, 'e'), (2, 5, 'f');
insert into orders select id, n, '{{}}' from people, generate_series(1, 2) n;
insert into {LINES} select person * 10 + n, person, n, '(1,2)' from orders;
insert into notes select id, '[]', '(1,2)', 0.1::float8 + 0.2 from people, generate_series(1, 2);
insert into events select id, id from people;
insert into b.tags values (1, 1, 1), (2, 2, 2);
insert into a.tags values (1, 1), (2, 2);
insert into seats values (1, 1, 1), (2, 2, 2);
set constraints all immediate;
alter table teams add foreign key (boss) references people;
alter table b.tags add foreign key (other) references a.tags deferrable initially deferred;
create table audit (n int);
create function note() returns trigger language plpgsql as $$
    begin insert into audit values (new.n); return new; end $$;
create trigger note before insert on orders for each row execute function note();
create policy everybody on orders using (true);
alter table orders enable row level security, force row level security;
alter database app set extra_float_digits = -3;
"""


def test_a_cascade_comes_back_in_one_transaction(make_cluster):
    cluster, app = shop(make_cluster)
    app.sql(CASCADE)
    app.sql("alter table people drop dropped")
    before, since = contents(app, NINE), now(app)
    app.sql("delete from teams")

    with step("find, the command that it offers, the transaction and DROP SCHEMA bring nine tables back"):
        (offer,) = re.findall(r"^  sudo pgquorum restore (.*)", restore(cluster, "find", "--since", since).stdout, re.M)
        words = shlex.split(offer)
        restore(cluster, *words[-2:], "--force")  # one copy for all steps
        said = restore(cluster, *words).stdout
        assert put_back(app, said) == [] and contents(app, NINE) == before
        assert put_back(app, said) == [] and contents(app, NINE) == before
        assert app.sql("select count(*) from audit") == [(12,)]
        app.sql(re.search(r"DROP SCHEMA .*", said)[0])

    with step("a clash leaves out its row and what refers to it, also within a cycle, and names them"):
        app.sql("delete from teams")
        app.sql("alter table people drop found, add added int default 7, alter mentor type bigint")
        app.sql("with t as (insert into teams (name, boss) values ('new', 90) returning id)"
                " insert into people (id, team, email) select 90, id, 'E' from t; insert into seats values (9, 3, 1)")
        left_out = put_back(app, table(cluster, *reversed(NINE)))
        assert [row for row in left_out if row.startswith(("people", "seats", "orders", "events"))] == [
            "events: (5)", "events: (6)", "orders: (5,1)", "orders: (5,2)", "orders: (6,1)", "orders: (6,2)",
            "people: (5)", "people: (6)", "seats: (1)"]
        assert len(left_out) == 9 + 4 + 4  # with the lines and the notes
        assert app.sql("select id, added from people order by 1") == [(1, 7), (2, 7), (3, 7), (4, 7), (90, 7)]
        assert [len(rows) for rows in contents(app, NINE).values()] == [3, 5, 8, 8, 8, 4, 2, 2, 2]


CUSTOMERS = """
create table {0} (id serial primary key, name text);
create table {0}_orders (id serial primary key, customer int not null references {0}, item text);
insert into {0} (name) select 'old' from generate_series(1, 5);
insert into {0}_orders (customer) select generate_series(1, 5);
"""
NEW = "insert into {} (name) select 'new' from generate_series(1, {})"


def test_old_rows_never_go_to_new_rows_with_their_keys(make_cluster):
    cluster, app = shop(make_cluster)
    reused = {
        "restarted": f"truncate restarted restart identity cascade; {NEW.format('restarted', 2)}",
        "overtaken": f"truncate overtaken restart identity cascade; {NEW.format('overtaken', 50)}",
        "set_back": "delete from set_back_orders; delete from set_back; select setval('set_back_id_seq', 1);"
                    + NEW.format("set_back", 1),
        "seeded": "truncate seeded cascade; insert into seeded values (1, 'old'), (2, 'new')",
        "recreated": "drop table recreated cascade; delete from recreated_orders;"
                     f"create table recreated (id serial primary key, name text); {NEW.format('recreated', 50)}",
    }
    harmless = {
        "updated": "update updated set name = 'renamed'; delete from updated_orders",
        "rewritten": "update rewritten set name = 'renamed' where id = 1; delete from rewritten_orders;"
                     "alter table rewritten alter id type bigint; alter sequence rewritten_id_seq as bigint",
        "continued": f"truncate continued cascade; {NEW.format('continued', 2)}",
    }
    for name in (*reused, *harmless, "emptied"):
        app.sql(CUSTOMERS.format(name))
    target = now(app)
    app.sql(";".join((*reused.values(), *harmless.values(), "truncate emptied restart identity cascade")))

    def orders(name):
        return app.sql(f"select count(*) from {name}_orders")[0][0]

    with step("neither a table with reused keys nor one that refers to it gets an INSERT, even if it is not named"):
        said = table(cluster, *harmless, *(f"{name}_orders" for name in (*reused, *harmless)), "--to", target)
        assert sorted(re.findall(r"No INSERT for public\.(\w+)", said)) == sorted(
            name + end for name in reused for end in ("", "_orders"))
        assert "3 missing, 0 equal, 2 with the same key and other contents" in said
        put_back(app, said)
        assert [orders(name) for name in (*reused, *harmless)] == [0] * len(reused) + [5] * len(harmless)

    with step("the printed statements do not erase the only sign"):
        assert "No INSERT for public.set_back_orders" in table(cluster, "set_back_orders")

    with step("the manual's statements insert the old rows with new keys"):
        said = table(cluster, "overtaken_orders")
        page = Path(__file__).parents[3].joinpath("docs/restore/rows.md").read_text()
        recipe = re.search(r"```sql\n(BEGIN;.*?)```", page, re.S)[1]
        recipe = recipe.replace("restored_20260314_103107", restored_name(said).split(".")[0])
        app.sql(recipe.replace("customers", "overtaken").replace("orders", "overtaken_orders"))
        assert app.sql("select name from overtaken_orders join overtaken c on c.id = customer") == [("old",)] * 5

    with step("the copy stays, and once the newer rows have unused keys, the old ones come back"):
        app.sql("update restarted set id = default")
        put_back(app, table(cluster, "restarted_orders"))
        assert app.sql("select name from restarted_orders join restarted c on c.id = customer") == [("old",)] * 5

    with step("a key that is used again after the comparison stops the transaction"):
        said = table(cluster, "emptied", "emptied_orders")
        app.sql(NEW.format("emptied", 1))
        with pytest.raises(psycopg2.errors.RaiseException, match="has taken an old key"):
            app.sql(printed_statement(said))
        assert orders("emptied") == 0


NAMED = r'''U&"a\001B[2J\000A  b\009B\\'""c"'''
CARTS = """create table carts (id serial primary key); create table items (cart int references carts, item text);
insert into carts select from generate_series(1, 5); insert into items select id, 'tea' from carts"""


def test_the_history_of_a_table_and_its_name(make_cluster):
    cluster, app = shop(make_cluster)
    app.sql(CARTS + "".join(";" + CUSTOMERS.format(name) for name in ("packed", "busy", "seeded")))
    app.sql(f'create table {NAMED} (U&"i\\0007d" serial primary key); insert into {NAMED} default values')
    ((oid,),) = app.sql(f"select tableoid from {NAMED}")
    target = now(app)
    query(app.dsn(), "update packed set name = 'renamed'; delete from packed_orders", "vacuum full packed",
          "truncate busy cascade", "truncate seeded cascade; insert into seeded values (1, 'new')",
          f"truncate carts, {NAMED} restart identity cascade; insert into carts default values")
    restore(cluster, "--to", target, "--force")

    with step("updates and VACUUM FULL are no reason to refuse, if a referring table shows that nothing was emptied"):
        put_back(app, table(cluster, "packed_orders"))
        assert app.sql("select count(*) from packed_orders") == [(5,)]

    with step("a refusal that may be wrong says so, before it suggests deleting rows"):
        assert re.search("(?s)merely updated.*Delete the newer", table(cluster, "seeded"))

    with step("rows that have only a restarted key are not taken for the old ones"):
        put_back(app, table(cluster, "carts", "items"))
        assert app.sql("table items") == []
        app.sql("update carts set id = default")
        put_back(app, table(cluster, "carts", "items"))
        assert app.sql("select count(*) from items") == [(5,)]

    with step("the application goes on writing if its sequence has continued"), closing(connect(app.dsn())) as session:
        session.cursor().execute(printed_statement(table(cluster, "busy", "busy_orders")).replace("COMMIT;", ""))
        app.sql(f"set lock_timeout = 1; {NEW.format('busy', 1)}")
        session.cursor().execute("commit")
        assert app.sql("select count(*) from busy") == [(6,)]

    with step("control characters in names do not reach the terminal"):
        said = table(cluster, str(oid))
        assert not re.search("[\x00-\x09\x0b-\x1f\x7f-\x9f]|^  b", said, re.M)
        put_back(app, said)
        assert app.sql(f"insert into {NAMED} default values returning *") == [(2,)]


def test_a_large_table_is_compared_by_a_sample(make_cluster):
    cluster, app = shop(make_cluster)
    app.sql("create table large as select generate_series(1, 4300000) n")
    target = now(app)
    app.sql("delete from large where n <= 100000")
    said = table(cluster, "large", "--to", target)
    missing, equal = map(int, re.search(r"estimated from a sample: (\d+) missing, (\d+) equal", said).groups())
    assert (missing, equal) == pytest.approx((100000, 4200000), rel=0.02)


SWAP = """begin; alter sequence swapped_id_seq rename to former;
create view swapped_id_seq as select guard(1)::bigint as last_value, true as is_called"""


def test_logins_limits_and_a_dropped_database(make_cluster):
    cluster, app = shop(make_cluster)
    primary = cluster.primary()
    superuser = primary.dsn(dbname="app")
    app.sql(AWKWARD[:AWKWARD.index("create domain")] + "create table swapped (id serial primary key);"
            "insert into swapped default values")
    for role in ("one", "two"):
        query(superuser, f"create role {role}", f"create table public.{role} (n int primary key)",
              FILL.format(f"public.{role}"), f"alter table public.{role} owner to {role}")
    limits = [name for (name,) in primary.sql(
        "select name from pg_settings where name ~ '^(statement|transaction|idle_.*)_timeout$'")]
    target = now(app)
    query(superuser, "delete from public.one; delete from public.two")
    restore(cluster, "--to", target, "--force")

    def follow(said):
        for statement in re.findall(r"^CREATE ROLE .*", said, re.M):
            query(superuser, statement)
        for role in re.findall(r"sudo pgquorum database password (\w+)", said):
            cluster.cli("database", "password", role, "--prompt", input="app\n")
        put_back(app, said, user=re.search(r"log in as (\w+)", said)[1])

    with step("an owner that cannot log in, and two owners without a common member"):
        follow(table(cluster, "one"))
        assert query(superuser, "select count(*) from public.one") == [(30,)]
        follow(table(cluster, "one", "two"))
        assert query(superuser, "select count(*) from public.two") == [(30,)]

    with step("a view that takes a sequence's place is not run"), closing(connect(app.dsn())) as session:
        session.cursor().execute(SWAP)
        with terminal(primary, "restore", "table", "swapped", "--dbname=app") as command:
            wait_for(lambda: primary.value("select count(*) from pg_locks where not granted"), "the wait for the lock")
            session.cursor().execute("commit")
            said = command.stdout.read()
            assert command.wait() == 0, said

    with step("the application's time limits do not apply"):
        for name in limits:
            primary.sql(f"alter database app set {name} = 1")
        assert "the 30 rows" in table(cluster, "one")

    with step("no login only asks for the version"):
        configure(cluster, "-p", "log_connections=on")
        wait_for(lambda: primary.value("show log_connections") == "on", "the reload")
        table(cluster, "one")
        # Whether the database exists, whether the table does, and the load.
        assert re.findall(r"database=(\w+) application_name=pgquorum restore", primary.log()) == [
            "postgres", "app", "app"]

    with step("a dropped database comes back as the manual says"):
        restore(cluster, "cancel")
        primary.sql("alter database app reset all")
        target = primary.value("select clock_timestamp()::text")
        primary.sql("drop database app")  # it removes the files before its commit, which is the first after the target
        assert "restore/rows.md#a-dropped-database" in refused(cluster, "table", "one", "--dbname=app", "--to", target)
        restore(cluster, "--to", target, "--new-directory", "--force")
        dump = Path(primary.data).parent / "app.sql"
        dump.write_text(restore(cluster, "dump", "--dbname=app", "--", "--create").stdout)
        cluster.cli("database", "import", str(dump), limit=120)
        restore(cluster, "cancel")
        assert app.sql("insert into swapped default values returning id > 1") == [(True,)]
        assert query(superuser, "select count(*), min(relowner::regrole::text) from public.two, pg_class"
                     " where oid = 'public.two'::regclass") == [(30, "two")]
