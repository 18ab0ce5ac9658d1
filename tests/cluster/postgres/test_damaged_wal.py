"""One member's disk damages or loses WAL, on clusters made by `init` and `join`."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from lab.features.backups import backed_up_cluster
from lab.features.blows import power_cut
from lab.features.configuration import configure
from lab.features.damaged_wal import DAMAGE, ROWS, block_replay, commit_rows, damage
from lab.features.findings import seen_everywhere
from lab.processes import freeze, thawing, wait_for


def end_report(standby):
    standby.sql("select pg_terminate_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'")


def reason(node):
    return node.rest("/patroni")[1]["pgquorum"]["reason"]


def assert_all_have_the_rows(cluster):
    cluster.settle()
    cluster.wait_caught_up()
    assert [node.value("select count(*) from t") for node in cluster.nodes] == [ROWS] * 3


@pytest.mark.parametrize("kind", [kind for kind in DAMAGE if kind != "bit"])  # a scenario flips a bit
def test_next_primary_cannot_read_its_wal(cluster, kind):
    old, preferred, other = cluster.nodes
    preferred.edit({"tags": {"failover_priority": 2}})
    wait_for(lambda: any(m.get("tags") for m in other.rest("/cluster")[1]["members"]), "the tag")
    block_replay(cluster, old, [preferred, other])
    place = commit_rows(old)
    cluster.wait_caught_up(have="receive")
    damage(preferred, place, kind)
    old.kill_all()
    assert cluster.wait_primary(other_than=old).value("select count(*) from t") == ROWS
    assert cluster.primary() is other
    old.start()
    assert_all_have_the_rows(cluster)
    seen_everywhere(other, "wal_was_damaged", "risk", preferred)


def lose_primary_beside_the_damaged_copy(cluster):
    old, damaged, behind = cluster.nodes
    block_replay(cluster, old, [damaged])
    receiver, = freeze(lambda: behind.backends("walreceiver"))
    damage(damaged, commit_rows(old))
    old.kill_all()
    os.kill(receiver, signal.SIGKILL)  # with the WAL in its socket
    seen_everywhere(behind, "wal_damaged", "wrong", damaged)
    advice = wait_for(lambda: behind.rest("/explain")[1]["remedies"], "the remedies")
    assert [(row["code"], row["loses"] == "nothing") for row in advice] == [("start", True), ("failover", False)]
    assert "bytes of WAL" in advice[1]["loses"]
    assert cluster.primaries() == []
    return advice[1]["command"].split()[1:]


def test_cluster_waits_for_the_only_good_copy(cluster):
    lose_primary_beside_the_damaged_copy(cluster)
    cluster.nodes[0].start()
    assert_all_have_the_rows(cluster)


def test_operator_accepts_the_loss(cluster):
    command = lose_primary_beside_the_damaged_copy(cluster)
    cluster.cli(*command, "--force", node=cluster.nodes[2])
    cluster.wait_healthy(cluster.nodes[1:]).sql("create table afterwards ()")


def test_damaged_standby_is_restarted_cleanly(cluster):
    old, damaged, _ = cluster.nodes
    lose_primary_beside_the_damaged_copy(cluster)
    configure(cluster, "-s", "boot_timeout=600")  # not sooner: a candidate reads its WAL only after this wait
    damaged.stop()
    damaged.start()
    wait_for(lambda: f"it waits for {old.name}" in reason(damaged), "the election to wait")
    old.start()
    assert_all_have_the_rows(cluster)


@pytest.mark.parametrize("kind", ["bit", "zeroes", "truncated"])
def test_running_standby_fetches_its_wal_again(cluster, kind):
    primary, standby, _ = cluster.nodes
    block_replay(cluster, primary, [standby])
    place = commit_rows(primary)
    cluster.wait_caught_up(have="receive")
    damage(standby, place, kind)
    end_report(standby)
    assert_all_have_the_rows(cluster)
    assert cluster.primary() is primary and "creating" not in standby.log()


@pytest.mark.parametrize("kind", ["bit", "truncated"])
def test_standby_needs_wal_that_is_damaged_on_the_primary(cluster, kind):
    primary, standby, _ = cluster.nodes
    standby.stop()
    place = commit_rows(primary)
    primary.sql("select pg_switch_wal()")
    cluster.wait_caught_up()
    damage(primary, place, kind)
    standby.start()
    assert_all_have_the_rows(cluster)


def test_crash_recovery_would_end_early(cluster):
    old = cluster.nodes[0]
    configure(cluster, "-s", "crash_handover=false")
    damage(old, commit_rows(old))
    old.kill_postmaster()
    new = cluster.wait_primary(other_than=old)
    assert new.value("select count(*) from t") == ROWS
    seen_everywhere(new, "auto_reinit", "note", old)
    assert_all_have_the_rows(cluster)


def test_crashed_primary_finds_records_behind_the_damage(cluster):
    """Its agent has seen none of those commits, and no standby answers."""
    old, *standbys = cluster.nodes
    configure(cluster, "-s", "ttl=30", "-s", "loop_wait=10")
    place = commit_rows(old)
    for standby in standbys:
        standby.prevent_start()
        standby.kill_postmaster()
    damage(old, place)
    old.kill_postmaster()
    wait_for(lambda: "the WAL on this member is damaged" in old.log(), "the release")
    assert cluster.primaries() == []


@pytest.mark.parametrize("more_rows", [0, 20000])
def test_unchecked_recovery_in_pause(cluster, more_rows):
    primary, *standbys = cluster.nodes
    cluster.cli("pause", node=primary)
    wait_for(lambda: primary.value("show restart_after_crash") == "on", "the setting")
    place = commit_rows(primary)
    cluster.wait_caught_up()
    damage(primary, place)
    os.kill(*primary.backends("walwriter"), signal.SIGKILL)
    wait_for(lambda: primary.value("select count(*) from t") == 0, "the recovery")
    primary.sql(f"set synchronous_commit = local; create table more as select generate_series(1, {more_rows})")
    cluster.cli("resume", node=primary)
    for standby in standbys:
        seen_everywhere(primary, "ahead_of_primary", "wrong", standby)
        assert standby.value("select count(*) from t") == ROWS
    for standby in standbys:
        cluster.cli("reinit", standby.name, "--force", node=primary)
    cluster.settle()


@pytest.mark.parametrize("then", [
    "select",
    "select pg_logical_emit_message(false, '', ''), pg_switch_wal(); create table more ()",
    "select pg_logical_emit_message(false, '', repeat('x', 17 << 20)); create table more ()",
], ids=["stays_behind", "switches_too", "writes_across"])
def test_unchecked_recovery_ends_in_an_earlier_segment(cluster, then):
    """The standby asks for the next segment, which the primary refuses or has filled with another history."""
    primary, standby, _ = cluster.nodes
    cluster.cli("pause", node=primary)
    wait_for(lambda: primary.value("show restart_after_crash") == "on", "the setting")
    place = commit_rows(primary)
    primary.sql("select pg_switch_wal()")
    cluster.wait_caught_up()
    damage(primary, place)
    with thawing(standby.freeze_agent()):
        os.kill(*primary.backends("walwriter"), signal.SIGKILL)
        wait_for(lambda: primary.value("select count(*) from t") == 0, "the recovery")
        primary.sql(f"set synchronous_commit = local; {then}")
    cluster.cli("resume", node=primary)
    seen_everywhere(primary, "ahead_of_primary", "wrong", standby)
    assert standby.value("select count(*) from t") == ROWS


def test_standby_passes_a_wal_switch_before_its_primary(cluster):
    """Replay of that record moves to the next segment, while the primary still fills the rest of this one."""
    primary, *standbys = cluster.nodes
    configure(cluster, "-s", "loop_wait=1")
    cluster.cli("pause", "--wait", node=primary)  # or the stall could end in a switchover

    def ahead_after(seconds):
        time.sleep(seconds)
        return all(node.value("select pg_last_wal_replay_lsn() > pg_last_wal_receive_lsn()") for node in standbys)

    def stall_a_switch():
        cursor.execute("select pg_logical_emit_message(true, 'something', 'to switch from')")
        switch = pool.submit(cursor.execute, "select pg_switch_wal()")
        while not switch.done():
            with thawing(freeze(lambda: backend)):
                if ahead_after(0.3) and ahead_after(8):  # a standby that is really ahead says so after 3 s
                    return True
            time.sleep(0.002)
        return False

    with closing(primary.connect()) as connection, ThreadPoolExecutor() as pool:
        cursor, backend = connection.cursor(), [connection.get_backend_pid()]
        wait_for(stall_a_switch, "a switch that is flushed in part", 120)
    cluster.cli("resume", "--wait", node=primary)
    cluster.settle()
    assert not any("has lost WAL" in node.log() for node in standbys)
    commit_rows(primary)
    assert_all_have_the_rows(cluster)


@pytest.mark.parametrize("kind", ["bit", "zeroes"])
def test_primary_returns_with_less_wal(cluster, kind):
    old, late, behind = cluster.nodes
    configure(cluster, "-s", "boot_timeout=600")
    freeze(lambda: behind.backends("walreceiver"))
    place = commit_rows(old)
    power_cut(cluster.nodes)
    damage(old, place, kind)
    old.start()
    behind.start()
    wait_for(lambda: f"it waits for {late.name}" in reason(old), "the election to wait")
    late.start()
    assert cluster.wait_primary() is late
    seen_everywhere(late, "auto_reinit", "note", old)
    assert_all_have_the_rows(cluster)


def test_dead_host_is_awaited_until_boot_timeout(cluster):
    dead, *others = cluster.nodes
    configure(cluster, "-s", "boot_timeout=600")
    commit_rows(dead)
    power_cut(cluster.nodes)
    for node in others:
        node.start()
    wait_for(lambda: any(f"it waits for {dead.name}" in reason(node) for node in others), "the election to wait")
    for node in others:  # the next agent adopts a server whose position only the files show
        node.kill_agent()
        node.start()
    wait_for(lambda: any(f"it waits for {dead.name}" in reason(node) for node in others), "the election to wait again")
    configure(cluster, "-s", "boot_timeout=1")
    assert cluster.wait_primary().value("select count(*) from t") == ROWS
    configure(cluster, "-s", "boot_timeout=600")
    dead.start()

    old = cluster.settle()  # having caught up, the standbys need nobody's help
    old.kill_all()
    cluster.wait_primary(other_than=old)


def test_archive_does_not_spread_the_primarys_damage(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    old = cluster.primary()
    place = commit_rows(old)
    cluster.wait_caught_up()
    damage(old, place)
    old.sql("select pg_switch_wal()")
    wait_for(lambda: old.value("select last_archived_wal from pg_stat_archiver") == place[0], "the archive")
    power_cut(cluster.nodes)
    for node in cluster.nodes:
        node.start()
    assert cluster.wait_primary().value("select count(*) from t") == ROWS
    assert_all_have_the_rows(cluster)
