"""The owner stops all members, restores one with pgBackRest to the time before a mistake, and starts them again."""

import shlex
from pathlib import Path

import pytest

from lab.features.backups import archive, rows
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.replicas import tag
from lab.features.restore import assert_everywhere, restore, with_an_accident
from lab.plain_postgres import bin_dir
from lab.processes import run, thaw, wait_for


def run_pgbackrest(node, *options):
    run(["pgbackrest", f"--config={node.raft}/backup/pgbackrest.conf", "--stanza=main", "--delta", *options, "restore"])


def restore_by_hand(cluster, *options):
    archive(cluster)
    primary = cluster.primary()
    for node in (*cluster.standbys(), primary):
        node.stop()
    run_pgbackrest(primary, *options)
    return primary


def remove_target(node):
    settings = Path(node.data, "postgresql.auto.conf")
    settings.write_text("".join(line for line in settings.open() if not line.startswith("recovery_target")))


def finish_recovery(node):
    control = [Path(bin_dir(), "pg_ctl"), "-D", node.data]
    run([*control, "start", "-l", Path(node.directory, "by-hand.log")], stderr=None)
    wait_for(lambda: not node.value("SELECT pg_is_in_recovery()"), "the end of the recovery")
    assert rows(node) == [1, 2]
    run([*control, "stop"])


def advice(node):
    (row,) = (row for row in node.rest("/findings")[1]["findings"] if row["code"] == "restored_outside")
    return shlex.split(row["advice"].split("`")[1])


@pytest.mark.parametrize("finished", [False, True])
def test_the_owner_is_told_of_the_command(make_cluster, finished):
    """S112: the restored member's timeline is the highest, but it lacks acknowledged commits."""
    cluster, target = with_an_accident(make_cluster)
    cluster.cli("edit-config", "--force", "-s", f"maximum_lag_on_failover={1 << 30}")  # lag must not be what bars it
    restored = restore_by_hand(cluster, "--type=time", f"--target={target}", "--target-action=promote")
    if finished:
        finish_recovery(restored)
    for node in cluster.nodes:
        node.start()
    other = next(node for node in cluster.nodes if node is not restored)
    seen_everywhere(other, "restored_outside", "risk", restored, "does not serve" if finished else "has had no effect")
    if finished:  # the standby that stopped last is still synchronous, and takes over
        seen_everywhere(other, "promoted_outside", "risk", restored)
    assert_everywhere(cluster, [1, 2, 3])

    assert advice(other) == ["pgquorum", "restore", "--to", target]
    restore(cluster, *advice(other)[2:], "--force", "--switch")
    restore(cluster, "finish", "--force")
    assert_everywhere(cluster, [1, 2])
    gone_everywhere(other, "restored_outside")


def test_a_restore_that_has_left_no_target_does_not_lead(make_cluster):
    """S112: PostgreSQL's manual advises removing the recovery settings afterwards."""
    cluster, target = with_an_accident(make_cluster)
    cluster.cli("edit-config", "--force", "-s", f"maximum_lag_on_failover={1 << 30}")
    for standby in cluster.standbys():  # so the restored member is the only candidate
        tag(standby, nofailover=True)
    restored = restore_by_hand(cluster, "--type=time", f"--target={target}", "--target-action=promote")
    finish_recovery(restored)
    remove_target(restored)
    for node in cluster.nodes:
        node.start()
    other = next(node for node in cluster.nodes if node is not restored)
    seen_everywhere(other, "promoted_outside", "risk", restored)
    wait_for(lambda: rows(other) == [1, 2, 3], "the standby's rows")
    assert not restored.postmaster()

    cluster.cli("failover", "--candidate", restored.name, "--force", check=False)  # the owner's choice is obeyed
    assert cluster.wait_primary() is restored and rows(restored) == [1, 2]


def test_a_restore_in_pause_does_not_lead(make_cluster):
    """S112: the agent has accepted the data before, and the whole restore falls between two of its inspections."""
    cluster, target = with_an_accident(make_cluster)
    cluster.cli("edit-config", "--force", "-s", f"maximum_lag_on_failover={1 << 30}")
    archive(cluster)
    restored, other = cluster.primary(), cluster.standbys()[0]
    cluster.cli("pause", "--wait")
    run([Path(bin_dir(), "pg_ctl"), "-D", restored.data, "stop"])
    wait_for(lambda: "released the leader lock" in restored.log().rpartition("by another program")[2], "the release")
    frozen = restored.freeze_agent()
    run_pgbackrest(restored, "--type=time", f"--target={target}", "--target-action=promote")
    finish_recovery(restored)
    remove_target(restored)
    thaw(frozen)
    seen_everywhere(other, "promoted_outside", "risk", restored)
    cluster.cli("resume", "--wait")

    assert rows(cluster.wait_primary()) == [1, 2, 3]


def test_a_restore_without_a_target_is_no_alarm(make_cluster):
    cluster, _ = with_an_accident(make_cluster, size=1)
    node = restore_by_hand(cluster)
    node.start()
    assert_everywhere(cluster, [1, 2, 3])
    assert "restored_outside" not in str(in_api(node)) and "restored outside" not in node.log()


def test_a_finished_restore_that_is_served_is_no_alarm(make_cluster):
    cluster, target = with_an_accident(make_cluster, size=1)
    node = restore_by_hand(cluster, "--type=time", f"--target={target}", "--target-action=promote")
    finish_recovery(node)
    node.start()
    assert_everywhere(cluster, [1, 2])
    gone_everywhere(node, "restored_outside")
