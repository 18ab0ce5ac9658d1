"""Backups, programs and elections after a major upgrade. Backups go from 13 to 15, which each pgBackRest knows."""

import os
import shutil
from pathlib import Path

from lab.cluster import merge
from lab.features import pgbackrest
from lab.features.backups import INIT, UNSCHEDULED, archive, backup, backup_json, new_directory, rows
from lab.features.configuration import set_in_auto_conf
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.major_upgrade import (assert_version, major_on_disk, major_running, old_cluster, record, refused, to,
                                        upgrade)
from lab.features.pgbackrest import tool
from lab.features.reset import reset, stop, targets
from lab.host import Host, token
from lab.postgres_versions import programs_of
from lab.processes import freeze, run, wait_for
from lab.sql import query


def restored(make_cluster, repository, major, *options):
    host = Host(make_cluster(size=0), "m1")
    host.complete(*INIT, str(repository), "--bin-dir", programs_of(major), *options)
    assert major_running(host) == major
    found = rows(host)
    host.stop()
    return found


def test_backups_across_an_upgrade_and_a_rollback(make_cluster):
    cluster = old_cluster(make_cluster, 13, size=2)
    repository = new_directory(cluster)
    backup(cluster, "setup", "--repository", str(repository), *UNSCHEDULED)
    primary = cluster.wait_healthy()
    primary.sql("create table t as select 1 as n")
    before = primary.value("select clock_timestamp()::text")
    primary.sql("insert into t values (2)")

    said = upgrade(cluster, *to(15), "--yes", "--keeper", cluster.standbys()[0].name).stdout
    assert "backups continue with PostgreSQL 15" in said
    listed = backup_json(cluster, "list")
    assert (listed["count"], listed["former"]) == (1, 1)
    primary.sql("insert into t values (3)")
    archive(cluster)
    assert restored(make_cluster, repository, 15) == [1, 2, 3]

    assert "backups continue with PostgreSQL 13" in upgrade(cluster, "rollback", "--yes").stdout
    assert major_on_disk(primary) == 15  # there is no third member
    upgrade(cluster, "finish", "--yes")
    assert_version(cluster, 13).sql("insert into t values (4)")
    assert "Backups from before an upgrade or its rollback: 2." in backup(cluster, "list").stdout
    backup(cluster, "verify")
    refusal = cluster.cli("restore", "--to", before, "--force", check=False)
    assert "init --from-backup" in refusal.stdout + refusal.stderr
    archive(cluster)
    assert restored(make_cluster, repository, 13) == [1, 2, 4]
    assert restored(make_cluster, repository, 13, "--to", before) == [1]
    assert restored(make_cluster, repository, 15, "--backup", listed["backups"][0]["label"]) == [1, 2, 3]


def test_the_stanza_moves_once_the_repository_allows_it(make_cluster):
    cluster = old_cluster(make_cluster, 13, size=1)
    repository, primary = new_directory(cluster), cluster.primary()
    backup(cluster, "setup", "--repository", str(repository), *UNSCHEDULED)
    (stanza,) = (repository / "archive").iterdir()
    stanza.chmod(0o550)
    assert "archiving fails" in refused(cluster, *to(15), "--yes")
    seen_everywhere(primary, "stanza_outdated", "wrong")
    wait_for(lambda: primary.log().count("stanza-upgrade has failed") > 5, "the sixth attempt", 120)
    stanza.chmod(0o750)
    wait_for(lambda: record(cluster)["state"] == "succeeded", "the end of the upgrade", 120)
    gone_everywhere(primary, "stanza_outdated")
    listed = backup_json(cluster, "list")
    assert (listed["count"], listed["former"]) == (1, 1)
    archive(cluster)


def test_a_keeper_and_an_upgraded_member_are_reset_and_join_again(make_cluster):
    cluster = old_cluster(make_cluster, 15)
    primary, *others = cluster.nodes
    primary.sql("create table t as select 1 as n")
    upgrade(cluster, *to(17), "--yes")
    for host, major in zip(reversed(others), (15, 17)):
        cluster.cli("leave", "--force", node=host)
        stop(host)
        assert (targets(reset(host, "--force"))["data directory"] / "PG_VERSION").read_text() == f"{major}\n"
        assert os.listdir(host.data) == [] and not Path(host.data + ".upgrade").exists()
        if major == 15:
            upgrade(cluster, "finish", "--yes")
        text = token(primary, "create")["token"]
        assert "PostgreSQL 17" in host.setup("join", text)["error"]
        host.join(text, "--bin-dir", programs_of(17))
        wait_for(lambda: rows(host) == [1], f"the base backup of {host}")
    assert_version(cluster, 17)


def test_own_files_own_pgbackrest_and_no_old_programs(make_cluster):
    """The new programs are beside the configured ones."""
    cluster = make_cluster(size=2, ttl=20)
    repository, versions = new_directory(cluster), new_directory(cluster, "versions")
    for major in (13, 15):
        (versions / str(major)).symlink_to(os.path.dirname(programs_of(major)))
    for node in cluster.nodes:
        node.environ = pgbackrest.variables(str(repository), node.directory, node.data, node.pg_port)
        own = {"bin_dir": f"{versions}/13/bin", "parameters": {"password_encryption": "scram-sha-256"}}
        node.extra = merge(pgbackrest.settings(), {"postgresql": own})
        node.write_config()
    primary = cluster.start().wait_healthy()
    (standby,) = cluster.standbys()
    tool(primary, "stanza-create")
    primary.sql("create table t as select 1 as n")
    tool(primary, "--type=full", "backup")
    for node, value in ((primary, "7MB"), (standby, "9MB")):
        set_in_auto_conf(node, "work_mem", value)
        set_in_auto_conf(node, "operator_precedence_warning", "on")

    said = upgrade(cluster, "--to", "15", "--yes", "--no-keeper").stdout
    assert "no parameter operator_precedence_warning" in said and "stanza has moved to PostgreSQL 15" in said
    assert assert_version(cluster, 15) is primary
    assert [node.value("show work_mem") for node in (primary, standby)] == ["7MB", "9MB"]
    archive(cluster)

    # The replica method first delivers the backup of 13. Without the record, only the version of the source counts.
    assert standby.stop() == 0
    shutil.rmtree(standby.data)
    Path(standby.raft, "postgresql-15-programs").unlink()
    standby.start()
    wait_for(lambda: rows(standby) == [1], "a base backup")

    (versions / "13").unlink()
    for node in cluster.nodes:
        assert node.stop() == 0
        run([cluster.binary, "validate-config", node.config_path])
    assert rows(assert_version(cluster.start(), 15)) == [1]


def test_the_lag_limit_holds_after_an_upgrade(make_cluster):
    """The primary keeps its lock through the upgrade, so its position must go on counting."""
    cluster = old_cluster(make_cluster, 15)
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=off")
    primary, standby, _ = cluster.nodes
    upgrade(cluster, *to(17), "--yes")
    wait_for(lambda: standby.status("/replica?lag=1MB") == 200, f"{standby} to stream")

    freeze(lambda: primary.backends("walsender"))
    primary.sql("create table filler as select repeat('x', 1000) from generate_series(1, 20000)")
    wait_for(lambda: standby.status("/replica?lag=1MB") == 503, f"{standby} to know its lag")
    primary.kill_all()
    wait_for(lambda: "more than maximum_lag_on_failover" in standby.log(), f"{standby} to be barred")
    assert standby.value("select pg_is_in_recovery()")


def test_tables_are_analyzed_in_stages_and_catalogs_once(make_cluster):
    cluster = old_cluster(make_cluster, 15, size=1)
    (node,) = cluster.nodes
    node.sql("create database tenant")
    query(node.dsn(dbname="tenant"), "create table parent (n int) partition by list (n)",
          "create table child partition of parent default", "create table plain as select 1 as n",
          "insert into parent values (1)")
    assert "the statistics are rebuilt" in upgrade(cluster, *to(17), "--yes").stdout
    counts = dict(query(node.dsn(dbname="tenant"),
                        "select c.relname, analyze_count from pg_stat_all_tables join pg_class c on c.oid = relid"
                        " where relkind <> 't' and not relisshared"))
    assert {name: count for name, count in counts.items() if count != 1} == {
        "plain": 3, "child": 4, "pg_statistic": 0}  # ANALYZE skips the last
    assert {"parent", "pg_class", "sql_features"} <= set(counts)
