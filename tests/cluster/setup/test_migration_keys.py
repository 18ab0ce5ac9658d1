"""What Patroni 5 promises still holds after a migration, or `migrate` has refused before it changed anything."""

import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import yaml

from lab import checkers
from lab.cluster import merge
from lab.features.patroni_cluster import Patroni, ServerLog
from lab.features.replicas import ROLES, follows, leads
from lab.features.scripts import sql
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.processes import freeze, thawing, wait_for

TIMES = {"ttl": 30, "loop_wait": 1, "retry_timeout": 10}
WAITING = "select 1 from pg_stat_activity where wait_event = 'SyncRep'"


def refusal(patroni, node, *options):
    """The errors of `migrate`, which must have written nothing."""
    result = patroni.migrate(node, *options, check=False)
    assert result.returncode == 1, result
    assert not os.path.exists(node.config_path) and not Path(node.directory, "raft.password").exists()
    return result.stderr


def set_dynamic(node, change):
    assert node.rest("/config", "PATCH", change)[0] == 200
    wanted = node.rest("/config")[1]
    saved = Path(node.data, "patroni.dynamic.json")
    wait_for(lambda: yaml.safe_load(saved.read_text()) == wanted, "the saved settings")


def move(patroni, leader):
    """The steps of the manual, up to the running agents."""
    nodes = patroni.cluster.nodes
    for node in nodes:
        if node is not leader:
            patroni.cluster.give(shutil.copy(Path(leader.directory, "raft.password"), node.directory))
        wait_for(lambda: patroni.migrate(node, check=False).returncode == 0, f"{node} to be ready")
    patroni.ctl("pause", "--wait")
    for node in nodes:
        patroni.stop(node)
    for node in nodes:
        node.start()
    for node in nodes:
        wait_for(lambda: node.value("show pgquorum.refuses_alter_system") == "on", f"pgquorum's settings on {node}")


@contextmanager
def waiting_commit(primary, statement):
    """Within the block the statement's commit waits for a standby. The block must end that wait."""
    with closing(primary.connect()) as connection, ThreadPoolExecutor(1) as pool:
        commit = pool.submit(connection.cursor().execute, statement)
        try:
            wait_for(lambda: commit.done() or primary.sql(WAITING), "the commit")
            assert not commit.done()
            yield commit
            wait_for(commit.done, "the end of the wait")
        finally:
            connection.cancel()
        commit.result()


def test_keys_that_would_be_ignored(make_cluster):
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    harmless = {"restapi": {"handshake_timeout": 3, "request_timeout": 9}, "tags": {"rack": "a1"}, "loop_wait": 4,
                "postgresql": {"use_unix_socket": True, "create_replica_methods": ["mine"], "mine": {"no_params": 1}}}
    node.extra = merge(harmless, {"postgresql": {"next_local": 1}})
    with Patroni(cluster, {**TIMES, "synchronous_mode": True, "primary_race_backoff": 5}, release=5) as patroni:
        patroni.bootstrap()
        set_dynamic(node, {"next_guarantee": True, "slots": {"s": {"type": "physical", "next_entry": 1}},
                           "postgresql": {"next_section": {"a": 1}, "custom_conf": os.devnull}})
        keys = ["postgresql.next_local", "next_guarantee", "slots.s.next_entry", "postgresql.next_section",
                "postgresql.custom_conf"]
        assert sorted(re.findall(r"--ignore-key (\S+)", refusal(patroni, node))) == sorted(keys)
        options = [f"--ignore-key={key}" for key in keys]
        assert re.findall(r"--ignore-key (\S+)", refusal(patroni, node, *options[1:])) == keys[:1]

        nearest = {"remote_only": "synchronous", "prefer_remote": "synchronous", "balanced": "synchronous",
                   "local_only": "standby", "prefer_local": "standby"}
        for value, mode in nearest.items():
            set_dynamic(node, {"synchronous_cross_site": value})
            assert f"site_mode={mode}`" in refusal(patroni, node, *options, "--ignore-key=synchronous_cross_site")
        set_dynamic(node, {"synchronous_cross_site": "any"})
        patroni.migrate(node, *options)


def test_sites_role_sections_and_a_delayed_standby(make_cluster):
    cluster = make_cluster(size=4)
    primary, east, west, delayed = cluster.nodes
    for node, site in zip(cluster.nodes, ("east", "east", "west", "west"), strict=True):
        node.extra = {"site": site}
    delayed.extra |= {"tags": {"nofailover": True, "nosync": True},
                      "postgresql": {"parameters_replica": {"recovery_min_apply_delay": "1h"}}}
    dcs = {**TIMES, "synchronous_mode": True, "synchronous_mode_strict": True, "synchronous_cross_site": "remote_only",
           "postgresql": {"parameters_replica": {"work_mem": "9MB", "archive_cleanup_command": "true"}}}

    def role_settings():
        names = ("work_mem", "archive_cleanup_command", "recovery_min_apply_delay")
        return [[node.value(f"show {name}") for name in names] for node in (east, west, delayed)]

    with Patroni(cluster, dcs, release=5) as patroni:
        patroni.bootstrap()
        wait_for(lambda: primary.value("show synchronous_standby_names") == west.name, "the western standby")
        under_patroni = role_settings()
        assert under_patroni == [["9MB", "true", "0"], ["9MB", "true", "0"], ["4MB", "", "1h"]]
        assert "site_mode=synchronous" in refusal(patroni, primary)
        patroni.ctl("edit-config", "--force", "-s", "site_mode=synchronous")
        with_site = Path(patroni.file(primary)).read_text()
        Path(patroni.file(primary)).write_text(yaml.safe_dump(yaml.safe_load(with_site) | {"site": None}))
        assert "write `site: east`" in refusal(patroni, primary), "as with PATRONI_SITE"
        Path(patroni.file(primary)).write_text(with_site)
        logs = {node: ServerLog(node) for node in cluster.nodes}
        with cluster.writers(each=False, limit=60) as writers:
            writers.wait_writes()
            move(patroni, primary)
            wait_for(lambda: west.status("/sync") == 200, "the same synchronous standby")
            writers.wait_writes()
    assert [op.error for op in writers.history if op.outcome != checkers.OK] == []
    assert role_settings() == under_patroni
    assert "recovery_min_apply_delay" not in logs[delayed].changed()
    assert delayed.value("select to_regclass(%s)", writers.table) is None
    wait_for(lambda: cluster.members()[delayed.name].get("replay_held"), "the delay to be known")
    for names in re.findall(r'"synchronous_standby_names" (removed|changed to .*)', logs[primary].text()):
        assert west.name in names

    west.kill_all()
    wait_for(lambda: cluster.members()[west.name]["state"] == "unreachable", "the loss to be known")
    with waiting_commit(primary, "create table two_sites ()") as commit:
        wait_for(lambda: "commits_wait" in cluster.cli("doctor", "-f", "json", check=False).stdout, "the finding")
        assert not commit.done()
        west.start()
    cluster.wait_caught_up(have="receive")
    assert west.name in primary.value("show synchronous_standby_names")

    status, answer = primary.rest("/config", "PATCH", {"site_mode": None})
    assert status == 400 and "site_mode=synchronous" in str(answer)


def test_a_standby_cluster_keeps_its_name(make_cluster):
    cluster = make_cluster(scope="second")
    (port,) = free_ports(1)
    production = PlainPostgres(os.path.join(cluster.directory, "production"), port)
    production.create()
    production.start("wal_log_hints=on")
    section = {"host": "127.0.0.1", "port": port, "application_name": "second_site"}

    def only_it_confirms():
        with closing(production.connect()) as connection, connection.cursor() as cursor:
            cursor.execute("select application_name, sync_state from pg_stat_replication")
            return cursor.fetchall() == [("second_site", "sync")]

    with closing(production), Patroni(cluster, {**TIMES, "standby_cluster": section}, release=5) as patroni:
        sql(production, *ROLES)
        leader = patroni.bootstrap("/standby_leader")
        sql(production, "alter system set synchronous_standby_names = 'second_site'", "select pg_reload_conf()")
        wait_for(only_it_confirms, "Patroni's standby leader")
        move(patroni, leader)
        assert leads(cluster) is leader
        wait_for(only_it_confirms, "pgquorum's standby leader")
        wait_for(lambda: cluster.cli("switchover", "--force", check=False).returncode == 0, "a switchover")
        follows(leader, leads(cluster, other_than=leader))
        wait_for(only_it_confirms, "the next standby leader")
        sql(production, "create table committed ()")


@pytest.mark.postgresql("failover_slots")
def test_a_consumer_stays_behind_the_standbys(make_cluster):
    cluster = make_cluster()
    parameters = {"wal_level": "logical", "hot_standby_feedback": "on", "sync_replication_slots": "on"}
    dcs = {**TIMES, "synchronous_mode": True, "manage_synchronized_standby_slots": True,
           "postgresql": {"parameters": parameters}}
    with Patroni(cluster, dcs, release=5) as patroni:
        primary = patroni.bootstrap()
        wait_for(lambda: primary.value("show synchronized_standby_slots") in ("n2", "n3"), "Patroni's list")
        primary.sql("create table t (n int)")
        primary.sql("select pg_create_logical_replication_slot('orders', 'test_decoding', false, false, true)")
        log = ServerLog(primary)
        move(patroni, primary)
    wait_for(lambda: sorted(primary.value("show synchronized_standby_slots").split(",")) == ["n2", "n3"], "both")
    assert not re.search(r'"synchronized_standby_slots" (removed|changed to "")', log.text()), log.text()

    read = "select count(*) from pg_logical_slot_peek_changes('orders', null, null) where data like 'table public.t:%'"
    held = "select 1 from pg_stat_activity where wait_event = 'WaitForStandbyConfirmation'"
    senders = [pid for (pid,) in primary.sql("select pid from pg_stat_replication")]
    with ThreadPoolExecutor(1) as pool:
        with thawing(freeze(lambda: senders)):
            primary.sql("set synchronous_commit = local; insert into t values (1)")
            wait_for(lambda: "," not in primary.value("show synchronized_standby_slots"), "a stalled standby to go")
            rows = pool.submit(primary.value, read)
            wait_for(lambda: rows.done() or primary.sql(held), "the consumer")
            assert not rows.done()
        assert rows.result() == 1
