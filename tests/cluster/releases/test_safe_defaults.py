"""An asynchronous cluster of 0.8.0, made from files, gets the safe defaults when it resumes after its upgrade."""

import json
import shutil
from pathlib import Path

import pytest

from lab.features.canceled_commits import has_module
from lab.features.configuration import configure, state
from lab.features.findings import in_api, seen_everywhere
from lab.features.releases import TOO_OLD, install, replace_all_in_a_pause, upgrade_all_at_once
from lab.processes import freeze, wait_for

UNSET = {"synchronous_mode": None}


def released_cluster(make_cluster, tags=({}, {}, {}), **options):
    cluster = make_cluster(ttl=5, **options)
    old = install(cluster, TOO_OLD)
    for node, own in zip(cluster.nodes, tags):
        node.binary, node.extra = old, {"tags": own}
        node.write_config()
    cluster.start().settle()
    return cluster


def has_switched(node):
    return state(node)["cluster"].get("safe_defaults", False)


def mode(node):
    return node.rest("/explain")[1]["replication"]["synchronous_mode"]


def upgrade(cluster):
    upgrade_all_at_once(cluster, cluster.binary)
    wait_for(lambda: all(map(has_switched, cluster.nodes)), "the switch")
    return cluster.settle()


def lose_the_primary(cluster, writers):
    old = cluster.settle()
    epoch = old.epoch()
    old.kill_all()
    writers.wait_writes(above_epoch=epoch)
    old.start()
    assert cluster.settle() is not old


@pytest.mark.parametrize("stored, expected", [(None, "quorum"), (False, "off")], ids=["default", "off"])
def test_the_upgrade_changes_only_the_defaults(make_cluster, stored, expected):
    cluster = released_cluster(make_cluster, dcs={"synchronous_mode": stored})
    first, config = cluster.nodes[0], cluster.nodes[0].rest("/config")[1]
    with cluster.writers() as writers:
        assert not has_switched(first) and {mode(each) for each in cluster.nodes} == {"off"}
        primary = cluster.wait_primary()
        assert upgrade(cluster) is primary
        writers.wait_writes()
    cluster.verify(writers)

    assert {mode(node) for node in cluster.nodes} == {expected}
    assert first.rest("/config")[1] == config
    if expected == "quorum":
        cluster.wait_quorum()
    pending = {name for node in cluster.nodes for name in node.rest("/patroni")[1].get("pending_restart_reason", ())}
    assert pending <= {"commit_module"} or expected == "quorum"
    assert {node.status("/async") for node in cluster.standbys()} == {503 if expected == "quorum" else 200}
    with cluster.writers() as writers:
        writers.wait_writes()
        lose_the_primary(cluster, writers)
    cluster.verify(writers, lost_is_allowed=expected == "off")


@pytest.mark.parametrize("statement, words", [
    ("alter system set synchronous_standby_names = 'ANY 1 (*)'", "your synchronous_standby_names"),
    ("alter role replicator set synchronous_commit = remote_apply", "remote_apply"),
], ids=["own_names", "remote_apply"])
def test_a_setting_that_only_the_server_knows_keeps_the_mode_off(make_cluster, statement, words):
    cluster = released_cluster(make_cluster, size=2, dcs=UNSET)
    primary = cluster.wait_primary()
    config = primary.rest("/config")[1]
    cluster.patch({"ttl": 30})
    primary.sql(statement)
    primary.sql("select pg_reload_conf()")
    names = primary.value("show synchronous_standby_names")
    assert upgrade(cluster) is primary
    assert primary.rest("/config")[1] == config | {"ttl": 30, "synchronous_mode": False}
    assert any(words in line for line in primary.complaints())
    assert primary.value("show synchronous_standby_names") == names
    seen_everywhere(primary, "asynchronous", "risk")


def test_tags_that_would_end_automatic_failover_keep_the_mode_off(make_cluster):
    cluster = released_cluster(make_cluster, tags=({}, {"sync_priority": 0}, {"nofailover": True}), dcs=UNSET)
    primary = upgrade(cluster)
    assert primary.rest("/config")[1]["synchronous_mode"] is False
    primary.kill_all()
    assert cluster.wait_primary(other_than=primary) is cluster.nodes[1]


def test_strict_mode_that_is_asked_for_before_the_switch_needs_a_mode(make_cluster):
    cluster = released_cluster(make_cluster, size=2, dcs=UNSET)
    primary = cluster.wait_primary()
    replace_all_in_a_pause(cluster, cluster.binary)
    status, text = primary.rest("/config", "PATCH", {"synchronous_mode_strict": True})
    assert status == 400 and "set synchronous_mode" in text
    cluster.patch({"synchronous_mode_strict": True, "synchronous_mode": "quorum"}, primary)


def test_a_maintenance_window_loads_the_module_and_keeps_a_logical_slot(make_cluster):
    dcs = UNSET | {"maintenance_window": "00:00-23:59", "postgresql": {"parameters": {"wal_level": "logical"}}}
    cluster = released_cluster(make_cluster, dcs=dcs)
    primary = cluster.wait_primary()
    primary.sql("select pg_create_logical_replication_slot('consumer', 'test_decoding')")
    wait_for(lambda: ("slot_undeclared", "risk", primary.name) in in_api(primary), "the finding")
    upgrade_all_at_once(cluster, cluster.binary)
    wait_for(lambda: all(map(has_module, cluster.nodes)), "the window's restart", 240)
    assert cluster.settle() is primary
    assert primary.sql("select 1 from pg_replication_slots where slot_name = 'consumer'")


def test_strict_mode_in_the_file_is_not_dormant_when_the_copy_is_lost(make_cluster):
    cluster = make_cluster(size=2, dcs=UNSET | {"synchronous_mode_strict": True}).start()
    primary = cluster.settle()
    for node in (*cluster.standbys(), primary):
        node.kill_all()
        shutil.rmtree(node.raft)
        Path(node.data, "patroni.dynamic.json").unlink(missing_ok=True)
    assert cluster.start().settle() is primary
    wait_for(lambda: has_switched(primary), "the switch")
    cluster.wait_quorum(1)


def test_a_pause_holds_the_switch_back(make_cluster):
    cluster = released_cluster(make_cluster, dcs=UNSET)
    replace_all_in_a_pause(cluster, cluster.binary)
    primary = cluster.wait_primary()
    wait_for(lambda: TOO_OLD not in cluster.cli("version", cluster.scope).stdout, "every member's record")
    configure(cluster, "-p", "work_mem=5MB")
    wait_for(lambda: primary.value("show work_mem") == "5MB", "the primary's agent to have worked meanwhile")
    assert not has_switched(primary) and primary.value("show synchronous_standby_names") == ""
    cluster.cli("resume", "--wait")
    cluster.wait_quorum()


def test_replacing_the_configuration_removes_no_safety(make_cluster):
    cluster = make_cluster(dcs={"synchronous_mode": "quorum", "hold_commit_cancel": True}).start()
    primary = cluster.settle()
    record = state(primary)["sync"]
    cluster.cli("edit-config", "--force", "--replace", "-", input="ttl: 7\n")
    copy = Path(primary.data, "patroni.dynamic.json")
    wait_for(lambda: json.loads(copy.read_text()) == {"ttl": 7, "synchronous_mode": "quorum"}, "the copy")
    assert primary.rest("/config")[1] == {"ttl": 7}
    assert mode(primary) == "quorum" and state(primary)["sync"] == record
    assert "pending_restart" not in primary.rest("/patroni")[1]


@pytest.mark.parametrize("dcs, expected", [
    ({"synchronous_mode_strict": True}, "quorum"),
    ({"postgresql": {"parameters": {"synchronous_standby_names": "ANY 1 (*)"}}}, "off"),
], ids=["strict", "own_names"])
def test_a_new_cluster_has_nothing_dormant_but_keeps_its_own_names(make_cluster, dcs, expected):
    primary = make_cluster(size=2, dcs=UNSET | dcs).start().settle()
    assert has_switched(primary) and mode(primary) == expected
    assert primary.value("show synchronous_standby_names").startswith("ANY 1 (*)" if expected == "off" else "ANY 1 (n")


def test_a_rewind_under_off_counts_what_it_discards(make_cluster):
    cluster = make_cluster().start()
    old = cluster.settle()
    table = cluster.new_table()
    cluster.wait_caught_up()
    for (sender,) in old.sql("select pid from pg_stat_replication"):
        freeze(lambda: [sender])
    for number in range(3):
        old.sql(f"insert into {table} (id, client) values (%s, 'told')", number)
    old.kill_all()
    cluster.wait_primary(other_than=old)
    old.start()
    cluster.settle()
    text = seen_everywhere(old, "commits_discarded", "note", old, "discarded 3 commits")
    assert "no client was told" not in text + old.log()
