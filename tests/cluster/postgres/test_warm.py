"""docs/reference/postgresql.md#warm-standbys: the standbys load what the primary has in its shared buffers."""

import shutil
from contextlib import closing
from pathlib import Path

from lab.features.configuration import configure
from lab.features.warm import evict, loaded, make_hot
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for

DATABASE = "the app's \"data\" a=b"
QUOTED = "'" + DATABASE.replace("'", "\\'") + "'"
ROWS = 450000  # enough for a round
FUNCTION = "information_schema.pgquorum_buffers()"
NEXT_XID = "select txid_snapshot_xmax(txid_current_snapshot())"
CATALOG = "select (select count(*) from pg_proc), (select count(*) from pg_namespace), (select count(*) from pg_depend)"


def sql(node, statement, *values):
    with closing(node.connect(dbname=QUOTED)) as connection:
        cursor = connection.cursor()
        cursor.execute(statement, values or None)
        return cursor.fetchall() if cursor.description else []


def application(make_cluster, size=2):
    """The test looks into the shared buffers from another database."""
    cluster = init_cluster(make_cluster, size, witness=size == 2, options=["--ttl=20"])
    primary = cluster.settle()
    configure(cluster, "-s", "warm_standbys=false", "-p", "autovacuum=off")
    primary.sql('create database "' + DATABASE.replace('"', '""') + '"')
    primary.sql("create extension pg_buffercache")
    fill(primary, '"Hot one"')
    return cluster, primary, next(node for node in cluster.databases() if node is not primary)


def fill(primary, table):
    sql(primary, f"create table {table} (n int); insert into {table} select generate_series(1, {ROWS})")
    sql(primary, f"create index on {table} (n)")
    index = sql(primary, "select indexrelid::regclass::text from pg_index where indrelid = %s::regclass", table)[0][0]
    make_hot(primary, table, index, dbname=QUOTED)
    primary.cluster.cli("reload", "--force")  # before PostgreSQL 15, the primary then reads its statistics


def blocks(node, relation):
    return sql(node, "select pg_relation_size(%s::regclass) / 8192", relation)[0][0]


def buffered(node, relation):
    filenode = sql(node, "select pg_relation_filenode(%s::regclass)", relation)[0][0]
    return node.value("select count(*) from pg_buffercache where relfilenode = %s and relforknumber = 0", filenode)


def make_cold(cluster, *standbys):
    """Without a restartpoint, replay would load the blocks again."""
    cluster.settle().sql("checkpoint")
    cluster.wait_caught_up()
    for node in standbys:
        node.sql("checkpoint")
        cluster.cli("restart", node.name, "--force")
    cluster.settle()
    assert [buffered(node, '"Hot one"') for node in standbys] == [0] * len(standbys)


def wait_buffered(node, relation):
    wait_for(lambda: buffered(node, relation) == blocks(node, relation), f"{relation} in the buffers of {node}")


def dump(node):
    """Newer versions of pg_dump put a random key into psql's commands."""
    lines = run([f"{bin_dir()}/pg_dump", "--binary-upgrade", node.dsn()]).stdout.splitlines()
    return [line for line in lines if not line.startswith("\\")]


def assert_no_complaint(cluster):
    for node in cluster.databases():
        lines = node.whole_log().splitlines()
        assert [line for line in lines if "warm_standbys:" in line or "job warm" in line or " ERROR:  " in line] == []


def test_a_successor_is_warm_and_no_database_changes(make_cluster):
    cluster, primary, standby = application(make_cluster, size=3)
    (other,) = set(cluster.standbys()) - {standby}
    other.edit({"tags": {"nofailover": True}})
    make_cold(cluster, standby, other)
    before = sql(primary, CATALOG), dump(primary)
    configure(cluster, "-s", "warm_standbys=true")
    wait_buffered(standby, '"Hot one"')
    wait_for(lambda: standby.metric("warm_file_blocks") >= blocks(standby, '"Hot one_n_idx"'), "the index")
    assert (sql(primary, CATALOG), dump(primary)) == before
    assert (buffered(standby, '"Hot one_n_idx"'), buffered(other, '"Hot one"'), loaded(other)) == (0, 0, 0)

    assert cluster.switchover(standby) is standby
    make_hot(standby, *['"Hot one"'] * 600, dbname=QUOTED)  # it is in use, but reads nothing new
    cluster.cli("reload", "--force")
    wait_buffered(primary, '"Hot one"')
    sql(standby, "create extension pg_prewarm schema pg_catalog")
    make_hot(standby, '"Hot one_n_idx"', dbname=QUOTED)
    fill(standby, "second")
    wait_buffered(primary, '"Hot one_n_idx"')
    assert_no_complaint(cluster)


def test_later_rounds_write_nothing_and_other_roles_gain_nothing(make_cluster):
    """S129"""
    cluster, primary, standby = application(make_cluster)
    primary.sql("create role app; alter default privileges grant execute on functions to app")
    primary.sql(f"drop function if exists {FUNCTION}")
    configure(cluster, "-s", "warm_standbys=true")
    wait_for(lambda: loaded(standby), "the first round")
    configure(cluster, "-s", "warm_standbys=false")
    make_cold(cluster, standby)
    next_xid = primary.value(NEXT_XID)
    configure(cluster, "-s", "warm_standbys=true")
    wait_buffered(standby, '"Hot one"')
    assert primary.value(NEXT_XID) == next_xid
    assert not primary.value("select has_function_privilege('app', %s, 'execute')", FUNCTION)
    assert primary.sql("select 1 from pg_shdepend where objid = %s::regprocedure", FUNCTION) == []
    assert_no_complaint(cluster)


def test_a_standby_that_serves_reads_keeps_its_buffers(make_cluster):
    cluster, primary, standby = application(make_cluster)
    primary.sql("create role reader login password 'secret'")
    make_cold(cluster, standby)
    with closing(standby.connect(user="reader", password="secret")):
        age = "select now() - backend_start > interval '1s' from pg_stat_activity where usename = 'reader'"
        wait_for(lambda: standby.value(age), "a session that stays")
        configure(cluster, "-s", "warm_standbys=true")
        wait_for(lambda: standby.metric("warm_file_blocks") >= blocks(standby, '"Hot one"'), "a round")
        assert (standby.metric("warm_buffer_blocks"), buffered(standby, '"Hot one"')) == (0, 0)


def test_what_the_standby_lacks_is_no_error(make_cluster):
    cluster, primary, standby = application(make_cluster)
    sql(primary, "create unlogged table scratch as select generate_series(1, 1000)")
    make_cold(cluster, standby)
    standby.sql("select pg_wal_replay_pause()")
    sql(primary, 'insert into "Hot one" select generate_series(1, 1000); create table new as select 1')
    configure(cluster, "-s", "warm_standbys=true")
    wait_buffered(standby, '"Hot one"')
    wait_for(lambda: loaded(standby), "the end of the round")
    assert blocks(standby, '"Hot one"') < blocks(primary, '"Hot one"')
    assert_no_complaint(cluster)


def test_a_round_leaves_no_login_behind_a_locked_catalog(make_cluster):
    """S124"""
    cluster, primary, standby = application(make_cluster)
    exclusive = "select count(*) from pg_locks where relation = 'pg_class'::regclass and mode = 'AccessExclusiveLock'"
    configure(cluster, "-p", "log_connections=on")
    with closing(primary.connect(dbname=QUOTED)) as holder:
        holder.cursor().execute("begin; lock table pg_class")
        primary.sql("create table flushes_the_lock ()")
        wait_for(lambda: standby.value(exclusive), "the lock on the standby")
        configure(cluster, "-s", "warm_standbys=true")
        wait_for(lambda: loaded(standby), "a round")
        logins = [line for line in standby.log().splitlines() if "application_name=pgquorum warm" in line]
        assert logins and [line for line in logins if DATABASE in line] == []


def test_a_round_is_not_in_the_logs_or_the_statistics_of_statements(make_cluster):
    cluster, primary, standby = application(make_cluster)
    configure(cluster, "-p", "log_statement=all", "-p", "log_duration=on", "-p", "log_line_prefix='%a '",
              "-p", "shared_preload_libraries=pg_stat_statements")
    cluster.cli("restart", primary.name, "--force")
    cluster.settle().sql("create extension pg_stat_statements")
    configure(cluster, "-s", "warm_standbys=true")
    wait_for(lambda: loaded(standby), "a round")
    assert [node for node in (primary, standby) if "pgquorum warm LOG:" in node.whole_log()] == []
    assert primary.sql("select query from pg_stat_statements where query ~ 'pgquorum_buffers'") == []


def test_a_new_rate_applies_to_the_round_that_runs(make_cluster, monkeypatch):
    """Only reads from a disk count. On PostgreSQL 18, pg_prewarm could leave them to other processes."""
    monkeypatch.delenv("PGQUORUM_TEST_DIRECTORY", raising=False)
    cluster, primary, standby = application(make_cluster)
    sql(primary, "create extension pg_prewarm schema pg_catalog")
    make_cold(cluster, standby)
    evict(Path(standby.data, sql(standby, "select pg_relation_filepath(%s)", '"Hot one"')[0][0]).parent)
    configure(cluster, "-s", "warm_standbys=true", "-s", "warm_rate=1")
    asleep = ("select count(*) from pg_stat_activity where application_name = 'pgquorum warm'"
              " and now() - state_change > '2s'")
    wait_for(lambda: standby.value(asleep), "a round that waits")
    assert buffered(standby, '"Hot one"') < blocks(standby, '"Hot one"')
    configure(cluster, "-s", "warm_rate=1GB")
    wait_buffered(standby, '"Hot one"')


def test_no_function_of_a_user_runs(make_cluster):
    """Any plan for the table would call f(), whose argument is a constant."""
    cluster, primary, standby = application(make_cluster)
    define = "create or replace function f(int) returns int immutable language plpgsql as $$ begin {}; end $$"
    sql(primary, define.format("return 1") + '; create index on "Hot one" ((n + f(1))) where n < 10')
    sql(primary, define.format("raise 'f has run'"))
    sql(primary, "create function pg_prewarm(regclass, text, text, int8, int8) returns int8"
                 " language sql as 'select 1 / 0::int8'")
    make_cold(cluster, standby)
    configure(cluster, "-s", "warm_standbys=true")
    wait_buffered(standby, '"Hot one"')


def test_it_is_off_without_the_module(make_cluster):
    extensions = Path(run([f"{bin_dir()}/pg_config", "--sharedir"]).stdout.strip(), "extension")
    cluster, primary, standby = application(make_cluster)
    make_cold(cluster, standby)
    copy = shutil.copytree(extensions, Path(cluster.directory, "extension"),
                           ignore=shutil.ignore_patterns("pg_buffercache*"))
    run(["mount", "--bind", copy, extensions], as_root=True)
    try:
        next_xid = primary.value(NEXT_XID)
        configure(cluster, "-p", "log_disconnections=on", "-p", "log_line_prefix='%a '")
        wait_for(lambda: primary.value("show log_disconnections") == "on", "the reload")  # the standby asks only once
        configure(cluster, "-s", "warm_standbys=true")
        wait_for(lambda: "pgquorum warm LOG:  disconnection" in primary.whole_log(), "the standby to ask")
        assert (buffered(standby, '"Hot one"'), primary.value(NEXT_XID)) == (0, next_xid)
        assert_no_complaint(cluster)
    finally:
        run(["umount", "--lazy", extensions], as_root=True)
