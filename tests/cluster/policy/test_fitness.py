"""Members that have lost a database, a tablespace, a sector or their inodes: who leads, and who stays down."""

import contextlib
import mmap
import os
import shutil
from pathlib import Path

import psycopg2
import pytest

from lab.backends.disks import Disk
from lab.features.configuration import configure
from lab.features.damaged_pages import CONTENTS, PAGE, codes, fill, scrub, standbys
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.major_upgrade import create_tablespace, space_of
from lab.host import init_cluster
from lab.plain_postgres import major
from lab.processes import run, run_user, thaw, wait_for


@contextlib.contextmanager
def primary_on_own_disk(cluster, *mkfs):
    if run_user() is None:
        pytest.skip("mounting a file system needs root")
    node = standbys(cluster)[0]
    node.stop()
    os.rename(node.data, former := f"{node.directory}/former")
    cluster.make_directory(node.data)
    with contextlib.closing(Disk(f"{node.directory}/image", node.data, mkfs=mkfs)) as disk:
        run(["cp", "-a", f"{former}/.", node.data])
        node.start()
        cluster.settle()
        cluster.switchover(to=node)
        yield node, disk
        node.kill_all()


@contextlib.contextmanager
def booted_without_tablespace(node):
    """Only the empty mount point is left. Afterwards the disk is back."""
    os.rename(space_of(node), disk := f"{node.directory}/unmounted")
    node.cluster.make_directory(space_of(node))
    node.start()
    yield
    os.rename(disk, space_of(node))  # fails if anything was written below the mount point


@pytest.mark.parametrize("loss", ["kill_all", "kill_postmaster"])
def test_standby_without_a_database_loses(cluster, loss):
    primary, (odd, good) = cluster.primary(), cluster.standbys()
    primary.sql("create database app")
    fill(cluster)
    shutil.rmtree(Path(odd.data, "base", primary.value("select oid::text from pg_database where datname = 'app'")))
    odd.edit({"tags": {"failover_priority": 9}})
    seen_everywhere(good, "session_refused", "wrong", odd, "database app")
    cluster.wait_caught_up()
    getattr(primary, loss)()
    assert cluster.wait_primary(other_than=primary) is good
    good.connect(dbname="app").close()


@pytest.mark.parametrize("role", ["standby", "primary"])
def test_member_waits_for_its_tablespace(make_cluster, role):
    cluster = init_cluster(make_cluster, 2, witness=True)
    create_tablespace(cluster)
    primary, (standby,) = cluster.settle(), standbys(cluster)
    node, other = (standby, primary) if role == "standby" else (primary, standby)
    primary.sql("create table t tablespace space as select generate_series(1, 5000) as n")
    fill(cluster)
    node.kill_all()
    assert cluster.wait_primary(other_than=node) is other
    other.sql("insert into t values (0)")
    with booted_without_tablespace(node):
        seen_everywhere(other, "postgres_down", "wrong", node, f"the tablespace in {space_of(node)} is missing")
        wait_for(lambda: "another member has tables" in node.log(), "an attempt that knows the other member's status")
        assert not node.postgres_pids()
        said = cluster.cli("scrub", node=other, check=False)
        said = said.stdout + said.stderr
        assert said.count(f"the tablespace in {space_of(node)} is missing") == 1 and "[hidden]" not in said, said
        assert f"Member {other.name} is clean" in said or "could not be compared" in said, said
    cluster.settle()
    cluster.wait_caught_up()
    assert node.value("select count(*) from t") == 5001


def test_reinit_replaces_a_lost_tablespace(make_cluster):
    cluster = init_cluster(make_cluster, 2, witness=True)
    create_tablespace(cluster)
    primary, (standby,) = cluster.settle(), standbys(cluster)
    primary.sql("create table t tablespace space as select 1 as n")
    standby.stop()
    shutil.rmtree(space_of(standby))
    cluster.make_directory(space_of(standby))
    standby.start()
    seen_everywhere(primary, "postgres_down", "wrong", standby, "is missing")
    cluster.cli("reinit", standby.name, "--force")
    cluster.settle()
    assert standby.value("select n from t") == 1


def test_tablespace_without_permanent_relations_keeps_nobody_down(make_cluster):
    cluster = init_cluster(make_cluster, 2, witness=True)
    create_tablespace(cluster)
    primary, (standby,) = cluster.settle(), standbys(cluster)
    primary.sql("create unlogged table t (n int primary key, v text) tablespace space")
    primary.sql("create unlogged table dropped tablespace space as select 1 as n")
    fill(cluster)
    primary.sql("drop table dropped")  # leaves an empty file without an init fork
    standby.stop()
    with booted_without_tablespace(standby):
        cluster.settle()
        assert ("tablespace_missing", standby.name) not in codes(primary)


def test_it_starts_if_no_member_has_the_tablespace(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    create_tablespace(cluster)
    node = cluster.settle()
    node.sql("create table t tablespace space as select 1 as n")
    node.stop()
    with booted_without_tablespace(node):
        cluster.wait_primary()
        seen_everywhere(node, "tablespace_missing", "wrong", node, "tablespace space")
        node.stop()
    node.start()
    assert cluster.settle().value("select n from t") == 1
    gone_everywhere(node, "tablespace_missing")


@pytest.mark.parametrize("left", [50, 0])
def test_primary_without_inodes_hands_over(make_cluster, left):
    cluster = init_cluster(make_cluster, 2, witness=True)
    with primary_on_own_disk(cluster, "mkfs.ext4", "-N", "3000") as (old, _):
        with cluster.writers() as writers:
            writers.wait_writes()
            cluster.make_directory(filler := Path(old.data, "filler"))
            while (free := os.statvfs(old.data).f_favail) > left:
                (filler / f"{free}-{os.urandom(4).hex()}").touch()
            new = cluster.wait_primary(other_than=old, limit=30)
            writers.wait_writes()
            seen_everywhere(new, "disk_full", "wrong", old)
            shutil.rmtree(filler)
            assert cluster.settle() is new
        cluster.verify(writers)


def test_primary_that_panics_on_its_full_disk_hands_over(make_cluster):
    """The checkpoint before the stop fails. Replication is asynchronous, so the standby needs the last WAL."""
    cluster = init_cluster(make_cluster, 2, witness=True, options=["--ttl=10"])
    configure(cluster, "-s", "synchronous_mode=off")
    with primary_on_own_disk(cluster, "mkfs.ext4", "-m", "0") as (old, _):
        with cluster.writers() as writers:
            writers.wait_writes()
            frozen = old.freeze_agent()  # or it would hand over while a little room is left
            with contextlib.suppress(OSError), open(filler := Path(old.data, "filler"), "wb", buffering=0) as file:
                os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(old.data).free - (4 << 20))
                file.seek(0, os.SEEK_END)
                while True:
                    file.write(bytes(1024))
            thaw(frozen)
            new = cluster.wait_primary(other_than=old, limit=25)
            assert "PANIC" in old.log()
            writers.wait_writes()
            filler.unlink()
            assert cluster.settle() is new
        cluster.verify(writers)


def make_unreadable(disk, path, offset):
    """Changes a sector below Btrfs, whose checksum then fails, and empties the cache of that file."""
    with open(path, "rb") as file, open(disk.image, "r+b") as image, mmap.mmap(image.fileno(), 0) as sectors:
        run(["sync", "-f", path])
        sector = os.pread(file.fileno(), 4096, offset)
        for at in range(0, len(sectors), 4096):
            if sectors[at:at + 4096] == sector:
                sectors[at] ^= 1
        sectors.flush()
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@pytest.mark.parametrize("collector", ["off", "on"])
def test_read_error_starts_a_scrub_and_a_handover(make_cluster, collector):
    cluster = init_cluster(make_cluster, 2, witness=True)
    contents = fill(cluster)
    for node in cluster.databases():
        node.edit({"postgresql": {"parameters": {"logging_collector": collector}}}, reload=False)
    with primary_on_own_disk(cluster, "mkfs.btrfs") as (old, disk):
        (good,), path = standbys(cluster), old.value("select pg_relation_filepath('cold')")
        cluster.cli("restart", old.name, "--force")  # empties shared_buffers
        assert cluster.settle() is old
        make_unreadable(disk, f"{old.data}/{path}", 10 * PAGE + 4096)
        with pytest.raises(psycopg2.Error, match="could not read block") as error:
            old.value(CONTENTS)
        good.sql(f"do $$ begin raise warning '{error.value.diag.message_primary}'; end $$")  # words alone prove nothing
        seen_everywhere(good, "pages_damaged", "wrong", old)
        assert ("pages_damaged", good.name) not in codes(good)
        assert cluster.wait_primary(other_than=old).value(CONTENTS) == contents


def test_read_error_without_data_checksums_is_confirmed_and_ends(make_cluster):
    cluster = make_cluster(size=3)
    for node in cluster.nodes:
        node.extra = {"bootstrap": {"initdb": ["no-data-checksums"] if major() >= 18 else []}}
        node.write_config()
    cluster.start()
    cluster.settle()
    contents = fill(cluster)
    with primary_on_own_disk(cluster, "mkfs.btrfs") as (old, disk):
        good, path = standbys(cluster)[0], old.value("select pg_relation_filepath('cold')")
        cluster.cli("restart", old.name, "--force")  # empties shared_buffers
        assert cluster.settle() is old
        make_unreadable(disk, f"{old.data}/{path}", 10 * PAGE + 4096)
        with pytest.raises(psycopg2.Error, match="could not read block"):
            old.value(CONTENTS)
        seen_everywhere(good, "pages_damaged", "wrong", old, "cold")  # only a scrub names the table
        wait_for(lambda: any("procedure scrub: ending" in node.log() for node in cluster.nodes), "the end of the scrub")
        assert cluster.primary() is old
        cluster.switchover(to=good)
        cluster.cli("reinit", old.name, "--force")
        cluster.settle()
        seen_everywhere(good, "copy_unscrubbed", "risk", old)
        assert "is clean" not in scrub(cluster, succeeds=False)
        gone_everywhere(good, "copy_unscrubbed")
        assert ("pages_damaged", old.name) not in codes(good)
        assert old.value(CONTENTS) == contents
