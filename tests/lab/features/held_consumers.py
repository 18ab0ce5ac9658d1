"""A primary whose standbys confirm nothing, for tests of what the commit module then holds."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from lab.cluster import Cluster, Node
from lab.features.configuration import configure
from lab.features.synchronous import names
from lab.host import init_cluster
from lab.processes import freeze, thawing, wait_for
from lab.story import with_long_lease


def publisher(make_cluster: Callable[..., Cluster], size: int, *settings: str, **more: Any) -> tuple[Cluster, Node]:
    """Strict mode, or a slow test would see the primary give up on its standbys. No slot restarts them."""
    cluster = with_long_lease(init_cluster(make_cluster, size=size, **more))
    configure(cluster, "-p", "wal_level=logical", "-s", "slots_automatic=false", *settings)
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = cluster.settle()
    primary.sql("create table orders (id bigint primary key); create publication orders for table orders")
    configure(cluster, "-s", "synchronous_mode_strict=true")
    return cluster, primary


def set_strict(primary: Node, strict: bool) -> None:
    """Of a primary without a standby, whose commits then wait or do not."""
    configure(primary.cluster, "-s", f"synchronous_mode_strict={strict}")
    wait_for(lambda: bool(names(primary)) == strict, "the list of standbys")


def stalled(primary: Node, *standbys: Node) -> AbstractContextManager[Any]:
    senders = primary.sql("select pid from pg_stat_replication where application_name in %s",
                          tuple(node.name for node in standbys))
    assert len(senders) == len(standbys)
    return thawing(freeze(lambda: [pid for pid, in senders]))


def write_locally(primary: Node, number: int) -> None:
    """A consumer cannot tell whether a commit has asked to be durable."""
    primary.sql("set synchronous_commit = local; insert into orders values (%s)", number)
