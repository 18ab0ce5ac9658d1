"""What `restore undo` removes."""

import os
import shutil

from lab.features.backups import backed_up_cluster, rows
from lab.features.restore import assert_everywhere, beside, insert, prepare, restore
from lab.story import step


def test_an_undo_keeps_the_former_data_of_the_worker(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    target = insert(cluster, 1)
    insert(cluster, 2)
    keeper = assert_everywhere(cluster, [1, 2])
    worker = next(node for node in cluster.nodes if node is not keeper)
    table = keeper.value("select pg_relation_filepath('t')")

    with step("the keeper's disk loses a table's file before the undo"):
        prepare(cluster, target, "--new-directory", "--member", worker.name)
        restore(cluster, "switch", "--force")
        assert_everywhere(cluster, [1], but=keeper)
        assert "restore_directory_kept" not in cluster.cli("doctor", node=worker, check=False).stdout
        os.truncate(os.path.join(keeper.data, table), 0)
        said = restore(cluster, "undo", "--force").stdout
        assert rows(keeper) == []

    with step("the worker's former data still has it"):
        assert len(beside(worker)) == 1
        (kept,) = beside(worker)
        assert f"{worker.name} keeps its own former data in DATA_DIR{kept.suffix}" in said
        assert os.path.getsize(kept / table) > 0 and (kept / "global/pg_control").exists()

    with step("doctor names that directory until it is removed"):
        assert f"remove {kept} on {worker.name}" in cluster.cli("doctor", node=worker, check=False).stdout
        shutil.rmtree(kept)
        assert "restore_directory_kept" not in cluster.cli("doctor", node=worker, check=False).stdout
