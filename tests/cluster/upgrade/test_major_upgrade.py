"""`pgquorum upgrade` with real PostgreSQL, on clusters made by `init` and `join`."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lab.cluster import PASSWORD
from lab.features.findings import seen_everywhere
from lab.features.major_upgrade import (HeldPrograms, amcheck, assert_version, contents, fill, keeper_of, major_on_disk,
                                        major_running, old_cluster, record, refused, to, upgrade, upgrade_in_background)
from lab.features.pgbouncers import PgBouncer, running, wait_routed
from lab.features.procedures import base_backups
from lab.features.slot_consumer import Consumer
from lab.postgres_versions import programs_of
from lab.processes import wait_for
from lab.writer import Session, Writers


def slot(node):
    return node.rest("/slots")[1]["slots"]["cdc"]


def allow_logical_slots(cluster):
    cluster.cli("edit-config", "--force", "--pg", "wal_level=logical")
    primary = cluster.wait_healthy()
    if primary.value("show wal_level") != "logical":
        cluster.cli("restart", "--rolling", "--force", limit=300)


def declare_slot(cluster):
    allow_logical_slots(cluster)
    cluster.cli("edit-config", "--force", "--set",
                "slots.cdc={type: logical, database: postgres, plugin: test_decoding}")
    cluster.cli("slots", "wait", limit=300)
    return slot(cluster.settle())["generation"]


@pytest.mark.parametrize("old, new", [(17, 18), (13, 18), (18, 19)])
def test_a_logical_slot_and_other_versions(make_cluster, old, new):
    cluster = old_cluster(make_cluster, old)
    expected, generation = fill(cluster), declare_slot(cluster)
    primary = cluster.switchover()  # the old version is past timeline 1
    copies = base_backups(cluster)

    with cluster.writers(each=False, limit=120) as writers:
        consumer = Consumer(cluster.multi_dsn(), "cdc", writers.table)
        consumer.start()
        try:
            consumer.wait_for([writers.wait_writes().id])
            upgrade(cluster, *to(new), "--yes")
            writers.wait_writes()
            writers.pause()
            if old >= 17:
                consumer.wait_for([op.id for op in writers.ok()])
        finally:
            consumer.stop()
        keeper = keeper_of(cluster)
        assert assert_version(cluster, new, [node for node in cluster.nodes if node is not keeper]) is primary
        assert (primary.timeline(), slot(primary)["generation"] == generation) == (1, old >= 17)
        upgrade(cluster, "finish", "--yes")
        assert_version(cluster, new)
        cluster.verify(writers)
    assert [contents(node) for node in cluster.nodes] == [expected] * 3 and base_backups(cluster) == copies
    amcheck(cluster.switchover(keeper), new)
    assert [line[0] for line in keeper.rest("/history")[1]] == [1]


def upgrade_with_a_slow_start(cluster, primary):
    """The primary's first start outlasts UPGRADE_SLOTS_MS. An index is rebuilt before it counts as running."""
    primary.sql("create function key(text) returns text immutable language sql as 'select lower($1)';"
                " create table words as select n::text from generate_series(1, 100) n; create index on words (key(n))")
    with ThreadPoolExecutor() as pool:
        with primary.held_at("start.before_start") as point:
            command = pool.submit(upgrade, cluster, *to(18), "--yes", "--max-pause=300")
            point.reached()
            time.sleep(12)
        command.result()


@pytest.mark.test_build
@pytest.mark.parametrize("start", ["quick", "slow"])
def test_a_failover_before_the_finish_keeps_an_automatic_slot(make_cluster, start):
    """S338. The only upgraded standby may not restart for such a slot."""
    cluster = old_cluster(make_cluster, 17)
    allow_logical_slots(cluster)
    primary = cluster.settle()
    primary.sql("select pg_create_logical_replication_slot('cdc', 'test_decoding')")
    with cluster.writers(each=False, limit=120) as writers:
        consumer = Consumer(cluster.multi_dsn(), "cdc", writers.table)
        consumer.start()
        try:
            wait_for(lambda: "cdc" in primary.rest("/slots")[1]["slots"], "the automatic declaration")
            cluster.cli("slots", "wait", "cdc", limit=300)
            cluster.settle()
            if start == "slow":
                upgrade_with_a_slow_start(cluster, primary)
            else:
                upgrade(cluster, *to(18), "--yes")
            (standby,) = set(cluster.nodes) - {primary, keeper_of(cluster)}
            wait_for(lambda: slot(primary)["members"][standby.name]["condition"] == "ready", "the standby's copy")
            primary.kill_all()
            assert cluster.wait_primary(other_than=primary) is standby
            writers.wait_writes()
            writers.pause()
            consumer.wait_for([op.id for op in writers.ok()])
        finally:
            consumer.stop()


def test_refusals_of_the_procedure(make_cluster):
    cluster = old_cluster(make_cluster, 15)
    primary, standby, keeper = cluster.nodes

    def change(*words):
        cluster.cli("edit-config", "--force", *words)

    for words in (["--to=x"], ["--to=17", "--max-pause=0"], ["--to=17", "--bin-dir=bin"], ["finish", "--to=17"]):
        assert upgrade(cluster, *words, check=False).returncode == 2
    assert "refused" in refused(cluster, "--to", "98", "--yes")
    assert "no upgrade is in progress" in refused(cluster, "rollback", "--yes")
    assert "--keeper must name" in refused(cluster, *to(17), "--keeper", primary.name)
    cluster.cli("pause", "--wait")
    assert "maintenance mode" in refused(cluster, *to(17), "--yes")
    cluster.cli("resume", "--wait")
    assert "max_pause" in refused(cluster, *to(17), "--max-pause=100000")
    change("--set", "synchronous_mode=off", "--pg", "synchronous_standby_names=n3")
    wait_for(lambda: primary.value("show synchronous_standby_names") == "n3", "the setting")
    wait_for(lambda: "would wait for the standby that keeps the old" in refused(cluster, *to(17), input="n\n"),
             "the refusal")
    change("--set", "synchronous_mode=quorum", "--set", "synchronous_mode_strict=true", "--pg",
           "synchronous_standby_names=")
    cluster.settle()

    # What the operator has confirmed is no longer true.
    command = upgrade_in_background(cluster, primary, *to(17))
    wait_for(lambda: record(cluster).get("step") == "ready", "the question", 120)
    assert "not committed" in refused(cluster, "finish", "--yes")
    primary.sql("create subscription late connection 'host=/nonexistent' publication p with (connect = false)")
    assert "have changed since the check" in command.communicate("y\n")[0]
    primary.sql("alter subscription late set (slot_name = none)")
    primary.sql("drop subscription late")

    standby.stop()
    assert "with synchronous_mode_strict, commits would wait" in refused(cluster, *to(17), "--keeper=n3", "--yes")
    standby.start()
    cluster.settle()
    upgrade(cluster, *to(17), "--yes")
    assert primary.value("show synchronous_standby_names") == "ANY 1 (n2)"
    assert "another upgrade has not ended" in refused(cluster, *to(18), "--yes", "--no-keeper")
    assert "the upgrade is committed" in refused(cluster, "cancel")
    cluster.cli("pause")
    assert "maintenance mode" in refused(cluster, "rollback", "--yes")
    cluster.cli("resume")
    keeper.kill_all()
    assert "does not answer" in refused(cluster, "rollback", "--yes")
    assert major_running(cluster.wait_primary()) == 17


def test_rollback_leaves_subscriptions_off(make_cluster):
    cluster = old_cluster(make_cluster, 17)
    primary = cluster.primary()
    # It names a socket directory that does not exist, so it contacts nobody.
    primary.sql(f"create subscription feed connection 'host={cluster.directory}/nowhere' publication nothing "
                "with (connect = false)")
    primary.sql("alter subscription feed enable")
    upgrade(cluster, *to(18), "--yes")
    assert primary.value("select subenabled from pg_subscription")
    upgrade(cluster, "rollback", "--yes")
    assert not assert_version(cluster, 17).value("select subenabled from pg_subscription")


def test_more_replication_origins_than_18_allows_by_default(make_cluster):
    cluster = old_cluster(make_cluster, 17, size=1)
    cluster.cli("edit-config", "--force", "--pg", "max_replication_slots=20")
    primary = cluster.primary()
    wait_for(lambda: primary.rest("/patroni")[1]["pending_restart"], "the setting")
    cluster.cli("restart", "--force")
    for number in range(11):
        primary.sql(f"create subscription s{number} connection 'host=/nonexistent' publication p with (connect = off)")
    primary.sql("select pg_replication_origin_advance(roname, '0/10') from pg_replication_origin")
    upgrade(cluster, *to(18), "--yes")
    assert assert_version(cluster, 18).value("select count(*) from pg_replication_origin_status") == 11


def test_a_single_member(make_cluster):
    cluster = old_cluster(make_cluster, 15, size=1)
    with cluster.writers(each=False, limit=120) as writers:
        writers.wait_writes()
        said = upgrade(cluster, *to(17), input="y\n").stdout
        writers.wait_writes()
        cluster.verify(writers)
    assert "NO WAY BACK" in said and "WITHOUT A STANDBY" in said and "is finished" in said
    assert_version(cluster, 17)


@pytest.mark.parametrize("choice", ["keeper", "standby"])
def test_two_database_members(make_cluster, choice):
    cluster = old_cluster(make_cluster, 15, size=2, witness=True)
    primary, other = cluster.databases()
    assert "n2 is the only standby, so choose" in refused(cluster, *to(17), "--yes")
    primary.sql("create table t as select 1 n")
    said = upgrade(cluster, *to(17), "--yes", *(["--keeper", "n2"] if choice == "keeper" else ["--no-keeper"])).stdout
    assert ("WITHOUT A STANDBY" in said, "NO WAY BACK" in said) == (choice == "keeper", choice == "standby")
    primary.sql("insert into t values (2)")
    if choice == "keeper":
        upgrade(cluster, "finish", "--yes")
    assert_version(cluster, 17)
    wait_for(lambda: other.value("select sum(n) from t") == 3, "both rows")


def test_a_member_that_was_down(make_cluster):
    """It has missed --bin-dir too. As long as it finds no programs, it keeps its data."""
    cluster = old_cluster(make_cluster, 15, size=4)
    expected = fill(cluster)
    primary, standby, keeper, down = cluster.nodes
    down.stop()
    own = Path(down.directory, "programs")  # no directory of version 17 lies beside it
    own.symlink_to(programs_of(15))
    down.edit({"postgresql": {"bin_dir": str(own)}})
    assert "n4 does not stream" in upgrade(cluster, *to(17), "--yes").stdout
    down.start()
    seen_everywhere(primary, "upgrade_missed", "risk", down)
    assert (down.running(), down.postmaster(), major_on_disk(down)) == (True, None, 15)
    programs = Path(down.raft, "postgresql-17-programs")
    programs.write_text(f"{own}\n/nonexistent\n")
    upgrade(cluster, "finish", "--yes")
    wait_for(lambda: "which this host lacks" in down.log(), "a refused base backup")
    assert major_on_disk(down) == 15
    programs.unlink()
    assert_version(cluster, 17)
    assert contents(down) == expected


def test_recover_goes_on_with_the_new_version(make_cluster):
    """The member that was down has the higher timeline, and does not know of the upgrade."""
    cluster = old_cluster(make_cluster, 15, size=5)
    down, primary, survivor, *_ = cluster.nodes
    cluster.switchover(primary)
    down.stop()
    upgrade(cluster, *to(17), "--yes")
    keeper, lost = keeper_of(cluster), [primary, cluster.nodes[3]]
    primary.sql("create table t as select 1 n")
    wait_for(lambda: survivor.value("select n from t"), "the row")
    for node in (*lost, keeper):
        node.kill_all()
    names = [f"--lost={node.name}" for node in (*lost, keeper)]
    wait_for(lambda: not survivor.rest("/cluster")[1]["quorum"], "the loss of the majority")
    said = cluster.cli("recover", *names, node=down, check=False)
    assert said.returncode == 1 and "n3 has newer data" in said.stderr, said

    survivor.stop()
    down.start()
    wait_for(lambda: down.rest("/patroni")[1]["pgquorum"]["data"], "the agent")
    cluster.cli("recover", *names, node=survivor)
    survivor.start()
    assert cluster.wait_primary().value("select n from t") == 1
    down.stop()
    for node in (down, keeper):
        cluster.cli("raft", "reseed", "--force", node=node)
        node.start()
    wait_for(lambda: "keeps PostgreSQL 15" in keeper.log(), "the keeper to be admitted with its data")
    upgrade(cluster, "finish", "--yes", node=survivor)
    assert_version(cluster, 17, [survivor, down, keeper])


class Transactions(Session):
    def row(self, statement, values):
        row = super().row(f"begin; {statement}", values)
        with self as cursor:
            cursor.execute("commit")
        return row


def test_poolers_hold_their_clients_beyond_pause_timeout(make_cluster):
    cluster = old_cluster(make_cluster, 15)
    cluster.primary().sql("alter role postgres password %s", PASSWORD)
    programs = HeldPrograms(cluster, 17)
    poolers = {node: PgBouncer(cluster, node.name) for node in cluster.nodes}
    writers = Writers([pooler.dsn() for pooler in poolers.values()], cluster.new_table(), 0.02, limit=300,
                      session=Transactions)
    with running(poolers.values()):
        for node, pooler in poolers.items():
            node.edit({"pgbouncer": {**pooler.section(), "drain_timeout": "2s", "pause_timeout": "6s"}})
        wait_routed(cluster, poolers)
        with writers.undisturbed():
            command = programs.convert_until("pg_restore")
            time.sleep(7)  # past pause_timeout
            assert all(pooler.paused() for pooler in poolers.values())
            programs.release()
            assert command.wait() == 0, command.stdout.read()
            upgrade(cluster, "finish", "--yes")
            wait_routed(cluster, poolers)
            assert {pooler.connect().server_version // 10000 for pooler in poolers.values()} == {17}
        assert len(writers.history) == cluster.primary().value(f"select count(*) from {writers.table}")
    assert not any("pause_timeout has passed" in node.log() for node in cluster.nodes)
