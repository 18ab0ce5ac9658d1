"""The pgBackRest samples in conf/ with the real program, following docs/backup/own-tools.md."""

import os
import re

import pytest

from lab.cluster import merge
from lab.features import pgbackrest
from lab.features.history_files import try_out
from lab.features.pgbackrest import tool
from lab.features.replicas import link_wal, reinit
from lab.features.scripts import fill
from lab.plain_postgres import major
from lab.processes import environment, run, wait_for


@pytest.fixture(autouse=True)
def supported_server():
    version = tuple(map(int, re.findall(r"\d+", run(["pgbackrest", "version"]).stdout)))
    if version < {16: (2, 46), 17: (2, 53), 18: (2, 55)}.get(major(), ()):
        pytest.skip("the installed pgBackRest is older than this PostgreSQL")


def configure(cluster, repository, more=None):
    for node in cluster.nodes:
        node.environ = pgbackrest.variables(repository, node.directory, node.data, node.pg_port)
        node.extra = merge(pgbackrest.settings(), more or {})
        node.write_config()


def restores(node):
    """How many restores have succeeded on this node."""
    with open(os.path.join(node.directory, "main-restore.log"), encoding="utf-8") as file:
        return file.read().count("restore command end: completed successfully")


def entries(node):
    return [entry for entry, in node.sql("select entry from entries order by id")]


def add(node, entry):
    node.sql("insert into entries (entry) values (%s)", entry)


def backed_up(make_cluster):
    """A cluster of two nodes with a full backup. Without a stanza, the standby falls back to pg_basebackup."""
    cluster = make_cluster(size=2, ttl=20)
    repository = os.path.join(cluster.directory, "repository")
    cluster.make_directory(repository)
    configure(cluster, repository)
    primary = cluster.start().wait_healthy()
    primary.sql("create table entries (id serial, entry text)")
    add(primary, "before the backup")
    tool(primary, "stanza-create")
    tool(primary, "--type=full", "backup")
    return cluster, repository, primary, cluster.standbys()[0]


def test_standby_from_the_repository(make_cluster):
    cluster, _, primary, standby = backed_up(make_cluster)
    add(primary, "after it")
    disk = link_wal(cluster, standby)
    reinit(cluster, standby)
    assert restores(standby) == 1
    assert os.readlink(os.path.join(standby.data, "pg_wal")) == disk
    wait_for(lambda: entries(standby) == ["before the backup", "after it"], "the rows on the standby")


def test_bootstrap_from_a_point_in_time(make_cluster):
    """The target lies after a switchover, and before the newest backup."""
    old, repository, first, second = backed_up(make_cluster)
    add(first, "on the first primary")
    old.cli("switchover", "--leader", first.name, "--candidate", second.name, "--force")
    assert old.wait_healthy() is second
    add(second, "on the second primary")
    second.sql("select pg_sleep(1)")  # pgBackRest compares the target with the end of a backup in whole seconds
    target = second.value("select now()::text")
    add(second, "unwanted")
    timeline = "select timeline_id from pg_control_checkpoint()"
    wait_for(lambda: second.value(timeline) > 1, "the agent's checkpoint, which the manual says a backup needs")
    tool(second, "--type=incr", "backup")
    tool(second, "check")
    for node in old.nodes:
        node.kill_all()

    new = make_cluster(size=2, ttl=20, scope="restored")
    sample = pgbackrest.settings("pgbackrest-restore.yml")
    method = sample["bootstrap"]["pgbackrest"]
    method["command"] = fill(method["command"], ("2026-03-01 12:00:00+00", target))
    configure(new, repository, sample)
    primary = new.start().wait_healthy()
    add(primary, "in the new cluster")
    wanted = ["before the backup", "on the first primary", "on the second primary", "in the new cluster"]
    for node in new.nodes:
        wait_for(lambda: entries(node) == wanted, f"the restored rows on {node}")
    assert primary.timeline() == 3
    tool(primary, "--type=full", "backup")


def test_foreign_timeline(make_cluster):
    """The standby is recreated from a backup of timeline 1 while the cluster is on 2, and the copy has 3."""
    cluster, _, first, second = backed_up(make_cluster)
    cluster.cli("switchover", "--force")
    assert cluster.wait_healthy() is second
    add(second, "on timeline 2")
    tool(second, "check")
    variables = " ".join(f"{key}={value}" for key, value in second.environ.items() if key != "PGBACKREST_PG1_PATH")
    command = f"{variables} pgbackrest --stanza=main --pg1-path=$PWD"

    def restore(data):
        run(["pgbackrest", "--stanza=main", f"--pg1-path={data}", "restore"], env=environment(**second.environ))

    try_out(cluster, restore, 3, f"{command} archive-get %f %p", f"{command} archive-push %p")
    add(second, "after the copy")
    cluster.cli("reinit", cluster.scope, first.name, "--force", "--wait")
    cluster.wait_healthy()
    assert restores(first) == 1
    cluster.cli("switchover", "--force")
    assert cluster.wait_healthy() is first and first.timeline() == 4
    assert entries(first) == ["before the backup", "on timeline 2", "after the copy"]
    assert first.value("select to_regclass('of_the_copy')") is None
