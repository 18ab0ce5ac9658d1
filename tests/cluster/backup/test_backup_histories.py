"""Both sides of a takeover write into one repository. They take turns to run, so they never hear of each other."""

import re
from pathlib import Path

from lab.features.backups import INIT, UNSCHEDULED, archive, backed_up_cluster, backup, rows
from lab.features.chains import listed, moment_after_backup
from lab.features.clock import Clock
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.restore import insert, restore
from lab.host import Host, init_cluster, voters
from lab.processes import wait_for

MARK = "follows recovery"


def two_sides(make_cluster, witness=False):
    cluster = backed_up_cluster(make_cluster, "--keep=1d", size=2, witness=witness)
    configure(cluster, "-s", "boot_timeout=0")  # a primary that boots alone leads
    east = cluster.settle()
    (west,) = (node for node in cluster.databases() if node is not east)
    wanted = 3 if witness else 1
    wait_for(lambda: len(voters(east)) == len(voters(west)) == wanted, "the votes")
    insert(cluster, 1)
    archive(cluster)
    cluster.wait_caught_up()
    for node in cluster.nodes:
        if node is not west:
            node.kill_all()
    return cluster, east, west


def take_over(node):
    cluster = node.cluster
    wait_for(lambda: not node.rest("/cluster")[1]["quorum"], f"{node} to miss the majority")
    cluster.cli("takeover", *(f"--lost={other.name}" for other in cluster.nodes if other is not node), node=node)


def restored_rows(make_cluster, cluster, *options):
    host = Host(make_cluster(size=0), "spare")
    host.complete(*INIT, cluster.repository, *options)
    found = rows(host)
    host.stop()
    return found


def offered_timelines(make_cluster, cluster):
    result = Host(make_cluster(size=0), "spare").setup(*INIT, cluster.repository)
    assert not result["ok"], result
    return {int(timeline) for timeline in re.findall(r"--timeline (\d+):", result["error"])}


def history(node, timeline):
    return Path(node.data, "pg_wal", f"{timeline:08X}.history").read_text()


def test_the_abandoned_side_takes_the_newest_backup(make_cluster):
    cluster, east, west = two_sides(make_cluster)
    parent = west.timeline()
    unmarked = history(west, parent)
    take_over(west)
    wait_for(lambda: history(west, parent) == unmarked, "the parent's history file as it was")
    insert(cluster, 2)
    backup(cluster, "now", "--full")
    surviving = west.timeline()
    west.stop()
    assert restored_rows(make_cluster, cluster) == [1, 2]

    east.start()
    insert(cluster, -2)
    backup(cluster, "now", "--full")
    seen_everywhere(east, "repository_taken_over", "wrong")
    abandoned = east.timeline()
    east.kill_all()
    assert offered_timelines(make_cluster, cluster) == {surviving, abandoned}  # either side may be a clone
    assert restored_rows(make_cluster, cluster, f"--timeline={abandoned}") == [-2, 1]

    west.start()
    insert(cluster, 3)
    assert history(west, west.timeline()).count(MARK) == 1
    for days, left in ((3, 4), (6, 2)):  # at first, only the abandoned side's backup would stay of the old ones
        Clock(west, f"+{days}d", with_pgbackrest=True)
        said = backup(cluster, "now", "--full").stdout
        assert len(listed(cluster)) == left and ("Nothing expires yet" in said) == (days == 3)
    assert restored_rows(make_cluster, cluster) == [1, 2, 3]


def test_a_second_writer_is_reported_after_recover(make_cluster):
    cluster, east, west = two_sides(make_cluster)
    west.stop()
    cluster.cli("recover", f"--lost={east.name}", node=west)
    west.start()
    insert(cluster, 2)
    archive(cluster)
    cluster.cli("pause", "--wait", node=west)
    west.stop()  # PostgreSQL stays on its timeline

    east.start()
    insert(cluster, -2)
    backup(cluster, "now")
    foreign = listed(cluster)[-1]["label"]
    east.kill_all()

    west.start()
    cluster.wait_primary()
    cluster.cli("resume", "--wait", node=west)
    seen_everywhere(west, "repository_second_writer", "wrong", words=foreign)
    assert len(offered_timelines(make_cluster, cluster)) == 2
    assert restored_rows(make_cluster, cluster, f"--timeline={west.timeline()}") == [1, 2]
    backup(cluster, "now", "--full")
    gone_everywhere(west, "repository_second_writer")


def test_an_idle_cluster_shows_that_it_has_outlived_another_timeline(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    configure(cluster, "-s", "backup.check_every=1")
    insert(cluster, 1)
    archive(cluster)
    primary = cluster.primary()

    drill = make_cluster(size=0)
    host = Host(drill, "m1")
    host.complete(*INIT, cluster.repository, "--original-gone")
    insert(drill, -2)
    archive(drill)
    drilled = host.timeline()
    host.kill_all()

    idle = primary.value("select txid_current_snapshot()::text")
    wait_for(lambda: primary.value("select txid_current_snapshot()::text") != idle, "the agent's empty commit")
    primary.sql("select pg_switch_wal()")  # as archive_timeout does
    wait_for(lambda: primary.value("select count(*) from pg_ls_archive_statusdir() where name ~ 'ready'") == 0,
             "the segment in the archive")
    assert offered_timelines(make_cluster, cluster) == {primary.timeline(), drilled}


def test_both_sides_take_over(make_cluster):
    cluster, east, west = two_sides(make_cluster, witness=True)
    take_over(west)
    insert(cluster, 2)
    archive(cluster)
    timeline = west.timeline()
    west.kill_all()
    east.start()
    wait_for(lambda: east.rest("/patroni")[1]["pgquorum"].get("data"), "the inspection of its data")
    take_over(east)
    insert(cluster, -2)
    backup(cluster, "now")
    east.kill_all()
    result = Host(make_cluster(size=0), "spare").setup(*INIT, cluster.repository)
    assert not result["ok"] and "--timeline" in result["error"], result
    result = Host(make_cluster(size=0), "spare").setup(*INIT, cluster.repository, f"--timeline={2**32 + 1}")
    assert "expected a timeline ID" in result["error"], result
    assert restored_rows(make_cluster, cluster, f"--timeline={timeline}") == [1, 2]


def test_a_takeover_from_the_first_timeline_is_marked(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    east, west = cluster.nodes
    assert west.timeline() == 1
    east.kill_all()
    take_over(west)
    assert MARK in history(west, west.timeline())
    wait_for(lambda: not Path(west.data, "pg_wal/00000001.history").exists(), "the removal of the parent's file")
    east.start()
    cluster.settle()
    cluster.switchover()
    assert history(east, east.timeline()).count(MARK) == 1


def test_a_trial_that_takes_over_the_stanza_is_not_passed_over(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    insert(original, 1)
    early = moment_after_backup(original)
    restore(original, "--to", insert(original, 2), "--switch", "--force")
    insert(original, 3)
    archive(original)
    original.nodes[0].kill_all()

    successor = make_cluster(size=0)
    host = Host(successor, "m1")
    host.complete(*INIT, original.repository, f"--to={early}")
    insert(successor, 100)
    backup(successor, "setup", f"--repository={original.repository}", "--take-over-stanza", *UNSCHEDULED)
    gone_everywhere(host, "repository_taken_over")
    result = Host(make_cluster(size=0), "spare").setup(*INIT, original.repository)
    assert not result["ok"] and "--timeline" in result["error"], result
    assert restored_rows(make_cluster, original, f"--timeline={host.timeline()}") == [1, 100]
