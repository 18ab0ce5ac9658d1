"""Block-level backups are small, and restore every row. They also run on PostgreSQL 18."""

import os
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lab.features.backups import (UNSCHEDULED, assert_not_restorable, backed_up_cluster, backup, backup_json,
                                  failed_proof, new_directory)
from lab.features.blocks import fill, kinds
from lab.features.chains import backup_around, contents, ddl_chain, listed, restore_each
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.procedures import procedures
from lab.features.restore import refused, restore
from lab.host import init_cluster
from lab.processes import environment, freeze, run, thawing, wait_for
from lab.story import step

pytestmark = pytest.mark.usefixtures("with_blocks")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_ddl_during_a_chain_from_a_standby(make_cluster):
    cluster, points = ddl_chain(make_cluster)
    assert kinds(cluster) == [("full", True)] + [("incr", True)] * 4
    assert points[-1][0] in backup(cluster, "verify").stdout
    restore_each(make_cluster, cluster, points)


def test_a_small_change_is_a_small_backup(make_cluster):
    cluster = init_cluster(make_cluster, size=1, options=["--ttl", "30"])
    primary, repository = cluster.primary(), new_directory(cluster)
    fill(primary, "large", 100000)
    said = backup(cluster, "setup", "--repository", str(repository), "--encrypt", *UNSCHEDULED).stdout
    assert "only changed blocks" in said

    with step("one row in 100,000 costs at most a twentieth"):
        primary.sql("UPDATE large SET words = 'changed' WHERE n = 50000")
        backup(cluster, "now")
        full, incremental = listed(cluster)
        assert incremental["stored"] <= full["stored"] / 20

    with step("a restore over the only copy puts the changed blocks back"):
        expected, moment = contents(primary), primary.value("SELECT clock_timestamp()::text")
        primary.sql("DELETE FROM large WHERE n % 1000 = 0")
        restore(cluster, "--to", moment, "--in-place", "--switch", "--force")
        assert contents(cluster.wait_primary()) == expected
        restore(cluster, "finish", "--force")

    with step("damage in the full backup's blocks is found before the only copy is overwritten"):
        blocks = max(repository.glob(f"backup/*/{full['label']}/bundle/*"), key=lambda path: path.stat().st_size)
        with blocks.open("r+b") as file:
            file.seek(blocks.stat().st_size // 2)
            file.write(b"damaged")
        said = refused(cluster, "--to=latest", f"--backup={incremental['label']}", "--in-place", "--force")
        assert "nothing was overwritten" in said and contents(cluster.wait_primary()) == expected
        assert "cannot restore the backup" in failed_proof(cluster)


def source_of(said):
    return re.search(r"from the standby (\w+)", said)[1]


def test_incremental_backups_keep_their_standby(make_cluster):
    """The setup moves the primary, whose pages keep command IDs that the other standby has never seen."""
    cluster = init_cluster(make_cluster, options=["--ttl", "30"])
    cluster.primary().sql("CREATE TABLE large (n int, words text) WITH (autovacuum_enabled = off);"
                          "INSERT INTO large SELECT n, md5(n::text) FROM generate_series(1, 300000) n")
    cluster.primary().sql("VACUUM FREEZE ANALYZE")
    said = backup(cluster, "setup", "--repository", str(new_directory(cluster)), *UNSCHEDULED).stdout
    source, primary = cluster.node(source_of(said)), cluster.settle()
    (other,) = (node for node in cluster.standbys() if node is not source)

    with step("while it is a little behind"), ThreadPoolExecutor() as pool:
        with thawing(freeze(lambda: source.backends("startup"))):
            cluster.new_table()
            position = int(primary.value("SELECT pg_current_wal_flush_lsn() - '0/0'"))
            wait_for(lambda: other.rest("/patroni")[1]["xlog"]["replayed_location"] >= position, "the other's replay")
            taken = pool.submit(backup, cluster, "now")
            wait_for(lambda: (row := procedures(primary)[-1])["kind"] == "backup" and row["log"], "the choice")
        assert source_of(taken.result().stdout) == source.name

    with step("after a restart of the standbys and their agents"):
        for node in (other, source):
            node.stop()
            node.start()
            cluster.settle()
        assert source_of(backup(cluster, "now").stdout) == source.name
        full, *incremental = listed(cluster)
        assert sum(row["stored"] for row in incremental) <= full["stored"] / 20

    with step("a full backup reads the other standby, which is then kept"):
        assert [source_of(backup(cluster, "now", *words).stdout) for words in (["--full"], [])] == [other.name] * 2


def test_a_file_that_is_empty_only_on_the_standby(make_cluster):
    """pgBackRest then finds less than it has listed, as when a file is truncated during the backup."""
    cluster = backed_up_cluster(make_cluster, size=2)
    primary, (standby,) = cluster.primary(), cluster.standbys()
    fill(primary, "queue", 40000)
    backup(cluster, "now")
    primary.sql("DELETE FROM queue")
    size = "SELECT pg_relation_size('queue')"
    wait_for(lambda: primary.sql("VACUUM queue") or standby.value(size) == 0, "an empty file on the standby")

    def refill():
        standby.sql("SELECT pg_wal_replay_pause()")
        wait_for(lambda: standby.value("SELECT pg_get_wal_replay_pause_state() = 'paused'"), "the pause")
        primary.sql("INSERT INTO queue SELECT n, repeat('x', 64) FROM generate_series(1, 40000) n")

    backup_around(cluster, refill, replayed=False)
    assert standby.value(size) == 0
    standby.sql("SELECT pg_wal_replay_resume()")
    cluster.wait_caught_up()
    backup(cluster, "now")
    assert kinds(cluster) == [("full", True)] + [("incr", True)] * 3
    backup(cluster, "verify")


@pytest.mark.parametrize("kind", ["--blocks", "--no-blocks"])
def test_a_chain_that_lacks_a_file_is_reported_and_ended(make_cluster, kind):
    cluster = backed_up_cluster(make_cluster, kind, "--encrypt", size=1)
    node = cluster.primary()
    configure(cluster, "-s", "backup.check_every=1s")
    fill(node, "large", 100000)

    def change():
        node.sql("UPDATE large SET words = random()::text WHERE n = 1")
        return backup(cluster, "now").stdout

    def largest_file(row):
        files = [path for path in cluster.repository.glob(f"backup/main/{row['label']}/*/**/*") if path.is_file()]
        return max(files, key=lambda path: path.stat().st_size)

    with step("a short file in the middle of a chain leaves the backups before it"):
        change()
        change()
        full, middle, newest = listed(cluster)
        assert newest["type"] == "incr"
        short = largest_file(middle)
        whole = short.read_bytes()
        os.truncate(short, len(whole) - 1)
        assert f"of the backup {middle['label']} is too short" in seen_everywhere(node, "backup_broken", "risk")
        said = backup(cluster, "list").stdout
        assert "Restorable from" in said and "The newest backup is BROKEN" in said, said
        assert f"The backup {full['label']} was restored" in backup(cluster, "verify").stdout
        short.write_bytes(whole)
        gone_everywhere(node, "backup_broken")

    with step("without a file of the only full backup, nothing is restorable"):
        largest_file(full).unlink()
        assert_not_restorable(cluster, "backup_unrestorable")
        said = refused(cluster, "--to=latest", "--force")
        assert f"of the backup {full['label']} is missing" in said and f"--backup {newest['label']}" in said, said

    with step("the next backup is full, and the one after it incremental"):
        assert "so this one is full" in change()
        change()
        assert [row["type"] for row in listed(cluster)] == ["full", "incr", "incr", "full", "incr"]
        gone_everywhere(node, "backup_unrestorable")
        assert "broken" not in backup_json(cluster, "list"), "an old chain may be expiring"
        assert listed(cluster)[-1]["label"] in backup(cluster, "verify").stdout


def test_backups_that_were_taken_by_hand_are_judged_too(make_cluster):
    cluster = backed_up_cluster(make_cluster, "--no-blocks", size=1)
    node = cluster.primary()
    configure(cluster, "-s", "backup.check_every=1s")
    node.sql(f"CREATE TABLESPACE space LOCATION '{new_directory(cluster, 'space')}'")
    fill(node, "large", 20000)
    node.sql("ALTER TABLE large SET TABLESPACE space")
    Path(node.data, os.fsdecode(b"notes=\xe4.gz")).write_text("a name that is not UTF-8")

    def by_hand(*options):
        """Returns the new backup's directory, once the check has accepted it."""
        count = len(listed(cluster))
        node.sql("UPDATE large SET words = random()::text WHERE n = 1")
        run(["pgbackrest", f"--config={node.raft}/backup/pgbackrest.conf", "--stanza=main", "backup", *options],
            env=environment(PGPASSWORD=node.password()))
        shown = wait_for(lambda: (now := backup_json(cluster, "list"))["count"] > count and now, "the new backup")
        label = shown["backups"][-1]["label"]
        assert "broken" not in shown and "unprotected" not in shown, shown
        return cluster.repository / "backup/main" / label

    by_hand("--type=full", "--no-repo1-bundle", "--compress-type=gz")
    by_hand("--type=full", "--repo1-bundle-limit=8KiB", "--compress-type=none")
    by_hand("--type=full", "--repo1-bundle-limit=8KiB", "--repo1-block")
    incremental = by_hand("--type=incr", "--repo1-bundle-limit=8KiB", "--repo1-block")
    next(incremental.glob("pg_tblspc/**/*.pgbi")).unlink()
    seen_everywhere(node, "backup_broken", "risk", words="the file pg_tblspc/")
    by_hand("--type=diff")
