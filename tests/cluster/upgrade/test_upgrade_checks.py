"""The checks before a major upgrade. Each test gives the jobs a plain server, as an agent would."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest

from lab import isolation
from lab.cluster import BAD_WORDS, BINARY
from lab.plain_postgres import PlainPostgres, bin_dir, major, temporary_directory
from lab.ports import free_ports
from lab.postgres_versions import programs_of
from lab.processes import PATIENCE, environment, run, wait_for
from lab.sql import query


class Member(PlainPostgres):
    def __init__(self, old, new, user, programs):
        super().__init__(temporary_directory(), *free_ports(1), programs)
        self.old, self.new, self.user, self.host = old, new, user, {}
        self.binary = shutil.copy(BINARY, self.directory)
        self.state, self.work = f"{self.directory}/state", Path(self.data + ".upgrade")
        run(["mkdir", self.state])

    def sql(self, *statements, **more):
        with self.connect(**more).cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
        cursor.connection.close()

    def dsn(self, **more):
        return super().dsn(**{"user": f"'{self.user}'", **more})

    def append(self, name, text):
        run(["sh", "-c", 'mkdir -p "$(dirname "$0")" && echo "$1" >> "$0"', f"{self.data}/{name}", text])

    def job(self, kind, **arguments):
        login = {"host": self.directory, "port": str(self.port), "user": self.user, "dbname": "postgres"}
        host = {"name": "n1", "state_dir": self.state, "data_dir": self.data, "config_dir": self.data, "login": login,
                "bin_dir": self.programs, "major": self.old, **self.host,
                "arguments": {"to": self.new, "bin_dir": programs_of(self.new), **arguments}}
        said = run([self.binary, "backup-job", f"upgrade_{kind}"], input=json.dumps(host),
                   limit=180, check=False, env=environment(PG_CLUSTER_CONF_ROOT=f"{self.directory}/etc"))
        assert not any(word in said.stderr for word in BAD_WORDS), said.stderr
        return json.loads(said.stdout.splitlines()[-1])["result"]

    def lines(self, kind, level, **arguments):
        """Also checks that nothing stays."""
        result = self.job(kind, **arguments)
        assert not self.work.exists(), result
        assert ("refused" in result) == (level == "refused"), result
        return "\n".join(line["text"] for line in result["lines"] if line["level"] == level)


@pytest.fixture
def make_member():
    made = []

    def make(old, new, *options, settings=(), user="postgres", programs=None):
        """The configuration has the files that the agent makes."""
        member = Member(old, new, user, programs or programs_of(old))
        made.append(member)
        run([f"{member.programs}/initdb", "-D", member.data, "-U", user, "-A", "trust", "--no-sync", *options])
        run(["mv", "postgresql.conf", "postgresql.base.conf"], cwd=member.data)
        member.append("postgresql.conf", "\n".join(("include 'postgresql.base.conf'", *settings)))
        member.start()
        return member

    yield make
    for member in made:
        member.close()
        shutil.rmtree(member.directory)


def control(directory, version):
    said = run([f"{programs_of(version)}/pg_controldata", directory], env=environment(LC_ALL="C")).stdout
    return {key: value.strip() for key, value in (line.split(":", 1) for line in said.splitlines())}


@pytest.mark.parametrize("old, new, options", [
    (13, 18, ("--encoding=LATIN1", "--locale=C", "--wal-segsize=4", "--allow-group-access")),
    (15, 17, ("--data-checksums",)),
    (17, 18, ("--locale-provider=builtin", "--builtin-locale=C.UTF-8")),
])
def test_new_directory_is_made_like_the_old(make_member, old, new, options):
    member = make_member(old, new, *options, user="the owner", settings=["shared_preload_libraries=pg_stat_statements"])
    space = f"{member.directory}/space"
    run(["mkdir", space])
    member.sql(f"create tablespace space location '{space}'", 'create database "a=b c" tablespace space',
               "create role app password 'secret'", "alter role app set work_mem = '7MB'", "select lo_create(0)")
    member.sql("create extension hstore", "create table t (a hstore, b serial primary key)", dbname="'a=b c'")
    assert f"PostgreSQL {new}." in member.lines("check", "ok")
    result = member.job("rehearse", keep=True)
    assert "refused" not in result, result["refused"]
    assert (result["user"], result["slots_lost"]) == ("the owner", []) and result["pause_s"] > 0
    assert [line["level"] for line in result["lines"]] == ["ok"], result
    assert list(result["libraries"]) == ["$libdir/hstore"]
    before, after = control(member.data, old), control(member.work / "data", new)
    for key in ("Bytes per WAL segment", "Data page checksum version"):
        assert after[key] == before[key]
    assert after["Database cluster state"] == "shut down"
    assert (member.work / "data").stat().st_mode == os.stat(member.data).st_mode
    assert len(os.listdir(member.work / "data/base")) == 3 and len(os.listdir(space)) == 1


def test_new_directory_has_the_icu_locale_of_the_old(make_member):
    """Before 17, only the system's PostgreSQL has ICU. The schema stays empty, so any minor release restores it."""
    member = make_member(major(), 18, "--locale-provider=icu", "--icu-locale=de", programs=bin_dir())
    result = member.job("rehearse", keep=True)
    assert "refused" not in result, result["refused"]
    query = "select datlocprovider::text || ':' || datlocale from pg_database where datname = 'template0'"
    assert '"i:de"' in run([f"{programs_of(18)}/postgres", "--single", "-D", member.work / "data"], input=query).stdout


def test_versions_programs_and_archives(make_member):
    member = make_member(13, 17, settings=["archive_mode=on"])
    assert "must name a later" in member.lines("check", "refused", to=13)
    assert "15 or later" in member.lines("check", "refused", to=14)
    assert "apt install postgresql-99" in member.lines("check", "refused", to=99, bin_dir="")
    assert "does not know PostgreSQL 99" in str(member.job("check", to=99)["lines"])
    assert f"not in {programs_of(13)}" in member.lines("check", "refused", bin_dir=programs_of(13))
    member.host = {"standby_cluster": True}
    assert "standby cluster" in member.lines("check", "refused")
    member.host = {}

    def archive_by(command):
        member.sql(f"alter system set archive_command = '{command}'", "select pg_reload_conf(), pg_sleep(0.1)")

    archive_by("false secret %p")
    said = member.lines("check", "refused")
    assert "not pgBackRest's" in said and "secret" not in said
    assert "a new place" in member.lines("check", "risk", new_archive=True)
    member.sql("create table t ()", "select pg_switch_wal()")
    wait_for(lambda: "archive command failed" in Path(member.directory, "log").read_text(), "a failure")
    wait_for(lambda: "archiving fails" in member.job("rehearse").get("refused", ""), "the refusal")
    archive_by("pgbackrest --stanza=main archive-push %p")
    installed = tuple(map(int, run(["pgbackrest", "version"]).stdout.split()[1].split(".")))
    for member.new, needed in ((18, 55), (19, 59)):
        assert (f"needs 2.{needed}" in member.job("check").get("refused", "")) == (installed < (2, needed))


def test_locks_are_counted_differently_from_19(make_member):
    member = make_member(18, 19)
    assert "max_locks_per_transaction" not in member.lines("rehearse", "risk")
    for name in ("max_locks_per_transaction", "MAX_LOCKS_PER_TRANSACTION"):
        member.host = {"dynamic": {"parameters": {name: 64}}}
        assert "-p max_locks_per_transaction=128" in member.lines("rehearse", "risk")


def test_missing_extension_and_libraries(make_member):
    member = make_member(13, 17)
    member.sql("create database other")
    member.sql("create extension adminpack", dbname="other")  # 17 has removed it
    said = member.lines("check", "refused")
    assert "the extension adminpack is not installed" in said and "$libdir/adminpack" in said
    assert "loadable_libraries.txt" in member.lines("rehearse", "refused")
    member.stop()
    member.start("shared_preload_libraries=adminpack")
    assert 'shared_preload_libraries: could not access file "adminpack"' in member.lines("check", "refused")


def test_settings_are_judged_by_the_new_server(make_member):
    member = make_member(13, 17)
    member.sql("alter system set vacuum_defer_cleanup_age = 5")
    member.append("postgresql.base.conf", "include_dir 'conf.d'")
    member.append("conf.d/own.conf", "stats_temp_directory = pg_stat_tmp")
    said = member.lines("check", "risk")
    assert "vacuum_defer_cleanup_age, so the value from ALTER SYSTEM" in said
    assert "stats_temp_directory, so the value from conf.d/own.conf" in said
    assert "\nvacuum_defer_cleanup_age" in Path(member.data, "postgresql.auto.conf").read_text()

    member.append("postgresql.conf", "old_snapshot_threshold = 1")
    member.append("../outside.conf", "db_user_namespace = off")
    member.append("postgresql.base.conf", f"include '{member.directory}/outside.conf'")
    said = member.lines("check", "refused")
    assert "edit-config -p old_snapshot_threshold=" in said and "outside.conf, line 1" in said
    for name in ("postgresql.conf", "postgresql.base.conf"):
        run(["sed", "-i", "$d", f"{member.data}/{name}"])

    member.sql("alter system set password_encryption = 'on'")  # 14 takes only the name of a method
    assert '"password_encryption"' in member.lines("check", "refused")
    member.sql("alter system reset password_encryption")
    member.append("pg_hba.conf", "hostssl all all ::1/128 trust clientcert=1")  # ... and no number here
    assert "clientcert" in member.lines("check", "refused")


def test_a_table_of_a_later_minor_release_is_not_to_be_dropped(make_member):
    """As with pg_attver, which 15.20 dumps and 18.6 does not know. No release knows pg_new."""
    member = make_member(15, 17)
    member.sql("create table orders (id int)", "update pg_class set reloptions = '{pg_new=1}' where relname = 'orders'")
    said = member.lines("rehearse", "refused")
    assert "public.orders" in said and "leave it as it is, and install a newer minor release" in said
    assert "drop" not in said


def test_schema_that_pg_upgrades_check_passes(make_member):
    member = make_member(15, 17)
    member.sql("create view removed as select buffers_backend from pg_stat_bgwriter")
    assert 'postgres, VIEW "public.removed" does not restore' in member.lines("rehearse", "refused", keep=True)
    member.sql("drop view removed", "create role app", "alter role app set force_parallel_mode = on")
    assert "force_parallel_mode" in member.lines("rehearse", "refused")
    member.sql("drop role app", "alter database postgres set force_parallel_mode = on")
    assert "force_parallel_mode" in member.lines("rehearse", "refused")
    member.sql("alter database postgres reset all", "create table t (a regproc)")
    assert "public.t.a" in member.lines("rehearse", "refused")
    member.sql("drop table t", "alter role all set work_mem = '9MB'")
    assert member.lines("rehearse", "risk") == ""
    member.sql("alter role all set force_parallel_mode = on")
    assert member.lines("rehearse", "refused").endswith("`ALTER ROLE ALL RESET force_parallel_mode`")


@pytest.mark.parametrize("old", [15, 17])
def test_slots_and_subscriptions(make_member, old):
    member = make_member(old, 18, settings=["wal_level=logical"])
    member.sql("select pg_create_logical_replication_slot('cdc', 'pgoutput')")
    result = member.job("rehearse")
    assert result["slots_lost"] == ["cdc"] and "refused" not in result, result
    assert ("before 17" if old < 17 else "without a connected consumer") in result["lines"][0]["text"]
    member.host = {"members": [{"name": "n-2"}]}
    member.sql("select pg_create_physical_replication_slot(name) from unnest('{n_2,barman}'::text[]) name",
               "select pg_replication_origin_create('sink')")
    member.sql("create subscription feed connection 'host=/nonexistent' publication p with (connect = false)")
    result = member.job("rehearse")
    assert ("feed" in result.get("refused", "")) == (old < 17)
    assert {"barman", "sink"} <= {line["text"].split(": ")[-1] for line in result["lines"]}


def test_debians_layout(make_member):
    member = make_member(15, 17)
    member.stop()
    main = Path(member.directory, "etc/15/main")
    run(["sh", "-ec", """mkdir -p etc/15/main/conf.d shared; cd data
        mv postgresql.conf postgresql.base.conf pg_ident.conf ../etc/15/main; cd ..
        mv data/pg_hba.conf shared; cd etc/15/main; ln -s ../../../shared/pg_hba.conf .; ln -s "$0/shared" linked
        echo "data_directory = '$0/data'\ninclude_dir 'conf.d'" >> postgresql.base.conf
        echo vacuum_defer_cleanup_age = 1 > conf.d/backup_settings.conf""", member.directory], cwd=member.directory)
    member.host = {"config_dir": str(main)}
    member.start(f"config_file={main}/postgresql.conf", f"hba_file={main}/pg_hba.conf",
                 f"ident_file={main}/pg_ident.conf")
    said = "\n".join(line["text"] for line in member.job("check")["lines"] if line["level"] != "refused")
    for words in ("will be unregistered", f"{main} move into", "conf.d/backup_settings.conf", "accepts the settings",
                  f"will lack the link {main}/linked"):
        assert words in said

    live = Path(member.directory, "shared/live.conf")
    live.write_text("vacuum_defer_cleanup_age = 2\n")
    (main / "conf.d/link.conf").write_text("include '../linked/live.conf'\n")
    main.chmod(0o555)
    said = member.lines("check", "refused")
    main.chmod(0o755)
    assert "cannot unregister" in said and f"remove it from {live}" in said
    assert live.read_text() == "vacuum_defer_cleanup_age = 2\n"


def test_layouts_that_would_break(make_member):
    member = make_member(15, 17)
    member.stop()
    main = Path(member.directory, "etc/15/main")
    run(["sh", "-ec", """mkdir -p etc/15/main; cp data/*.conf etc/15/main
        echo "include_if_exists '../common.conf'" >> etc/15/main/postgresql.base.conf"""], cwd=member.directory)
    member.host = {"config_dir": str(main)}
    member.start()
    assert "make the path of include_if_exists" in member.lines("check", "refused")
    shutil.rmtree(main)
    main.symlink_to(member.data)
    assert "remove that link" in member.lines("check", "refused")
    main.unlink()

    member.stop()
    run(["mv", member.data, member.data + "$"])
    member.data, member.host = member.data + "$", {}
    member.start()
    assert "the path has a special character" in member.lines("check", "refused")


def test_pg_upgrades_check_never_starts_a_primary_that_has_stopped(make_member):
    """It would run without the leader lock."""
    member = make_member(15, 17)
    programs = Path(member.directory, "bin")
    programs.mkdir()
    for program in Path(programs_of(17)).iterdir():
        if program.name != "pg_upgrade":
            (programs / program.name).symlink_to(program)
    (programs / "pg_upgrade").write_text(f"""#!/bin/sh
{programs_of(15)}/pg_ctl stop -D {member.data} && cp {member.data}/global/pg_control {member.directory}/stopped
exec {programs_of(17)}/pg_upgrade "$@"
""")
    (programs / "pg_upgrade").chmod(0o755)
    assert "refused" in member.job("rehearse", bin_dir=str(programs))
    assert Path(member.data, "global/pg_control").read_bytes() == Path(member.directory, "stopped").read_bytes()
    member.start()


def test_bootstrap_superuser_without_a_login(make_member):
    member = make_member(15, 17)
    member.sql("create role agent superuser login", "alter role postgres nologin")
    member.user = "agent"
    assert "give that role LOGIN" in member.lines("rehearse", "refused")
    run(["sed", "-i", "1i local all postgres reject", f"{member.data}/pg_hba.conf"])
    member.sql("alter role postgres login", "select pg_reload_conf()")
    assert "pg_upgrade --check was not run" in member.lines("rehearse", "risk")


def test_disks(make_member):
    if os.geteuid() != 0 or isolation.obstacle():
        pytest.skip("needs root and namespaces")

    def mount(*words):
        assert os.spawnvp(os.P_WAIT, words[0], words) == 0

    member = make_member(15, 17)
    for place in (member.data, f"{member.data}/pg_wal"):
        mount("mount", "--bind", place, place)
        assert f"{place} is a mount point" in member.lines("check", "refused")
        mount("umount", "--lazy", place)
    inside, shared = f"{member.data}/inside", f"{member.directory}/shared"
    run(["mkdir", "-p", inside, f"{shared}/PG_17_1"])
    member.sql(f"create tablespace a location '{inside}'", f"create tablespace b location '{shared}'")
    said = member.lines("check", "refused")
    assert "is inside the data directory" in said and "already has files of PostgreSQL 17" in said
    member.sql("drop tablespace a", "drop tablespace b")

    member.stop()
    small = f"{member.directory}/small"
    os.mkdir(small)
    mount("mount", "-t", "tmpfs", "-o", "size=160M", "tmpfs", small)
    run(["mv", member.data, small])
    member.data, member.work = f"{small}/data", Path(small, "data.upgrade")
    member.start()
    assert "too little room" in member.lines("check", "refused")
    member.stop()
    mount("umount", "--lazy", small)


def test_line_breaks_in_names(make_member):
    member = make_member(15, 17)
    member.sql('create database "a\nb"', 'create role "c\rd"')
    said = member.lines("rehearse", "refused")
    assert "a line break" in said and r'"a\nb"' in said and r'"c\rd"' in said


def skip_without_another_icu(member):
    libraries = [run(["ldd", f"{programs}/postgres"]).stdout for programs in (member.programs, programs_of(18))]
    if len({re.search(r"libicuuc\S*", listed)[0] for listed in libraries}) == 1:
        pytest.skip("both versions use the same ICU")


def test_a_missing_template1_is_refused(make_member):
    """pg_upgrade logs in there, so it would fail only in the pause."""
    member = make_member(17, 18)
    member.sql("alter database template1 is_template false", "drop database template1")
    member.sql(member.lines("rehearse", "refused").split("`")[1])
    assert member.lines("rehearse", "risk") == ""


def test_indexes_of_another_icu(make_member):
    """It begins with the system's PostgreSQL, for its ICU. That is checked whether or not the schema restores."""
    member = make_member(major(), 18, programs=bin_dir())
    skip_without_another_icu(member)
    member.sql('create table t (a text collate "de-x-icu" primary key, b text unique)')
    result = member.job("rehearse")
    assert result["other_icu"] and result["stale_indexes"] == "public.t_pkey in postgres"
    assert member.job("reindex")["lines"] == []
    assert member.job("reindex", other_icu=True)["lines"] == [{"level": "ok", "text": "1 index(es) are rebuilt"}]
    assert member.job("reindex", other_icu=True)["lines"] == [], "the new file was marked too"


def test_which_indexes_are_stale(make_member):
    """PostgreSQL 18 finds the words of trigrams and text search by the database's provider, and no longer by libc."""
    member = make_member(17, 18, "--locale-provider=builtin", "--builtin-locale=C.UTF-8", "--encoding=UTF8")
    stale = {"cased": "(lower(a))", "partial": "(n) where a ilike 'x'", "trigrams": "using gin (a gin_trgm_ops)",
             "words": "using gin (to_tsvector('simple', b))", "normal": "(n) where b is nfkc normalized"}
    others = {"plain": "(a)", "bytes": "(lower(b))", "number": "((normalized + 1))"}
    member.sql("create extension pg_trgm", 'create table t (a text, b text collate "C", n int, normalized int)',
               *(f"create index {name} on t {definition}" for name, definition in {**stale, **others}.items()))
    assert set(member.job("rehearse")["stale_indexes"].split(", ")) == {f"public.{name} in postgres" for name in stale}


def marked(member):
    """The names of the indexes that a job has marked as stale."""
    return {name for name, in query(member.dsn(), "select relname from pg_class where relfilenode = "
                                                  "any (current_setting('pgquorum.reindex', true)::oid[])")}


def rebuilt(member, **arguments):
    """Runs the rebuild, and returns the names of the indexes that it has given new files."""
    files = "select relname, relfilenode from pg_class where relkind = 'i'"
    before = set(query(member.dsn(), files))
    member.job("reindex", **arguments)
    return {name for name, _ in set(query(member.dsn(), files)) - before}


@pytest.mark.parametrize("options, other_icu, expected", [
    (["--locale-provider=builtin", "--builtin-locale=C.UTF-8"], False, {"foreign"}),
    (["--locale-provider=icu", "--icu-locale=en"], True, {"foreign", "default", "named"}),
    ([], True, {"named"}),
    ([], False, set()),
], ids=["casing", "sorting", "libc with another ICU", "libc"])
def test_types_that_compare_text_inside(make_member, options, other_icu, expected):
    """Their indexes record no collation, or not the one that they use."""
    member = make_member(17, 18, "--encoding=UTF8", *options)
    columns = {"foreign": ['citext collate "C"', "ltree", "ltree[]", "email", "contact", "contact[]"],
               "default": ["jsonb", "jsonb[]", "document", "pair", "span", "span_multirange"],
               "named": ["german", "german[]", "german_span", "german_span_multirange", "nested"],
               "never": ["int", "uuid", "numeric[]", "tstzrange", "mood", "numbers", "hstore", 'text collate "C"']}
    indexes = {"foreign": ["using hash (mail)", "using gist (path)"],
               "always": ["(n) where path ~ 'a@'", "(own(n))"],
               "default": ["((doc -> 0))", "(n) where doc > '1'"],
               "named": ["(n) where (word, n) > ('a', 1)"],
               "never": ["using gin (doc)", "(n) include (doc, mail)", "using gist (n)", "((n + 1))"]}
    member.sql(*(f"create extension {name}" for name in ("citext", "ltree", "hstore", "btree_gist")),
               'create domain email as citext collate "C"', "create type contact as (n int, mail email)",
               "create domain document as jsonb", "create type pair as (a text, n int)",
               "create type span as range (subtype = text)", 'create type german as (a text collate "de-x-icu")',
               'create type german_span as range (subtype = text, collation = "de-x-icu")',
               "create type nested as (spans german_span[])", "create type mood as enum ('good')",
               "create type numbers as (a int, b date)",
               "create function own(n int) returns int immutable language plpgsql as 'begin return n; end'",
               'create table t (n int, mail citext, path ltree, doc jsonb, word text collate "de-x-icu")')
    for kind, types in columns.items():
        for n, column_type in enumerate(types):
            member.sql(f"alter table t add {kind}_{n} {column_type}")
            indexes[kind].append(f"({kind}_{n})")
    statements = {f"{kind} {definition}": definition for kind in indexes for definition in indexes[kind]}
    member.sql(*(f'create index "{name}" on t {definition}' for name, definition in statements.items()))
    wanted = {name for name in statements if name.split()[0] in {"always", *expected}}
    assert rebuilt(member, other_icu=other_icu) == wanted


def test_stemmers_and_unaccent_change_with_any_provider(make_member):
    member = make_member(17, 18, "--encoding=UTF8")
    member.sql("create extension unaccent", "create table t (a text primary key)",
               "create function plain(a text) returns text immutable language sql as 'select public.unaccent(a)'",
               "create index words on t using gin (to_tsvector('german', a))", "create index plain on t (plain(a))",
               "alter database postgres set quote_all_identifiers = on")
    assert rebuilt(member) == {"words", "plain"}


def test_the_estimate_counts_toast_and_computed_keys(make_member):
    member = make_member(17, 18, "--locale-provider=builtin", "--builtin-locale=C.UTF-8", "--encoding=UTF8")
    member.sql("create table t (body text)", "alter table t alter body set storage external",
               "insert into t select repeat('x', 1 << 20) from generate_series(1, 30)",
               "create index on t (lower(left(body, 9)))")
    assert int(re.search(r"takes about (\d+) s", member.lines("rehearse", "risk"))[1]) in range(6, 9)


def test_a_rebuild_is_given_up_only_when_it_does_not_advance(make_member):
    """`slow` takes twice the limit, with a row on each page. `hung` comes first, because it is no larger."""
    member = make_member(17, 18, "--locale-provider=builtin", "--builtin-locale=C.UTF-8", "--encoding=UTF8")
    limit = int(2 * PATIENCE)
    member.sql("create function nap(a text, seconds float) returns text immutable language plpgsql as $$ begin "
               "if current_query() like 'REINDEX%' then perform pg_sleep(seconds); end if; return a; end $$",
               "create table t (a text, filler text) with (fillfactor = 10)",
               f"insert into t select n, repeat('x', 1000) from generate_series(1, {10 * limit}) n",
               "create index hung on t (nap(a, 3600))", "create index slow on t (nap(a, 0.2))",
               "alter database postgres set track_activities = off")
    result = member.job("reindex", pause_s=limit)
    assert "public.hung in postgres is not rebuilt, because that has made no progress" in result["lines"][0]["text"]
    assert marked(member) == {"hung"} and result["stale_indexes"] == "public.hung in postgres"
    member.sql("set lock_timeout = '20s'", "insert into t values ('the table is not locked')")


def test_the_version_of_icu_is_refreshed_where_nothing_is_left_of_the_old_one(make_member):
    member = make_member(17, 18, "--locale-provider=icu", "--icu-locale=en", "--encoding=UTF8")
    table = "create table t (a text primary key)"
    databases = {"empty": "select", "rebuilt": table, "listed": f"{table} partition by list (a)",
                 "failed": "create table t as select 'a' as a from generate_series(1, 2); create index i on t (a); "
                           "update pg_index set indisunique = true where indexrelid = 'i'::regclass"}
    for name, schema in databases.items():
        member.sql(f"create database {name}")
        member.sql(schema, "create collation own (provider = icu, locale = 'de')",
                   "create collation of_libc (locale = 'C.UTF-8')",
                   "update pg_collation set collversion = '1' where oid >= 16384", dbname=name)
    member.sql("update pg_database set datcollversion = '1' where datname <> 'template0'")

    def outdated(name):
        sql = ("select collname from pg_collation where oid >= 16384 and collversion = '1' union "
               "select 'default' from pg_database where datname = current_database() and datcollversion = '1'")
        return {what for what, in query(member.dsn(dbname=name), sql)}

    member.job("reindex", other_icu=True)
    assert {name: outdated(name) for name in databases} == {
        "empty": {"of_libc"}, "rebuilt": {"of_libc"}, "listed": {"of_libc"}, "failed": {"default", "own", "of_libc"}}


DAY = "create function day(text) returns date immutable language sql as 'select $1::date'"
INVOICES = "create table invoices as select format('%s/02/2027', 1 + n % 12) as field from generate_series(1, 120) n"
BY_DAY = ("set enable_seqscan = off", "select count(*) from invoices where day(field) = '2027-02-03'")


def as_clerk(member, *statements):
    return query(member.dsn(user="clerk"), *statements)


def hire_clerk(member):
    member.sql("create role clerk login", "grant create on schema public to clerk")


@pytest.mark.parametrize("scope", ["system", "role all", "database postgres", "role clerk",
                                   "role clerk in database postgres"])
def test_a_rebuild_has_the_settings_of_the_owner(make_member, scope):
    """Our own role's settings do not count, nor do those that would hinder the rebuild."""
    member = make_member(17, 18)
    hire_clerk(member)
    member.sql(f"alter {scope} set datestyle = 'ISO, DMY'", "alter role postgres set datestyle = 'ISO, YMD'",
               "alter role postgres set timezone = 'Asia/Tokyo'", "select pg_reload_conf()")
    wait_for(lambda: as_clerk(member, "show datestyle") == [("ISO, DMY",)], "the setting")
    as_clerk(member, DAY, INVOICES, "create index by_day on invoices (day(field))",
             "create function shown(text) returns text immutable language sql as "
             "$$ select ($1 || ' 12:00+00')::timestamptz::text $$", "create index by_text on invoices (shown(field))")
    member.sql("alter role clerk set default_transaction_read_only = on")
    assert "2 index(es) could miss rows" in member.lines("rehearse", "risk")
    assert rebuilt(member) == {"by_day", "by_text"}
    assert as_clerk(member, *BY_DAY) == [(10,)]
    assert as_clerk(member, "set enable_seqscan = off",
                    "select count(*) from invoices where shown(field) = shown('3/02/2027')") == [(10,)]


def test_a_function_that_needs_the_search_path(make_member):
    """Until PostgreSQL 16 the rebuild has the owner's. For a later one the check refuses, and its advice works."""
    member = make_member(13, 15, "--encoding=UTF8")
    hire_clerk(member)
    member.sql("create schema tools", "grant usage on schema tools to clerk", "create extension unaccent schema tools",
               "create extension citext schema tools", "alter role clerk set search_path = public, tools")
    as_clerk(member, "create table t as select 'Zoë' as a, 'Zoe'::citext as b",
             "create function plain(text) returns text immutable language plpgsql as 'begin return unaccent($1); end'",
             "create function is_zoe(citext) returns bool immutable language plpgsql as "
             "$$ begin return $1 = 'zoe'; end $$",
             "create index fails on t (plain(a))", "create index differs on t (a) where is_zoe(b)")
    assert "2 index(es) could miss rows" in member.lines("rehearse", "risk")
    assert rebuilt(member) == {"fails", "differs"}
    assert as_clerk(member, "set enable_seqscan = off", "select a from t where is_zoe(b)") == [("Zoë",)]

    member.new = 18
    advice = [line.split("run: ")[1] for line in member.lines("rehearse", "refused").splitlines()]
    assert len(advice) == 2, advice
    as_clerk(member, *advice)
    assert "2 index(es) could miss rows" in member.lines("rehearse", "risk")


def test_a_superusers_function_of_citext_in_an_open_schema(make_member):
    """Without that schema, citext compares as text, and nothing fails. Other functions there are no obstacle."""
    member = make_member(13, 18)
    hire_clerk(member)
    member.sql("create extension citext", "create table t as select 'a' as a, 'Zoe'::citext as b",
               "create function is_zoe(citext) returns bool immutable language plpgsql as "
               "$$ begin return $1 = 'zoe'; end $$", "create index differs on t (a) where is_zoe(b)",
               "create function loud(text) returns text immutable language plpgsql as 'begin return upper($1); end'",
               "create index on t (loud(b)) where split_part(b, '@', 2) <> ''")
    (said,) = member.lines("rehearse", "refused").splitlines()
    member.sql(said.split("run: ")[1])
    assert "2 index(es) could miss rows" in member.lines("rehearse", "risk")
    assert "differs" in rebuilt(member)
    assert query(member.dsn(), "set enable_seqscan = off", "select a from t where is_zoe(b)") == [("a",)]


def test_keys_that_depend_on_who_writes_are_refused(make_member):
    """A role that only reads is no obstacle, nor is a writer's setting that leaves the keys alone."""
    member = make_member(17, 18)
    hire_clerk(member)
    as_clerk(member, DAY, INVOICES, "create index by_day on invoices (day(field))")
    member.sql("create role app login", "alter role app set datestyle = 'ISO, DMY'", "grant select on invoices to app",
               "create role batch login", "alter role batch set datestyle = 'SQL, MDY'",
               "grant all on invoices to batch")
    assert "1 index(es) could miss rows" in member.lines("rehearse", "risk")
    member.sql("grant insert on invoices to app")
    assert "ALTER FUNCTION public.day(text) SET NAME = VALUE;" in member.lines("rehearse", "refused")
    as_clerk(member, "set datestyle = 'ISO, DMY'", "insert into invoices values ('13/02/2027')")
    said = member.lines("rehearse", "refused")
    assert "fails for the table's owner (SQLSTATE 22008)" in said and "13/02" not in said
    as_clerk(member, "alter function day set datestyle = 'ISO, DMY'")
    assert "1 index(es) could miss rows" in member.lines("rehearse", "risk")


def test_the_owners_functions_get_only_the_rights_of_reindex(make_member):
    """Each call counts in a sequence, which no rollback resets. `upper(varchar)` would fit better than PostgreSQL's."""
    member = make_member(13, 15)
    hire_clerk(member)
    member.sql("create table own as select 'a'::varchar as a",
               "create function loud(varchar) returns text immutable language plpgsql as 'begin return upper($1); end'",
               "create index on own (loud(a))")
    as_clerk(member, "create sequence restricted", "create sequence free",
             """create function note() returns void language plpgsql as $$ begin
                    begin set local role none; exception when insufficient_privilege then
                        perform nextval(case current_user when 'clerk' then 'public.restricted' else 'public.free' end);
                        return;
                    end;
                    perform nextval('public.free');
                end $$""",
             "create function noted(text) returns text immutable language plpgsql as "
             "'begin perform public.note(); return $1; end'",
             "create function upper(varchar) returns text immutable language sql as 'select public.noted($1)'",
             "create table t as select 'a' as a, ''::tsvector as v", "create index on t (noted(a), noted('constant'))")
    for job in ("rehearse", "reindex"):
        as_clerk(member, "alter sequence restricted restart", "alter sequence free restart")
        assert "refused" not in member.job(job)
        assert as_clerk(member, "select r.is_called, f.is_called from restricted r, free f") == [(True, False)], job


def test_an_index_that_is_left_invalid_stops_the_next_upgrade(make_member):
    member = make_member(17, 18)
    member.sql(DAY, INVOICES, "create index by_day on invoices (day(field))",
               "update pg_index set indisunique = true where indexrelid = 'by_day'::regclass")
    assert rebuilt(member) == set()
    assert "pg_upgrade would drop" in member.lines("rehearse", "refused")
    member.sql("vacuum full invoices")  # the index gets a new file, and stays invalid
    assert "pg_upgrade would drop" in member.lines("rehearse", "refused")
    member.sql("delete from invoices", "reindex index by_day")
    assert "1 index(es) could miss rows" in member.lines("rehearse", "risk")


def test_which_partitions_are_refused(make_member):
    member = make_member(17, 18, "--locale-provider=builtin", "--builtin-locale=C.UTF-8", "--encoding=UTF8")
    bounds = {"range": "from (minvalue) to (maxvalue)", "list": "in (null)", "hash": "with (modulus 1, remainder 0)"}
    affected = ["list (lower(a))", "range (upper(left(a, 1)))", "hash (mail)", "range (mail)", "list (own(a))",
                'list (plain(a collate "C"))']
    others = ["range (a)", "hash (a)", "list (mail)", "list (left(a, 2))", "list ((doc->>'tenant'))", "range (own(n))",
              'list (own(a collate "C"))', "range (n)"]
    member.sql("create extension citext", "create extension unaccent",
               "create function own(anyelement) returns anyelement immutable language plpgsql as "
               "'begin return $1; end'",
               "create function plain(text) returns text immutable language plpgsql as "
               "'begin return public.unaccent($1); end'",
               "create table all_in_one (a text) partition by list (lower(a))",
               "create table rest partition of all_in_one default")
    for n, key in enumerate(affected + others):
        member.sql(f"create table t{n} (a text, n int, mail citext, doc jsonb) partition by {key}",
                   f"create table p{n} partition of t{n} for values {bounds[key.split()[0]]}")
    said = member.lines("rehearse", "refused")
    assert set(re.findall(r"public\.(\w+)", said)) == {f"t{n}" for n in range(len(affected))}, said


def test_partitions_by_time_or_tenant_are_not_refused(make_member):
    """A word such as 'month' gives the call a collation, which it ignores. The system's PostgreSQL has another ICU."""
    member = make_member(major(), 18, "--encoding=UTF8", "--locale-provider=icu", "--icu-locale=en", programs=bin_dir())
    skip_without_another_icu(member)
    keys = ["range (extract(year from day))", "list (date_part('month', day))", "range (date_trunc('month', local))",
            "range (((moment at time zone 'UTC')::date))", "list (substring(a, 1, 2))", "list ((doc->>'tenant'))"]
    for n, key in enumerate(keys + ["list (substring(a from '[[:alpha:]]'))"]):
        bounds = "in (null)" if key.startswith("list") else "from (minvalue) to (maxvalue)"
        member.sql(f"create table t{n} (a text, day date, local timestamp, moment timestamptz, doc jsonb) "
                   f"partition by {key}", f"create table p{n} partition of t{n} for values {bounds}")
    assert re.findall(r"public\.(\w+)", member.lines("rehearse", "refused")) == [f"t{len(keys)}"]


def test_stored_vectors_that_are_stemmed_differently_are_named(make_member):
    """The German stemmer of PostgreSQL 18 reads "ue" as an umlaut."""
    member = make_member(17, 18, "--encoding=UTF8")
    rows = "values ('Die Mueller haben schoene Haeuser in den Bergen')"
    member.sql("create table generated (a text, v tsvector generated always as (to_tsvector('german', a)) stored) "
               "partition by hash (a)",
               "create table part partition of generated for values with (modulus 1, remainder 0)",
               "create table triggered (a text, v tsvector)",
               "create trigger fill before insert or update on triggered for each row "
               "execute function tsvector_update_trigger(v, 'pg_catalog.german', a)",
               "create table unchanged (a text, v tsvector generated always as (to_tsvector('simple', a)) stored)",
               *(f"insert into {table} {rows}" for table in ("generated", "triggered", "unchanged")),
               "create table filled as select a, to_tsvector('german', a) as v from unchanged",
               "create table english as select a, to_tsvector('english', a) as v from (values ('Queues of cars')) t(a)",
               "create materialized view seen as select a, to_tsvector('german', a) as v from unchanged")
    assert member.lines("rehearse", "risk").splitlines()[1:] == [
        "public.filled.v in postgres: UPDATE public.filled SET v = ...; -- as your application computes it",
        "public.generated.v in postgres: UPDATE public.generated SET a = a;",
        "public.seen.v in postgres: REFRESH MATERIALIZED VIEW public.seen;",
        "public.triggered.v in postgres: UPDATE public.triggered SET a = a;"]
