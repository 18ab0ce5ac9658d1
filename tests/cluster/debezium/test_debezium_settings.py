"""What docs/logical/debezium.md says about heartbeats and snapshots, on one host."""

from concurrent.futures import ThreadPoolExecutor

from lab.features.debezium import (Debezium, debezium_cluster, declare, generation, has_slot, in_app, needs_debezium,
                                   undeclare)
from lab.features.findings import in_api
from lab.processes import wait_for
from lab.sql import query

pytestmark = needs_debezium


def test_an_idle_database_keeps_no_wal():
    """The control has only heartbeats, which repeat the last offset. In `app` it would get the others' messages."""
    with debezium_cluster(15, size=1) as cluster:
        primary = cluster.settle()
        primary.sql("create database quiet template app")
        cluster.cli("edit-config", "--force", "-s", "slots.control={type: logical, database: quiet, plugin: pgoutput}")
        declare(cluster, "by_offset", "by_slot")
        wait_for(lambda: generation(cluster, "control"), "the control's slot")
        without_query = {"database.dbname": "quiet", "heartbeat.action.query": ""}
        with (Debezium(cluster, "by_offset", "offset") as by_offset, Debezium(cluster, "by_slot", "slot") as by_slot,
              Debezium(cluster, "control", settings=without_query) as control):
            for consumer in (by_offset, by_slot, control):
                consumer.wait_streaming()
            for database in ("app", "quiet"):
                query(primary.dsn(dbname=database), "insert into events values (1)")
            for consumer in (by_offset, by_slot, control):
                consumer.wait_for([1])

            primary.sql("create table busy as select generate_series(1, 100000)")
            end = primary.value("select pg_current_wal_lsn()::text")

            def keeping():
                primary.sql("insert into busy values (0)")
                return primary.sql("select slot_name from pg_replication_slots where restart_lsn < %s", end)

            wait_for(lambda: len(keeping()) < 2, "the slots to let go of the WAL", 120)
            assert keeping() == [("control",)]


def test_only_a_slot_of_its_own_gives_an_exact_snapshot():
    """A commit that hangs is in the WAL, but not yet visible. The control's slot is there before Debezium."""
    with debezium_cluster(15, size=1) as cluster, ThreadPoolExecutor(1) as thread:
        declare(cluster, "cdc", "control")
        primary = cluster.settle()
        before = generation(cluster)
        undeclare(cluster, "cdc")
        in_app(cluster, "insert into events values (1)")
        cluster.cli("edit-config", "--force", "-s", "synchronous_mode_strict=true")
        wait_for(lambda: primary.value("show synchronous_standby_names"), "commits to need a standby")
        hanging = thread.submit(in_app, cluster, "insert into events values (2)")
        wait_for(lambda: primary.sql("select 1 from pg_stat_activity where wait_event = 'SyncRep'"), "it to hang")
        with Debezium(cluster) as debezium, Debezium(cluster, "control") as control:
            try:
                control.wait_for([1])
                wait_for(lambda: has_slot(cluster, "cdc"), "Debezium to begin its slot", 120)
            finally:
                cluster.cli("edit-config", "--force", "-s", "synchronous_mode_strict=false")
            hanging.result()
            debezium.wait_for([1])
            in_app(cluster, "insert into events values (3)")
            declare(cluster, "cdc")
            in_app(cluster, "insert into events values (4)")
            for consumer in (debezium, control):
                consumer.wait_for([4])
            assert "SET TRANSACTION SNAPSHOT" in debezium.log.read_text()
            assert (debezium.ids(), control.ids()) == ({1, 2, 3, 4}, {1, 3, 4})
            assert generation(cluster) > before
            assert "slot_gap" not in {code for code, *_ in in_api(primary)}
