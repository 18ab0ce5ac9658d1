"""Block-level backups are small, and restore every row. They also run on PostgreSQL 18."""

import os

import pytest

from lab.features.backups import UNSCHEDULED, backed_up_cluster, backup, failed_proof, new_directory
from lab.features.blocks import fill, kinds
from lab.features.chains import backup_around, contents, ddl_chain, listed, restore_each
from lab.features.restore import refused, restore
from lab.host import init_cluster
from lab.processes import wait_for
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
