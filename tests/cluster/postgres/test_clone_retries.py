"""Base backups that fail, stand still or deliver the wrong data, and directories that `reinit` has to replace."""

import os
import pathlib
import shutil

import pytest

from lab.features.member_slots import slots
from lab.features.scripts import own_binaries
from lab.plain_postgres import bin_dir
from lab.processes import freeze, run, thaw, wait_for

COPYING = "select pid from pg_stat_progress_basebackup where backup_streamed > %s and tablespaces_streamed = 0"


def configure(node, **postgresql):
    node.extra = {"postgresql": postgresql}
    node.write_config()


@pytest.mark.parametrize("fault", ["connection", "power_cut"])
def test_break_inside_a_tablespace(make_cluster, fault):
    cluster = make_cluster(size=1)
    primary = cluster.start().wait_healthy()
    node = cluster.add_node("n2")
    source, target = (os.path.join(member.directory, "space") for member in (primary, node))
    cluster.make_directory(source)
    primary.sql(f"create tablespace more location '{source}'")
    primary.sql("create table big tablespace more as select repeat('x', 1000) from generate_series(1, 20000)")
    configure(node, basebackup={"max-rate": "16M", "tablespace-mapping": f"{source}={target}"})

    # What was there before an attempt is not that attempt's.
    foreign = pathlib.Path(target, "PG_99_1")
    for path in (target, foreign):
        cluster.make_directory(path)
    node.start()
    wait_for(lambda: node.log().count("creating the replica failed") >= 1, "the refusal")
    foreign.rmdir()

    [(pid,)] = wait_for(lambda: primary.sql(COPYING, 4e6), "the copy of the tablespace")
    if fault == "power_cut":
        wait_for(lambda: os.listdir(target), "the first file")  # the server reports what it has sent
        node.kill_all()
        node.start()
    else:
        primary.sql("select pg_terminate_backend(%s)", pid)
    cluster.wait_healthy()
    assert node.value("select count(*) from big") == 20000
    assert not [name for name in os.listdir(node.raft) if "tablespaces" in name]


def test_tablespace_inside_the_data_directory_is_named(make_cluster):
    cluster = make_cluster(size=1)
    primary = cluster.start().wait_healthy()
    node = cluster.add_node("n2")
    source, target = (os.path.join(member.data, "space") for member in (primary, node))
    cluster.make_directory(source)
    primary.sql(f"create tablespace inside location '{source}'")
    configure(node, basebackup={"tablespace-mapping": f"{source}={target}"})  # as if the hosts had the same paths
    node.start()
    wait_for(lambda: f"the tablespace in {target} lies inside the data directory" in node.log(), "the cause")
    primary.sql("drop tablespace inside")
    cluster.wait_healthy()


def test_no_wal_is_kept_between_attempts(shared):
    primary = shared.wait_healthy()
    node, other = shared.standbys()
    node.stop()
    shutil.rmtree(node.data)
    own_binaries(node, pg_basebackup="exit 1\n")
    node.start()
    wait_for(lambda: node.name not in {**slots(primary), **slots(other)}, "its slots to keep no WAL")
    node.stop()
    configure(node)
    node.start()
    shared.wait_healthy()
    wait_for(lambda: node.name in slots(primary) and node.name in slots(other), "its slots to keep WAL again")


@pytest.mark.parametrize("settings, message", [
    ({"gentle_basebackup": False, "basebackup": {"max-rate": "4M"}}, "has sent no data for 60 seconds"),
    pytest.param({"gentle_basebackup": True, "basebackup": {"max-rate": "4M", "compress": "none"}},
                 "the next one does not limit its TCP window", marks=pytest.mark.postgresql("server_compression")),
], ids=["plain", "gentle"])
def test_source_that_stops_sending(shared, settings, message):
    primary = shared.wait_healthy()
    node = shared.standbys()[0]
    configure(node, **settings)
    node.rest("/reload", "POST")
    wait_for(lambda: "reloaded the configuration" in node.log(), "the reload")
    shared.cli("reinit", shared.scope, node.name, "--force")
    # The agent expects data from the first progress report on, which the server sends after a second.
    [(pid,)] = wait_for(lambda: primary.sql(COPYING, 9e6), "two seconds of the copy")
    frozen = freeze(lambda: [pid])
    wait_for(lambda: message in node.log(), "the end of the transfer", 120)
    thaw(frozen)
    shared.wait_healthy()


@pytest.mark.postgresql("server_compression")
@pytest.mark.parametrize("options", [{}, {"compress": "server-lz4"}], ids=["gentle", "own"])
def test_the_sources_error_is_named_with_any_compression(make_cluster, options):
    cluster = make_cluster(size=1)
    primary = cluster.start().wait_healthy()
    node = cluster.add_node("n2")
    # The source fails between two files, as at a cancel, and after it has sent the other databases.
    secret = pathlib.Path(primary.data, "base", os.listdir(f"{primary.data}/base")[-1], "unreadable")
    run(["install", "-m", "0", "/dev/null", secret])
    configure(node, gentle_basebackup=True, basebackup={"max-rate": "4M", **options})
    node.start()
    wait_for(lambda: "creating the replica failed" in node.log(), "the failure")
    reason = next(line for line in node.log().splitlines() if "creating the replica failed" in line)
    assert "could not open file" in reason and "hides the source's error" in node.log()

    def during_an_attempt():
        findings = primary.rest("/findings")[1]["findings"]
        return [row for row in findings if "(creating replica)" in row["what"] and "could not open" in row["what"]]

    assert [row["level"] for row in wait_for(during_an_attempt, "a finding", 120)] == ["risk"]
    secret.unlink()
    cluster.wait_healthy(limit=120)


def test_reinit_of_unusable_directories(shared):
    shared.wait_healthy()
    node = shared.standbys()[0]
    version = pathlib.Path(node.data, "PG_VERSION")
    for damage in (lambda: version.write_text("11\n", encoding="ascii"), version.unlink):
        node.stop()
        damage()
        node.start()
        wait_for(lambda: "cannot be used" in node.log() and node.status("/config") == 200, "the complaint")
        shared.cli("reinit", shared.scope, node.name, "--force", "--wait")
        shared.wait_healthy()


def test_methods_that_deliver_other_data(shared):
    shared.wait_healthy()
    node = shared.standbys()[0]
    node.stop()
    stranger, outdated = (os.path.join(node.directory, name) for name in ("stranger", "outdated"))
    run([os.path.join(bin_dir(), "initdb"), "--no-sync", stranger], cwd=node.directory)
    os.rename(node.data, outdated)
    pathlib.Path(outdated, "PG_VERSION").write_text("11\n", encoding="ascii")
    configure(
        node,
        create_replica_methods=["stranger", "outdated", "basebackup"],
        stranger={"command": f"cp -a {stranger}/. {node.data}", "no_params": True},
        outdated={"command": f"cp -a {outdated}/. {node.data}", "no_params": True},
    )
    node.start()
    shared.wait_healthy()
    assert "method stranger delivered another cluster" in node.log()
    assert "method outdated delivered data of PostgreSQL 11" in node.log()
