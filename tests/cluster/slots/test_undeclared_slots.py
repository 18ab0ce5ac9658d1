"""What a change of the primary loses is said before, and a lost slot is reported afterwards."""

import shlex
from contextlib import closing

import pytest

from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.notifications import Receiver
from lab.features.slots import slots
from lab.processes import wait_for
from lab.sql import query

DATABASE = "it's: {a, \"shop\"}"


@pytest.fixture
def logical(cluster):
    cluster.cli("edit-config", "-p", "wal_level=logical", "-s", "slots_automatic=false", "--force")
    cluster.cli("restart", "--rolling", "--pending", "--force")
    cluster.settle()
    return cluster


def create_slot(node, name, dbname="postgres"):
    query(node.dsn(), f"select pg_create_logical_replication_slot('{name}', 'pgoutput')", dbname=dbname)


def findings(node, code):
    return [row for row in node.rest("/findings")[1]["findings"] if row["code"] == code]


def test_the_printed_command_keeps_the_slot(logical):
    primary = logical.primary()
    primary.sql('create database "%s"' % DATABASE.replace('"', '""'))
    logical.cli("edit-config", "-s", "ignore_slots=[{database: postgres, plugin: pgoutput}]",
                "-s", "synchronous_mode=off", "--force")
    create_slot(primary, "ignored")
    create_slot(primary, "pg_16400_sync_16390_7000000000000000001", DATABASE)
    primary.sql("select pg_create_physical_replication_slot('unused', true)")
    create_slot(primary, "warehouse", DATABASE)

    standby = logical.standbys()[0]
    seen_everywhere(standby, "slot_undeclared", "risk", primary, "warehouse")
    (finding,) = findings(standby, "slot_undeclared")
    logical.cli(*shlex.split(finding["advice"].split("permanent: pgquorum ")[1]), "--force")
    gone_everywhere(standby, "slot_undeclared")
    logical.cli("slots", "wait", "--timeout", "150")
    logical.settle()

    assert logical.cli("switchover", "--force").stderr == ""
    new = logical.settle()
    assert slots(new, "database")["warehouse"] == (DATABASE,)
    (note,) = wait_for(lambda: findings(new, "autovacuum_reset"), "the note")
    assert "vacuumdb --all --analyze-only" in note["advice"]
    assert not findings(new, "slot_lost")


def test_a_switchover_says_what_it_loses(logical):
    primary = logical.primary()
    create_slot(primary, "warehouse")
    primary.sql("create unlogged table sessions as select 1 as id")
    primary.sql("create unlogged table empty (id int)")
    wait_for(lambda: all(findings(node, "slot_undeclared") for node in logical.nodes), "the risk")

    with closing(primary.connect()) as holder:  # a lock on a table does not hold up the inspection
        holder.cursor().execute("begin; lock table sessions")
        for command in (["switchover"], ["restart", "--rolling"]):
            declined = logical.cli(*command, input="\n\n\nn\n", check=False)
            assert "loses the replication slot warehouse" in declined.stderr
            assert "empties 1 unlogged table in database postgres: public.sessions\n" in declined.stderr
            assert "Not every database" not in declined.stderr and declined.returncode != 0

    with Receiver() as receiver:
        receiver.subscribe(logical)
        logical.cli("switchover", "--force")
        new = logical.settle()
        create_slot(new, "warehouse")  # as Debezium does, which hides the gap
        seen_everywhere(primary, "slot_lost", "wrong", words="warehouse")
        receiver.wait("began", "slot_lost", None)
    logical.cli("edit-config", "-s", "ignore_slots=[{name: warehouse}]", "--force")
    gone_everywhere(primary, "slot_lost")


def test_a_lost_primary_takes_the_slot_along(logical):
    primary = logical.primary()
    create_slot(primary, "warehouse")
    wait_for(lambda: all(findings(node, "slot_undeclared") for node in logical.nodes), "the risk")
    primary.kill_all()
    new = logical.wait_primary(other_than=primary)
    wait_for(lambda: "warehouse" in in_api(new).get(("slot_lost", "wrong", None), ""), "the finding")


def test_a_slot_from_just_before_a_crash_is_reported(logical):
    """The standbys show the risk, but their next regular cycle is far off, and so is the next record of the slots."""
    primary = logical.primary()
    logical.cli("edit-config", "-s", "ttl=40", "-s", "loop_wait=20", "-s", "primary_start_timeout=0", "--force")
    create_slot(primary, "first")
    wait_for(lambda: all("first" in str(node.rest("/state")[1]) for node in logical.nodes), "the record of the slot")
    create_slot(primary, "warehouse")
    wait_for(lambda: all("warehouse" in str(findings(node, "slot_undeclared")) for node in logical.nodes), "the risk")
    primary.kill_postmaster()
    new = logical.wait_primary(other_than=primary)
    assert "warehouse" in str(wait_for(lambda: findings(new, "slot_lost"), "the finding"))


def test_a_loss_is_noticed_after_all_hosts_were_off(logical):
    primary, standbys = logical.primary(), logical.standbys()
    create_slot(primary, "warehouse")
    wait_for(lambda: all("warehouse" in str(node.rest("/state")[1]) for node in standbys), "the record of the slot")
    for node in (*standbys, primary):
        node.kill_all()
    for node in standbys:
        node.start()
    new = logical.wait_primary(other_than=primary)
    wait_for(lambda: "warehouse" in in_api(new).get(("slot_lost", "wrong", None), ""), "the finding")
    assert len(findings(new, "slot_lost")) == 1


def test_a_primary_that_admits_nobody_is_still_switched(cluster):
    primary = cluster.settle()
    primary.sql("create database locked")
    with closing(primary.connect(dbname="locked")) as holder:
        holder.cursor().execute("create unlogged table cache as select 1")  # or no login would be needed
        holder.cursor().execute("begin; lock table pg_class")
        assert "Not every database was inspected" in cluster.cli("switchover", "--force").stderr
    assert cluster.settle() is not primary
