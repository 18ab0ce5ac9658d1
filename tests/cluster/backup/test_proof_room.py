"""The proof and `restore table` on a disk that has no room for a second copy of all databases."""

import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from lab.features.backups import UNSCHEDULED, archive, backup, backup_json, failed_proof, new_directory, proof_copies
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, in_doctor, seen_everywhere
from lab.features.restore import beside, refused, restore
from lab.features.small_disk import SmallHost
from lab.host import init_cluster
from lab.processes import environment, run, wait_for
from lab.story import step

pytestmark = [pytest.mark.test_build, pytest.mark.skipif(os.geteuid() != 0, reason="a small disk needs root")]

DISK_MB, RESERVE_MB = 600, 60
FOR_ONE_MB, FOR_NONE_MB = 105, 50  # beyond the reserve; a large database has 60 MB, and every copy 10 MB and the WAL
LIVE_MB = 5  # for the live server, whose WAL grows with each attempt


def run_in(node, database, *statements):
    with closing(node.connect(dbname=database)) as session:
        cursor = session.cursor()
        for statement in statements:
            cursor.execute(statement)
        return cursor.fetchall() if cursor.description else None


def copy_files(node, source, name):
    by_files = "STRATEGY file_copy" if int(node.value("SHOW server_version_num")) >= 150000 else ""
    node.sql(f"CREATE DATABASE {name} TEMPLATE {source} {by_files}")


def add_lines(table, first, last):
    return f"INSERT INTO {table} SELECT n, repeat('x', 600) FROM generate_series({first}, {last}) n"


def leave_room(node, megabytes):
    filler = Path(node.disk, "filler")
    filler.unlink(missing_ok=True)
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(node.disk).free - ((RESERVE_MB + megabytes) << 20))


@pytest.fixture(name="node")
def one_small_host(make_cluster):
    """With two large databases, `postgres` and `shop`, and a backup."""
    cluster = init_cluster(make_cluster, 1, options=("--wal-segsize", "1"), host_type=SmallHost)
    (node,) = cluster.nodes
    run(["mount", "-o", f"remount,size={DISK_MB}m", node.disk], as_root=True)
    node.sql("CREATE DATABASE shop")
    for database in ("postgres", "shop"):
        run_in(node, database, "CREATE TABLE history (n int PRIMARY KEY, line text) "
                               "WITH (fillfactor = 10, autovacuum_enabled = off)",
               add_lines("history", 1, 6600),
               "CREATE TABLE orders AS SELECT generate_series(1, 100) id", "VACUUM")
    cluster.repository = new_directory(cluster)
    backup(cluster, "setup", "--repository", str(cluster.repository), *UNSCHEDULED)
    cluster.settle()
    return node


def misorder(node, database, option):
    run_in(node, database, f"UPDATE pg_index SET indoption = '{option}' WHERE indexrelid = 'history_pkey'::regclass")


def test_the_proof_takes_the_databases_in_turn(node):
    cluster = node.cluster
    hashes = int(node.value("SHOW server_version_num")) >= 130000
    with step("the WAL changes both databases, and one has a tablespace"):
        node.sql("CREATE TABLESPACE far LOCATION %s", str(new_directory(cluster, "far")))
        run_in(node, "shop", "ALTER TABLE history SET TABLESPACE far")
        for database in ("postgres", "shop"):
            run_in(node, database, "CREATE TABLE queue AS SELECT generate_series(1, 6600) n")
            if hashes:
                run_in(node, database, "CREATE INDEX ON queue USING hash ((n * 0))")  # one bucket, with overflow pages
        backup(cluster, "now")
        for database in ("postgres", "shop"):
            run_in(node, database, "DELETE FROM history WHERE n BETWEEN 3001 AND 3065 OR n > 6500",
                   "DELETE FROM queue WHERE n BETWEEN 3001 AND 3065 OR n > 6000", "VACUUM queue")
        node.sql("ALTER DATABASE shop RENAME TO store")
        leave_room(node, FOR_ONE_MB)
        result = backup_json(cluster, "verify")["result"]
        assert [result[key] for key in ("turns", "checksums", "compared", "amcheck")] == [2, True, True, True]
        assert not proof_copies(cluster) and run_in(node, "store", "SELECT count(*) FROM history") == [(6435,)]
        assert ("is uninitialized" in Path(node.raft, "backup/proof/postgresql.log").read_text()) == hashes

    for database in ("postgres", "store"):
        with step(f"corruption in {database} is found"):
            misorder(node, database, 3)
            assert f"amcheck in the database {database}" in failed_proof(cluster)
            misorder(node, database, 0)


def test_a_database_from_another_ones_files_shares_its_turn(node):
    cluster = node.cluster
    node.sql("CREATE DATABASE pattern")
    run_in(node, "pattern", "CREATE TABLE history AS SELECT generate_series(1, 1000) n",
           "ALTER TABLE history ADD PRIMARY KEY (n)")
    backup(cluster, "now")
    copy_files(node, "pattern", "clone")
    node.sql("DROP DATABASE pattern")
    leave_room(node, FOR_ONE_MB + 15)
    assert backup_json(cluster, "verify")["result"]["turns"] > 1
    said = restore(cluster, "table", "history", "--dbname=clone", "--to=latest", "--force").stdout
    assert "now has the 1000 rows" in said, said
    misorder(node, "clone", 3)
    leave_room(node, FOR_ONE_MB + 15)
    assert "amcheck in the database clone" in failed_proof(cluster)


def test_restore_table_needs_only_its_database(node):
    cluster = node.cluster
    run_in(node, "postgres", "VACUUM FULL pg_class")  # replay then repairs the database's map of files
    run_in(node, "shop", "INSERT INTO orders VALUES (101)")
    target = node.value("SELECT clock_timestamp()::text")
    node.sql("DROP DATABASE shop")
    node.sql("CREATE DATABASE shop TEMPLATE template0")
    archive(cluster)
    leave_room(node, FOR_NONE_MB)
    words = ("table", "orders", "--dbname=shop", "--to", target, "--force")
    assert re.search(r"\d+ MB are free, and 1\d\d MB are needed", refused(cluster, *words))

    leave_room(node, FOR_ONE_MB)
    assert "no table" in refused(cluster, "table", "misspelled", *words[2:]) and beside(node)
    assert "only the database shop" in restore(cluster, "status").stdout
    assert "lacks the other databases" in refused(cluster, "switch", "--force")
    assert "PG_VERSION" in refused(cluster, "psql", "--dbname=postgres", "--", "-c", "TABLE orders")
    assert "only some databases" in refused(cluster, "table", "orders", "--dbname=postgres")
    assert restore(cluster, "psql", "--", "-Atc", "SELECT count(*) FROM history").stdout == "6600\n"
    assert "now has the 101 rows" in restore(cluster, *words).stdout
    restore(cluster, "cancel")
    assert not beside(node)


def test_without_room_for_one_database_the_checksums_are_verified(node):
    cluster = node.cluster
    leave_room(node, FOR_NONE_MB)
    said = failed_proof(cluster)
    assert "have the right checksums" in said and "Not tested: no restore was tried" in said, said
    seen_everywhere(node, "backup_unproven", "risk")
    assert "backup_proof_failed" not in {key[0] for key in in_doctor(node)}
    assert "No restore test has passed" in backup(cluster, "list").stdout

    with step("the room that it names is enough"):
        leave_room(node, int(re.search(r"at least (\d+) MB free", said)[1]) - RESERVE_MB)
        backup(cluster, "verify")
        gone_everywhere(node, "backup_unproven")

    with step("damage in the full backup below an incremental one is found"):
        backup(cluster, "now")
        leave_room(node, FOR_NONE_MB)
        bundle = max(cluster.repository.glob("backup/main/*F/bundle/*"), key=lambda path: path.stat().st_size)
        whole = bundle.read_bytes()
        bundle.write_bytes(whole[:5000] + bytes(len(whole) - 5000))
        assert "missing or damaged" in failed_proof(cluster)
        seen_everywhere(node, "backup_proof_failed", "wrong")


def rewrite_both(node):
    for database in ("postgres", "shop"):
        run_in(node, database, "UPDATE history SET line = 'short'")


def refill_one_and_extend_it(node):
    run_in(node, "shop", "DELETE FROM history", add_lines("history", 10001, 14000))


def fill_and_drop_a_table_thrice(node):
    for _ in range(3):
        run_in(node, "shop", "CREATE TABLE staging (n int, line text) WITH (fillfactor = 10)",
               add_lines("staging", 1, 5000), "DROP TABLE staging")


def copy_and_drop_a_database(node):
    copy_files(node, "shop", "clone")
    node.sql("DROP DATABASE clone")


@pytest.mark.parametrize("work", [rewrite_both, refill_one_and_extend_it, fill_and_drop_a_table_thrice,
                                  copy_and_drop_a_database])
def test_the_named_room_allows_for_what_replay_writes(node, work):
    """Each work has little WAL for the pages that it writes."""
    cluster = node.cluster
    work(node)
    run_in(node, "postgres", "INSERT INTO orders VALUES (101)")
    leave_room(node, FOR_NONE_MB)
    named = int(re.search(r"at least (\d+) MB free", failed_proof(cluster))[1]) - RESERVE_MB
    leave_room(node, named)
    backup(cluster, "verify")
    assert named < 200, "a page that is written often, or room that is used again, counts once"

    for words in (("table", "orders", "--dbname=postgres"), ("--new-directory",)):
        with step(f"the same for `restore {words[0]}`"):
            leave_room(node, FOR_NONE_MB)
            said = refused(cluster, *words, "--to=latest", "--force")
            leave_room(node, int(re.search(r"(\d+) MB are needed", said)[1]) - RESERVE_MB + LIVE_MB)
            restore(cluster, *words, "--to=latest", "--force")
            restore(cluster, "cancel", check=bool(beside(node)))


def prolong_first_restore(node):
    """It goes on until it is interrupted, like one of a large backup. Returns a file that exists once all is copied."""
    script = new_directory(node.cluster, "bin") / "pgbackrest"
    slow, real = script.with_name("slow"), shutil.which("pgbackrest", path=environment()["PATH"])
    script.write_text(f'#!/bin/sh\ncase " $* " in *" restore "*)\n'
                      f'  [ -e {slow} ] || {{ {real} "$@" && touch {slow} && exec sleep 600; }};;\nesac\n'
                      f'exec {real} "$@"\n')
    script.chmod(0o755)
    node.kill_agent()
    node.environ = {"PATH": f"{script.parent}:/usr/bin:/bin"}
    node.start()
    node.cluster.settle()
    return slow


def test_restore_table_gets_the_room_of_a_scheduled_proof(node):
    cluster = node.cluster
    slow = prolong_first_restore(node)
    leave_room(node, FOR_ONE_MB)
    backup(cluster, "setup", "--verify-every=7d")
    wait_for(slow.exists, "the proof's copy")
    (copy,) = proof_copies(cluster)
    for number in range(50000):  # a large copy takes a while to remove
        (copy / "data" / f"{number}").touch()
    said = restore(cluster, "table", "orders", "--dbname=shop", "--to=latest", "--force").stdout
    assert "now has the 100 rows" in said and not proof_copies(cluster), said


def test_a_restore_gives_its_room_to_a_growing_database(node):
    cluster = node.cluster
    slow = prolong_first_restore(node)
    with ThreadPoolExecutor() as pool:
        command = pool.submit(backup_json, cluster, "verify")
        wait_for(slow.exists, "the whole copy")
        leave_room(node, -5)
        assert command.result()["result"]["turns"] > 1  # template0 may take one of its own
    assert not proof_copies(cluster)


def test_replay_of_a_copied_database_does_not_fill_the_disk(node):
    """One record copies all of its files, with zeros for their holes."""
    cluster = node.cluster
    run_in(node, "shop", add_lines("history", 10001, 22000))
    backup(cluster, "now")
    copy_and_drop_a_database(node)
    leave_room(node, FOR_ONE_MB)
    assert "too little room" in refused(cluster, "table", "orders", "--dbname=postgres", "--to=latest", "--force")
    assert "No space left" not in Path(node.raft, "backup/copy/postgresql.log").read_text()
    wait_for(lambda: not beside(node), "the removal of the copy")


def stopped_processes():
    states = run(["ps", "-eo", "state="]).stdout
    return states.split().count("T")


def test_a_proof_that_is_ahead_of_its_rate_pauses_and_can_be_canceled(node):
    cluster = node.cluster
    configure(cluster, "-s", "scrub_rate=100kB")
    with ThreadPoolExecutor() as pool:
        command = pool.submit(backup, cluster, "verify", check=False)
        wait_for(stopped_processes, "a pause of the proof")
        cluster.cli("procedure", "cancel")
        assert command.result().returncode == 1
    wait_for(lambda: not stopped_processes() and not proof_copies(cluster), "the end of the proof")
    configure(cluster, "-s", "scrub_rate=0")
    assert backup_json(cluster, "verify")["result"]["turns"] == 1
