"""A restored copy is promoted beside the cluster, and archives its timeline into the cluster's archive."""

import os
import signal
from pathlib import Path

import pytest

from lab import processes
from lab.features.configuration import set_in_auto_conf
from lab.features.history_files import (base_backup, local, name, offered, recovered_rows, text,
                                        try_out, wait_archived, with_archive, write)
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for

QUORUM = {"synchronous_mode": "quorum", "maximum_lag_on_failover": 1 << 30}


def start(make_cluster, mode="on", before="", **options):
    """The archive overwrites without a check. `before` runs before each restore."""
    cluster = make_cluster(**options)
    cluster.restore = f"cp {cluster.directory}/archive/%f %p"
    archive = f"{cluster.directory}/archive"
    push = f"cp $1 {archive}/.$$ && mv {archive}/.$$ {archive}/${{1##*/}}"
    with_archive(cluster, mode, f"sh -c '{push}' - $1", recovery_conf={"restore_command": before + cluster.restore})
    primary = cluster.start().wait_healthy()
    write(primary, "before")
    cluster.wait_caught_up()
    return cluster, primary


def archive_foreign(cluster, primary, *timelines):
    restore = base_backup(cluster, primary)
    push = f"case %f in 00000001*) ;; *) cp %p {cluster.archive};; esac"
    for timeline in timelines:
        try_out(cluster, restore, timeline, cluster.restore, push)
    return restore


def check(cluster, rows, timeline, nodes=None):
    primary = cluster.wait_healthy(nodes)
    assert primary.timeline() == timeline
    for node in nodes or cluster.nodes:
        wait_for(lambda: {row for row, in node.sql("select a from t")} == rows, f"{rows} on {node}")
        assert node.value("select to_regclass('of_the_copy')") is None
        assert node.value("show recovery_target_timeline") == "latest"
    return primary


def test_power_cut(make_cluster):
    """Two foreign timelines fork before every member's position. One member has kept a file of theirs in pg_wal."""
    cluster, primary = start(make_cluster, dcs=QUORUM)
    restore = archive_foreign(cluster, primary, 2, 3)
    foreign = {timeline: text(cluster.archive, timeline) for timeline in (2, 3)}
    write(primary, "after")
    primary.sql("checkpoint")
    cluster.wait_caught_up()
    standbys = cluster.standbys()
    for node in standbys:
        node.sql("checkpoint")
    for node in cluster.nodes:
        node.kill_all()
    run(["cp", f"{cluster.archive}/{name(2)}", f"{standbys[0].data}/pg_wal"])
    cluster.start()
    primary = check(cluster, {"before", "after"}, 4)
    wait_archived(primary, write(primary, "later"))
    assert all(text(cluster.archive, timeline) == file for timeline, file in foreign.items())
    fetch = f"restore_command={cluster.restore}"
    assert recovered_rows(cluster, "latest", restore, fetch) == {"before", "after", "later"}


def test_failover_to_a_standby_that_has_not_replayed_the_fork(make_cluster):
    """It has confirmed the commits behind the fork. The former primary rejoins."""
    cluster, primary = start(make_cluster, dcs=QUORUM)
    standbys = cluster.standbys()
    wait_for(lambda: primary.value("show synchronous_standby_names"), "synchronous replication")
    for node in standbys:
        node.sql("select pg_wal_replay_pause()")
    archive_foreign(cluster, primary, 2)
    primary.sql("insert into t values ('acknowledged')")
    cluster.wait_caught_up(have="receive")
    primary.kill_all()
    for node in standbys:
        node.kill_postmaster()
    check(cluster, {"before", "acknowledged"}, 3, standbys)
    primary.start()
    check(cluster, {"before", "acknowledged"}, 3)


def test_running_standby_behind_the_fork(make_cluster):
    """Its stream breaks, and it searches the archive. The report ends with the next promotion."""
    cluster, primary = start(make_cluster, size=2, ttl=20, mode="always")
    standby, = cluster.standbys()
    receivers = processes.freeze(lambda: standby.backends("walreceiver"))
    restore = archive_foreign(cluster, primary, 2)
    foreign = text(cluster.archive, 2)
    write(primary, "after")
    for pid in standby.backends("walreceiver"):
        os.kill(pid, signal.SIGTERM)
    processes.thaw(receivers)
    check(cluster, {"before", "after"}, 1)
    assert primary.rest("/restart", "POST", {}, timeout=60)[0] == 200
    cluster.cli("reinit", cluster.scope, standby.name, "--force", "--wait")
    check(cluster, {"before", "after"}, 1)
    for node in cluster.nodes:
        wait_for(lambda: node.rest("/patroni")[1].get("foreign_timeline") == 2, f"the report of {node}")
    assert primary.metric("foreign_timeline") == 2
    assert f"{primary}: the WAL archive has timeline 2, which this cluster does not use" in cluster.doctor(primary)

    cluster.cli("switchover", "--force")
    assert check(cluster, {"before", "after"}, 3) is standby
    wait_archived(primary, write(standby, "later"))
    wait_for(lambda: "does not use" not in cluster.doctor(primary), "the end of the report on both members")
    assert text(cluster.archive, 2) == foreign and offered(cluster, 2) <= {foreign}
    fetch = f"restore_command={cluster.restore}"
    assert recovered_rows(cluster, "latest", restore, fetch) == {"before", "after", "later"}


def test_a_standby_archives_no_placeholder(make_cluster):
    """It streams one if it starts after a promotion. Its archiver may overtake the agent, which is frozen here."""
    cluster, primary = start(make_cluster, size=2, ttl=20, mode="always")
    standby, = cluster.standbys()
    files = {2: "# reserved by pgquorum: this timeline belongs to another promotion or was never created\n",
             9: "1\t0/1000000\tno recovery target specified\n"}
    with processes.thawing(standby.freeze_agent()):
        for timeline, content in files.items():
            Path(standby.data, "pg_wal", name(timeline)).write_text(content)
            Path(standby.data, "pg_wal", "archive_status", f"{name(timeline)}.ready").touch()
        write(primary, "wakes the archiver")
        wait_archived(standby, name(9))
    assert [text(cluster.archive, timeline) for timeline in files] == [None, files[9]]


@pytest.mark.parametrize("trouble", ["sleep 1", "exit 1", "sleep 1000"], ids=["slow", "fails", "hangs"])
def test_promotion_with_a_bad_archive(make_cluster, trouble):
    """The former primary has written past the switch point, and is rewound."""
    before = f"case %f in *.history) test -e ../../trouble && {trouble};; esac; "
    dcs = {"promotion_timeout": 4, "maximum_lag_on_failover": 1 << 30}
    cluster, primary = start(make_cluster, before=before, dcs=dcs)
    standbys = cluster.standbys()
    archive_foreign(cluster, primary, 2)
    cluster.wait_caught_up()
    for node in standbys:
        assert node.rest("/restart", "POST", {}, timeout=60)[0] == 200
        wait_for(lambda: node.metric("foreign_timeline") == 2, f"the report of {node}")
    cluster.wait_healthy()
    Path(cluster.directory, "trouble").touch()
    processes.freeze(lambda: primary.backends("walsender"))
    primary.sql("insert into t values ('not replicated')")
    primary.kill_all()
    check(cluster, {"before"}, 3, standbys)
    primary.start()
    check(cluster, {"before"}, 3)
    assert "running pg_rewind" in primary.log()


def test_promotion_by_hand_in_pause(make_cluster):
    cluster, primary = start(make_cluster, size=2, ttl=20)
    standby, = cluster.standbys()
    archive_foreign(cluster, primary, 2)
    assert standby.rest("/restart", "POST", {}, timeout=60)[0] == 200
    wait_for(lambda: local(standby, 2), "the standby to learn of the foreign timeline")
    cluster.cli("pause", "--wait")
    run([f"{bin_dir()}/pg_ctl", "stop", "-D", primary.data])
    run([f"{bin_dir()}/pg_ctl", "promote", "-D", standby.data])
    assert standby.value("select pg_walfile_name(pg_current_wal_lsn())").startswith("00000003")


def test_crashed_standby_with_wal_beyond_the_fork(make_cluster):
    """With the history file in place at its start, PostgreSQL replays past the fork without noticing. It then streams
    the new timeline, and confirms WAL that it can never replay."""
    cluster, primary = start(make_cluster, size=5, dcs={"maximum_lag_on_failover": 1 << 30})
    ahead, *others = cluster.standbys()
    primary.sql("insert into t values ('shared')")
    cluster.wait_caught_up()
    for node in others:
        node.kill_all()
    primary.sql("insert into t values ('abandoned')")
    wait_for(lambda: ahead.value("select count(*) from t") == 3, "the row")
    for node in (ahead, primary):
        node.kill_all()
    for node in others:
        node.start()
    cluster.wait_healthy(others)
    wait_for(lambda: text(cluster.archive, 2), "the history file")
    ahead.start()
    check(cluster, {"before", "shared"}, 2, [*others, ahead])
    log = Path(ahead.directory, "pglog/postgresql.log").read_text()
    before_rewind = log[log.index("interrupted while in recovery"):log.rindex("starting backup recovery")]
    assert "redo starts" in before_rewind and "on timeline 2" not in before_rewind


def test_standby_without_streaming_follows_the_cluster(make_cluster):
    cluster, primary = start(make_cluster)
    candidate, reader = cluster.standbys()
    reader.extra = {**reader.extra, "tags": {"nostream": True, "nofailover": True}}
    reader.write_config()
    assert reader.stop() == 0
    reader.start()
    archive_foreign(cluster, primary, 2)
    cluster.wait_healthy([primary, candidate])
    cluster.cli("switchover", "--candidate", candidate.name, "--force")
    check(cluster, {"before"}, 3, [primary, candidate])
    write(candidate, "after")
    wait_for(lambda: reader.value("select count(*) from t") == 2, "the row from the archive")
    assert reader.value("select to_regclass('of_the_copy')") is None


def set_in_base_conf(node, command):
    with open(f"{node.data}/postgresql.base.conf", "a", encoding="ascii") as file:
        file.write(f"restore_command = '{command}'\n")


@pytest.mark.parametrize("padding", [0, 800], ids=["short", "long"])
def test_restore_command_in_an_included_file(make_cluster, padding):
    """With the filter, the long command exceeds the limit of PostgreSQL 12."""
    cluster = make_cluster(dcs=QUORUM)
    cluster.restore = f"cp {cluster.directory}/archive/%f %p"
    primary = with_archive(cluster, "on").start().wait_healthy()
    write(primary, "before")
    archive_foreign(cluster, primary, 2)
    write(primary, "after")
    cluster.wait_caught_up()
    for node in cluster.nodes:
        node.sql("checkpoint")
    for node in cluster.nodes:
        node.kill_all()
        set_in_base_conf(node, f": {'x' * padding}; {cluster.restore}")
    cluster.start()
    check(cluster, {"before", "after"}, 3)


def test_edit_of_an_included_restore_command(make_cluster):
    cluster = make_cluster(size=2, ttl=20)
    primary = cluster.start().wait_healthy()
    standby, = cluster.standbys()

    def wait_filtered(command):
        wait_for(lambda: standby.value("show restore_command").endswith(f"esac; {command}"), f"the filtered {command}")

    set_in_base_conf(standby, "false first %f")
    standby.process.send_signal(signal.SIGHUP)
    wait_filtered("false first %f")
    cluster.wait_healthy()
    set_in_auto_conf(standby, "restore_command", "false altered %f")
    set_in_base_conf(standby, "false second %f")
    standby.sql("select pg_reload_conf()")
    wait_filtered("false second %f")
    cluster.wait_healthy()
    wait_for(lambda: "would follow any timeline" not in cluster.doctor(primary), "the next status query")

    started = standby.value("select pg_postmaster_start_time()")
    standby.process.kill()
    standby.process.wait()
    standby.start()
    cluster.wait_healthy()
    cluster.cli("edit-config", "-p", "work_mem=5MB", "--force")
    wait_for(lambda: standby.value("show work_mem") == "5MB", "a reload by the new agent")
    assert standby.value("select pg_postmaster_start_time()") == started
    wait_filtered("false second %f")

    set_in_base_conf(standby, "")
    standby.sql("select pg_reload_conf()")
    wait_for(lambda: standby.value("show restore_command") == "", "the command to be removed")


def test_restore_command_on_the_command_line_is_reported(make_cluster):
    cluster = make_cluster(size=2, ttl=20)
    primary = cluster.start().wait_healthy()
    standby, = cluster.standbys()
    cluster.cli("pause", "--wait")
    run([f"{bin_dir()}/pg_ctl", "restart", "-D", standby.data, "-l", f"{standby.directory}/by_hand.log",
         "-o", "-c restore_command='false %f'"])
    wait_for(lambda: f"{standby}: this standby would follow any timeline" in cluster.doctor(primary), "the finding")
