"""The transaction of `restore table` names each row that is not as it was, and how to fix it."""

import os
import re
import shlex
import subprocess
from pathlib import Path

from psycopg2.extensions import make_dsn

from lab.features.restore import restore
from lab.features.rows_back import contents, now, printed_statement, shop, table
from lab.plain_postgres import major
from lab.processes import environment, on_terminal, popen_user, run
from lab.sql import query
from lab.story import step


def psql(app, statements, **login):
    """Returns the warnings, each with its detail and hint."""
    result = run(["psql", make_dsn(app.dsn(), **login), "-v", "ON_ERROR_STOP=1", "-f", "-"], input=statements)
    return re.split(r"^psql:.*?WARNING:  ", result.stderr, flags=re.M)[1:]


def headlines(warnings):
    return sorted(warning.splitlines()[0] for warning in warnings)


def fix(app, warnings):
    """Runs the statements of each hint as they are printed."""
    for warning in warnings:
        assert psql(app, printed_statement(warning)) == []


def trigger(name, when, body):
    return f"""create function {name}() returns trigger language plpgsql as $$ begin {body}; return new; end $$;
        create trigger {name} {when} for each row execute function {name}();"""


USERS = f"""
create table accounts (id int primary key, since timestamptz, orders int not null default 0, seen int);
create table logins (account int primary key references accounts on delete cascade, hash text,
    number int generated always as identity);
create table profiles (id serial primary key, account int unique references accounts on delete cascade, bio text);
create table photos (id int primary key, profile int references profiles on delete cascade);
create table themes (id serial primary key, profile int unique references profiles on delete cascade, name text);
create table likes (id int primary key, profile int references profiles on delete set null);
create table orders (id int primary key, account int references accounts on delete cascade);
create table visits (account int references accounts on delete cascade, at timestamptz, page json);
create table tickets (id int primary key, author int references accounts on delete set null,
    helper int references accounts, payer int not null default 50 references accounts on delete set default);
insert into accounts select n, '2020-01-01', 1 from generate_series(1, 50) n;
insert into logins select id, md5(id::text) from accounts;
insert into profiles (account, bio) select id, 'old' from accounts order by id;
insert into photos select id, id from profiles;
insert into themes (profile, name) select id, 'dark' from profiles order by id;
insert into likes select id, id from profiles;
insert into orders select id, id from accounts;
insert into visits select id, '2020-01-01', '[]' from accounts;
insert into tickets select id, id, id, id from accounts;
{trigger("stamp", "before insert or update of since on accounts", "new.since = now()")}
{trigger("equip", "after insert on accounts", '''insert into logins values (new.id);
    begin insert into profiles (account) values (new.id); exception when unique_violation then end''')}
{trigger("decorate", "after insert on profiles", "insert into themes (profile) values (new.id)")}
{trigger("hash", "before insert or update on logins", "new.hash = md5(new.hash)")}
{trigger("tally", "after insert on orders", "update accounts set orders = orders + 1 where id = new.account")}
{trigger("visit", "before insert on visits", "new.at = now()")}
alter table logins enable always trigger hash;
alter role app set client_min_messages = error;
"""
USER_TABLES = ("accounts", "logins", "profiles", "photos", "themes", "likes", "orders", "visits", "tickets")
TRIGGERS = "select tgrelid, tgname, tgenabled from pg_trigger order by 1, 2"


def test_rows_that_triggers_change_are_named_and_fixed(make_cluster):
    cluster, app = shop(make_cluster)
    app.sql(USERS)
    before, triggers, target = contents(app, USER_TABLES), app.sql(TRIGGERS), now(app)
    app.sql("update tickets set helper = null where id <= 20; delete from accounts where id <= 20")
    app.sql("update tickets set author = 40 where id = 1; update tickets set author = null where id = 30;"
            "update accounts set seen = 1 where id = 31; insert into accounts values (51)")
    restore(cluster, "--to", target, "--force")

    with step("a table that the delete has changed too, and that is not named, is pointed out"):
        said = table(cluster, "accounts")
        assert "also resets references in public.tickets" in said and "also deletes rows of public.logins" in said

    said = table(cluster, *USER_TABLES)
    with step("each table and column is named, but not what the application has changed"):
        warnings = psql(app, printed_statement(said))
        faults = [warning for warning in warnings if not warning.startswith("left out")]
        assert headlines(faults) == [
            "19 rows of tickets have lost their reference to a restored row in: author",
            "20 rows of tickets have lost their reference to a restored row in: helper",
            "20 rows of tickets have lost their reference to a restored row in: payer",
            "restored rows of accounts differ from the old ones in: orders (20 rows), since (20 rows)",
            "restored rows of logins differ from the old ones in: hash (20 rows), number (20 rows)",
            "triggers have given profiles 20 rows that it did not have",
            "triggers have given themes 20 rows that it did not have",
            "triggers have given visits 20 rows that it did not have; the old rows differ in: at"]
        assert len(warnings) - len(faults) == 4 * 20  # profiles, photos, themes and visits

    with step("no trigger is turned off without a word"):
        for warning in faults:
            announced = re.findall(r"\w+", "".join(re.findall(r"TURNS OFF .*: (.*)", warning)))
            assert re.findall(r"DISABLE TRIGGER (\w+)", warning) == announced
        assert app.sql("select count(*) from accounts where since > '2021-01-01'") == [(21,)]

    with step("a second run warns again, and the first run's fixes still work"):
        again = headlines(psql(app, printed_statement(said)))
        assert {line for line in headlines(faults) if "visits" not in line} <= set(again)
        fix(app, faults)

    with step("the next run brings what had waited for the fixes"):
        warnings = psql(app, printed_statement(said))
        assert headlines(warnings) == ["20 rows of likes have lost their reference to a restored row in: profile"]
        fix(app, warnings)
        assert psql(app, printed_statement(said)) == [] and app.sql(TRIGGERS) == triggers

    with step("all is as it was, but for the later work"):
        after = contents(app, USER_TABLES)
        assert {name: len(set(before[name]) - set(after[name])) for name in USER_TABLES} == {
            **dict.fromkeys(USER_TABLES, 0), "accounts": 1, "tickets": 2}
        assert [len(after[name]) for name in USER_TABLES] == [51, 51, 51, 50, 51, 50, 50, 50, 50]
        assert app.sql("select author from tickets where id in (1, 30) order by id") == [(40,), (None,)]
        app.sql(re.search(r"DROP SCHEMA .*", said)[0])


ODD = '"it\'s $fix$ 100%"'
COLUMN = '"a\x1b $do$ \' \\ %s"'
AWKWARD = f"""
create type pair as (a int, b text);
create table {ODD} (id int, day date, {COLUMN} point, j json, p pair, f float8, price numeric(6, 2), differing text,
    twice int generated always as (id * 2) stored, primary key (day, id)) partition by range (id);
create table low partition of {ODD} for values from (0) to (3);
create table high partition of {ODD} for values from (3) to (9);
insert into {ODD} select n, '2020-01-01', '(1,2)', '[]', '(1,x)', 0.1::float8 + 0.2, 1.5, 'a'
    from generate_series(1, 4) n;
create function spoil() returns trigger language plpgsql as $$
    begin new.{COLUMN} = '(0,0)'; new.f = 0.3; new.p = null; return new; end $$;
create trigger "50% 'off'" before insert or update on low for each row execute function spoil();
create policy everybody on {ODD} using (true);
alter table {ODD} enable row level security, force row level security;
create table late (id int primary key, note text);
insert into late values (1, 'old');
create function overwrite() returns trigger language plpgsql as $$
    begin update late set note = 'new'; return new; end $$;
create constraint trigger overwrite after insert on late initially deferred for each row execute function overwrite();
create table renumbered (id serial primary key, note text);
insert into renumbered (note) values ('old');
{trigger("renumber", "before insert on renumbered", "new.id = nextval('renumbered_id_seq')")}
create table calm (id serial primary key, j json, price numeric(6, 2), at timestamp(6), code char(2), uses int);
insert into calm select n, '[]', 1.25, '2020-01-01 00:00:00.123456', 'a', 0 from generate_series(1, 200000) n;
create table audit (id int);
{trigger("note", "after insert on calm", '''if new.id = 1 then
    insert into audit values (1); update calm set uses = 1 where id = 0; end if''')}
create table counts (name text, n int);
insert into counts values ('old', 1);
{trigger("recount", "after insert on counts", "update counts set n = n + 1 where name = 'newer'")}
create table events (id int primary key, note text) partition by range (id);
create table early partition of events for values from (0) to (2);
create table middle partition of events for values from (2) to (3);
create table recent partition of events for values from (3) to (9);
insert into events select generate_series(1, 4);
{trigger("follow", "after insert on events", "if new.id = 3 then insert into events values (8); end if")}
alter database app set extra_float_digits = -3;
"""


def test_awkward_tables_with_triggers(make_cluster):
    cluster, app = shop(make_cluster)
    app.sql(AWKWARD)
    names = (ODD, "late", "renumbered")
    before, target = contents(app, names), now(app)
    app.sql(f"truncate {ODD}, late, calm, counts; delete from renumbered; insert into counts values ('newer', 1)")
    app.sql("drop table early, middle")
    restore(cluster, "--to", target, "--force")

    with step("odd names, types without equality, partitions, row security, a deferred trigger and a changed key"):
        warnings = psql(app, printed_statement(table(cluster, *names)))
        assert len(warnings) == 4 and '%s" (2 rows), f (2 rows), p (2 rows)\n' in "".join(warnings), warnings
        fix(app, warnings)
        assert contents(app, names) == before
        assert app.sql("select count(*) from pg_class where relforcerowsecurity") == [(2,)]

    with step("a harmless trigger, changed types, a large table and the application's writes raise no alarm"):
        app.sql("alter table calm alter price type numeric(6, 1), alter at type timestamp(0), alter code type char(4);"
                "insert into calm (id) values (0)")
        statement = printed_statement(table(cluster, "calm"))
        meanwhile = f"\\! psql -c 'insert into calm (id) values (-1)' {shlex.quote(app.dsn())}\n"
        assert psql(app, statement.replace("INSERT INTO public.calm", f"{meanwhile}INSERT INTO public.calm", 1)) == []
        assert app.sql("select count(*), sum(uses) from calm") == [(200002, 1)] and app.sql("table audit") == [(1,)]
        app.sql("update calm set price = 0 where id = 1")
        assert psql(app, statement) == []

    with step("the rows of one dropped partition are not taken for additions to another"):
        assert psql(app, printed_statement(table(cluster, "early", "middle"))) == []
        assert app.sql("select count(*) from events") == [(4,)]

    with step("a fix leaves the triggers of each partition as they were"):
        if major() >= 15:  # before, only a superuser may do this
            app.sql("alter table early disable trigger follow")
        app.sql("delete from events where id = 3")
        triggers, warnings = app.sql(TRIGGERS), psql(app, printed_statement(table(cluster, "events")))
        assert headlines(warnings) == ["triggers have given events 1 rows that it did not have"]
        fix(app, warnings)
        assert app.sql("select max(id), count(*) from events") == [(4, 4)] and app.sql(TRIGGERS) == triggers

    with step("no statement would delete a newer row that a trigger has updated"):
        (warning,) = psql(app, printed_statement(table(cluster, "counts")))
        assert "newer rows have changed too" in warning and "DELETE" not in warning


SHOP = """
create table products (id int primary key);
create table tenants (id int primary key);
create table lines (id int primary key, product int references products, tenant int references tenants,
    price int references public.prices);
create table notes (id int primary key, line int references lines, answers int references notes);
insert into products values (1), (2);
insert into tenants values (1);
insert into lines values (1, 1, 1, 1), (2, 2, 1, 1), (3, null, null, null);
insert into notes values (1, 1, null), (2, 2, null), (3, 1, 2), (4, 3, 1);
alter table tenants enable row level security, force row level security;
"""


def test_a_row_whose_parent_is_gone_does_not_fail_the_others(make_cluster):
    cluster, app = shop(make_cluster)
    query(cluster.primary().dsn(dbname="app"), "create table public.prices (id int primary key)",
          "insert into public.prices values (1)", "grant references on public.prices to app")
    app.sql(SHOP)
    target = now(app)
    app.sql("delete from notes; delete from lines; delete from products where id = 2")
    said = table(cluster, "lines", "notes", "--to", target)

    with step("it is named with the parent's table, and so are the rows that refer to it"):
        assert sorted(psql(app, printed_statement(said))) == [
            f"left out of {row}\nDETAIL:  It refers to a row that is not in {parent}.\n"
            for row, parent in (("lines: (2)", "products"), ("notes: (2)", "lines"), ("notes: (3)", "notes"))]
        assert app.sql("select id from notes order by 1") == [(1,), (4,)]

    with step("a parent that the owner cannot read keeps no row out, and the command says that it is not checked"):
        assert app.sql("select id from lines order by 1") == [(1,), (3,)]
        assert sorted(re.findall(r"refers to one that (\S+) has lost", said)) == ["public.prices", "public.tenants"]

    with step("once the parent is back, the same transaction adds the rest"):
        app.sql("insert into products values (2)")
        assert psql(app, printed_statement(said)) == [] and app.sql("select count(*) from notes") == [(4,)]


def test_long_statements_go_to_a_file(make_cluster):
    cluster, app = shop(make_cluster)
    names = [f"é{n}" for n in range(26)]
    app.sql("create table é0 (id int primary key); insert into é0 values (1)")
    for parent, name in zip(names, names[1:]):
        app.sql(f"create table {name} (id int primary key references {parent} on delete cascade);"
                f"insert into {name} values (1)")
    before, target = contents(app, names), now(app)
    restore(cluster, "--to", target, "--force")
    directory = Path(cluster.directory, "it's a \\ directory")
    cluster.make_directory(directory)

    def on_screen(*tables, temporary=directory):
        command = ["env", f"TMPDIR={temporary}", cluster.binary, "-c", cluster.primary().config_path,
                   "restore", "table", *tables, "--dbname=app"]
        code, screen = on_terminal(command, {}, **popen_user())
        assert code == 0, screen
        return screen.replace("\r\n", "\n")

    def brings_all_back(said):
        app.sql("delete from é0")
        return psql(app, printed_statement(said), client_encoding="UTF8") == [] and contents(app, names) == before

    with step("a short transaction needs none"):
        assert "INSERT INTO" in on_screen("é0") and not list(directory.iterdir())

    with step("a terminal shows only the command that runs the file"):
        said = on_screen(*names)
        (file,) = directory.iterdir()
        assert "INSERT INTO" not in said and file.stat().st_mode & 0o777 == 0o600
        assert brings_all_back(said)

    with step("a script still finds the statements in the output"):
        said = table(cluster, *names, env=environment(TMPDIR=str(directory)))
        assert "also in a file" in said and len(list(directory.iterdir())) == 2
        app.sql("delete from é0")
        app.sql(re.search(r"and run:\n\n(.*?)\n\n", said, re.S)[1])
        assert contents(app, names) == before

    if os.geteuid() == 0:
        with step("the user who has called sudo can read it, and no other"):
            earlier = set(directory.iterdir())
            table(cluster, *names, env=environment(TMPDIR=str(directory), SUDO_UID="61001"))
            (file,) = set(directory.iterdir()) - earlier
            with file.open("rb") as written:  # the test's directories may be closed
                codes = [subprocess.run(["cat", "/proc/self/fd/0"], stdin=written, capture_output=True, user=uid,
                                        group=popen_user()["group"], cwd="/", check=False).returncode
                         for uid in (61001, 61002)]
            assert codes == [0, 1]

    with step("without a place for the file, they are printed"):
        said = on_screen(*names, temporary=directory / "missing")
        assert "could not be written" in said and brings_all_back(said)
