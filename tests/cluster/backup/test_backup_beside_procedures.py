"""The repository stays restorable through the other procedures."""

from lab.features.backups import assert_restorable, backup, new_directory, rows
from lab.features.findings import in_doctor
from lab.features.major_upgrade import old_cluster, to, upgrade
from lab.features.restore import insert, restore
from lab.processes import wait_for


def test_switchover_restore_rotation_upgrade_and_failover(make_cluster):
    cluster = old_cluster(make_cluster, 13)
    repository = new_directory(cluster)
    backup(cluster, "setup", f"--repository={repository}", "--verify-every=0")
    cluster.settle()
    insert(cluster, 1)
    cluster.switchover()

    target = insert(cluster, 2)
    insert(cluster, 3)
    restore(cluster, "--to", target, "--force", "--switch")
    restore(cluster, "undo", "--force")
    cluster.settle(limit=180)
    cluster.cli("rotate", "--now", "--force", limit=300)

    upgrade(cluster, *to(15), "--yes")
    insert(cluster, 4)
    upgrade(cluster, "rollback", "--yes")
    lost = cluster.settle(limit=180)
    lost.kill_all()
    primary = cluster.wait_primary()
    insert(cluster, 5)
    backup(cluster, "now")
    assert rows(primary) == [1, 2, 3, 5]

    def only_the_loss_is_wrong():
        wrong = [key for key in in_doctor(primary) if key[1] == "wrong" and key[2] != lost.name]
        if wrong:
            raise ValueError(wrong)
        return True

    wait_for(only_the_loss_is_wrong, "nothing wrong but the lost member")

    def on_the_old_version(**options):
        spare = make_cluster(**options)
        spare.bin_dir = cluster.bin_dir
        return spare

    assert_restorable(on_the_old_version, cluster, repository)
