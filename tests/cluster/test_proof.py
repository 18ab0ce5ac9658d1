"""`pgquorum backup verify`."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from lab.features.backups import backed_up_cluster, backup, backup_json
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for, working_in


def copies(cluster):
    return [path for node in cluster.nodes if (path := Path(f"{node.data}.pgquorum-proof")).exists()]


def failure(cluster):
    result = backup(cluster, "verify", check=False)
    assert result.returncode == 1 and not copies(cluster), result
    return result.stdout + result.stderr


def test_the_proof_finds_what_pgbackrest_lets_pass(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    primary = cluster.primary()
    primary.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS n")
    primary.sql("CREATE EXTENSION amcheck")
    middle = primary.value("SELECT pg_walfile_name(pg_switch_wal())")
    primary.sql("INSERT INTO t VALUES (0)")

    record = backup_json(cluster, "verify")
    assert record["result"]["checksums"] and record["result"]["amcheck"] == Path(bin_dir(), "pg_amcheck").exists()
    assert record["member"] != primary.name and not copies(cluster)
    assert not list((cluster.repository / "archive").rglob(f"{primary.timeline() + 1:08X}*"))
    assert "Last proven at" in backup(cluster, "list").stdout

    with closing(primary.connect()) as session:
        session.cursor().execute("BEGIN; LOCK t")
        primary.sql("CREATE TABLE later ()")
        assert not backup_json(cluster, "verify")["result"].get("amcheck")

    (segment,) = cluster.repository.rglob(f"{middle}-*")
    segment.rename(cluster.repository / "aside")
    pgbackrest_verify = ["pgbackrest", f"--config={primary.raft}/backup/pgbackrest.conf", "--stanza=main", "verify"]
    run(pgbackrest_verify)
    assert f"segment {middle} is missing" in failure(cluster)
    seen_everywhere(primary, "backup_proof_failed", "wrong")
    (cluster.repository / "aside").rename(segment)

    bundle = max(cluster.repository.glob("backup/*/2*/bundle/*"), key=lambda path: path.stat().st_size)
    whole = bundle.read_bytes()
    damaged = bytearray(whole)
    damaged[len(whole) // 2] ^= 0xFF
    bundle.write_bytes(damaged)
    run(pgbackrest_verify)
    assert "cannot restore the backup" in failure(cluster)
    bundle.write_bytes(whole)
    backup(cluster, "verify")
    gone_everywhere(primary, "backup_proof_failed")


def test_the_only_member_proves_and_cleans_up_after_a_cancel_and_a_crash(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    data = Path(f"{node.data}.pgquorum-proof/data")

    def hold_the_copy():
        """Stops its server, so that the proof cannot end."""
        pid = int(wait_for(lambda: (data / "postmaster.pid").read_text().split()[0], "the copy"))
        os.kill(pid, signal.SIGSTOP)

    def cleaned():
        wait_for(lambda: not copies(cluster) and not working_in(str(data)), "the removal of the copy")

    with ThreadPoolExecutor() as pool:
        command = pool.submit(backup, cluster, "verify", check=False)
        hold_the_copy()
        cluster.cli("procedure", "cancel", node=node)
        assert command.result().returncode == 1
        cleaned()

        pool.submit(backup, cluster, "verify", check=False)
        hold_the_copy()
        node.kill_agent()
        node.start()
    wait_for(lambda: "Last proven at" in backup(cluster, "list", check=False).stdout, "the repeated proof", limit=120)
    cleaned()

    # A page that was damaged before the backup has the right checksum in pgBackRest's manifest.
    node.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS n")
    node.sql("CHECKPOINT")
    with open(Path(node.data, node.value("SELECT pg_relation_filepath('t')")), "r+b") as file:
        file.seek(4000)
        file.write(b"damage")
    backup(cluster, "now")
    assert "checksum verification failed" in failure(cluster)


def test_the_proof_moves_on_from_a_standby_that_is_lost(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    primary = cluster.primary()
    with ThreadPoolExecutor() as pool:
        command = pool.submit(backup_json, cluster, "verify", node=primary)
        (root,) = wait_for(lambda: copies(cluster), "the copy")
        (lost,) = (node for node in cluster.nodes if str(root).startswith(f"{node.data}."))
        lost.kill_all()
        record = command.result()
    assert record["state"] == "succeeded" and record["member"] not in (lost.name, primary.name)
    assert f"Member {lost.name} does not answer" in record["log"]
    lost.start()
    wait_for(lambda: not copies(cluster), "the removal of the first copy")
