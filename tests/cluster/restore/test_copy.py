"""Restored copies (src/jobs/backup/copy.h), with real PostgreSQL and pgBackRest but without agents."""

import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path

import psycopg2.errors
import pytest

from lab import isolation
from lab.backends.debian import files_below
from lab.features.copies import Copy, Server, Site
from lab.plain_postgres import bin_dir
from lab.processes import environment, kill, popen_user, run, wait_for, working_in

SEGMENT_SIZE_AT = 32  # xlp_seg_size


@pytest.fixture
def site():
    made = Site()
    yield made
    made.close()


def test_replay_fetches_no_segment_after_the_target(site):
    primary = site.begin()
    target, last = primary.insert(1), primary.archive()
    for number in 2, 3:
        primary.insert(number)
        primary.archive()

    copy = Copy(site, "copy").pause_at(time_us=target)
    assert copy.rows() == [1]
    assert max(re.findall(r'restored log file "(\w{24})"', Path(copy.home, "postgresql.log").read_text())) == last
    Path(copy.data, "not-restored-again").touch()
    kill(copy.pids)
    copy.do("replay")
    assert copy.rows() == [1] and Path(copy.data, "not-restored-again").exists()
    copy.do("promote", timeline=2, replaces=1)
    assert copy.serve().sql("SELECT n FROM t") == [1]


def test_a_target_inside_a_drop_is_named(site):
    primary = site.begin(before=["CREATE DATABASE other", "CREATE TABLE dropped ()"])
    session = primary.connect()
    session.cursor().execute("BEGIN; DROP TABLE dropped")
    inside = primary.insert(1)
    session.cursor().execute("COMMIT")
    session.close()
    # DROP DATABASE sets this before its commit.
    primary.sql("UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'other'")
    invalid = primary.insert(2)
    primary.insert(3)
    primary.archive()

    copy = Copy(site, "copy").pause_at("Tables in postgres were locked .*", time_us=inside)
    with pytest.raises(psycopg2.errors.LockNotAvailable):
        copy.sql("TABLE dropped", host=copy.home, port=5432)
    copy.pause_at("The database other was being dropped .*", time_us=invalid)


def test_progress_names_the_totals(site):
    primary = site.begin()
    primary.sql("INSERT INTO t SELECT generate_series(1, 600000)")
    primary.archive()
    copy = Copy(site, "copy").pause_at()
    shown = "\n".join(copy.progress)
    total_mb = int(re.search(r"restoring the backup: 100% of (\d+) MB", shown)[1])
    assert abs(total_mb - copy.planned["bytes"] / 2**20) < 2
    shares = [int(share) for share in re.findall(r"replaying WAL: (\d+)% of [4-9]\d MB", shown)]
    assert shares == sorted(shares) and shares[0] == 0 and shares[-1] > 50


def test_a_silent_program_reports_progress_only_while_it_works(site):
    """The agent cancels a job that reports nothing. This one writes in its first 30 s, and idles in the next 30."""
    primary = site.begin()
    target = primary.insert(1)
    primary.archive()
    copy = Copy(site, "copy").pause_at(time_us=target, complete=True)
    work = "CREATE TABLE public.big AS SELECT generate_series(1, 300000); SELECT pg_sleep(62)"
    copy.do("promote", timeline=2, sql=work)
    assert copy.progress.count("running postgres") == 1


def test_the_last_commits_of_a_replaced_timeline_are_found_or_missed_aloud(site):
    primary = site.begin()
    target = primary.insert(1)
    primary.archive()
    late = primary.insert(2)
    primary.insert(3)
    kill(primary.pids)
    primary.process.wait()
    copy = Copy(site, "copy").pause_at(time_us=target, complete=True)
    copy.do("promote", timeline=2, replaces=1)
    copy.serve().archive()
    copy.stop()
    again = Copy(site, "again")
    assert "the archive ends before the target" in again.step("plan", time_us=late, timeline=2, complete=True)["error"]

    keeper = Copy(site, "primary")
    keeper.do("promote", timeline=3, replaces=2)
    keeper.serve().insert(4)
    keeper.archive()
    assert again.pause_at(time_us=late, timeline=3, complete=True).rows() == [1, 2]


def test_kinds_of_target_and_their_errors(site):
    primary = site.begin("max_prepared_transactions=2")
    first = primary.insert(1)
    primary.archive()
    for number in range(2, 6):  # records that span segments
        primary.sql("SELECT pg_logical_emit_message(false, 'filler', repeat('x', 9000000))")
        primary.insert(number)
    (lsn,) = primary.sql("SELECT pg_current_wal_insert_lsn() - '0/0'")
    primary.insert(6)
    primary.sql("SELECT pg_create_restore_point(E'two\\nlines')")
    primary.sql("BEGIN; INSERT INTO t VALUES (7)", "PREPARE TRANSACTION 'p'")
    prepared = primary.insert()
    primary.sql("COMMIT PREPARED 'p'")
    idle = primary.insert()
    primary.archive()

    copy = Copy(site, "copy")
    assert copy.pause_at(lsn=int(lsn)).rows() == [1, 2, 3, 4, 5]
    assert copy.pause_at(name="two\nlines").rows()[-1] == 6
    assert copy.pause_at(time_us=prepared).rows()[-1] == 6
    copy.do("promote", timeline=2)
    copy.start("max_prepared_transactions=2")
    assert copy.sql("SELECT gid FROM pg_prepared_xacts") == ["p"]
    copy.stop()
    assert copy.pause_at(time_us=idle, complete=True).rows()[-1] == 7
    assert copy.do("plan")["lsn"] == copy.planned["lsn"]

    def error(**target):
        return copy.step("plan", **target)["error"]

    assert "the archive ends before the target" in error(time_us=idle)
    assert "the archive ends before the target" in error(lsn=1 << 40)
    assert "before the restorable window" in error(time_us=first - 3600 * 10**6)
    assert "no restore point 'two'" in error(name="two")
    assert "another database" in error(system_id=1)
    (name,) = primary.sql(f"SELECT pg_walfile_name('{int(lsn) >> 32:X}/{(int(lsn) - (16 << 20)) & 0xFFFFFFFF:X}')")
    site.archived(name).unlink()
    assert f"segment {name} is missing" in error(time_us=prepared) and "last reachable time is 20" in error()
    assert copy.do("plan", time_us=first)
    (site.root / "repository").rename(site.root / "away")
    assert "missing stanza path" in error()
    assert copy.rows()[-1] == 7


def test_timelines_after_a_switchover_a_foreign_trial_and_a_restore(site):
    first = site.begin()
    second = site.standby("second", first)
    on_first = first.insert(1)
    first.insert(2)
    first.stop()
    second.promote()
    on_second = second.insert(3)
    second.archive()

    trial = Server(site, "trial")
    restore = ["pgbackrest", f"--config={site.config}", "--stanza=main", f"--pg1-path={trial.data}", "restore"]
    run(restore)
    trial.serve()
    wait_for(lambda: trial.insert(99), "the trial's promotion")
    trial.archive()
    late = second.insert(4)
    second.insert(5)
    second.archive()

    copy = Copy(site, "copy")
    assert [line.split(":")[0] for line in copy.step("plan")["rivals"]] == ["--timeline 2", "--timeline 3"]
    assert copy.pause_at(time_us=late, timeline=2).rows() == [1, 2, 3, 4]
    assert copy.planned["top_timeline"] == 3
    assert copy.do("plan", timeline=2, own_wal=f"{second.data}/pg_wal")
    (site.root / "00000003.history").write_text("1\t0/3000000\tno recovery target specified\n")
    assert "not the cluster's" in copy.step("plan", timeline=3, own_wal=str(site.root))["error"]
    assert copy.pause_at(time_us=on_second, timeline=2).rows() == [1, 2, 3]

    # The target is in the segment of the switchover, which only timeline 2 has archived.
    assert copy.pause_at(time_us=on_first, timeline=2).rows() == [1]
    copy.do("promote", timeline=4, replaces=2)
    copy.do("promote", timeline=4, replaces=2)
    copy.do("promote", timeline=6, replaces=2)
    entries = [line.split("\t") for line in Path(copy.data, "pg_wal/00000006.history").read_text().splitlines() if line]
    assert [entry[0] for entry in entries] == ["1", "4"]
    restored = copy.serve().insert(10)
    copy.insert(11)
    copy.archive()

    again = Copy(site, "again")
    assert again.pause_at(time_us=restored, timeline=6).rows() == [1, 10]
    second.pgbackrest("backup")  # the latest timeline does not descend from it
    assert again.pause_at(time_us=late, timeline=6).rows() == [1, 2, 3, 4]
    assert again.pause_at(timeline=2).rows() == [1, 2, 3, 4, 5]


def test_a_clone_with_the_newest_backup_is_not_chosen(site):
    """The cluster is quiet: it archives no segment after the one in which the clone has branched off."""
    primary = site.begin()
    clone = site.standby("clone", primary)
    primary.insert(1)
    wait_for(lambda: clone.sql("SELECT n FROM t") == [1], "the clone's row")
    clone.promote()
    clone.sql("DELETE FROM t")
    clone.pgbackrest("backup")
    primary.insert(2)
    primary.archive()

    copy = Copy(site, "copy")
    refusal = copy.step("plan")
    assert "--timeline" in refusal["error"]
    at = r"20\d\d-\d\d-\d\d \d\d:\d\d:\d\d[-+]\d{4}"
    assert re.fullmatch(f"--timeline 1: began by {at}, and last archived WAL at {at}\n"
                        f"--timeline 2: began by {at} as a branch of timeline 1, and last archived WAL at {at}",
                        "\n".join(refusal["rivals"]))
    assert copy.pause_at(timeline=1).rows() == [1, 2]


def next_second():
    began = int(time.time())
    wait_for(lambda: int(time.time()) > began, "a later second")


def cut_off_standby(site):
    """The primary archives a commit that the standby has not got."""
    first = site.begin()
    second = site.standby("second", first)
    first.insert(1)
    wait_for(lambda: second.sql("SELECT n FROM t") == [1], "the standby's row")
    second.stop()
    second.serve("primary_conninfo=", "restore_command=false")
    first.insert(-1)
    first.archive()
    return first, second


def test_a_failover_note_counts_until_the_parent_commits_after_the_promotion(site):
    """Clones of a majority write the note as a real successor does."""
    first, second = cut_off_standby(site)
    first.insert(-2)
    first.archive()
    second.promote()
    second.insert(2)
    second.archive()
    assert len(Copy(site, "unnoted").step("plan")["rivals"]) == 2
    (archive,) = site.root.glob("repository/archive/main/*-1")
    run(["tee", archive / "00000002.failover"], input="a note of 0.7.0")
    assert Copy(site, "copy").pause_at().rows() == [1, 2]

    next_second()
    first.insert(-3)
    first.archive()
    first.archive()
    run(["touch", archive / "00000002.failover", archive / "00000002.history"])  # as in a copy of the repository
    assert len(Copy(site, "again").step("plan")["rivals"]) == 2


def test_a_segment_that_was_archived_before_the_promotion_needs_no_note(site):
    """Release 0.7.0 leaves this after a failover by partition."""
    _, second = cut_off_standby(site)
    next_second()
    second.promote()
    second.insert(2)
    second.archive()
    assert Copy(site, "copy").pause_at().rows() == [1, 2]

    run(["touch", *site.root.glob("repository/archive/main/*-1/00000001*/*")])
    assert len(Copy(site, "again").step("plan")["rivals"]) == 2


def test_a_segment_without_commits_beyond_the_fork_leaves_no_doubt(site):
    first = site.begin()
    second = site.standby("second", first)
    first.insert(1)
    wait_for(lambda: second.sql("SELECT n FROM t") == [1], "the standby's row")
    second.promote()
    first.archive()
    second.insert(2)
    second.archive()
    assert Copy(site, "copy").pause_at().rows() == [1, 2]


def write_failover_note(site, timeline):
    (archive,) = site.root.glob("repository/archive/main/*-1")
    now = int(time.time())
    text = f"pgquorum has promoted this timeline by Unix time {now}. Its parent's later WAL is abandoned.\n"
    run(["tee", archive / f"{timeline:08X}.failover"], input=text)


def choices_with_damage(copy, **target):
    """By the name of each archived segment: the timeline of a plan while it is damaged, or else the error."""
    choices = {}
    for path in sorted(copy.site.root.glob(f"repository/archive/main/*-1/*/{'?' * 24}-*")):
        content, facts = path.read_bytes(), path.stat()
        path.write_bytes(b"damaged")
        plan = copy.step("plan", **target)
        choices[path.name[:24]] = plan.get("error") or plan["head"]
        path.write_bytes(content)
        os.utime(path, ns=(facts.st_atime_ns, facts.st_mtime_ns))
    return choices


def next_offset(primary):
    return primary.sql("SELECT file_offset FROM pg_walfile_name_offset(pg_current_wal_insert_lsn())")[0]


def flip_archived_bit(primary, segment, offset, before_archiving=True):
    stored, content = primary.site.archived(segment), bytearray(Path(primary.data, "pg_wal", segment).read_bytes())
    content[offset] ^= 1
    stored.write_bytes(content)
    checksum = hashlib.sha1(content).hexdigest() if before_archiving else stored.stem.split("-")[1]
    stored.rename(stored.with_name(f"{segment}-{checksum}"))  # uncompressed


def clone_beside_its_primary(site):
    """Returns the primary, and the segment and offset at which it has gone on. The clone has the newest backup."""
    primary = site.begin()
    clone = site.standby("clone", primary)
    primary.insert(1)
    wait_for(lambda: clone.sql("SELECT n FROM t") == [1], "the clone's row")
    clone.promote()
    clone.sql("DELETE FROM t")
    clone.archive()
    next_second()
    offset = next_offset(primary)
    primary.insert(2)
    segment = primary.archive()
    next_second()
    write_failover_note(site, 2)
    clone.pgbackrest("backup")
    return primary, segment, offset


def test_no_damaged_segment_lets_a_clone_win(site):
    _, went_on, _ = clone_beside_its_primary(site)
    copy = Copy(site, "copy")
    choices = choices_with_damage(copy)
    assert all("--timeline" in str(choice) for choice in choices.values()), choices
    promoted = min(name for name in choices if name.startswith("00000002"))
    assert f"cannot read {went_on}" in choices[went_on] and f"cannot read {promoted}" in choices[promoted]

    # The clone's segments include the newest of the archive.
    choices = choices_with_damage(copy, timeline=1)
    assert {choice for name, choice in choices.items() if name.startswith("00000002")} == {1}


def test_a_flipped_bit_that_pgbackrest_accepts_lets_no_clone_win(site):
    primary, segment, offset = clone_beside_its_primary(site)
    flip_archived_bit(primary, segment, offset + 4)
    assert f"cannot read {segment}" in Copy(site, "copy").step("plan").get("error", "")


@pytest.mark.parametrize("rows", [[], [1]], ids=["first", "later"])
def test_a_flipped_bit_in_the_newest_segment_is_not_its_end(site, rows):
    primary = site.begin()
    primary.insert(*rows)
    offset = next_offset(primary)
    primary.insert(2)
    flip_archived_bit(primary, primary.archive(), offset + 4)
    copy = Copy(site, "copy")
    error = copy.step("plan").get("error", "")
    reachable = re.fullmatch("the archived WAL is damaged at .*; the last reachable time is (.*)", error)
    assert reachable, error
    (time_us,) = primary.sql(f"SELECT (extract(epoch FROM '{reachable[1]}'::timestamptz) * 1e6)::bigint")
    assert copy.pause_at(time_us=time_us).rows() == rows


def test_a_flipped_bit_before_an_intact_segment_is_not_the_end(site):
    primary = site.begin()
    primary.insert(1)
    offset = next_offset(primary)
    primary.insert(2)
    flip_archived_bit(primary, primary.archive(), offset + 4)
    primary.insert(3)
    primary.archive()
    assert "the archived WAL is damaged" in Copy(site, "copy", beside=True).step("plan").get("error", "")

    # A plan for a member's own directory reads only the last segments, so it is the replay that finds the damage.
    copy = Copy(site, "in-place")
    copy.planned = copy.do("plan")
    assert "recovery ended before configured recovery target" in copy.step("replay").get("error", "")
    assert "recovery ended before configured recovery target" in copy.step("promote", timeline=2).get("error", "")
    assert "in archive recovery" in run([f"{bin_dir()}/pg_controldata", copy.data]).stdout and not copy.pids()
    assert list(site.root.glob("**/00000002*")) == [], "a new timeline has begun"


@pytest.mark.parametrize("newest", [True, False])
def test_a_segment_that_is_cut_behind_its_records_is_damaged(site, newest):
    primary = site.begin()
    target = primary.insert(1)
    primary.insert(2)
    primary.archive()
    primary.insert(3)
    segment = primary.archive()
    stored = site.archived(segment)
    stored.write_bytes(Path(primary.data, "pg_wal", segment).read_bytes()[:1 << 20])
    stored.rename(stored.with_suffix(""))  # uncompressed
    if not newest:
        primary.insert(4)
        primary.archive()
    assert "the archived WAL is damaged" in Copy(site, "copy").step("plan").get("error", "")
    assert Copy(site, "earlier").pause_at(time_us=target).rows() == [1]


def test_the_archive_may_end_within_a_record(site):
    primary = site.begin()
    primary.insert(1)
    primary.sql("SELECT pg_logical_emit_message(false, '', repeat('x', 40 << 20))")
    site.archived(primary.archive()).unlink()
    assert Copy(site, "copy").pause_at().rows() == [1]


def fill_segment(primary, left, then="NULL"):
    """Fills the current WAL segment until `left` bytes of its last page remain. A message takes 54 bytes more."""
    primary.sql(f"""DO $$ DECLARE room int; BEGIN LOOP
        room := (16 << 20) - (pg_current_wal_insert_lsn() - '0/0') % (16 << 20);
        EXIT WHEN room = {left};
        PERFORM pg_logical_emit_message(false, '', repeat('x', CASE
            WHEN room > 8000 OR room < {left} + 400 THEN greatest(500, room / 2 - 3000) ELSE room - {left} - 54 END));
    END LOOP; {then}; END $$""")


def test_a_flipped_length_in_the_last_page_is_not_the_end(site):
    primary = site.begin()
    fill_segment(primary, 4000)
    offset = next_offset(primary)
    primary.insert(1, 2)
    flip_archived_bit(primary, primary.archive(), offset + 2)
    assert "the archived WAL is damaged" in Copy(site, "copy").step("plan").get("error", "")


def test_a_switch_record_across_two_segments_is_no_damage(site):
    primary = site.begin()
    primary.insert(1)
    primary.sql("SELECT pg_create_restore_point('deploy')")
    fill_segment(primary, 16, then="PERFORM pg_switch_wal()")
    primary.insert(2)
    primary.archive()
    assert Copy(site, "copy").pause_at(name="deploy").rows() == [1]


def test_a_flipped_bit_hides_no_later_restore_point_of_the_same_name(site):
    primary = site.begin()
    primary.sql("SELECT pg_create_restore_point('deploy')")
    primary.archive()
    primary.insert(1)
    offset = next_offset(primary)
    primary.sql("SELECT pg_create_restore_point('deploy')")
    segment = primary.archive()
    flip_archived_bit(primary, segment, offset + 4)
    assert f"cannot read {segment}" in Copy(site, "copy").step("plan", name="deploy").get("error", "")


def test_a_restore_point_counts_only_with_all_wal_behind_it(site):
    def position():
        return int(primary.sql("SELECT pg_current_wal_insert_lsn() - '0/0'")[0])

    primary, copy = site.begin(), Copy(site, "copy")
    primary.insert(1)
    primary.sql("SELECT pg_create_restore_point('deploy')")
    before = position()
    primary.archive()
    primary.insert(2)
    primary.sql("SELECT pg_create_restore_point('deploy')", "SELECT pg_create_restore_point('once')")
    after, lost = position(), primary.archive()
    site.archived(lost).unlink()
    assert f"{lost} is missing" in copy.step("plan", name="deploy", primary_lsn=after).get("error", "")

    primary.insert(3)
    primary.archive()
    assert re.search(f"{lost} is missing.* use --to ", copy.step("plan", name="deploy").get("error", ""))
    assert re.search(f"no restore point 'once', but .*{lost} is missing", copy.step("plan", name="once")["error"])
    assert copy.pause_at(name="deploy", primary_lsn=before).rows() == [1]  # a busy archive has gaps at its end

    primary.pgbackrest("backup")
    primary.sql("SELECT pg_create_restore_point('deploy')")
    primary.archive()
    assert copy.pause_at(name="deploy").rows() == [1, 2, 3]


def test_a_damaged_header_of_the_newest_segment_allows_an_earlier_target(site):
    primary = site.begin()
    target = primary.insert(1)
    primary.insert(2)
    primary.archive()
    primary.insert(3)
    flip_archived_bit(primary, primary.archive(), SEGMENT_SIZE_AT, before_archiving=False)
    assert Copy(site, "copy", beside=True).pause_at(time_us=target).rows() == [1]


def test_a_damaged_segment_before_the_fork_decides_nothing(site):
    first = site.begin()
    second = site.standby("second", first)
    first.insert(1)
    before_fork = first.archive()
    (lsn,) = first.sql("CHECKPOINT", "SELECT pg_current_wal_flush_lsn()")
    wait_for(lambda: second.sql(f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'") == [True], "the standby's replay")
    second.promote()
    next_second()
    first.archive()
    second.insert(2)
    second.pgbackrest("backup")
    site.archived(before_fork).write_bytes(b"damaged")
    assert Copy(site, "copy").pause_at().rows() == [1, 2]


def test_segments_that_are_too_large_for_the_default_min_wal_size(site):
    primary = site.begin(initdb=["--wal-segsize=64"])
    primary.insert(1)
    primary.archive()
    copy = Copy(site, "copy").pause_at()
    assert copy.rows() == [1]
    copy.do("promote", timeline=2)


def test_pauses_cut_no_answer_of_pgbackrest_short(site):
    """A proof's rate limit stops its processes again and again. The manifest is larger than a pipe."""
    site.begin().archive()
    copy = Copy(site, "copy")
    place = {"data_dir": copy.data, "home": copy.home, "bin_dir": bin_dir(), "config": str(site.config)}
    for _ in range(5):
        shutil.rmtree(copy.home, ignore_errors=True)  # with its verdict on the manifest
        command = [site.driver, "plan", json.dumps({**place, "member_dir": copy.data})]
        with subprocess.Popen(command, cwd="/", stdout=subprocess.PIPE, env=environment(), start_new_session=True,
                              **popen_user()) as plan:
            while plan.poll() is None:
                os.killpg(plan.pid, signal.SIGSTOP)
                os.killpg(plan.pid, signal.SIGCONT)
                time.sleep(0.0002)
            assert json.load(plan.stdout).get("error") is None


def test_limits_that_were_raised_after_the_backup(site):
    primary = site.begin("max_connections=30")
    for settings in (["max_connections=300", "max_prepared_transactions=3"], ["max_connections=40"]):
        primary.stop()
        primary.serve(*settings).insert(1)
    primary.archive()
    copy = Copy(site, "copy").pause_at()
    assert copy.rows() == [1, 1]
    copy.do("promote", timeline=2)
    assert "is not overwritten" in copy.step("replay", beside=True)["error"]


def test_tablespaces_and_a_linked_wal_directory(site):
    old, new, own_old, own_new = (site.directory(name) for name in ("old", "new", "own-old", "own-new"))
    primary = site.begin(before=[f"CREATE TABLESPACE old LOCATION '{old}'", "ALTER TABLE t SET TABLESPACE old"])
    early = primary.insert(1)
    primary.sql(f"CREATE TABLESPACE new LOCATION '{new}'", "CREATE TABLE u (n int) TABLESPACE new")
    primary.archive()
    member, wal = Copy(site, "member"), site.root / "wal"
    mappings = [f"-T{old}={own_old}", f"-T{new}={own_new}", f"--waldir={wal}"]
    run([f"{bin_dir()}/pg_basebackup", "-D", member.data, "-c", "fast", "-d", primary.dsn(), *mappings])
    primary.insert(2)
    primary.archive()
    primary.stop()
    live = files_below(old, new)

    beside = Copy(site, "beside", beside=True)
    assert "a tablespace was created" in beside.step("plan")["error"]
    assert beside.pause_at(time_us=early).rows() == [1]
    beside.do("release")
    assert os.listdir(beside.directory) == ["home"] and not working_in(beside.data)

    assert member.pause_at(time_us=early).rows() == [1]
    assert Path(member.data, "pg_wal").resolve() == wal
    assert [link.resolve() for link in Path(member.data, "pg_tblspc").iterdir()] == [own_old]
    assert not files_below(own_new)
    assert files_below(old, new) == live


def test_a_canceled_copy_is_a_standby_again(site):
    primary = site.begin()
    member = Copy(site, "member")
    member.clone(primary)
    target = primary.insert(1)
    primary.insert(2)
    primary.archive()
    member.planned = member.do("plan", time_us=target)
    member.serve()
    assert "not the restored copy" in member.step("replay")["error"]
    member.stop()

    # The inspector cannot end the recovery.
    member.pause_at(time_us=target).inspect("SELECT pg_wal_replay_resume()")
    wait_for(lambda: not working_in(member.data), "the shutdown")
    assert not list(Path(member.data, "pg_wal").glob("00000002*"))
    Path(member.data, "standby.signal").touch()  # as the agent does
    member.serve()
    wait_for(lambda: member.sql("SELECT n FROM t WHERE pg_is_in_recovery()") == [1, 2], "the standby to catch up")
    member.promote()
    member.stop()
    assert "must be restored again" in member.step("promote", timeline=3)["error"]

    bundle = next((site.root / "repository/backup").glob("*/2*/bundle/1"))
    shutil.rmtree(Path(member.data, "base"))  # pgBackRest does not read what is in place already
    bundle.write_bytes(bytes(bundle.stat().st_size))
    assert "cannot restore the backup" in member.step("replay")["error"]


def test_subscriptions_stay_off_and_the_slot_does_not_move(site):
    publisher = Server(site, "publisher")
    publisher.create()
    publisher.start("wal_level=logical")
    publisher.sql("CREATE TABLE t (n int)", "CREATE PUBLICATION p FOR TABLE t")
    primary = site.begin()
    primary.sql(f"CREATE SUBSCRIPTION s CONNECTION '{publisher.dsn()}' PUBLICATION p")
    publisher.insert(1)
    wait_for(lambda: primary.sql("SELECT n FROM t, pg_subscription_rel WHERE srsubstate = 'r'") == [1], "the first row")
    primary.archive()
    primary.stop()
    publisher.insert(2)
    slot = "SELECT confirmed_flush_lsn::text || active FROM pg_replication_slots WHERE slot_name = 's'"
    before = wait_for(lambda: (row := publisher.sql(slot)[0]).endswith("false") and row, "an unused slot")

    copy = Copy(site, "copy").pause_at()
    assert "division by zero" in copy.step("promote", timeline=2, sql="SELECT 1 / 0")["error"]
    copy.do("promote", timeline=2)
    keeper = Copy(site, "primary")
    keeper.do("promote", timeline=3, replaces=2)
    for server in (copy, keeper):
        server.serve()
        kill(server.pids)
        server.process.wait()
        server.serve()
        assert server.sql("SELECT subenabled FROM pg_subscription") == [False]
        assert server.sql("SELECT n FROM t") == [1]
        log = Path(server.directory, "log").read_text().split("database system is shut down")[-1]
        assert "logical replication apply worker" not in log
    assert publisher.sql(slot) == [before]
    keeper.sql("ALTER SUBSCRIPTION s ENABLE")
    wait_for(lambda: keeper.sql("SELECT n FROM t ORDER BY n") == [1, 2], "the second row, and the first only once")


def test_too_little_room_and_a_disk_that_fills_up(site):
    if isolation.obstacle() or os.geteuid() != 0:
        pytest.skip("a small file system needs root and a mount namespace")
    primary = site.begin()
    primary.sql("CREATE TABLE big AS SELECT repeat('x', 1000) FROM generate_series(1, 50000)")
    primary.archive()
    copy, disk = Copy(site, "copy", beside=True), site.directory("disk")
    copy.data = str(disk / "data.restore-1")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=40m", "tmpfs", disk], check=True)
    try:
        assert "too little room" in copy.step("plan")["error"]
        subprocess.run(["mount", "-o", "remount,size=200m", disk], check=True)
        copy.planned = copy.do("plan")
        (disk / "growth").write_bytes(bytes(100 << 20))
        assert re.search("too little room|No space left|free disk space", copy.step("replay")["error"])
        assert not copy.pids()
        copy.do("release")
        copy.beside = False
        assert re.search("No space left|Check free disk space", copy.step("replay")["error"])
    finally:
        kill(copy.pids)
        subprocess.run(["umount", "--lazy", disk], check=True)


@pytest.mark.parametrize("checkpoint_every, fits", [(20, True), (80, False)])
def test_room_for_the_wal_between_two_checkpoints(site, checkpoint_every, fits):
    """A copy can remove WAL only at the primary's checkpoints, however small its own max_wal_size is."""
    if isolation.obstacle() or os.geteuid() != 0:
        pytest.skip("a small file system needs root and a mount namespace")
    primary = site.begin("max_wal_size=8GB", "checkpoint_timeout=1h")
    for segment in range(1, 81):  # of 16 MB
        primary.sql(f"INSERT INTO t VALUES ({segment})", "SELECT pg_switch_wal()")
        if segment % checkpoint_every == 0:
            primary.sql("CHECKPOINT")
    primary.insert(0)
    primary.archive()
    copy, disk = Copy(site, "copy", beside=True), site.directory("disk")
    copy.data = str(disk / "data.restore-1")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1280m", "tmpfs", disk], check=True)
    try:
        planned = copy.step("plan")
        assert "error" not in planned if fits else "too little room" in planned.get("error", ""), planned
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


def test_a_wrong_key(site):
    plain = site.config.read_text()
    site.config.write_text(plain + "repo1-cipher-type=aes-256-cbc\nrepo1-cipher-pass=right\n")
    primary = site.begin()
    primary.insert(1)
    primary.archive()
    copy = Copy(site, "copy")
    assert copy.pause_at().rows() == [1]
    for text in (site.config.read_text().replace("right", "wrong"), plain):
        site.config.write_text(text)
        assert "passphrase" in copy.step("plan")["error"]
