"""A server outlives its agents. It keeps the commit module of its start, or none, until a pending restart has run."""

import contextlib

from lab.features import releases
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.slots import declare_slot, wait_copied
from lab.host import init_cluster
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.processes import wait_for
from lab.sql import query
from lab.story import step, with_long_lease

MISSING = "commit_module_missing"
QUALIFIERS = {("explain",): "a logical consumer can be ahead", ("slots",): "But a failover can undo changes",
              ("slots", "wait"): "But a failover can undo changes"}


def qualified(cluster, node):
    """The commands that qualify their promise."""
    return {words for words, text in QUALIFIERS.items() if text in cluster.cli(*words, node=node).stdout}


def pending(node):
    return set(node.rest("/patroni")[1].get("pending_restart_reason", ()))


def test_a_server_without_the_module(make_cluster):
    cluster = make_cluster(size=0)
    current, cluster.binary = cluster.binary, releases.install(cluster, releases.TOO_OLD)
    with_long_lease(init_cluster(lambda **_: cluster))
    configure(cluster, "-s", "hold_commit_cancel=null")  # off in that release
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = declare_slot(cluster)
    wait_copied(cluster)
    cluster.settle()
    first = cluster.standbys()[0]

    with step("all agents are upgraded at once, in a pause"):
        releases.upgrade_all_at_once(cluster, current)
        assert cluster.settle() is primary

    with step("each server needs a restart"):
        for node in cluster.nodes:
            seen_everywhere(first, MISSING, "risk", node)
            wait_for(lambda node=node: pending(node) == {"hold_commit_cancel"}, f"a pending restart of {node}")
        wait_for(lambda: qualified(cluster, first) == set(QUALIFIERS), "qualified promises")

    with step("so a new slot is not protected automatically"):
        configure(cluster, "-s", "slots_automatic=true")
        primary.sql("select pg_create_logical_replication_slot('later', 'test_decoding')")
        seen_everywhere(primary, "slot_undeclared", "risk", primary, "later")
        primary.sql("select pg_drop_replication_slot('later')")

    with step("the finding's advice"):
        cluster.cli("restart", "--rolling", "--pending", "--force")
        cluster.settle()
        gone_everywhere(first, MISSING)
        wait_copied(cluster)
        assert qualified(cluster, first) == set() and not any(map(pending, cluster.nodes))

    with step("no module holds a consumer of an asynchronous cluster"):
        configure(cluster, "-s", "synchronous_mode=off")
        wait_for(lambda: ("slots", "wait") in qualified(cluster, first), "a qualified promise")


def test_a_subscriber_goes_through_the_upgrade(make_cluster):
    """The module of 0.8.0 holds a sender, so its automatic slot stays until the restart, and after it."""
    cluster = make_cluster(size=0)
    current, cluster.binary = cluster.binary, releases.install(cluster, releases.TOO_OLD)
    with_long_lease(init_cluster(lambda **_: cluster))
    configure(cluster, "-p", "wal_level=logical")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = cluster.settle()
    primary.sql("create table orders (id int primary key); create publication orders for table orders")

    with contextlib.closing(PlainPostgres(f"{cluster.directory}/outside", *free_ports(1))) as outside:
        outside.create()
        outside.start("wal_retrieve_retry_interval=500ms")
        query(outside.dsn(), "create table orders (id int primary key)",
              f"create subscription cdc connection $${cluster.multi_dsn()}$$ publication orders")

        def generation_after_row(number):
            leader = cluster.settle()
            leader.sql("insert into orders values (%s)", number)
            wait_for(lambda: query(outside.dsn(), "select count(*) from orders") == [(number,)], "every row")
            cluster.cli("slots", "wait", "cdc", "--timeout", "110")
            return leader.rest("/slots")[1]["slots"]["cdc"]["generation"]

        generation = generation_after_row(1)
        with step("the agents are upgraded, and the servers run on"):
            releases.upgrade_all_at_once(cluster, current)
            for node in cluster.nodes:
                wait_for(lambda node=node: pending(node) == {"commit_module"}, f"a pending restart of {node}")
            assert generation_after_row(2) == generation and qualified(cluster, primary) == set()

        with step("the rolling restart"):
            cluster.cli("restart", "--rolling", "--pending", "--force")
            assert generation_after_row(3) == generation and not any(map(pending, cluster.nodes))
