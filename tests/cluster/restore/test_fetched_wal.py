"""Copies and searches fetch each archived segment once, and several at a time."""

import json
import os
import re
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from lab import isolation
from lab.features.backups import archive, backup, new_directory
from lab.features.copies import Copy, Fetches, Site
from lab.features.restore import restore
from lab.features.rows_back import now, shop
from lab.plain_postgres import bin_dir
from lab.processes import environment, kill, run, wait_for
from lab.sql import connect
from lab.story import step

INSERT_LSN = "select pg_current_wal_insert_lsn()"


@pytest.fixture
def site():
    made = Site()
    made.fetches = Fetches(made.directory("programs"))
    made.environment = environment(PATH=made.fetches.path)
    yield made
    made.close()


def write_segments(server, numbers):
    """A row in each. Returns their names."""
    names = [server.sql(f"INSERT INTO t VALUES ({n})", "SELECT pg_walfile_name(pg_switch_wal())")[0] for n in numbers]
    wait_for(lambda: server.site.archived(names[-1]), "the last segment in the archive")
    return names


def switch_over(site, primary, name, *settings):
    standby = site.standby(name, primary, *settings)
    primary.stop()
    standby.promote()
    return standby


def left_over(copy):
    return [path for path in (copy.wal_dir(), Path(copy.data, "pgquorum.fetched")) if path.exists()]


def test_a_rebuild_fetches_each_segment_once_and_none_of_earlier_timelines(site):
    primary = site.begin()
    write_segments(primary, [1])
    primary = switch_over(site, primary, "second")
    write_segments(primary, [2])
    primary = switch_over(site, primary, "third")
    primary.pgbackrest("backup")
    written = write_segments(primary, range(3, 12))
    primary = switch_over(site, primary, "fourth")
    written += write_segments(primary, range(12, 20))

    copy = Copy(site, "copy", beside=True).pause_at()
    assert copy.rows() == list(range(1, 20))
    fetched = Counter(site.fetches.take())
    assert [fetched[name] for name in written] == [1] * len(written)
    assert {name[:8] for name in fetched} == {"00000003", "00000004"}
    assert not left_over(copy)


def test_a_rebuild_replays_once_and_takes_the_timeline_that_it_was_given(site):
    primary = site.begin()
    write_segments(primary, [1])
    primary.stop()
    primary.serve("max_connections=150")
    target = primary.insert(2)
    write_segments(primary, [3])
    copy = Copy(site, "copy")
    copy.planned = copy.do("plan", time_us=target, fresh=True)
    later = switch_over(site, primary, "later", "max_connections=150")
    write_segments(later, [4])

    copy.do("through", timeline=2, fresh=True)
    control = run([Path(bin_dir(), "pg_controldata"), copy.data]).stdout
    assert re.search(r"cluster state: +shut down\n", control) and re.search(r"checkpoint's TimeLineID: +2\n", control)
    copy.do("promote", timeline=2, replaces=1, fresh=True)
    assert "restore" in Path(copy.data, "pg_wal/00000002.history").read_text()
    assert Path(copy.data, "pg_wal/archive_status/00000002.history.ready").exists() and not left_over(copy)
    copy.start()
    assert copy.sql("SELECT n FROM t ORDER BY n") == [1, 2]


@pytest.mark.postgresql("archive_library")
def test_a_rebuild_does_not_run_the_archive_library_of_the_original(site):
    primary, elsewhere = site.begin(), site.directory("elsewhere")
    with open(Path(primary.data, "postgresql.auto.conf"), "a", encoding="utf-8") as file:  # as a standby may have it
        file.write(f"archive_library = 'basic_archive'\nbasic_archive.archive_directory = '{elsewhere}'\n")
    primary.pgbackrest("backup")
    write_segments(primary, [1])
    copy = Copy(site, "copy")
    copy.planned = copy.do("plan", fresh=True)

    copy.do("through", timeline=2, fresh=True)
    assert not os.listdir(elsewhere)
    assert Path(copy.data, "pg_wal/archive_status/00000002.history.ready").exists()


@pytest.mark.parametrize("stage", ["plan", "replay"])
def test_later_segments_are_fetched_while_one_is_slow(site, stage):
    written = write_segments(site.begin(), range(16))
    copy = Copy(site, "copy", beside=True)
    if stage == "replay":
        copy.planned = copy.do("plan", wal_dir=None)
        site.fetches.take()
    site.fetches.before(f"""if [ $name = {written[6]} ]; then
        timeout 20 sh -c "until grep -q {written[8]} $log; do sleep 0.05; done" || exit 1
    fi""")
    if stage == "plan":
        copy.planned = copy.do("plan")
    copy.do("replay")
    assert copy.rows() == list(range(16))
    assert site.fetches.take().count(written[6]) == 1


def test_only_a_segment_that_is_needed_can_fail_the_plan(site):
    primary = site.begin()
    written = write_segments(primary, range(4))
    target = primary.insert(4)
    later = write_segments(primary, range(5, 12))
    site.fetches.before(f"[ $name != {later[2]} ] || exit 1\n"
                        f"[ $name != {written[2]} ] || [ $(grep -c $name $log) -gt 1 ] || exit 1")
    copy = Copy(site, "copy", beside=True).pause_at(time_us=target)
    assert copy.rows() == list(range(5))
    fetched = site.fetches.take()
    assert later[2] in fetched and fetched.count(written[2]) > 1
    assert f"cannot read {later[2]} from the archive" in copy.step("plan")["error"]


def test_a_further_plan_uses_only_segments_that_are_the_archives(site):
    written = write_segments(site.begin(), range(8))
    copy = Copy(site, "copy", beside=True)
    assert "ends before the target" in copy.step("plan", lsn=1 << 40)["error"]
    with open(copy.wal_dir() / written[3], "r+b") as file:
        file.seek(100)
        file.write(b"another repository's")
    site.fetches.take()
    assert copy.pause_at(again=True).rows() == list(range(8))
    assert set(site.fetches.take()) & set(written) == {written[3]}


def test_fetched_wal_in_a_backup_is_not_replayed(site):
    primary = site.begin()
    later = f"{int(primary.archive(), 16) + 5:024X}"
    run(["mkdir", Path(primary.data, "pgquorum.fetched")])
    run(["truncate", "--size=16M", Path(primary.data, "pgquorum.fetched", later)])
    primary.pgbackrest("backup")
    assert later in write_segments(primary, range(6))
    assert Copy(site, "copy", beside=True).pause_at().rows() == list(range(6))


@pytest.fixture
def disk(site):
    """Of 800 MB, so the live server's reserve is 80."""
    if isolation.obstacle() or os.geteuid() != 0:
        pytest.skip("a small file system needs root and a mount namespace")
    path = site.directory("disk")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=800m", "tmpfs", path], check=True)
    yield path
    subprocess.run(["umount", "--lazy", path], check=True)


def test_fetched_segments_give_way_on_a_small_disk(site, disk):
    written = write_segments(site.begin(), range(12))
    copy = Copy(site, "copy", beside=True)
    copy.data = str(disk / "data.restore-1")
    try:
        with step("the plan keeps the first segments, and the replay fetches the others again"):
            copy.planned = copy.do("plan")
            kept = {path.name for path in copy.wal_dir().iterdir()}
            assert written[0] in kept and written[-1] not in kept
            site.fetches.take()
            copy.do("replay")
            assert copy.rows() == list(range(12))
            assert set(site.fetches.take()) & set(written) == set(written) - kept
            copy.do("release")

        with step("the live server takes the room that the kept segments had left"):
            copy.planned = copy.do("plan")
            assert (copy.wal_dir() / written[6]).exists()
            (disk / "growth").write_bytes(bytes(400 << 20))
            site.fetches.take()
            copy.do("replay")
            assert copy.rows() == list(range(12)) and written[6] in site.fetches.take()
    finally:
        kill(copy.pids)


def test_a_plan_gives_way_to_the_live_server_while_it_reads(site, disk):
    written = write_segments(site.begin(), range(28))
    copy, free = Copy(site, "copy", beside=True), site.root / "free"
    copy.data = str(disk / "data.restore-1")
    site.fetches.before(f"""if [ $name = {written[8]} ] && [ ! -e {disk}/growth ]; then
            until [ -e {copy.wal_dir()}/{written[16]} ] && [ $(ls {copy.wal_dir()} | grep -c part) = 1 ]; do
                sleep 0.05
            done
            cat /dev/zero >{disk}/growth; truncate -s -40M {disk}/growth
        fi
        [ $name != {written[26]} ] || df -m --output=avail {disk} | tail -n 1 >{free}""")
    copy.step("plan")
    assert int(free.read_text()) > 80


def test_no_segment_is_kept_on_another_disk_than_a_linked_data_directory(site, disk):
    write_segments(site.begin(), range(2))
    copy = Copy(site, "copy")
    run(["mkdir", disk / "data"])
    run(["ln", "-s", disk / "data", copy.data])
    copy.planned = copy.do("plan")
    assert not left_over(copy)
    copy.do("replay")
    assert copy.rows() == [0, 1]


def test_no_fetched_wal_stays_beside_a_member(make_cluster):
    cluster, app = shop(make_cluster)
    primary = cluster.primary()
    fetched = Path(f"{primary.data}.pgquorum-fetched")
    app.sql("create table t (n int)")
    restore(cluster, "--to", now(app), "--force")
    assert not fetched.exists() and not list(Path(primary.data).parent.glob("*/pgquorum.fetched"))
    restore(cluster, "cancel")
    assert restore(cluster, "--to", "FF/0", "--force", check=False).returncode == 1 and not fetched.exists()

    with step("a restore is canceled during its plan"), ThreadPoolExecutor() as pool:
        fetches = Fetches(new_directory(cluster, "programs"))
        primary.kill_agent()
        primary.environ = {"PATH": fetches.path}
        primary.start()
        cluster.settle()
        fetches.before(f"[ -z \"$(ls {fetched} | grep -v part)\" ] || exec sleep 600")
        command = pool.submit(restore, cluster, "--to=latest", "--force", check=False)
        wait_for(lambda: list(fetched.glob("*[0-9A-F]")), "a fetched segment")
        restore(cluster, "cancel")
        assert command.result().returncode == 1
        wait_for(lambda: not fetched.exists(), "the directory to be removed", 10)

    with step("the regular check removes what a restore has left long ago"):
        run(["mkdir", fetched])
        run(["touch", "-d", "1 hour ago", fetched / "000000010000000000000001", fetched])
        backup(cluster, "now")
        wait_for(lambda: not fetched.exists(), "the directory to be removed")


def test_a_search_reads_its_period_and_what_its_commits_need(make_cluster):
    cluster, app = shop(make_cluster)
    primary = cluster.primary()
    fetches = Fetches(new_directory(cluster, "programs"))

    def write(segments):
        for _ in range(segments):
            app.sql("insert into beats values (1)")
            primary.sql("select pg_switch_wal()")

    def mark():
        """Returns a time well after all commits so far."""
        app.sql("insert into beats values (1)")
        archive(cluster)
        return app.sql("select pg_sleep(1.1), clock_timestamp()::text")[0][1]

    def find(since):
        fetches.take()
        said = restore(cluster, "find", "--since", since, "--format=json", env=environment(PATH=fetches.path)).stdout
        return [(line["Action"], line["Table"], line.get("Rows")) for line in json.loads(said)], len(fetches.take())

    for name in ("beats", "recent", "slow", "gone"):
        app.sql(f"create table {name} as select generate_series(1, 30) n")
    write(30)

    with step("seconds cost a few segments"):
        primary.sql("checkpoint")
        since = mark()
        app.sql("delete from recent")
        found, count = find(since)
        assert found == [("delete", "public.recent", 30)] and count <= 8

    with step("a transaction that began long before is counted whole"), closing(connect(app.dsn())) as session:
        session.cursor().execute("begin; delete from slow where n <= 25")
        write(8)
        primary.sql("checkpoint")
        since = mark()
        session.cursor().execute("delete from slow; commit")
        assert find(since)[0] == [("delete", "public.slow", 30)]

    with step("a dropped table has the name that an earlier page image shows"):
        primary.sql("checkpoint")
        app.sql("alter table gone set (fillfactor = 90)")
        write(8)
        app.sql("insert into beats values (1)")
        position = primary.value(INSERT_LSN)
        wait_for(lambda: primary.value(INSERT_LSN) != position, "the next record of the running transactions")
        since = mark()
        app.sql("drop table gone")
        assert find(since)[0] == [("drop", "public.gone", None)]
