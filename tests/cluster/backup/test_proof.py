"""`pgquorum backup verify`."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from lab.features.backups import backed_up_cluster, backup, backup_json, failed_proof, new_directory, proof_copies
from lab.features.configuration import configure
from lab.processes import wait_for, working_in

pytestmark = pytest.mark.test_build


def test_the_only_member_proves_and_cleans_up_after_a_cancel_and_a_crash(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    data = Path(f"{node.data}.pgquorum-proof/data")

    def cleaned():
        wait_for(lambda: not proof_copies(cluster) and not working_in(str(data)), "the removal of the copy")

    with ThreadPoolExecutor() as pool, node.held_at("copy.after_replay") as point:
        command = pool.submit(backup, cluster, "verify", check=False)
        point.reached()
        cluster.cli("procedure", "cancel", node=node)
        assert command.result().returncode == 1
        cleaned()

        pool.submit(backup, cluster, "verify", check=False)
        point.reached()
        node.kill_agent()
        node.start()
    wait_for(lambda: "last passed at" in backup(cluster, "list", check=False).stdout, "the repeated proof", limit=120)
    cleaned()
    assert "asked no second member" in backup(cluster, "list").stdout


def test_the_proof_moves_on_from_a_standby_that_is_lost(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    primary = cluster.primary()
    with ThreadPoolExecutor() as pool, cluster.held_at("copy.before_replay") as point:
        command = pool.submit(backup_json, cluster, "verify", node=primary)
        lost = point.reached()
        lost.kill_all()
        point.release()
        record = command.result()
    assert record["state"] == "succeeded" and record["member"] not in (lost.name, primary.name)
    assert f"Member {lost.name} does not answer" in record["log"]
    lost.start()
    wait_for(lambda: not proof_copies(cluster), "the removal of the first copy")


def run_in(node, database, sql):
    with closing(node.connect(dbname=database)) as session:
        session.cursor().execute(sql)


def test_amcheck_finds_corruption_behind_valid_checksums_in_any_database(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    node.sql('CREATE DATABASE "-shop"')
    run_in(node, "-shop", "CREATE TABLE t AS SELECT generate_series(1, 1000) n; CREATE INDEX misordered ON t (n)")
    run_in(node, "-shop", "UPDATE pg_index SET indoption = '3' WHERE indexrelid = 'misordered'::regclass")  # DESC
    node.sql('ALTER DATABASE "-shop" ALLOW_CONNECTIONS false')
    said = failed_proof(cluster)
    assert "database -shop" in said and 'invariant violated for index "misordered"' in said, said
    node.sql('DROP DATABASE "-shop"')

    if int(node.value("SHOW server_version_num")) >= 140000:
        node.sql("CREATE TABLE notes (body text); ALTER TABLE notes ALTER body SET STORAGE external")
        node.sql("INSERT INTO notes VALUES (repeat('x', 10000))")
        node.sql("CREATE TABLE empty (body text)")
        node.sql("UPDATE pg_class SET reltoastrelid = (SELECT reltoastrelid FROM pg_class WHERE relname = 'empty')"
                 " WHERE relname = 'notes'")
        assert "corruption in the database postgres: table public.notes, block 0: toast value" in failed_proof(cluster)


def test_amcheck_runs_no_code_of_the_owner_and_waits_for_no_lock(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    configure(cluster, "-p", "max_prepared_transactions=2")
    cluster.cli("restart", "--force")
    cluster.settle()
    trace = new_directory(cluster, "outside") / "trace"
    node.sql(f"""
        CREATE FUNCTION touch() RETURNS int LANGUAGE plpgsql AS $$BEGIN COPY (SELECT) TO '{trace}'; RETURN 1; END$$;
        CREATE FUNCTION key(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.touch(); END';
        CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.touch(); END';
        CREATE TABLE t AS SELECT 1 n; CREATE INDEX ON t (key(n));
        CREATE UNLOGGED TABLE unlogged (n int PRIMARY KEY);
        CREATE TABLE parted (n int PRIMARY KEY) PARTITION BY RANGE (n);
        CREATE EXTENSION amcheck VERSION '1.0';
        CREATE EVENT TRIGGER audit ON ddl_command_start EXECUTE FUNCTION audit();
        ALTER EVENT TRIGGER audit ENABLE ALWAYS""")
    if int(node.value("SHOW server_version_num")) >= 120007:  # before, no server starts again after such a promotion
        node.sql("BEGIN; INSERT INTO t VALUES (2); LOCK t; PREPARE TRANSACTION 'forgotten'")
    node.sql("CREATE TABLE later ()")
    trace.unlink()
    result = backup_json(cluster, "verify")["result"]
    assert result["amcheck"], result
    assert not trace.exists()
    assert not list((cluster.repository / "archive").rglob(f"{node.timeline() + 1:08X}*"))
