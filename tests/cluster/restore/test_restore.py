"""`pgquorum restore` with real PostgreSQL and pgBackRest, on clusters made by `init` and `join`."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from glob import glob
from pathlib import Path

import pytest

from lab.cluster import PASSWORD
from lab.features.backups import backed_up_cluster, backup
from lab.features.findings import seen_everywhere
from lab.features.major_upgrade import lose_data_in_upgrade
from lab.features.pgbouncers import PgBouncer, running, wait_routed
from lab.features.restore import (assert_everywhere, insert, prepare, record, refused, restore, rows, wait_record,
                                  with_an_accident)
from lab.processes import wait_for
from lab.writer import Writers


def test_a_member_that_was_down_throughout_serves_no_discarded_rows(make_cluster):
    cluster, target = with_an_accident(make_cluster)
    cluster.wait_caught_up()
    keeper, (worker, absent) = cluster.primary(), cluster.standbys()
    absent.kill_all()
    cluster.wait_quorum(1)
    said = refused(cluster, "--to", target, "--force", "--in-place", "--member", worker.name)
    assert "commits would wait during the restore" in said
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode_strict=false")
    prepare(cluster, target, "--in-place", "--member", worker.name, "--switch")
    timeline = worker.value("select left(pg_walfile_name(pg_current_wal_lsn()), 8)")
    worker.kill_all()
    # With the new timeline in the archive, the member could replay that instead, and rightly be healthy.
    (archive,) = Path(cluster.repository).glob("archive/*/*-1")
    hidden = [path.rename(Path(cluster.directory, path.name)) for path in list(archive.glob(f"{timeline}*"))]
    absent.start()
    wait_for(lambda: "discarded" in json.dumps(absent.rest("/explain")[1]), "the reason")
    for node in (absent, keeper):
        assert cluster.cli("failover", "--candidate", node.name, "--force", node=node, check=False).returncode != 0
        assert [node.status(path) for path in ("/replica", "/read-only", "/primary")] == [503] * 3
    for path in hidden:
        path.rename(archive / path.name)
    worker.start()
    wait_for(lambda: absent.status("/replica") == 200, "a healthy standby", 120)
    assert rows(absent) == [1, 2]
    cluster.wait_primary()
    restore(cluster, "finish", "--force")
    assert_everywhere(cluster, [1, 2])


def test_poolers_hold_their_clients(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    cluster.primary().sql("alter role postgres password %s", PASSWORD)
    table, target = cluster.new_table(), insert(cluster, 1)
    poolers = {node: PgBouncer(cluster, node.name) for node in cluster.nodes}
    with running(poolers.values()):
        for node, pooler in poolers.items():
            node.edit({"pgbouncer": pooler.section()})
        wait_routed(cluster, poolers)
        with Writers([pooler.dsn() for pooler in poolers.values()], table, 0.02, limit=300).undisturbed():
            worker = prepare(cluster, target, "--switch")
            wait_for(lambda: worker.value("select count(*) from pg_stat_replication") == 1, "a standby")
            restore(cluster, "undo", "--force")
            wait_routed(cluster, poolers)


def lose_at(node, point, lose, *words):
    """Runs a request, and calls lose() once `node` is at that point."""
    with ThreadPoolExecutor() as pool, node.held_at(point) as held:
        command = pool.submit(restore, node.cluster, *words, "--force", check=False)
        held.reached()
        lose()
    command.result()


@pytest.mark.parametrize("loss", ["kill_agent", "kill_all"])
@pytest.mark.test_build
def test_the_worker_is_lost_in_each_phase(make_cluster, loss):
    cluster, target = with_an_accident(make_cluster)
    keeper, worker = cluster.primary(), cluster.standbys()[-1]

    def lose():
        getattr(worker, loss)()
        worker.start()

    lose_at(worker, "copy.before_replay", lose, "--to", target, "--member", worker.name)
    wait_record(cluster, "parked", "ready")
    lose()
    wait_for(lambda: worker.status("/raft") == 200 and record(cluster, worker), "the agent")
    query = ("psql", "--", "-Atc", "select sum(n) from t")
    wait_for(lambda: restore(cluster, *query, node=worker, check=False).stdout.endswith("3\n"), "the copy's server")
    assert cluster.primary() is keeper

    lose_at(worker, "restore_promote.after_job", lose, "switch")
    wait_record(cluster, "parked")
    if record(cluster)["step"] == "ready":
        restore(cluster, "switch", "--force")
    insert(cluster, 4)
    assert_everywhere(cluster, [1, 2, 4], but=keeper)
    lose()
    assert assert_everywhere(cluster, [1, 2, 4], but=keeper) is not keeper
    restore(cluster, "finish", "--force")
    assert_everywhere(cluster, [1, 2, 4])


@pytest.mark.test_build
def test_the_primary_and_the_keeper_are_lost(make_cluster):
    cluster, target = with_an_accident(make_cluster)
    first, worker = cluster.primary(), prepare(cluster, target)
    (keeper,) = (node for node in cluster.nodes if node not in (first, worker))
    cluster.wait_quorum(1)
    first.kill_all()
    assert cluster.wait_primary(other_than=first) is keeper
    first.start()
    insert(cluster, 4)
    assert_everywhere(cluster, [1, 2, 3, 4], but=worker)

    lose_at(worker, "start.before_start", keeper.kill_all, "switch")
    wait_record(cluster, "parked", "trial")
    assert_everywhere(cluster, [1, 2], but=keeper)
    keeper.start()
    wait_for(lambda: keeper.status("/raft") == 200, "the keeper's agent")
    worker.kill_all()
    wait_for(lambda: restore(cluster, "undo", "--force", check=False).returncode == 0, "the undo", 120)
    worker.start()
    assert assert_everywhere(cluster, [1, 2, 3, 4]) is keeper


@pytest.mark.test_build
def test_the_only_host_with_the_restored_data_never_returns(make_cluster):
    cluster, target = with_an_accident(make_cluster, size=2, witness=True)
    lost = prepare(cluster, target)
    (survivor,) = (node for node in cluster.databases() if node is not lost)
    cluster.nodes.sort(key=lambda node: node is lost)  # commands go to the others
    lose_at(lost, "reclaim.before_reclaim", lost.kill_all, "switch")  # it has not had the lock
    wait_record(cluster, "parked", "trial")
    assert "not complete" in refused(cluster, "undo", "--force")
    assert "ONLY data" in cluster.cli("remove", lost.name, input="n\n", check=False).stdout
    restore(cluster, "finish", "--force")
    assert "give the target as a time" in refused(cluster, "--to", "latest", "--force")
    assert prepare(cluster, target, "--switch") is survivor
    restore(cluster, "finish", "--force")
    assert rows(cluster.wait_primary()) == [1, 2]


def test_a_single_member_says_that_there_is_no_way_back(make_cluster):
    cluster, target = with_an_accident(make_cluster, size=1)
    assert "NO WAY BACK" in refused(cluster, "--to", target, "--in-place", input="n\n")
    assert_everywhere(cluster, [1, 2, 3])
    prepare(cluster, target, "--in-place", "--switch")
    assert "no member has kept" in refused(cluster, "undo", "--force")
    restore(cluster, "finish")
    assert_everywhere(cluster, [1, 2])


@pytest.mark.parametrize("in_upgrade, options", [(False, []), (True, []), (True, ["--in-place"])],
                         ids=["alone", "beside-an-upgrade", "in-place-beside-an-upgrade"])
def test_all_data_directories_are_lost(make_cluster, in_upgrade, options):
    cluster, _ = with_an_accident(make_cluster)
    backup(cluster, "now")
    for node in cluster.nodes:
        node.kill_all()
    for node in cluster.nodes:
        if in_upgrade:
            lose_data_in_upgrade(cluster, node)
        else:
            shutil.rmtree(node.data)
        node.start()
    wait_for(lambda: restore(cluster, "status", check=False).returncode == 0, "a majority")
    wait_for(lambda: all(row["role"] != "leader" for row in cluster.members().values()), "a free lock")
    worker = prepare(cluster, "latest", "--switch", *options)
    restore(cluster, "finish", "--force")
    assert_everywhere(cluster, [1, 2, 3])
    assert bool(glob(f"{worker.data}.salvage-upgrade-*/data/base")) == in_upgrade
    if in_upgrade:
        seen_everywhere(worker, "commits_kept", "wrong", worker, "lost in a major upgrade")


def test_recover_refuses_a_node_that_has_missed_the_switch(make_cluster):
    cluster, target = with_an_accident(make_cluster, size=4, witness=True)
    absent, worker, _ = (node for node in cluster.databases() if node is not cluster.primary())
    assert absent.stop() == 0
    prepare(cluster, target, "--in-place", "--member", worker.name, "--switch")
    lost = [node for node in cluster.databases() if node is not absent]
    for node in lost:
        node.kill_all()
    wait_for(lambda: not cluster.node("w1").rest("/cluster")[1]["quorum"], "the loss of the majority")
    said = cluster.cli("recover", *(f"--lost={node.name}" for node in lost), node=absent, check=False)
    assert said.returncode == 1 and "w1 knows of a restore that has discarded this node's data" in said.stderr, said


def test_the_dashboard_reminds_of_a_restore(make_cluster, page):
    cluster, target = with_an_accident(make_cluster, size=1)
    page.open(prepare(cluster, target))
    page.shows("#restore", "A restore is ready on n1")
    restore(cluster, "switch", "--force")
    page.shows("#restore", "A restore has switched")
