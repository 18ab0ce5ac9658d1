"""The synchronous set, as the cluster records it and PostgreSQL uses it."""

from lab.processes import wait_for

BLOCK = "pgquorum_has_not_promoted_this_server"  # the value on each server that does not lead


def record(cluster):
    """(leader, [standbys], quorum) as replicated, None when there is none."""
    node = next(n for n in cluster.nodes if n.running())
    entry = node.rest("/state")[1].get("sync")
    if not entry:
        return None
    names = entry["sync_standby"]
    return entry["leader"], names.split(",") if names else [], entry["quorum"]


def names(node):
    return node.value("show synchronous_standby_names")


def wait_standbys(cluster, count, quorum=0):
    """The set is full: `count` standbys of the present leader. Returns their nodes."""

    def condition():
        leader = cluster.wait_primary()
        found = record(cluster)
        if not found or found[0] != leader.name or len(found[1]) != count or found[2] != quorum:
            raise ValueError(f"leader {leader}, set {found}")
        return [cluster.node(name) for name in found[1]]

    standbys = wait_for(condition, f"{count} synchronous standbys, quorum {quorum}", 60)
    cluster.wait_applied()
    return standbys
