"""An agent or a host is lost in each phase of `pgquorum upgrade`. tests/sim/test_upgrade.c tries far more moments."""

import os

import pytest

from lab.features.findings import seen_everywhere
from lab.features.major_upgrade import (HeldPrograms, assert_version, contents, fill, keeper_of, lose_data_in_upgrade,
                                        major_on_disk, major_running, old_cluster, record, refused, to, upgrade,
                                        upgrade_in_background)
from lab.features.procedures import assert_rows
from lab.processes import PATIENCE, wait_for


@pytest.fixture
def cluster(make_cluster):
    """n1 is the primary, n2 the standby, and n3 will be the keeper."""
    return old_cluster(make_cluster, 15)


def wait_ended(cluster, command, state):
    wait_for(lambda: record(cluster)["state"] != "running", "the end of the procedure", 180)
    command.wait(120 * PATIENCE)
    assert record(cluster)["state"] == state, command.stdout.read()


@pytest.mark.test_build
def test_the_primary_is_lost_during_the_rehearsal(cluster):
    primary, _, keeper = cluster.nodes
    with cluster.writers(each=False) as writers:
        with primary.held_at("upgrade_rehearse.after_job") as point:
            command = upgrade_in_background(cluster, keeper, *to(17), "--yes")
            point.reached()
            primary.kill_all()
        cluster.wait_primary(other_than=primary)
        primary.start()
        wait_ended(cluster, command, "failed")
        writers.wait_writes()
        assert_rows(cluster.nodes, writers)
    assert major_running(cluster.settle()) == 15
    upgrade(cluster, *to(17), "--yes")


def test_each_loss_in_the_conversion_returns_to_the_old_version(cluster):
    """The new server of pg_upgrade runs at that moment."""
    programs = HeldPrograms(cluster, 17)
    with cluster.writers(each=False) as writers:
        for loss in ("max-pause", "cancel", "agent", "keeper", "standby", "host"):
            primary = cluster.settle()
            standby, keeper = cluster.standbys()
            victim = {"agent": primary, "host": primary, "keeper": keeper, "standby": standby}.get(loss)
            options = ["--keeper", keeper.name, "--max-pause", str(15 if loss == "max-pause" else 600)]
            writers.wait_writes()
            command = programs.convert_until("pg_restore", *options, node=keeper if victim is standby else standby)
            if loss == "cancel":
                upgrade(cluster, "cancel")
            elif loss == "agent":
                victim.kill_agent()
                victim.start()
            elif victim:
                victim.kill_all()
            writers.wait_writes()
            programs.release()
            if victim and not victim.running():
                victim.start()
            wait_ended(cluster, command, "canceled" if loss == "cancel" else "failed")
            assert command.returncode == 1
            leader = assert_version(cluster, 15)
            assert loss == "agent" or (leader is primary) == (loss != "host"), loss
            assert_rows(cluster.nodes, writers)
        cluster.settle()
        upgrade(cluster, *to(17), "--yes")
        upgrade(cluster, "finish", "--yes")
        assert_version(cluster, 17)
        cluster.verify(writers)


def test_a_failure_of_pg_upgrade_returns_to_the_old_version(cluster):
    """It runs `pg_resetwal -o` after it has linked the files and renamed the old version's pg_control."""
    expected, programs = fill(cluster), HeldPrograms(cluster, 17)
    with cluster.writers(each=False) as writers:
        for program, pattern in (("pg_restore", "*"), ("pg_resetwal", "-o*")):
            primary = cluster.settle()
            writers.wait_writes()
            command = programs.convert_until("pg_restore", "--max-pause", "600")
            programs.fail(program, pattern)
            programs.resume("pg_restore")
            wait_ended(cluster, command, "failed")
            output = command.stdout.read()
            assert command.returncode == 1 and "made to fail" in output, output
            programs.release()
            writers.wait_writes()
            assert assert_version(cluster, 15) is primary, program
            assert_rows(cluster.nodes, writers)
            assert [contents(node) for node in cluster.nodes] == [expected] * 3, program
            assert primary.value("select count(*) from scratch") == 100, "an unlogged table"
        cluster.settle()
        upgrade(cluster, *to(17), "--yes")
        upgrade(cluster, "finish", "--yes")
        assert contents(assert_version(cluster, 17)) == expected
        cluster.verify(writers)


@pytest.mark.test_build
def test_the_standby_is_lost_before_it_has_a_record_of_the_new_data(cluster):
    """A directory in the place of the temporary file keeps the record from being written, as a power cut would."""
    _, standby, keeper = cluster.nodes
    obstacle = os.path.join(standby.data, "pgsql_tmp.pgquorum-provenance.tmp")
    os.mkdir(obstacle)
    cluster.give(obstacle)
    with standby.held_at("start.before_start") as point:
        command = upgrade_in_background(cluster, keeper, *to(17), "--keeper", keeper.name, "--yes")
        point.reached()
        standby.kill_all()
    assert major_on_disk(standby) == 17
    os.rmdir(obstacle)
    standby.start()
    wait_for(lambda: standby.status("/replica") == 200 or "promoted outside" in standby.log(), f"{standby} to start")
    assert "promoted outside" not in standby.log()
    command.wait(120 * PATIENCE)
    upgrade(cluster, "finish", "--yes")
    assert_version(cluster, 17)


@pytest.mark.parametrize("moment", ["commit", "first write"])
@pytest.mark.test_build
def test_the_primary_is_lost_right_after_the_commit(cluster, moment):
    primary, standby, keeper = cluster.nodes
    with cluster.writers(each=False) as writers:
        with primary.held_at("start.before_start" if moment == "commit" else "upgrade_stanza.before_job") as point:
            command = upgrade_in_background(cluster, keeper, *to(17), "--yes")
            point.reached()
            if moment == "first write":
                writers.wait_writes()
            primary.kill_all()
        assert cluster.wait_primary(other_than=primary) is standby
        writers.wait_writes()
        assert_rows([standby], writers)
        primary.start()
        wait_ended(cluster, command, "parked")
        upgrade(cluster, "finish", "--yes")
        assert_version(cluster, 17)
        cluster.verify(writers)


@pytest.mark.test_build
def test_all_hosts_are_lost_in_the_trial_and_the_keeper_at_the_finish(cluster):
    with cluster.writers(each=False) as writers:
        with cluster.held_at("upgrade_analyze.before_job") as point:
            command = upgrade_in_background(cluster, cluster.nodes[0], *to(17), "--yes")
            point.reached()
            for node in cluster.nodes:
                node.kill_all()
        for node in cluster.nodes:
            node.start()
        wait_ended(cluster, command, "parked")
        writers.wait_writes()
        keeper = keeper_of(cluster)
        with keeper.held_at("upgrade_build.after_job") as point:
            command = upgrade_in_background(cluster, cluster.nodes[0], "finish", "--yes")
            point.reached()
            keeper.kill_all()
        keeper.start()
        wait_ended(cluster, command, "succeeded")
        assert_version(cluster, 17)
        cluster.verify(writers)


@pytest.mark.test_build
def test_the_keeper_is_lost_during_the_rollback(cluster):
    with cluster.writers(each=False) as writers:
        writers.wait_writes()
    upgrade(cluster, *to(17), "--yes")
    keeper = keeper_of(cluster)
    with keeper.held_at("upgrade_promote.after_job") as point:
        command = upgrade_in_background(cluster, cluster.nodes[0], "rollback", "--yes")
        point.reached()
        keeper.kill_all()
    keeper.start()
    if command.wait(120 * PATIENCE) != 0:
        wait_for(lambda: upgrade(cluster, "rollback", "--yes", check=False).returncode == 0, "the repeated rollback")
    assert assert_version(cluster, 15) is keeper
    assert_rows(cluster.nodes, writers)


@pytest.mark.test_build
def test_the_keeper_is_lost_for_good_as_the_rollback_takes_effect(cluster):
    """The primary's stop is held up, so the keeper has not had the lock."""
    primary, standby, keeper = cluster.nodes
    upgrade(cluster, *to(17), "--yes")
    with cluster.writers(each=False) as writers:
        writers.wait_writes()
        with primary.held_at("stop.before_stop") as point:
            command = upgrade_in_background(cluster, primary, "rollback", "--yes")
            point.reached()
            keeper.kill_all()
        wait_ended(cluster, command, "parked")
        assert command.returncode == 1 and "stays on PostgreSQL 17" in command.stdout.read()
        writers.wait_writes()
        assert assert_version(cluster, 17, [primary, standby]) is primary
        assert_rows([primary, standby], writers)
        keeper.start()
        upgrade(cluster, "finish", "--yes")
        assert_version(cluster, 17)
        cluster.verify(writers)


def test_the_keeper_is_lost_while_it_has_the_only_copy(cluster):
    """With a tablespace, a base backup deletes a member's data first."""
    primary, standby, keeper = cluster.nodes
    expected = fill(cluster)
    upgrade(cluster, *to(17), "--yes")
    with cluster.writers(each=False) as writers:
        writers.wait_writes()
    limits = [node.edit({"postgresql": {"basebackup": [*node.file()["postgresql"]["basebackup"], {"max-rate": "32k"}]}})
              for node in (primary, standby)]
    assert "ONE COPY" in upgrade(cluster, "rollback", "--yes").stdout
    keeper.sql("create table since_the_rollback ()")
    wait_for(lambda: not os.path.exists(f"{standby.data}/global/pg_control"), "the standby's base backup")
    seen_everywhere(keeper, "rollback_unfinished", "risk", primary)
    assert major_on_disk(primary) == 17
    assert "only while there is no leader" in refused(cluster, "cancel", "--yes")
    reinit = cluster.cli("reinit", primary.name, "--force", check=False)
    assert "needs the data directory" in reinit.stdout + reinit.stderr

    keeper.kill_all()
    for lift in limits:
        lift()
    said = refused(cluster, "cancel", input="n\n")
    assert "DISCARDS all that was committed since" in said and "A subscription" in said
    assert "is rolled back" in cluster.cli("procedure", "cancel", node=primary, check=False).stderr
    wait_for(lambda: upgrade(cluster, "cancel", "--yes", check=False).returncode == 0, "the end of the keeper's lease")
    assert assert_version(cluster, 17, [primary, standby]) is primary
    assert_rows([primary, standby], writers)
    assert [contents(node) for node in (standby, primary)] == [expected] * 2

    keeper.start()  # it still has what the cancel has discarded
    wait_for(lambda: upgrade(cluster, "rollback", "--yes", check=False).returncode == 0, "a second rollback")
    assert assert_version(cluster, 15) is keeper
    assert keeper.value("select to_regclass('since_the_rollback')") is not None
    wait_for(lambda: record(cluster)["state"] == "canceled", "the end of the procedure")


@pytest.mark.parametrize("marker", ["unresolved", "resolved"])
def test_the_files_of_an_upgrade_go_although_the_data_directory_was_emptied(cluster, marker):
    standby = cluster.nodes[1]
    standby.kill_all()
    work = lose_data_in_upgrade(cluster, standby, marker)
    cluster.make_directory(standby.data)
    standby.start()
    cluster.wait_healthy()
    wait_for(lambda: not work.exists(), "the files of the upgrade to go")
