"""`pgquorum backup verify`."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lab.features.backups import backed_up_cluster, backup, backup_json, proof_copies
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
    wait_for(lambda: "Last proven at" in backup(cluster, "list", check=False).stdout, "the repeated proof", limit=120)
    cleaned()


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
