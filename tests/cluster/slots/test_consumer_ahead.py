"""A consumer that may have read undone commits loses its slot (S90, S91, S241)."""

from lab.features.findings import seen_everywhere
from lab.features.sites import site_cluster
from lab.features.slot_consumer import Consumer
from lab.features.slots import LOGICAL, confirmed, create_again, slots, told, wait_copied, wait_lost
from lab.processes import freeze, wait_for


def test_failover_and_takeover(make_cluster):
    parameters = {"wal_level": "logical", "wal_sender_timeout": 0}
    cluster = make_cluster(dcs={**LOGICAL, "postgresql": {"parameters": parameters, "use_pg_rewind": True}}).start()
    old = cluster.wait_healthy()
    old.sql("create table events (id bigint)")
    first = wait_copied(cluster)
    standbys = cluster.standbys()
    consumer = Consumer(cluster.multi_dsn(), "cdc", "events")
    consumer.start()
    try:
        # The connections stay open, as after a power cut. From PostgreSQL 17 on that holds the consumer back.
        cluster.wait_caught_up()
        senders = old.sql("select pid from pg_stat_replication where application_name in %s",
                          tuple(node.name for node in standbys))
        freeze(lambda: [pid for (pid,) in senders])
        written = old.value("insert into events values (1) returning pg_current_wal_insert_lsn()::text")
        consumer.wait_for([1], 40)
        wait_for(lambda: old.value("select %s::pg_lsn > %s", confirmed(old), written), "the confirmation")
        wait_for(lambda: all(told(node)["members"][old.name]["confirmed_lsn"] == confirmed(old) for node in standbys),
                 "the standbys to hear of it")
        old.kill_all()
        new = cluster.wait_primary(other_than=old)
        assert new.sql("select * from events") == []
        seen_everywhere(new, "slot_lost", "wrong", words="cdc")
        assert "a failover may have undone" in cluster.cli("slots", node=new).stdout
        assert "cdc" not in slots(new)
        create_again(new)
        second = told(new)["generation"]
        assert second > first
        new.sql("insert into events values (2)")
        consumer.wait_for([2])

        (other,) = (node for node in standbys if node is not new)
        other.kill_all()
        wait_for(lambda: new.value("select pg_is_in_recovery()"), "the primary to be read-only")
        said = cluster.cli("takeover", f"--lost={old.name}", f"--lost={other.name}", node=new).stdout
        assert "new generation: cdc" in said
        assert cluster.cli("slots", "check", "cdc", "--generation", str(second), node=new, check=False).returncode == 1
        assert "a takeover or recovery" in wait_lost(new) and told(new)["gaps"] == 2
        wait_for(lambda: "cdc" not in slots(new), "the slot to be dropped")
    finally:
        consumer.stop()


def test_standby_site(make_cluster):
    """Consumers never wait for it, but a switchover undoes nothing."""
    cluster = site_cluster(make_cluster, {"east": 2, "west": 1}, mode="standby", options=["--ttl", "20"])
    east1, _, west1 = cluster.nodes
    cluster.cli("edit-config", "--force", "-p", "wal_level=logical")
    cluster.cli("restart", "--force", east1.settings()["scope"])
    cluster.settle()
    cluster.cli("edit-config", "--force", "-s", "slots.cdc={type: logical, database: postgres, plugin: test_decoding}")

    def copied():
        east1.sql("checkpoint")
        east1.sql("select pg_replication_slot_advance('cdc', pg_current_wal_lsn())")
        slot = told(east1)
        return slot["ready"] and slot["members"]["west1"].get("generation") == slot["generation"]

    wait_for(copied, "the copies")
    for words in (["slots"], ["slots", "wait"]):
        assert "NOT safe if the primary's site is lost" in cluster.cli(*words).stdout
    cluster.settle()
    cluster.cli("switchover", "--site", "west", "--force")
    wait_for(lambda: told(west1)["members"]["west1"]["condition"] == "ready", "the slot on the new primary")
    assert told(west1)["gaps"] == 0
