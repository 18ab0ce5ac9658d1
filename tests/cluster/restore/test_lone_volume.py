"""All hosts are gone, and only the data directory of one member is left: `init --adopt --original-gone`."""

import json
import shutil
from pathlib import Path

import pytest

from lab.features.backups import UNSCHEDULED, archive, backup, new_directory, rows
from lab.features.findings import in_api
from lab.features.slots import LOGICAL, ready, slots, wait_copied
from lab.host import Host, init_cluster
from lab.processes import run, thaw, wait_for

HERE = ("--address", "127.0.0.1", "--ignore-callers")


class VolumeHost(Host):
    """A new host, on which the data directory of a member is mounted at another path."""

    def __init__(self, cluster, former):
        super().__init__(cluster, "m1")
        self.pg_port = former.pg_port
        self.adopt = ("init", "--adopt", self.data, *HERE)
        run(["cp", "-a", former.data, self.data])
        for node in former.cluster.nodes:
            shutil.rmtree(node.data)
            shutil.rmtree(node.raft)

    def run_setup(self, words, **more):
        for option in ("--data-dir", "--port"):
            at = words.index(option)
            del words[at:at + 2]
        return super().run_setup(words, **more)

    def contents(self):
        return {path: path.stat().st_mtime_ns for path in Path(self.directory).rglob("*")}


def lose_all(cluster):
    for node in cluster.nodes:
        node.freeze_all()
    for node in cluster.nodes:
        node.kill_all()


@pytest.mark.parametrize("role", ["standby", "primary"])
def test_the_way_that_init_names(make_cluster, role):
    original = init_cluster(make_cluster, size=2, options=("--scope", "shop", "--allow", "10.20.0.0/16"))
    original.cli("edit-config", "--force", "-p", "max_connections=120", "-p", "work_mem=7MB")
    backup(original, "setup", "--repository", new_directory(original), *UNSCHEDULED)
    primary = original.settle()
    left = primary if role == "primary" else original.standbys()[0]
    primary.sql("CREATE ROLE app LOGIN PASSWORD 'kept'; CREATE TABLE t AS SELECT generate_series(1, 100) AS n")
    lose_all(original)

    cluster = make_cluster(size=0)
    host = VolumeHost(cluster, left)
    before = host.contents()
    refused = host.setup(*host.adopt)
    assert "repeat the command with --original-gone" in refused["error"] and host.contents() == before
    result = host.complete(*host.adopt, "--original-gone")
    assert rows(host) == list(range(1, 101)) and result["scope"] == "shop"
    assert (host.value("SHOW work_mem"), host.value("SHOW max_connections")) == ("7MB", "120")
    assert "10.20.0.0/16" in cluster.cli("allow").stdout
    assert {"rows", "trust", "backups"} <= {entry["subject"] for entry in result["not_back"]}
    host.connect(user="app", password="kept").close()

    second = Host(cluster, "m2")
    second.join(result["token"])
    cluster.settle()
    wait_for(lambda: list(slots(host)) == ["m2"], "the former members' slots to go")
    backup(cluster, "setup", "--repository", Path(original.directory, "repository"), "--stanza=new", *UNSCHEDULED)
    cluster.settle().sql("INSERT INTO t VALUES (101)")
    wait_for(lambda: len(rows(second)) == len(rows(host)) == 101, "the new row on both")
    wait_for(lambda: "wrong" not in {key[1] for key in in_api(host)}, "a healthy cluster")


def test_a_primary_that_was_stopped_keeps_its_unlogged_rows(make_cluster):
    original = init_cluster(make_cluster, size=1)
    (old,) = original.nodes
    old.sql("CREATE UNLOGGED TABLE t AS SELECT 1 AS n")
    old.stop()
    host = VolumeHost(make_cluster(size=0), old)
    host.complete(*host.adopt, "--original-gone", "--scope=other")
    assert rows(host) == [1] and host.rest("/cluster")[1]["scope"] == "other"


def test_facts_about_the_former_hosts_stay_behind(make_cluster):
    original = init_cluster(make_cluster, size=1)
    (old,) = original.nodes
    original.cli("edit-config", "--force", "-p", "full_page_writes=off")
    wait_for(lambda: "full_page_writes" in Path(old.data, "patroni.dynamic.json").read_text(), "the copy")
    old.stop()
    with open(f"{old.data}/postgresql.auto.conf", "a") as file:
        file.write("fsync = 'off'\n")
    host = VolumeHost(make_cluster(size=0), old)
    host.complete(*host.adopt, "--original-gone")
    assert (host.value("SHOW fsync"), host.value("SHOW full_page_writes")) == ("on", "on")


def test_a_snapshot_does_not_take_over_the_newer_archive(make_cluster):
    """Its segments would have the names of the original's, and its backups could not be restored."""
    original = init_cluster(make_cluster, size=1)
    repository = new_directory(original)
    backup(original, "setup", "--repository", repository, *UNSCHEDULED)
    old = original.settle()
    frozen = old.freeze_all()
    run(["cp", "-a", old.data, f"{old.data}-snapshot"])
    thaw(frozen)
    assert original.settle().timeline() == 1
    for _ in range(8):
        old.sql("SELECT pg_logical_emit_message(true, '', ''); SELECT pg_switch_wal()")
    archive(original)
    lose_all(original)
    shutil.rmtree(old.data)
    Path(f"{old.data}-snapshot").rename(old.data)

    host = VolumeHost(make_cluster(size=0), old)
    host.complete(*host.adopt, "--original-gone")
    setup = ("backup", "setup", "--repository", repository, "--force", "--take-over-stanza", *UNSCHEDULED)
    refused = host.cluster.cli(*setup, check=False)
    assert refused.returncode == 1 and "another history of this database" in refused.stdout + refused.stderr


def test_wal_of_a_timeline_that_the_standby_has_not_checkpointed(make_cluster):
    """Its pg_control still names the timeline from before the switchover."""
    original = init_cluster(make_cluster)
    successor, left = original.standbys()
    original.switchover(successor)
    successor.sql("CREATE TABLE t AS SELECT 1 AS n")
    original.wait_caught_up()
    lose_all(original)
    host = VolumeHost(make_cluster(size=0), left)
    host.complete(*host.adopt, "--original-gone")
    assert rows(host) == [1] and host.timeline() == 3


def test_a_consumer_is_told_to_start_over(make_cluster):
    original = init_cluster(make_cluster, size=2)
    original.cli("edit-config", "--force", "--apply=-", input=json.dumps(LOGICAL))
    original.cli("restart", "--rolling", "--force", limit=300)
    original.settle()
    generation = wait_copied(original)
    (left,) = original.standbys()
    lose_all(original)
    host = VolumeHost(make_cluster(size=0), left)
    host.complete(*host.adopt, "--original-gone")
    assert wait_for(lambda: ready(host.cluster), "the declared slot") != generation
    assert host.cluster.cli("slots", "check", "cdc", f"--generation={generation}", check=False).returncode == 1


def test_refusals_and_a_second_attempt(make_cluster):
    original = init_cluster(make_cluster, size=2)
    original.cli("edit-config", "--force", "-p", "work_mem=7MB")
    original.primary().sql("CREATE TABLE t AS SELECT 1 AS n")
    (left,) = original.standbys()
    wait_for(lambda: "7MB" in Path(left.data, "patroni.dynamic.json").read_text(), "the copy of the settings")
    cluster = make_cluster(size=0)
    error = Host(cluster, "m0").setup("init", "--original-gone", *HERE)["error"]
    assert "needs --from-backup or --adopt" in error
    running = cluster.cli("init", "--adopt", left.data, "--original-gone", *HERE, node=Host(cluster, "m2"), check=False)
    assert "PostgreSQL is running" in running.stderr and left.value("SELECT pg_is_in_recovery()")
    lose_all(original)

    host = VolumeHost(cluster, left)
    command = (*host.adopt, "--original-gone")
    for marker in (Path(host.data, "backup_label"), Path(f"{host.data}.pgquorum-unfinished")):
        marker.touch()
        assert "has not finished" in host.setup(*command)["error"] and Path(host.data, "standby.signal").exists()
        marker.unlink()
    settings = Path(host.data, "patroni.dynamic.json")
    settings.rename(f"{host.directory}/moved")
    assert "--original-gone" in host.setup(*host.adopt)["error"]
    Path(host.directory, "moved").rename(settings)

    Path(host.config_path + ".new").mkdir()  # the file cannot be written, after the promotion
    assert not host.setup(*command)["ok"] and not Path(host.data, "standby.signal").exists()
    Path(host.config_path + ".new").rmdir()
    host.complete(*command)
    assert rows(host) == [1] and host.value("SHOW work_mem") == "7MB"
