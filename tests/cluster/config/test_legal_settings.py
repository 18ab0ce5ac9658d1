"""The agent works under unusual but legal PostgreSQL settings."""

import contextlib
import signal
import subprocess
import time
from pathlib import Path

import psycopg2.extras
import pytest

from lab import processes
from lab.cluster import PASSWORD
from lab.features.configuration import configure
from lab.features.synchronous import names, wait_standbys
from lab.processes import wait_for

SCRAM = {"auth-host": "scram-sha-256"}  # before 14 initdb stores an MD5 password otherwise
SESSION_DEFAULTS = {
    "default_transaction_isolation": "serializable",
    "default_transaction_read_only": "on",
    "statement_timeout": "1",
    "lock_timeout": "1",
    "idle_in_transaction_session_timeout": "1",
    "idle_session_timeout": "1",
    "transaction_timeout": "1",
    "exit_on_error": "on",
    "standard_conforming_strings": "off",
    "bytea_output": "escape",
    "client_encoding": "SJIS",
    "client_min_messages": "debug5",
    "jit_above_cost": "0",
    "work_mem": "64kB",
    "temp_file_limit": "0",
    "force_parallel_mode": "on",
    "debug_parallel_query": "on",
    "DateStyle": "German",
    "extra_float_digits": "-15",
    "quote_all_identifiers": "on",
    "transform_null_equals": "on",
}


def with_parameters(make_cluster, size, parameters, **dcs):
    return make_cluster(size=size, ttl=10, dcs={"postgresql": {"parameters": parameters}, **dcs})


def replication_cursor(node):
    dsn = node.dsn(user="replicator", password=f"'replication {PASSWORD}'")
    return psycopg2.connect(dsn, connection_factory=psycopg2.extras.PhysicalReplicationConnection).cursor()


def fail_over_and_rewind(cluster, old, last_statement):
    """The old primary loses power with WAL that its standby lacks."""
    same_data = old.watch_data()
    processes.freeze(lambda: old.backends("walsender"))
    old.sql(last_statement)
    old.kill_all()
    new = cluster.wait_primary(other_than=old, limit=40)
    old.start()
    database = old.config()["postgresql"].get("database", "postgres")
    may_create = new.value("select has_database_privilege('rewind_user', %s, 'temporary')", database)
    if not may_create and int(new.value("show server_version_num")) < 140000:
        wait_for(lambda: "permission denied to create temporary tables" in old.log(), "the refusal of the rewind")
        new.sql(f"grant temporary on database {database} to rewind_user")
        old.stop()
        old.start()
    assert cluster.wait_healthy() is new
    assert same_data() and "running pg_rewind" in old.log()


def test_session_defaults(make_cluster):
    """The test's own sessions use another database than the agent's."""
    cluster = make_cluster()
    for node in cluster.nodes:
        node.extra = {"postgresql": {"database": "template1"}}
        node.write_config()
    old = cluster.start().wait_healthy()
    known = old.value("select array_agg(name) from pg_settings")
    statements = [f"alter database template1 set {k} = '{v}'" for k, v in SESSION_DEFAULTS.items() if k in known]
    old.sql(";".join(statements) + "; create role weak; alter role postgres in database template1 set role = weak")
    old.sql("grant weak to rewind_user; alter role rewind_user set role = weak")
    cluster.wait_caught_up()
    for node in cluster.nodes:
        node.sql("select pg_terminate_backend(pid) from pg_stat_activity where datname = 'template1'")
    old.sql("create table replicated ()")
    position = old.value("select pg_current_wal_flush_lsn() - '0/0'")
    for node in cluster.standbys():
        wait_for(lambda: node.rest("/patroni")[1]["xlog"]["replayed_location"] >= position, "a fresh position", 20)
    fail_over_and_rewind(cluster, old, "create table lost ()")
    assert not [line for node in cluster.nodes for line in node.complaints() if "serializable" in line]


def test_base_backup_with_a_login_delay(make_cluster):
    cluster = make_cluster(size=2, ttl=10).start()
    cluster.wait_healthy()
    (standby,) = cluster.standbys()
    same_data = standby.watch_data()
    configure(cluster, "-p", "post_auth_delay=60")
    cluster.cli("reinit", cluster.scope, standby.name, "--force")
    wait_for(lambda: not same_data() and standby.status("/health") == 200, "a new copy", 40)


def test_text_in_wal_that_imitates_pg_waldump(make_cluster):
    cluster = make_cluster().start()
    old = cluster.wait_healthy()
    text = r"E'\nrmgr: Heap len (rec/tot): 54/ 54, tx: 1, lsn: 0/01000028, prev 0/01000000, desc: INSERT\n'"
    statement = rf"select pg_logical_emit_message(true, {text}, ''), pg_create_restore_point(E'\nrmgr: ')"
    fail_over_and_rewind(cluster, old, statement)


def test_crash_handover_with_logical_messages(make_cluster):
    cluster = with_parameters(make_cluster, 2, {}).start()
    old = cluster.wait_healthy()
    message = r"select pg_logical_emit_message(true, E'\nrmgr: ', '')"
    old.sql(f"create table kept (id int); {message}")
    cluster.wait_caught_up()
    processes.freeze(lambda: old.backends("walsender"))
    old.sql(f"{message}; insert into kept values (1)")
    old.kill_postmaster()
    assert cluster.wait_primary(other_than=old, limit=30).sql("table kept") == [(1,)]


def test_damaged_record_does_not_prove_a_crash_handover(make_cluster):
    cluster = with_parameters(make_cluster, 2, {}).start()
    old = cluster.wait_healthy()
    old.sql("create table kept (id int)")
    cluster.wait_caught_up()
    processes.freeze(lambda: old.backends("walsender"))
    old.sql("insert into kept values (1)")
    old.sql("insert into kept values (2)")
    received = cluster.standbys()[0].value("select pg_last_wal_receive_lsn()")
    ((name, offset),) = old.sql("select * from pg_walfile_name_offset(%s::pg_lsn)", received)
    processes.freeze(lambda: old.backends("walwriter") + old.backends("background writer"))
    with open(f"{old.data}/pg_wal/{name}", "r+b") as file:
        file.seek(offset)
        file.write(bytes(48))
    old.kill_postmaster()
    wait_for(lambda: "has all of its WAL" in old.log() and cluster.primary(), "a primary")
    assert "without data loss" not in old.log()


def test_more_walsenders_and_slots_than_the_agent_lists(make_cluster):
    cluster = with_parameters(make_cluster, 2, {"max_wal_senders": 60, "max_replication_slots": 160})
    primary = cluster.start().wait_healthy()
    (standby,) = cluster.standbys()
    frozen = standby.freeze_postgres()
    primary.sql("select pg_terminate_backend(pid) from pg_stat_replication")
    wait_for(lambda: not primary.sql("select 1 from pg_stat_replication"), "the member's walsender to end")
    others = [replication_cursor(primary) for _ in range(40)]
    owner = primary.connect().cursor()
    owner.execute(
        f"select pg_drop_replication_slot('{standby}');"
        " select pg_create_physical_replication_slot('other_' || n, false, true) from generate_series(1, 140) n"
    )
    processes.thaw(frozen)
    cluster.patch({"synchronous_mode": True})
    assert wait_standbys(cluster, 1) == [standby] and names(primary) == standby.name
    senders = "select count(*) from pg_stat_replication where application_name !~ '^pgquorum '"
    assert primary.value(senders) == len(others) + 1
    assert "already exists" not in primary.log()


def test_bytes_that_are_not_utf8(make_cluster):
    cluster = with_parameters(make_cluster, 2, {})
    for node in cluster.nodes:
        node.extra = {"bootstrap": {"initdb": [{"encoding": "SQL_ASCII"}, {"locale": "C"}, SCRAM]}}
        node.write_config()
    primary = cluster.start().wait_healthy()
    primary.sql(r"do $$ begin execute E'alter role replicator rename to \"r\xe9plica\"'; end $$")
    cluster.patch({"synchronous_mode": True})
    wait_standbys(cluster, 1)
    assert primary.rest("/patroni")[1]["replication"][0]["usename"] == "r?plica"


def test_synchronous_mode_begins_during_a_spread_checkpoint(make_cluster):
    cluster = with_parameters(make_cluster, 2, {"checkpoint_timeout": "1d", "track_activities": "off"}).start()
    primary = cluster.wait_healthy()
    cluster.set_parameter("log_checkpoints", "on")
    primary.sql("create table dirty (id int); insert into dirty select generate_series(1, 500000)")
    backup = psycopg2.connect(primary.dsn(), async_=True)
    psycopg2.extras.wait_select(backup)
    cursor = backup.cursor()
    function = "pg_backup_start" if backup.server_version >= 150000 else "pg_start_backup"
    cursor.execute(f"select {function}('spread')")
    log = Path(primary.directory, "pglog", "postgresql.log")
    wait_for(lambda: "checkpoint starting: force wait" in log.read_text(), "the checkpoint")
    cluster.patch({"synchronous_mode": True})
    wait_standbys(cluster, 1)


def test_slow_wal_writer_is_no_storage_fault(make_cluster):
    parameters = {"wal_writer_delay": "10s", "synchronous_commit": "off", "wal_buffers": "16MB"}
    node = with_parameters(make_cluster, 1, parameters).start().wait_healthy()
    cursor = node.connect().cursor()
    cursor.execute("begin")
    probes = set()

    def probed_under_load():
        cursor.execute("select pg_logical_emit_message(true, 'test', repeat('x', 2000))")
        probes.add(Path(node.data, "pgquorum.probe").read_bytes())
        return len(probes) > 5

    wait_for(probed_under_load, "five storage probes")
    assert "the storage of the data directory fails" not in node.log()


def test_stuck_wal_write_is_a_storage_fault(make_cluster):
    node = with_parameters(make_cluster, 1, {}).start().wait_healthy()
    writer = psycopg2.connect(node.dsn(), async_=True)
    psycopg2.extras.wait_select(writer)
    cursor, pid = writer.cursor(), writer.get_backend_pid()
    write = "perform pg_logical_emit_message(true, '', repeat('x', 40000))"
    cursor.execute(f"do $$ begin loop {write}; commit; end loop; end $$")

    def frozen_in_wal_io():
        processes.freeze(lambda: [pid])
        with contextlib.suppress(psycopg2.OperationalError):  # it may hold a lock that a new session needs
            if node.value("select wait_event ilike 'walsync' from pg_stat_activity where pid = %s", pid):
                return True
        processes.thaw([pid])

    wait_for(frozen_in_wal_io, "a backend that syncs WAL")
    wait_for(lambda: "WAL is inserted and not flushed" in node.log(), "the fault")


def test_parameter_check_with_translated_messages(make_cluster):
    parameters = {"lc_messages": "de_DE.UTF-8", "log_min_messages": "fatal", "work_mem": "plenty"}
    cluster = with_parameters(make_cluster, 1, parameters)
    (node,) = cluster.nodes
    processes.run(["localedef", "-i", "de_DE", "-f", "UTF-8", f"{node.directory}/de_DE.UTF-8"])
    node.environ = {"LOCPATH": f"{node.directory}:/usr/lib/locale"}
    cluster.start().wait_healthy(limit=30)
    assert "refuses work_mem" in node.log()
    assert node.value("show lc_messages") == "de_DE.UTF-8"
    cluster.patch({"postgresql": {"parameters": {"lc_messages": "no_SUCH.locale"}}})
    wait_for(lambda: "refuses lc_messages" in node.log(), "the check of lc_messages itself", 20)


def test_stop_waits_for_a_slow_receiver_without_process_titles(make_cluster):
    node = with_parameters(make_cluster, 1, {"update_process_title": "off"}).start().wait_healthy()
    receiver = replication_cursor(node)
    receiver.start_replication(start_lsn=node.value("select pg_current_wal_flush_lsn()"))
    end = node.value("select pg_logical_emit_message(true, '', repeat('x', 60000000)) - '0/0'")
    node.process.send_signal(signal.SIGTERM)
    received = 0
    while received < end:  # raises if the walsender is ended
        time.sleep(0.02)  # a link of about 6 MB/s
        message = wait_for(receiver.read_message, "more WAL", 20)
        received = message.data_start + message.data_size
    assert node.wait_exit() == 0, "a receiver that no longer advances does not hold up the stop"


@pytest.mark.skipif(processes.run_user() is None, reason="mounting a file system needs root")
def test_disk_is_full_below_two_large_segments(make_cluster):
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    node.extra["bootstrap"] = {"initdb": [{"wal-segsize": "64"}, SCRAM]}
    node.extra["postgresql"] = {"parameters": {"min_wal_size": "128MB"}}
    node.write_config()
    cluster.make_directory(node.data)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=200m,mode=700", "none", node.data], check=True)
    try:
        cluster.give(node.data)
        cluster.start()
        wait_for(lambda: "writes will soon fail" in node.log(), "the report of a full disk", 30)
    finally:
        node.kill_all()
        subprocess.run(["umount", "--lazy", node.data], check=True)
