"""What takes the lock from a primary, again and again: each is called with the cluster and its primary."""

from lab import processes


def switchover(cluster, _primary):
    cluster.cli("switchover", "--force")


def postmaster_killed(_cluster, primary):
    primary.kill_postmaster()


def service_restarted(_cluster, primary):
    assert primary.stop() == 0
    primary.start()


def node_lost(cluster, primary):
    primary.kill_all()
    cluster.wait_primary(other_than=primary)
    primary.start()


def node_frozen(cluster, primary):
    frozen = primary.freeze_all()
    try:
        cluster.wait_primary(other_than=primary)
    finally:
        processes.thaw(frozen)


def power_cut(nodes):
    """None of them sees another die."""
    for node in nodes:
        node.freeze_all()
    for node in nodes:
        node.kill_all()
