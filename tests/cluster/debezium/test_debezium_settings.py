"""What docs/tasks/debezium.md says about heartbeats and snapshots, on one host."""

from concurrent.futures import ThreadPoolExecutor

from lab.features.debezium import Debezium, debezium_cluster, declare, in_app, needs_debezium
from lab.processes import wait_for

pytestmark = needs_debezium


def test_an_idle_database_keeps_no_wal():
    """The control has only heartbeats, which repeat the last offset."""
    with debezium_cluster(15, size=1) as cluster:
        declare(cluster, "by_offset", "by_slot", "control")
        with (Debezium(cluster, "by_offset", "offset") as by_offset, Debezium(cluster, "by_slot", "slot") as by_slot,
              Debezium(cluster, "control", settings={"heartbeat.action.query": ""}) as control):
            primary = cluster.settle()
            for consumer in (by_offset, by_slot, control):
                consumer.wait_streaming()
            in_app(cluster, "insert into events values (1)")
            for consumer in (by_offset, by_slot, control):
                consumer.wait_for([1])

            primary.sql("create table busy as select generate_series(1, 100000)")
            end = primary.value("select pg_current_wal_lsn()::text")

            def keeping():
                primary.sql("insert into busy values (0)")
                return primary.sql("select slot_name from pg_replication_slots where restart_lsn < %s", end)

            wait_for(lambda: len(keeping()) < 2, "the slots to let go of the WAL", 120)
            assert keeping() == [("control",)]


def test_a_snapshot_misses_a_commit_that_hangs():
    """The commit is in the WAL before the snapshot's position, and becomes visible only after the snapshot."""
    with debezium_cluster(15, size=1) as cluster, ThreadPoolExecutor(1) as thread:
        declare(cluster, "cdc")
        primary = cluster.settle()
        in_app(cluster, "insert into events values (1)")
        cluster.cli("edit-config", "--force", "-s", "synchronous_mode_strict=true")
        wait_for(lambda: primary.value("show synchronous_standby_names"), "commits to need a standby")
        hanging = thread.submit(in_app, cluster, "insert into events values (2)")
        wait_for(lambda: primary.sql("select from pg_stat_activity where wait_event = 'SyncRep'"), "the commit to hang")
        with Debezium(cluster) as debezium:
            try:
                debezium.wait_for([1])
            finally:
                cluster.cli("edit-config", "--force", "-s", "synchronous_mode_strict=false")
            hanging.result()
            in_app(cluster, "insert into events values (3)")
            debezium.wait_for([3])
            assert debezium.ids() == {1, 3}
