"""The synchronous set, as the cluster records it and PostgreSQL uses it."""

import contextlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab.features.canceled_commits import begin_commit
from lab.features.findings import in_api
from lab.processes import wait_for

BLOCK = "pgquorum_has_not_promoted_this_server"  # the value on each server that does not lead
COMMIT = "select txid_current(), pg_logical_emit_message(true, '', '')"  # writes WAL, and needs no table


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


def counted(node):
    """The names of the members that can be synchronous, as replicated."""
    state = node.rest("/state")[1]
    return {key.removeprefix("members/") for key in state if key.startswith("members/") and state[key].get("counts")}


def wait_counted(cluster, nodes):
    expected = {node.name for node in nodes}
    running = [node for node in cluster.nodes if node.running()]
    wait_for(lambda: all(counted(node) == expected for node in running), f"only {sorted(expected)} to count")


def fail(standby):
    """Its PostgreSQL crashes and cannot start. Its agent still votes."""
    standby.prevent_start()
    standby.kill_postmaster()
    wait_for(lambda: standby.status("/health") == 503, f"{standby} to notice the crash")


def repair(standby):
    path = Path(standby.data, "pg_notify")
    path.unlink()
    standby.cluster.make_directory(path)


@contextlib.contextmanager
def waiting_commit(primary):
    """Yields the future of a commit, once the primary has reported that commits wait and that one still does."""
    pool, session = ThreadPoolExecutor(1), primary.connect()
    try:
        commit = begin_commit(pool, primary, session, COMMIT)
        wait_for(lambda: commit.done() or ("commits_wait", "wrong", None) in in_api(primary), "the finding")
        assert not commit.done(), "the commit was acknowledged without a standby"
        yield commit
    finally:
        pool.shutdown(wait=False)  # the commit may never return


def returns(commit):
    wait_for(commit.done, "the commit to return")
    commit.result()


def commits_alone(primary):
    wait_for(lambda: names(primary) == "", f"the commits of {primary} to wait for no standby")
    primary.sql(COMMIT)
