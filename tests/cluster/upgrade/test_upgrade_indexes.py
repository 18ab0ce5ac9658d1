"""Indexes that would miss rows after a major upgrade are rebuilt before clients return."""

import contextlib
import re
import threading
from pathlib import Path

import psycopg2
import pytest

from lab.cluster import ROOT
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.major_upgrade import (assert_version, major_running, old_cluster, record, refused, to, upgrade,
                                        upgrade_in_background)
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.postgres_versions import programs_of
from lab.processes import PATIENCE, environment, run, wait_for
from lab.sql import query

CAPITAL, SMALL = "U&'\\A7CB'", "U&'\\0264'"  # lower() maps one to the other since Unicode 16, which PostgreSQL 18 has
BY_INDEX = ("set enable_seqscan = off", f"select count(*) from names where lower(name) = lower({CAPITAL} || 7)")
# The function of a database's owner. In a REINDEX it waits until the test opens the gate.
SLOW = """create function slow(name text) returns text immutable language plpgsql as $$ begin
    if current_user <> 'clerk' then raise 'called as %', current_user; end if;
    while current_query() like 'REINDEX%' and not public.gate_is_open() loop
        perform pg_sleep(0.1);
    end loop;
    return name;
end $$; create index slow on names (slow(name), md5(name))"""


def as_clerk(node, *statements):
    return query(node.dsn(dbname="shop", user="clerk", password="secret"), *statements)


def admits(node):
    with contextlib.suppress(psycopg2.OperationalError):
        return bool(as_clerk(node, "select 1"))
    return False


def open_shop(cluster, slow=False):
    primary = cluster.primary()
    cluster.gate = Path(cluster.directory, "gate")
    primary.sql("create role clerk login password 'secret'")
    primary.sql("create database shop owner clerk template template0 encoding 'UTF8' locale_provider builtin "
                "builtin_locale 'C.UTF-8'")
    query(primary.dsn(dbname="shop"), "create function gate_is_open() returns bool security definer language sql as "
                                      f"$$ select (pg_stat_file('{cluster.gate}', true)).size is not null $$")
    as_clerk(primary, f"create table names as select {CAPITAL} || n as name from generate_series(1, 100) n",
             'create unique index "By name" on names (lower(name))', "create index unaffected on names (name)",
             *([SLOW] if slow else []))
    for node in cluster.databases():
        wait_for(lambda: as_clerk(node, *BY_INDEX) == [(1,)], f"the table on {node}")
    return cluster


@contextlib.contextmanager
def readers(nodes):
    """Each node's reader logs in again and again, and must find its row whenever it gets an answer."""
    answers, done = [], threading.Event()

    def read(node):
        while not done.wait(0.02):
            with contextlib.suppress(psycopg2.Error):
                answers.append((node.name, as_clerk(node, *BY_INDEX)))

    threads = [threading.Thread(target=read, args=(node,)) for node in nodes]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join()
    assert answers and {name for name, rows in answers if rows != [(1,)]} == set()


def rebuilds(node):
    """The backend that waits at the gate."""
    with contextlib.suppress(psycopg2.Error):
        return node.value("select max(pid) from pg_stat_activity where query = 'REINDEX INDEX public.slow'")
    return None


def wait_rebuilding(*nodes, after=None):
    return wait_for(lambda: [node for node in nodes if rebuilds(node) not in (None, after)], "the rebuild", 120)[0]


def ended(command):
    return command.communicate(timeout=180 * PATIENCE)[0]


def assert_rebuilt(nodes):
    for node in nodes:
        wait_for(lambda: admits(node), f"{node} to admit clients")
        assert (major_running(node), as_clerk(node, *BY_INDEX)) == (18, [(1,)]), node


def test_no_reader_misses_a_row(make_cluster):
    """That includes the keeper's, which begins at `finish` with the indexes of the old version."""
    cluster = open_shop(old_cluster(make_cluster, 17))
    file_of_unaffected = as_clerk(cluster.primary(), "select pg_relation_filenode('unaffected')")
    with readers(cluster.nodes):
        said = upgrade(cluster, *to(18), "--yes").stdout
        assert as_clerk(cluster.primary(), *BY_INDEX) == [(1,)]
        upgrade(cluster, "finish", "--yes")
        primary = assert_version(cluster, 18)
        assert_rebuilt(cluster.nodes)
    assert 's of the pause: public."By name" in shop\n' in said and "1 index(es) are rebuilt" in said
    assert as_clerk(primary, "select pg_relation_filenode('unaffected')") == file_of_unaffected
    gone_everywhere(primary, "reindex_needed")


def test_a_key_of_citext_finds_its_rows_and_refuses_duplicates(make_cluster):
    cluster = open_shop(old_cluster(make_cluster, 17, size=1))
    (node,) = cluster.nodes
    as_clerk(node, "create extension citext", "create table users (email citext primary key)",
             "insert into users select name from names union select U&'\\0500' || generate_series(1, 2000)")
    upgrade(cluster, *to(18), "--yes")
    by_key = f"select count(*) from users where email = ({CAPITAL} || 7)::citext"
    assert as_clerk(node, "set enable_seqscan = off", by_key) == [(1,)]
    with pytest.raises(psycopg2.errors.UniqueViolation):
        as_clerk(node, f"insert into users values ({CAPITAL} || 7)")


def test_settings_and_stems_keep_their_meaning(make_cluster):
    """The index reads dates by a DateStyle of ALTER ROLE ALL, which pg_upgrade leaves out."""
    cluster = open_shop(old_cluster(make_cluster, 17, size=2))
    primary = cluster.primary()
    primary.sql("alter role all set datestyle = 'ISO, DMY'")
    primary.sql('alter role all set search_path = "$user", public, "a, b"')
    as_clerk(primary, "create function day(text) returns date immutable language sql as 'select $1::date'",
             "create table invoices (field text, name text default 'Mueller', words tsvector)",
             "create trigger fill before insert or update on invoices for each row "
             "execute function tsvector_update_trigger(words, 'pg_catalog.german', name)",
             "create table letters (name text, "
             "words tsvector generated always as (to_tsvector('german', name)) stored)",
             "insert into letters values ('Mueller')",
             "insert into invoices select format('%s/02/2027', n) from generate_series(1, 28) n",
             "create index on invoices (day(field))")
    said = upgrade(cluster, *to(18), "--no-keeper", "--yes").stdout
    assert "2 index(es) are rebuilt" in said and "the statistics are rebuilt" in said, said
    assert_rebuilt(cluster.nodes)
    for node in cluster.nodes:
        assert as_clerk(node, "show search_path") == [('"$user", public, "a, b"',)]
        assert as_clerk(node, "set enable_seqscan = off",
                        "select field from invoices where day(field) = '2027-02-03'") == [("3/02/2027",)]
    for table, rows in (("invoices", 28), ("letters", 1)):
        search = f"select count(*) from {table} where words @@ to_tsquery('german', 'Mueller')"
        statement = re.search(f"public.{table}.words in shop: (.*)", said.split("Stopping the primary")[0])[1]
        assert (as_clerk(primary, search), as_clerk(primary, statement, search)) == ([(0,)], [(rows,)])


def test_partitions_by_text_are_refused_and_the_manual_leads_on(make_cluster):
    """It begins with the system's PostgreSQL, for its ICU. Later ones sort some of these characters differently."""
    libraries = [run(["ldd", f"{programs}/postgres"]).stdout for programs in (bin_dir(), programs_of(18))]
    if len({re.search(r"libicuuc\S*", listed)[0] for listed in libraries}) == 1:
        pytest.skip("both versions use the same ICU")
    cluster = init_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    node.sql("create role clerk login password 'secret'")
    node.sql("create database shop owner clerk template template0 locale_provider icu icu_locale 'de-DE'")
    as_clerk(node, "create table customers (name text primary key) partition by range (name)",
             "create table early partition of customers for values from (minvalue) to ('m')",
             "create table late partition of customers for values from ('m') to (maxvalue)",
             "insert into customers select chr(n) from generate_series(19968, 20100) n "
             "union all select chr(n) from generate_series(129648, 129784) n")
    started = node.value("select pg_postmaster_start_time()")
    said = refused(cluster, *to(18), "--yes")
    assert "public.customers in shop" in said and node.value("select pg_postmaster_start_time()") == started
    assert "docs/upgrade/major.md#partitions-by-text" in said

    section = Path(ROOT, "docs/upgrade/major.md").read_text().split("## Partitions by text")[1].split("\n## ")[0]
    before, after = re.findall(r"```sql\n(.*?)```", section, re.S)
    as_clerk(node, before)
    upgrade(cluster, *to(18), "--yes")
    as_clerk(node, after)
    found = "select count(*) from customers a where (select count(*) from customers b where b.name = a.name || '') = 1"
    assert as_clerk(node, found) == [(270,)]


def test_a_table_that_is_partitioned_after_the_check_cancels_the_upgrade(make_cluster):
    cluster = open_shop(old_cluster(make_cluster, 17, size=1))
    (node,) = cluster.nodes
    command = upgrade_in_background(cluster, node, *to(18))
    wait_for(lambda: record(cluster).get("step") == "ready", "the question", 120)
    as_clerk(node, "create table late (a text) partition by list (lower(a))",
             "create table part partition of late for values in ('a')")
    said = command.communicate("y\n", timeout=180 * PATIENCE)[0]
    assert "public.late in shop" in said and "nothing was lost" in said, said
    assert_version(cluster, 17)
    assert as_clerk(node, *BY_INDEX) == [(1,)]


def test_a_standby_admits_readers_once_it_has_replayed_the_rebuild(make_cluster):
    cluster = open_shop(old_cluster(make_cluster, 17, size=2), slow=True)
    primary, standby = cluster.primary(), cluster.standbys()[0]
    command = upgrade_in_background(cluster, primary, *to(18), "--no-keeper", "--yes", "--max-pause=600")
    wait_rebuilding(primary)
    standby.edit({"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "1h"}}})
    wait_for(lambda: standby.value("show recovery_min_apply_delay") == "1h", "the delay")
    assert [(admits(node), node.status("/read-only")) for node in cluster.nodes] == [(False, 503)] * 2
    cluster.gate.touch()
    assert "2 index(es) are rebuilt" in ended(command) and command.returncode == 0
    assert admits(primary) and not admits(standby) and standby.status("/replica") == 503
    standby.edit({"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "0"}}})
    assert_rebuilt(cluster.nodes)


def test_the_rebuild_outlasts_restarted_agents_and_a_lost_primary(make_cluster):
    cluster = open_shop(old_cluster(make_cluster, 17), slow=True)
    primary, standby, keeper = cluster.nodes
    with readers(cluster.nodes):
        command = upgrade_in_background(cluster, keeper, *to(18), "--keeper", keeper.name, "--yes", "--max-pause=600")
        wait_rebuilding(primary)
        first = rebuilds(primary)
        wait_for(lambda: major_running(standby) == 18, "the standby")
        for node in (standby, primary):
            node.kill_agent()
            node.start()
            wait_for(lambda: node.status("/config") == 200, f"the new agent of {node}")
        if wait_rebuilding(primary, standby, after=first) is standby:
            primary, standby = standby, primary
        wait_for(lambda: cluster.members(primary)[standby.name]["role"] == "quorum_standby", "a successor")
        assert not admits(primary) and not admits(standby)
        primary.kill_all()
        wait_rebuilding(standby)
        assert not admits(standby)
        primary.start()
        cluster.gate.touch()
        said = ended(command)
        assert command.returncode == 0 and f"continues on member {standby.name}" in said, said
        assert_rebuilt([primary, standby])


def test_a_rollback_during_the_rebuild(make_cluster):
    cluster = open_shop(old_cluster(make_cluster, 17), slow=True)
    primary, _, keeper = cluster.nodes
    with readers(cluster.nodes):
        command = upgrade_in_background(cluster, keeper, *to(18), "--keeper", keeper.name, "--yes", "--max-pause=600")
        wait_rebuilding(primary)
        upgrade(cluster, "rollback", "--yes", node=keeper)
        assert "were not rebuilt" not in ended(command)
        assert_version(cluster, 17)
    for node in cluster.nodes:
        wait_for(lambda: as_clerk(node, *BY_INDEX) == [(1,)], f"{node} to admit clients")


def test_a_rebuild_that_hangs_ends_at_the_limit_of_the_pause(make_cluster):
    cluster = open_shop(old_cluster(make_cluster, 17, size=1), slow=True)
    (node,) = cluster.nodes
    said = refused(cluster, *to(18), "--yes", "--max-pause", str(int(15 * PATIENCE)))
    assert "reached --max-pause" in said and "accept duplicates: public.slow in shop;" in said, said
    assert_rebuilt([node])
    assert as_clerk(node, "select indisvalid from pg_index where indexrelid = 'slow'::regclass") == [(False,)]
    cluster.gate.touch()
    as_clerk(node, "set lock_timeout = '20s'", "insert into names values ('the table is not locked')")
    assert record(cluster)["state"] == "succeeded"


def test_an_index_that_cannot_be_rebuilt_is_named_and_stays_a_finding(make_cluster):
    cluster = open_shop(old_cluster(make_cluster, 17, size=2))
    as_clerk(cluster.primary(), f"insert into names values ({SMALL} || 99)", "create index up on names (upper(name))")
    said = refused(cluster, *to(18), "--no-keeper", "--yes")
    assert 'public."By name" in shop cannot be rebuilt, because its table has duplicate keys' in said, said
    assert "1 index(es) are rebuilt" in said and 'accept duplicates: public."By name" in shop;' in said
    assert "\u0264" not in said and all(wait_for(lambda: admits(node), "clients") for node in cluster.nodes)

    query(cluster.primary().dsn(dbname="shop"), "vacuum full names")  # the index gets a new file, and stays invalid
    primary = cluster.switchover()
    assert [as_clerk(node, *BY_INDEX) for node in cluster.nodes] == [[(1,)]] * 2, "the index has answered"
    seen_everywhere(primary, "reindex_needed", "risk", words='1 index(es) in database shop, such as public."By name"')
    (advice,) = (row["advice"] for row in primary.rest("/findings")[1]["findings"] if row["code"] == "reindex_needed")
    as_clerk(primary, f"delete from names where name = {SMALL} || 99")
    run([f"{programs_of(18)}/psql", "-X", "--set=ON_ERROR_STOP=1", primary.dsn(dbname="shop")],
        input=advice.split(": ", 1)[1], env=environment())
    assert as_clerk(primary, *BY_INDEX) == [(1,)]
    assert as_clerk(primary, "select count(*) from pg_index where not indisvalid") == [(0,)]
    primary.sql("select pg_reload_conf()")
    gone_everywhere(primary, "reindex_needed")


@pytest.mark.parametrize("rules", ["generated", "own"])
def test_a_cluster_from_files_keeps_clients_out_too(make_cluster, rules):
    """It lacks the agent's rules in pg_hba.conf. With `own`, the agent does not write that file at all."""
    cluster = make_cluster(size=2, ttl=10)
    lines = [f"{kind} {database} all {address} md5" for database in ("all", "replication")
             for kind, address in (("local", ""), ("host", "all"))]
    for node in cluster.nodes:
        node.extra = {"bootstrap": {"pg_hba": lines},
                      "postgresql": {"bin_dir": programs_of(17), "pg_hba": lines if rules == "generated" else None}}
        node.write_config()
    primary = cluster.start().wait_healthy()
    open_shop(cluster, slow=True)
    before = [Path(node.data, "pg_hba.conf").read_text() for node in cluster.nodes]
    command = upgrade_in_background(cluster, primary, *to(18), "--no-keeper", "--yes", "--max-pause=600")
    wait_rebuilding(primary)
    wait_for(lambda: [major_running(node) for node in cluster.nodes] == [18, 18], "both servers")
    assert not any(admits(node) for node in cluster.nodes)
    cluster.gate.touch()
    assert "2 index(es) are rebuilt" in ended(command) and command.returncode == 0
    assert_rebuilt(cluster.nodes)
    assert [Path(node.data, "pg_hba.conf").read_text() for node in cluster.nodes] == before


def test_a_member_that_cannot_keep_clients_out_is_an_obstacle(make_cluster):
    cluster = open_shop(old_cluster(make_cluster, 17, size=1))
    (node,) = cluster.nodes
    node.edit({"postgresql": {"parameters": {"hba_file": f"{node.data}/pg_hba.conf"}}})
    assert f"{node.name} cannot keep clients out" in refused(cluster, *to(18), "--yes")
    as_clerk(node, 'drop index "By name"')
    upgrade(cluster, *to(18), "--yes")
