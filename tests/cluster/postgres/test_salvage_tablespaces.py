"""The runbook opens a kept copy whose WAL creates a tablespace, and leaves the live server's tablespace alone."""

import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from lab.features.findings import seen_everywhere
from lab.features.kept_commits import copies, started
from lab.host import init_cluster
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.processes import run, wait_for
from lab.sql import query
from lab.story import step

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")

SEGMENT = 16 << 20


def state_of(directory):
    """Any write, and even a chmod that changes nothing, moves a file's ctime."""
    return {path: path.lstat().st_ctime_ns for path in (directory, *directory.rglob("*"))}


def read(copy, statement, user="postgres"):
    with started(copy, user) as dsn:
        return query(dsn, statement)


def test_the_only_instance_of_a_row_is_in_a_new_tablespace(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=["--ttl", "3"])
    old, new = cluster.nodes
    place = Path(cluster.directory, "fast disk")
    cluster.make_directory(place)
    cluster.cli("edit-config", "--force", "--set", "synchronous_mode=off")
    cluster.wait_caught_up()
    new.stop()
    old.sql(f"create tablespace fast location '{place}'")
    old.sql("create table t tablespace fast as select 'kept' as word")
    old.kill_all()
    new.start()
    wait_for(lambda: new.rest("/patroni")[1]["pgquorum"].get("data"), "the standby to inspect its data")
    cluster.cli("takeover", f"--lost={old.name}", node=new)
    old.start()
    seen_everywhere(new, "commits_kept", "wrong", old)
    cluster.settle()
    old.stop()  # the two share one file system
    shutil.rmtree(place)
    cluster.make_directory(place)
    query(new.dsn(), f"create tablespace fast location '{place}'",
          "create table t tablespace fast as select 'live' as word", "checkpoint")
    before = state_of(place)

    (copy,) = copies(old)
    assert read(copy, "table t", old.superuser()["username"]) == [("kept",)]
    assert state_of(place) == before and new.sql("table t") == [("live",)]


def fill_segment(server, left):
    """Writes WAL until about so many bytes of its segment are left."""
    position = f"select (pg_current_wal_insert_lsn() - '0/0') % {SEGMENT}"
    while (room := SEGMENT - int(query(server.dsn(), position)[0][0]) - left) > 100:
        query(server.dsn(), f"select pg_logical_emit_message(false, '', repeat('x', {room // 2}))")


@pytest.mark.parametrize("role", ["primary", "standby"])
def test_tablespaces_with_every_history(make_cluster, role):
    """A crashed primary has their files already. A standby that has not replayed their creation has none."""
    cluster = make_cluster(size=0)
    home = Path(cluster.directory)
    disks, copy = home / "disks", home / "copy"
    places = {"early": disks / "early", "odd": disks / 'my "odd" $disk \\n*', "twice": disks / "twice",
              "removed": disks / "removed", "split": disks.joinpath(*["x" * 200] * 4)}
    run(["mkdir", "-p", *places.values()])
    live, standby = PlainPostgres(home / "live", 5497), PlainPostgres(home / "standby", 5498)

    def create(name):
        query(live.dsn(), f"create tablespace {name} location '{places[name]}'",
              f"create table {name} tablespace {name} as select 1 as n")

    with closing(live), closing(standby):
        live.create()
        live.start("autovacuum=off")
        create("early")
        run([f"{bin_dir()}/pg_basebackup", "-D", standby.data, "-R", "-c", "fast", "-N", "-d", live.dsn(),
             "-T", f"{places['early']}={home}/early"])
        standby.start()
        query(standby.dsn(), "select pg_wal_replay_pause()")
        for name in ("twice", "removed"):
            create(name)
            query(live.dsn(), f"drop table {name}", f"drop tablespace {name}")
        places["removed"].rmdir()
        create("odd")
        create("twice")
        fill_segment(live, 700)  # the record with the long path then lies in two files
        create("split")
        ((end,),) = query(live.dsn(), "insert into early values (2)", "select pg_current_wal_flush_lsn()")
        wait_for(lambda: query(standby.dsn(), f"select pg_last_wal_receive_lsn() >= '{end}'")[0][0], "the WAL")
        standby.close()
        live.close()
        run(["cp", "-aL", live.data if role == "primary" else standby.data, copy])
        (copy / "postmaster.pid").unlink()
        live.start("autovacuum=off")
        query(live.dsn(), "delete from early; delete from odd; delete from twice; delete from split", "checkpoint")
        if role == "standby":  # here, nothing would stop a replay from writing to the live server's files
            run(["mkdir", places["removed"]])
        before = {name: state_of(place) for name, place in places.items() if place.exists()}

        for attempt in ("first", "second"):
            with step(f"the {attempt} start reads the copy's rows"):
                rows = read(copy, "table early union all table odd union all table twice union all table split")
                assert sorted(rows) == [(1,)] * 4 + [(2,)]
                assert {name: state_of(places[name]) for name in before} == before
                assert not [path for path in copy.rglob("*") if path.is_symlink()]

        with step("a copy with links to the live server's files is refused"):
            run(["cp", "-a", live.data, home / "linked"])
            (home / "linked/postmaster.pid").unlink()
            with pytest.raises(AssertionError, match="cp -aL"):
                read(home / "linked", "select")
            assert {name: state_of(places[name]) for name in before} == before
