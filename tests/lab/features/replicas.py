"""Where a standby gets its data and WAL from, and whether they arrive."""

import os

from lab import processes
from lab.cluster import PASSWORD
from lab.host import Host
from lab.processes import freeze, thawing, wait_for

NO_VOTE = {"raft": {"voter": False}}
# Whom a cluster follows, and by what command, is not changed by anybody.
CALLER = {"authentication": {"username": "admin", "password": PASSWORD}}
# Whom the agents log in as, on a PostgreSQL that pgquorum has not made.
ROLES = (
    f"alter role postgres password '{PASSWORD}'",
    f"create role replicator replication login password 'replication {PASSWORD}'",
    f"create role rewind_user superuser login password 'rewind {PASSWORD}'",
)


def reinit(cluster, node):
    cluster.cli("reinit", cluster.scope, node.name, "--force", "--wait")
    cluster.wait_healthy()


def link_wal(cluster, node):
    """Moves pg_wal out of the data directory, as an operator does. Returns its new path."""
    link, disk = os.path.join(node.data, "pg_wal"), os.path.join(node.directory, "wal-disk")
    node.stop()
    os.rename(link, disk)
    os.symlink(disk, link)
    node.start()
    cluster.wait_healthy()
    return disk


def tag(node, **tags):
    """Tags of a running node, known to all."""
    if isinstance(node, Host):
        node.edit({"tags": None}, reload=False)
        node.edit({"tags": tags or None})
    else:
        node.extra = {"tags": tags}
        node.write_config()
        assert node.rest("/reload", "POST", {})[0] == 202
    for other in node.cluster.nodes:
        if other.running():
            wait_for(lambda: node.cluster.members(other)[node.name].get("tags", {}) == tags,
                     f"{other} to see {tags} of {node}")


def says(node, words):
    wait_for(lambda: words in node.rest("/patroni")[1]["pgquorum"]["reason"], f"{words!r} of {node}")


def fall_behind(primary, standby):
    """Freezes the standby's walsender, then writes 3 MB."""
    (sender,) = primary.sql("select pid from pg_stat_replication where application_name = %s", standby.name)
    processes.freeze(lambda: sender)
    primary.sql("create table filler as select repeat('x', 1000) from generate_series(1, 3000)")
    wait_for(lambda: primary.cluster.members(standby)[standby.name]["lag"] > 1048576, f"the lag of {standby}")


def wait_listed(cluster, text):
    wait_for(lambda: text in cluster.cli("list", check=False).stdout, f"{text!r} in the output of list")


def follows(node, upstream):
    """The WAL receiver of `node` streams from `upstream`."""
    wait_for(
        lambda: node.sql("select sender_port from pg_stat_wal_receiver where status = 'streaming'")
        == [(upstream.pg_port,)],
        f"{node} to stream from {upstream}",
    )


def arrives(leader, node, word):
    leader.sql("create table if not exists words (a text)")
    leader.sql("insert into words values (%s)", word)
    leader.sql("select pg_switch_wal()")
    wait_for(lambda: node.sql("select 1 from words where a = %s", word), f"{word!r} on {node}")


def archiving(cluster):
    """Parameters of a common archive."""
    path = os.path.join(cluster.directory, "archive")
    cluster.make_directory(path)
    return {
        "archive_mode": "on",
        "archive_command": f"test -f {path}/%f || cp %p {path}/%f",
        "restore_command": f"cp {path}/%f %p",
    }


def leads(cluster, other_than=None):
    """The standby leader: exactly one, and it streams from elsewhere."""

    def condition():
        found = [node for node in cluster.nodes if node.status("/standby_leader") == 200]
        return found[0] if len(found) == 1 and found[0] is not other_than else None

    return wait_for(condition, f"a standby leader other than {other_than}")


def receivers_frozen(nodes):
    return thawing(freeze(lambda: [pid for node in nodes for pid in node.backends("walreceiver")]))
