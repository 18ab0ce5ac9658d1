"""Equal disks fill together. The owner is warned, and can release a reserve to drop what has filled them."""

import contextlib
import json
import os
import threading
from pathlib import Path

import psycopg2
import pytest

from lab import isolation
from lab.features.backups import new_directory
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.procedures import terminal
from lab.features.small_disk import SmallHost, mount_disk
from lab.host import init_cluster
from lab.processes import wait_for
from lab.sql import query

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
APPLICATION = {"user": "shop", "password": "secret", "dbname": "shop"}


def shop_cluster(make_cluster, size):
    cluster = init_cluster(make_cluster, size, options=["--ttl=10", "--database=shop"], host_type=SmallHost)
    cluster.primary().sql("alter role shop password 'secret'")
    query(cluster.primary().dsn(**APPLICATION), "create table orders (n int)",
          "create table log (line text)", "alter table log alter line set storage external")
    wait_held(cluster, 64)
    return cluster


def wait_held(cluster, megabytes):
    def held():
        return [row.get("Held MB") for row in json.loads(cluster.cli("reserve", "--format=json").stdout)]

    wait_for(lambda: held() == [megabytes] * len(cluster.nodes), f"a reserve of {megabytes} MB")


@contextlib.contextmanager
def logging_application(cluster, rows, pause):
    """It retries for ever. Yields the acknowledged orders, and the errors."""
    stop, orders, errors = threading.Event(), [], []
    dsn = cluster.multi_dsn(**APPLICATION)

    def write():
        while not stop.wait(pause):
            number = len(orders) + len(errors)
            try:
                query(dsn, f"insert into orders values ({number});"
                           f"insert into log select repeat('x', 4000) from generate_series(1, {rows})")
                orders.append(number)
            except psycopg2.Error as error:
                errors.append(str(error))
                stop.wait(0.2)

    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    try:
        yield orders, errors
    finally:
        stop.set()
        thread.join(30)


def assert_kept_out(node):
    with pytest.raises(psycopg2.OperationalError, match="pg_hba.conf rejects"):
        node.connect(**APPLICATION)


def test_one_table_fills_all_disks(make_cluster):
    cluster = shop_cluster(make_cluster, 3)
    first = cluster.nodes[0]
    # This standby falls behind by more than its reserve, so it must also give up its old WAL.
    # As on a larger disk. Only a restartpoint frees that WAL, so none may have used up the checkpoint below.
    cluster.cli("edit-config", "-p", "wal_keep_size=128MB", "-p", "max_wal_size=1GB", "--force")
    Path(cluster.nodes[2].disk, "other").write_bytes(bytes(70 << 20))
    query(first.dsn(dbname="shop"), "insert into log select repeat('x', 4000) from generate_series(1, 14000)",
          "checkpoint")
    with logging_application(cluster, 500, 0.01) as (orders, errors):
        # If the primary's disk is the last to fill, its commits wait for a standby instead of failing.
        wait_for(lambda: len(errors) >= 20 or ("commits_wait", "wrong", None) in in_api(first), "full disks")
        for node in cluster.nodes:
            seen_everywhere(first, "disk_full", "wrong", node)
        assert "pgquorum failover" not in cluster.cli("explain", check=False).stdout
        wait_held(cluster, 64)  # S125

        assert cluster.cli("reserve", "release", "--force").stdout.count("released 64 MB") == 3
        primary = cluster.wait_primary()
        assert_kept_out(primary)
        seen_everywhere(first, "applications_kept_out", "wrong", primary)
        # While its disk counts as full, the primary may hand over to a standby that has measured room.
        drop = ("psql", "-d", "shop", "-c", "drop table if exists log", "-c", "checkpoint")
        wait_for(lambda: cluster.cli(*drop, check=False).returncode == 0, "a primary that drops the table")
        gone_everywhere(first, "disk_full")
        cluster.settle()
    primary, absent = cluster.primary(), cluster.standbys()[0]
    assert absent.stop() == 0
    assert f"{primary}: applications are admitted" in cluster.cli("reserve", "admit", node=primary, check=False).stdout
    absent.start()
    cluster.settle()
    wait_held(cluster, 64)
    gone_everywhere(first, "applications_kept_out")
    for node in cluster.nodes:
        assert set(orders) <= {row[0] for row in query(node.dsn(**APPLICATION), "select n from orders")}


def test_full_hosts_that_boot_without_a_majority(make_cluster):
    cluster = shop_cluster(make_cluster, 3)
    first, second, third = cluster.nodes
    for node in cluster.nodes:
        node.kill_all()
    for node in cluster.nodes:
        node.fill()
    first.start()
    wait_for(lambda: first.rest("/reserve")[1]["held_bytes"], "the agent")
    result = cluster.cli("reserve", "release", "--force", node=first, check=False)
    assert "n1: released 64 MB" in result.stdout and "n2 does not answer" in result.stderr, result
    for node in (second, third):
        assert f"{node}: released" in cluster.cli("reserve", "release", "--force", node=node, check=False).stdout
        node.start()
    cluster.wait_healthy()
    for node in cluster.nodes:
        assert_kept_out(node)
    assert "no room to refill" in cluster.cli("reserve", "admit", check=False).stderr
    cluster.cli("reserve", "admit", "--force")
    query(cluster.multi_dsn(**APPLICATION), "insert into orders values (1)")
    for node in cluster.nodes:
        Path(node.disk, "filler").unlink()
    wait_held(cluster, 64)


def test_reinit_of_a_standby_that_has_used_up_its_reserve(make_cluster):
    cluster = shop_cluster(make_cluster, 2)
    primary, standby = cluster.nodes
    cluster.cli("reserve", "release", "--force")
    standby.fill("data/filler")
    wait_for(lambda: f"pgquorum reinit {standby}" in str(primary.rest("/findings")), "the advice")
    if standby.postmaster():
        standby.kill_postmaster()  # an orderly stop would free a few blocks
    standby.fill("data/filler")
    cluster.cli("reinit", standby.name, "--force", "--wait", limit=60)
    cluster.cli("reserve", "admit")
    wait_held(cluster, 64)


def test_a_waiting_backup_does_not_use_the_released_room(make_cluster):
    """Its restart, its backup and its proof would each begin another WAL segment."""
    cluster = shop_cluster(make_cluster, 1)
    node, = cluster.nodes
    query(node.dsn(**APPLICATION), "insert into log select repeat('x', 4000) from generate_series(1, 20000)")
    node.kill_all()
    node.fill()
    node.start()
    wait_for(lambda: node.rest("/reserve")[1]["held_bytes"], "the agent")
    assert "released 64 MB" in cluster.cli("reserve", "release", "--force").stdout
    with terminal(node, "backup", "setup", "--force", "--repository", str(new_directory(cluster))) as setup:
        seen_everywhere(node, "procedure_waiting", "note", words="pgquorum reserve admit")
        cluster.cli("psql", "-d", "shop", "-c", "drop table log", "-c", "checkpoint")
        Path(node.disk, "filler").unlink()
        cluster.cli("reserve", "admit")
        assert setup.wait(120) == 0


def test_warning_and_who_is_kept_out(make_cluster):
    cluster = shop_cluster(make_cluster, 1)
    node, = cluster.nodes
    with logging_application(cluster, 200, 1):
        wait_for(lambda: "public.log of database shop" in in_api(node).get(("disk_filling", "risk", node.name), ""),
                 "a warning with the table", 150)
    assert not {"disk_low", "disk_full"} & {code for code, _, _ in in_api(node)}

    disk = Path(node.directory, "second")
    mount_disk(cluster, disk, 100)
    cluster.make_directory(str(disk / "space"))
    node.sql(f"create tablespace extra location '{disk}/space'")
    cluster.cli("edit-config", "--force", "-s", "disk_reserve=30MB")
    wait_held(cluster, 30 + 20)

    node.sql("create role dba superuser login password 'secret'")
    for name in ("all", "+dba", "a #b", '""'):  # pg_hba.conf must take each for a name, or not get it
        node.sql(f'create role "{name}" login')
    rules = Path(node.data, "pg_hba.conf").read_text()
    with contextlib.closing(node.connect(**APPLICATION)) as application, \
            contextlib.closing(node.connect(user="dba", password="secret")) as owner:
        assert cluster.cli("reserve", "release", "--force").stderr == ""
        owner.cursor().execute("select")
        with pytest.raises(psycopg2.OperationalError):
            application.cursor().execute("select")
    assert_kept_out(node)
    node.connect(user="dba", password="secret").close()  # S126
    assert [path.stat().st_size >> 20 for path in Path(node.directory).rglob("*.pgquorum-reserve")] == [0, 0]
    cluster.cli("reserve", "admit")
    assert Path(node.data, "pg_hba.conf").read_text() == rules

    assert node.stop() == 0
    cluster.cli("reset", "--force", "--dissolve")
    assert not list(Path(node.directory).rglob("*.pgquorum-reserve*"))
