"""Timeline history files in pg_wal and in WAL archives, when the cluster's history skips a timeline ID."""

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from lab import processes
from lab.cluster import PASSWORD
from lab.features.history_files import (base_backup, local, name, offered, recovered_rows,
                                        replication_dsn, text, wait_archived, with_archive, write)
from lab.features.scripts import script
from lab.plain_postgres import bin_dir, major
from lab.processes import run, wait_for

PLACEHOLDER = "# reserved by pgquorum: this timeline belongs to another promotion or was never created\n"


def set_nofailover(cluster, node, on):
    node.extra = {**node.extra, "tags": {"nofailover": on}}
    node.write_config()
    node.process.send_signal(signal.SIGHUP)
    wait_for(lambda: cluster.members(node)[node.name].get("tags", {}).get("nofailover", False) == on, "the tag")


def skip_timeline_2(cluster, first, second, third):
    """`second` creates timeline 2 unseen by `third`, and is lost. Returns its history file."""
    cluster.patch({"maximum_lag_on_failover": 1 << 30})  # `third` will miss a segment switch
    wait_archived(first, write(first, "one"))
    first.sql("create table filler ()")  # pg_receivewal cannot reconnect at a switch point on a segment boundary
    cluster.wait_caught_up()
    set_nofailover(cluster, third, True)
    with processes.thawing(processes.freeze(lambda: third.backends("walreceiver"))):
        first.kill_all()
        assert cluster.wait_primary(other_than=first) is second
        wait_archived(second, write(second, "two"))
        wait_for(lambda: third.rest("/history")[1], "the history record")
        genuine = local(second, 2)
        second.kill_all()
    first.start()
    wait_for(lambda: "must be compared with a later primary" in first.whole_log(), "the first primary as a standby")
    set_nofailover(cluster, third, False)
    assert cluster.wait_primary(other_than=first) is third
    assert third.timeline() == 3
    wait_archived(third, write(third, "three"))
    return genuine


def test_pgbackrest_keeps_the_file_of_a_lost_timeline(make_cluster):
    cluster = make_cluster()
    conf = Path(cluster.directory, "pgbackrest.conf")
    pgbackrest = ["pgbackrest", f"--config={conf}", "--stanza=main"]
    push = f"test -e {cluster.directory}/archive/archive/main/archive.info && {' '.join(pgbackrest)}"
    with_archive(cluster, "on", script(cluster, "push", push + " --pg1-path=$PWD archive-push $1\n") + " $1")
    first = cluster.start().wait_healthy()
    second, third = cluster.standbys()
    socket = first.value("show unix_socket_directories").split(",")[0]
    conf.write_text(
        f"[global]\nrepo1-path={cluster.archive}\nlock-path={cluster.directory}/lock\nlog-level-file=off\n"
        f"spool-path={cluster.directory}/spool\ncompress-type=lz4\nstart-fast=y\n"
        f"[main]\npg1-user=postgres\npg1-port={first.pg_port}\npg1-socket-path={socket}\n",
        encoding="ascii",
    )
    for command in ("stanza-create", "backup"):
        run([*pgbackrest, f"--pg1-path={first.data}", command], env=processes.environment(PGPASSWORD=PASSWORD))
    genuine = skip_timeline_2(cluster, first, second, third)
    wait_for(lambda: f"archived {name(2)}" in third.log(), "the new primary to archive the skipped file")
    assert text(next(Path(cluster.archive, "archive", "main").glob("*-1")), 2) == genuine
    assert offered(cluster, 2) == {genuine}
    for target, rows in (("2", {"one", "two"}), ("latest", {"one", "three"})):
        def restore(data, target=target):
            run([*pgbackrest, f"--pg1-path={data}", f"--target-timeline={target}", "restore"])

        assert recovered_rows(cluster, f"to-{target}", restore) == rows


def test_standbys_that_archive_and_pg_receivewal(make_cluster):
    """archive_mode = always. pg_receivewal never asks for a skipped file, so only the advice of `doctor` helps."""
    cluster = with_archive(make_cluster(), "always").start()
    first = cluster.wait_healthy()
    second, third = cluster.standbys()
    streamed = f"{cluster.directory}/streamed"
    cluster.make_directory(streamed)
    with subprocess.Popen(
        [f"{bin_dir()}/pg_receivewal", "-D", streamed, "-d", replication_dsn(third)],
        env=processes.environment(),
        **processes.popen_user(),
    ) as receiver:
        try:
            wait_for(lambda: os.listdir(streamed), "pg_receivewal to stream")
            restore = base_backup(cluster, first)
            genuine = skip_timeline_2(cluster, first, second, third)
            cluster.wait_healthy([first, third])
            segment = write(third, "four")
            wait_for(lambda: os.path.exists(f"{streamed}/{segment}"), "pg_receivewal to follow")
        finally:
            receiver.kill()
    wait_archived(first, segment)
    assert offered(cluster, 2) == {genuine}
    wait_for(lambda: local(first, 2) == local(third, 2) == genuine, "the genuine file on both nodes")
    wait_for(lambda: first.metric("timelines_skipped") == third.metric("timelines_skipped") == 1, "the metric")
    assert third.metric("history_files_unarchived") == 0
    advice = re.search(r"skips timeline 2.*\n.*(recovery_target_timeline) = '(\d+)'", cluster.doctor(third))
    fetch = f"restore_command=cp {streamed}/%f %p || cp {streamed}/%f.partial %p"
    assert recovered_rows(cluster, "latest", restore, fetch) == {"one"}
    assert recovered_rows(cluster, "advised", restore, fetch, f"{advice[1]}={advice[2]}") == {"one", "three", "four"}
    # The record outlives a node's data directory.
    assert [(o["timeline"], o["parent"]) for o in third.rest("/state")[1]["skipped_timelines"]] == [(2, 1)]
    cluster.cli("reinit", cluster.scope, first.name, "--force", "--wait", node=third)
    wait_for(lambda: local(first, 2) == genuine, "the genuine file after reinit")
    assert offered(cluster, 2) == {genuine}


def test_ancestors_after_reinit_and_old_placeholders(make_cluster):
    cluster = with_archive(make_cluster(), "always").start()
    for _ in range(2):
        cluster.wait_healthy()
        cluster.cli("switchover", "--force")
    leader = cluster.wait_healthy()
    genuine = local(leader, 2)
    node = cluster.standbys()[0]
    cluster.cli("reinit", cluster.scope, node.name, "--force", "--wait", node=leader)
    cluster.wait_healthy()
    assert local(node, 2) == genuine != PLACEHOLDER
    assert not leader.rest("/state")[1].get("skipped_timelines")
    # What release 0.1.0 left on a standby: a placeholder that the archive refuses, which blocks the archiver.
    node.kill_agent()
    unguarded = leader.value("show archive_command")
    with open(Path(node.data, "postgresql.conf"), "a", encoding="utf-8") as file:
        file.write(f"archive_command = '{unguarded}'\n")
    node.sql("select pg_reload_conf()")
    wait_for(lambda: node.value("show archive_command") == unguarded, "that release's command")
    Path(node.data, "pg_wal", name(2)).write_text(PLACEHOLDER, encoding="ascii")
    run(["touch", f"{node.data}/pg_wal/archive_status/{name(2)}.ready"])
    write(leader, "blocked")
    wait_for(lambda: node.value("select last_failed_wal from pg_stat_archiver") == name(2), "the blocked archiver")
    node.start()
    wait_for(lambda: local(node, 2) == genuine, "the genuine file")
    wait_archived(node, write(leader, "free"))
    assert text(cluster.archive, 2) == genuine


@pytest.mark.parametrize("answer", ["host returns", "archive lacks it", "archive has it"])
@pytest.mark.test_build
def test_unknown_file_is_not_guessed(make_cluster, answer):
    """A node is lost during its promotion, and the archive overwrites without a check."""
    cluster = make_cluster()
    with_archive(cluster, "on", f"cp $1 {cluster.directory}/archive").start()
    first = cluster.settle()
    second, third = cluster.standbys()
    set_nofailover(cluster, third, True)
    with second.held_at("promote.before_promote") as point:
        first.kill_all()
        point.reached()
        second.kill_all()
    archived = "1\t0/3000000\tno recovery target specified\n" if answer == "archive has it" else None
    if archived:
        run(["sh", "-c", f"cat > {cluster.archive}/{name(2)}"], input=archived)
    first.extra = {**first.extra, "tags": {"nofailover": True}}
    first.write_config()
    first.start()
    set_nofailover(cluster, third, False)
    assert cluster.wait_primary(other_than=first) is third
    wait_for(lambda: third.metric("history_files_unarchived") == 1, "the gap to be reported")
    assert f"{third}: {name(2)} may be missing from the WAL archive" in cluster.doctor(third)
    assert text(cluster.archive, 2) == archived
    if answer == "host returns":
        second.start()
    else:
        third.extra["postgresql"]["recovery_conf"] = {"restore_command": f"cp {cluster.archive}/%f %p"}
        third.write_config()
        third.process.send_signal(signal.SIGHUP)
        if major() < 14:
            pending = "select count(*) from pg_file_settings where name = 'restore_command' and setting <> ''"
            wait_for(lambda: third.value(pending), "the setting")
            assert third.rest("/restart", "POST", {}, timeout=60)[0] == 200
    wait_for(lambda: third.metric("history_files_unarchived") == 0, "the gap to be closed")
    assert text(cluster.archive, 2) == local(third, 2) == (archived or PLACEHOLDER)
