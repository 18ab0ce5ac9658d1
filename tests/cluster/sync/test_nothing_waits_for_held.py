"""No command and no stop waits for a session or a logical sender that the commit module holds.

A single member in strict mode has no standby, so nothing there ever releases them."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lab import isolation
from lab.features import major_upgrade
from lab.features.backups import backed_up_cluster
from lab.features.canceled_commits import begin_commit
from lab.features.configuration import configure
from lab.features.held import HELD_SENDER, make_strict, stall
from lab.features.restore import restore
from lab.features.slots import slots, wait_copied
from lab.features.small_disk import SmallHost
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import PATIENCE, freeze, thaw, wait_for
from lab.story import step

needs_small_disks = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()),
                                       reason="needs root and namespaces")


def one_disk_is_accepted(cluster):
    configure(cluster, "-s", "synchronous_mode_strict=false")


def three_members(make_cluster, **more):
    cluster = init_cluster(make_cluster, options=["--ttl=10"], **more)
    make_strict(cluster)
    wait_copied(cluster)
    return cluster, cluster.settle()


def freeze_receivers(cluster):
    standbys = cluster.standbys()
    return freeze(lambda: [pid for node in standbys for pid in node.backends("walreceiver")])


@needs_small_disks
def test_reserve_release_on_a_full_disk(make_cluster):
    cluster = init_cluster(make_cluster, 1, host_type=SmallHost)
    node = make_strict(cluster)
    wait_for(lambda: "64" in cluster.cli("reserve").stdout, "the reserve")
    with stall(node) as held:
        node.fill()
        released = cluster.cli("reserve", "release", "--force")
        assert "released 64 MB" in released.stdout and released.stderr == ""
        assert held.is_held()

        with step("the sessions end as soon as their commits are released"):
            one_disk_is_accepted(cluster)
            wait_for(lambda: not node.sql("select 1 from pg_stat_activity where usename = 'shop'"), "their end")


@needs_small_disks
def test_stop_on_a_full_disk(make_cluster):
    cluster = init_cluster(make_cluster, 1, host_type=SmallHost)
    node = make_strict(cluster)
    with stall(node) as held:
        node.fill()
        assert node.stop() == 0
        held.wait_failed()
    assert not node.postgres_pids()


def test_restart_and_stop(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    node = make_strict(cluster)
    with stall(node) as held:
        node.sql("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'shop'")
        cluster.cli("restart", node.name, "--force")
        held.wait_failed()
    with stall(node) as held:
        assert node.stop() == 0
        held.wait_failed()
    assert node.whole_log().count("database system is shut down") >= 3 and "immediate shutdown" not in node.whole_log()


def test_rotate(make_cluster):
    """It ends the sessions of the agent's former role, which `pgquorum psql` uses too."""
    cluster = init_cluster(make_cluster, 1)
    node = make_strict(cluster)
    former = node.superuser()["username"]
    with stall(node, user=former) as held:
        cluster.cli("rotate", "--force", limit=120)
        assert held.is_held() and node.superuser()["username"] != former
        one_disk_is_accepted(cluster)
        wait_for(lambda: not node.sql("select 1 from pg_stat_activity where usename = %s", former), "their end")


def test_a_retired_slot_is_dropped_when_its_consumer_leaves(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    node = make_strict(cluster)
    with stall(node) as held:
        configure(cluster, "-s", "slots.cdc=null")
        held.consumer.stop()
        wait_for(lambda: not node.sql(HELD_SENDER) and "cdc" not in slots(node), "the slot to go")
        assert held.is_held()
        one_disk_is_accepted(cluster)


def test_switchover(make_cluster):
    cluster, old = three_members(make_cluster)
    receivers = freeze_receivers(cluster)
    with stall(old) as held, ThreadPoolExecutor() as pool:
        switchover = pool.submit(cluster.cli, "switchover", "--force", node=old)
        held.wait_failed()
        held.consumer.stop()
        thaw(receivers)
        switchover.result()
    assert cluster.settle() is not old


def test_fencing(make_cluster):
    cluster, old = three_members(make_cluster)
    freeze_receivers(cluster)
    with stall(old) as held:
        for standby in cluster.standbys():
            standby.kill_all()
        held.wait_failed()
        wait_for(lambda: old.value("select pg_is_in_recovery()"), "a read-only server")


def test_major_upgrade(make_cluster):
    """In strict mode its checks demand standbys, so the stall begins after them."""
    cluster, primary = three_members(make_cluster, bin_dir=programs_of(15))
    with major_upgrade.upgrade_in_background(cluster, primary, *major_upgrade.to(18)) as command:
        wait_for(lambda: command.poll() is not None or major_upgrade.record(cluster).get("step") == "ready",
                 "the checks", 120)
        assert command.poll() is None, command.stdout.read()
        receivers = freeze_receivers(cluster)
        with stall(primary) as held:
            command.stdin.write("y\n")
            command.stdin.close()
            held.wait_failed()
        thaw(receivers)
        assert command.wait(180 * PATIENCE) == 0, command.stdout.read()
    assert major_upgrade.major_running(cluster.wait_primary()) == 18


def test_an_import_gives_up(make_cluster):
    """The empty database that it would replace has a session that waits for replay, while other commits go on.
    The import then removes its own database, and from PostgreSQL 15 on every DROP DATABASE waits for such a commit."""
    cluster = init_cluster(make_cluster, 2, options=["--ttl=20"])
    primary, standby = cluster.nodes
    dump = Path(cluster.directory, "dump.sql")
    dump.write_text("CREATE TABLE public.orders (n int);\n")
    words = ("database", "import", dump, "--dbname=shop")
    dropping = "select 1 from pg_stat_activity where starts_with(query, 'DROP DATABASE')"
    primary.sql("create database shop")
    standby.sql("select pg_wal_replay_pause()")
    with ThreadPoolExecutor() as pool:
        try:
            commit = begin_commit(pool, primary, primary.connect(dbname="shop"),
                                  "set synchronous_commit = remote_apply; select pg_logical_emit_message(true, '', '')")
            command = pool.submit(cluster.cli, *words, check=False)
            wait_for(lambda: command.done() or primary.sql(dropping), "the import to give up")
            assert not commit.done()
        finally:
            standby.sql("select pg_wal_replay_resume()")
    assert command.result().returncode == 1 and "is being accessed by other users" in command.result().stderr
    cluster.cli(*words)


def test_restore(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    node = make_strict(cluster)
    node.sql("select pg_create_restore_point('before')")
    with stall(node) as held:
        restore(cluster, "--to-point", "before", "--switch", "--force")
        held.wait_failed()
    assert node.sql("select 1 from events") == []
