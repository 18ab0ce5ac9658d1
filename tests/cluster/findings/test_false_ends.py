"""An alarm does not end merely because the primary, which has the facts for its rule, is another one."""

from lab.features.backups import archive, backed_up_cluster
from lab.features.configuration import configure
from lab.processes import wait_for


def has_event(node, kind):
    events = node.rest("/activity")[1]["events"]
    return any(event.get(kind, {}).get("code") == "backup_unrestorable" for event in events)


def test_a_failover_closes_no_gap_in_the_archive(make_cluster):
    """The segment is the archive's last, so the new primary sees no gap at first. It later archives its own copy."""
    cluster = backed_up_cluster(make_cluster)
    primary = cluster.settle()
    standbys = cluster.standbys()
    configure(cluster, "-s", "backup.check_every=2s")
    primary.sql("create table t ()")
    pattern = f"archive/main/*/*/{archive(cluster)}-*"
    next(cluster.repository.glob(pattern)).unlink()
    wait_for(lambda: all(has_event(node, "began") for node in standbys), "the alarm")
    primary.kill_all()
    successor = cluster.wait_primary(other_than=primary)
    untrue = set()

    def is_filled():
        shown, resolved = successor.rest("/backups")[1], has_event(successor, "resolved")
        if any(cluster.repository.glob(pattern)):
            return True
        if resolved:
            untrue.add("resolved")
        if shown.get("window_checked") and not shown["gaps"]:
            untrue.add("restorable")
        return False

    wait_for(is_filled, "the segment")
    assert not untrue
    wait_for(lambda: has_event(successor, "resolved"), "the end of the alarm")
