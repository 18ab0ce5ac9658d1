"""Wraparound and read-only settings are named, and the advice works."""

import contextlib
import json
import re
import subprocess
from pathlib import Path

import psycopg2
import pytest

from lab.cluster import ROOT
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for

LIMIT, XIDS_IN_A_SEGMENT = 2**31 - 1, 2**20


def retry(node):
    """A reload repeats the trials."""
    node.cluster.cli("reload", node.name, "--force")


def advised_sql(node, code):
    (advice,) = [row["advice"] for row in node.rest("/findings")[1]["findings"] if row["code"] == code]
    return re.search(r"(SELECT|BEGIN|ALTER) .*?(?=; then|$)", advice)[0].split("; ")


def skip_transactions(node, age):
    """Moves the next ID of the stopped server, as if that many transactions had run."""
    oldest = node.value("SELECT min(datfrozenxid::text::bigint) FROM pg_database")
    node.stop()
    run([Path(bin_dir(), "pg_resetwal"), "-x", oldest + age, "-u", oldest, node.data])
    segment = Path(node.data, "pg_xact", f"{(oldest + age) // XIDS_IN_A_SEGMENT:04X}")
    segment.write_bytes(bytes(XIDS_IN_A_SEGMENT // 4))
    node.cluster.give(segment)
    Path(node.data, "standby.signal").unlink(missing_ok=True)
    run([Path(bin_dir(), "postgres"), "--single", "-D", node.data, "postgres"])  # pg_resetwal has lowered wal_level
    node.start()
    node.cluster.wait_primary(limit=30)


def test_wraparound(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    cluster.cli("edit-config", "--force", "-p", "wal_level=logical", "-p", "autovacuum_naptime=1s")
    cluster.cli("restart", node.name, "--force")
    node.sql("SELECT pg_create_logical_replication_slot('old_feed', 'pgoutput')")
    margin = 3_000_000 if int(node.value("SHOW server_version_num")) >= 140000 else 1_000_000
    skip_transactions(node, LIMIT - margin - 1000)
    assert "has used 99 percent of its transaction IDs" in seen_everywhere(node, "wraparound", "wrong", node)
    held = "SELECT bool_and(age(datfrozenxid) <= age(catalog_xmin)) FROM pg_database, pg_replication_slots"
    wait_for(lambda: node.value(held), "autovacuum to free the few IDs that the slot does not hold")
    with pytest.raises(psycopg2.Error, match="wraparound"):
        node.sql("DO 'BEGIN FOR i IN 1..2000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END'")
    retry(node)
    seen_everywhere(node, "wraparound_reached", "wrong", node, "the replication slot old_feed")
    node.sql(*advised_sql(node, "wraparound_reached"))
    run([Path(bin_dir(), "vacuumdb"), "--all", "--maintenance-db", node.dsn()])
    wait_for(lambda: node.value("SELECT max(age(datfrozenxid)) FROM pg_database") < 10**8, "the vacuum of template0")
    node.sql("CREATE TABLE t ()")
    retry(node)
    gone_everywhere(node, "wraparound_reached")


def trial_query(name):
    """The preprocessor expands the macros in it."""
    definition = "-DTRIAL(id, against, every, limit, ends, finding, what, query)=@id query"
    text = subprocess.check_output(["cpp", "-P", definition, "-include", "clients_query.h", "trials.def"],
                                   cwd=Path(ROOT, "include/pgquorum/agent/findings"), text=True)
    (row,) = re.findall(f"^@{name} (.*)", text, re.M)
    return "".join(json.loads(part) for part in re.findall(r'"(?:[^"\\]|\\.)*"', row))


def test_the_other_causes_are_recognized(make_cluster):
    """No test can run 500 million transactions, so this runs the trial's query."""
    cluster = init_cluster(make_cluster, size=2)
    cluster.cli("edit-config", "--force", "-p", "autovacuum_freeze_max_age=100000", "-p", "hot_standby_feedback=on",
                "-p", "wal_receiver_status_interval=1", "-p", "max_prepared_transactions=1")
    cluster.cli("restart", "--force")
    primary, (standby,) = cluster.settle(), cluster.standbys()

    query = trial_query("writes")

    def holder():
        return primary.value(query)["holder"]

    with contextlib.closing(standby.connect()) as reader, contextlib.closing(primary.connect()) as writer:
        reader.cursor().execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        wait_for(lambda: primary.value("SELECT xmin FROM pg_replication_slots"), "the feedback")
        primary.sql("SELECT txid_current()")
        writer.cursor().execute("BEGIN; SELECT txid_current()")
        primary.sql("DO 'BEGIN FOR i IN 1..100100 LOOP PERFORM txid_current(); ROLLBACK; END LOOP; END'")
        wait_for(lambda: (holder() or {}).get("name") == standby.name, "the standby as the cause")
        reader.close()
        wait_for(lambda: holder()["name"] == str(writer.info.backend_pid), "the session as the cause")
        writer.cursor().execute("PREPARE TRANSACTION 'it''s forgotten'")
    assert holder()["name"] == "postgres"
    primary.sql(f"ROLLBACK PREPARED {holder()['argument']}")
    wait_for(lambda: holder() is None, "no cause")


def test_read_only(cluster):
    primary, standby = cluster.primary(), cluster.standbys()[0]
    for change, level in (("SYSTEM", "wrong"), ("ROLE ALL", "wrong"), ("DATABASE postgres", "note")):
        primary.sql(f"ALTER {change} SET default_transaction_read_only = on")
        primary.sql("SELECT pg_reload_conf()")
        retry(primary)
        seen_everywhere(standby, "read_only", level, primary)
        with contextlib.closing(primary.connect()) as session:
            for statement in advised_sql(standby, "read_only"):
                session.cursor().execute(statement)
        retry(primary)
        gone_everywhere(standby, "read_only")
    cluster.cli("edit-config", "--force", "-p", "default_transaction_read_only=on")
    seen_everywhere(standby, "read_only", "wrong", primary)
    cluster.cli("edit-config", "--force", "-p", "default_transaction_read_only=off")
    gone_everywhere(standby, "read_only")
