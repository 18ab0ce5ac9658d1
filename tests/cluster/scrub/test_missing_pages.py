"""Files and pages that one member lacks and another has, although no checksum is wrong."""

import contextlib
import shutil
from pathlib import Path

import pytest

from lab.features.backups import backed_up_cluster, backup, backup_json
from lab.features.chains import listed, spoiled_cluster
from lab.features.configuration import add_tablespace, configure
from lab.features.damaged_pages import (CONTENTS, PAGE, assert_clean, codes, compare_files, damage, file_of, fill,
                                        scrub, shorten, standbys, wait_replayed, zero)
from lab.features.divergence import diverge
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.major_upgrade import old_cluster
from lab.host import init_cluster
from lab.processes import run, wait_for
from lab.sql import query
from lab.story import step


def test_missing_and_short_files_are_found_without_a_scrub(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    primary.sql("create database app")
    primary.sql("create table empty ()")
    contents, same_data = fill(cluster), standby.watch_data()

    def found(words):
        compare_files(standby)
        return seen_everywhere(primary, "pages_missing", "wrong", standby, words)

    shorten(standby)
    assert "block 3)" in found(f"{primary} has more of table public.cold in database postgres")
    shorten(standby, "cold_pkey", 0)
    found("index public.cold_pkey of table public.cold")
    file_of(standby, "empty").unlink()
    found("table public.empty")
    shutil.rmtree(Path(standby.data, "base", str(primary.value("select oid from pg_database where datname = 'app'"))))
    found("in database app")
    assert ("pages_missing", primary.name) not in codes(primary) and same_data()

    cluster.cli("reinit", standby.name, "--force", "--wait")
    gone_everywhere(primary, "pages_missing")
    cluster.settle()
    assert "could not be compared" not in scrub(cluster) and standby.value(CONTENTS) == contents


def test_a_start_finds_a_short_primary_and_the_advice_saves_the_rows(cluster):
    contents, primary = fill(cluster), cluster.settle()
    shorten(primary)
    cluster.cli("restart", primary.name, "--force")
    seen_everywhere(primary, "pages_missing", "wrong", primary, "table public.cold")
    wait_for(lambda: "run `pgquorum switchover` now" in str(primary.rest("/findings")[1]), "the advice")
    cluster.switchover()
    cluster.cli("reinit", primary.name, "--force", "--wait")
    cluster.settle()
    scrub(cluster)
    assert_clean(cluster, contents)


def test_files_that_replay_has_refilled_and_two_members_that_each_lack_one(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    for table in ("lost", "other"):
        primary.sql(f"create table {table} with (autovacuum_enabled = off) as select generate_series(1, 5000)")
    fill(cluster)
    lost, cold = file_of(standby, "lost"), file_of(standby)
    standby.stop()
    lost.unlink()
    cold.write_bytes(cold.read_bytes()[:3 * PAGE])
    primary.sql("insert into lost values (0); insert into cold select g, '' from generate_series(3001, 3500) g")
    standby.start()
    assert "table public.cold" in seen_everywhere(primary, "pages_missing", "wrong", standby, "table public.lost")
    assert lost.stat().st_size == file_of(primary, "lost").stat().st_size

    shorten(primary, "other")
    compare_files(primary)
    seen_everywhere(primary, "no_clean_member", "wrong")
    advice = [row["advice"] for row in primary.rest("/findings")[1]["findings"] if row["code"] == "pages_missing"]
    assert len(advice) == 2 and all("keep all copies" in text and "reinit" not in text for text in advice), advice


def test_a_difference_that_stays_open_is_not_clean(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    fill(cluster)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    file = file_of(standby)
    with contextlib.closing(primary.connect()) as session:
        session.cursor().execute("begin; lock cold")
        file.write_bytes(b"")
        assert f"member {standby} may lack part of the data" in scrub(cluster, succeeds=False)
        seen_everywhere(primary, "files_uncompared", "risk", standby, "a relation is locked")


def test_zeroes_start_no_healing_and_stay_known_until_a_scrub(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    fill(cluster)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    same_data = standby.watch_data()
    zero(standby, "cold_pkey")
    said = scrub(cluster, succeeds=False)
    assert f"member {standby} lacks part of the data: {primary} has more of index public.cold_pkey" in said, said
    assert f"Member {primary} is clean" in said and same_data()
    wait_for(lambda: "cold_pkey" in Path(standby.raft, "page-damage.json").read_text(), "the record on disk")
    standby.kill_all()
    standby.start()
    cluster.settle()
    seen_everywhere(standby, "pages_missing", "wrong", standby, "block 3")
    primary.sql("reindex index cold_pkey")
    scrub(cluster)
    gone_everywhere(standby, "pages_missing")


@pytest.mark.parametrize("lose", [shorten, zero])
def test_a_healing_leaves_the_last_copy_of_a_page(make_cluster, lose):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    fill(cluster)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    pages = file_of(standby).read_bytes()
    lose(primary)
    damage(standby, "index")
    said = scrub(cluster, succeeds=False)
    assert f"member {primary} lacks part of the data" in said and "was not healed: no member is clean" in said, said
    assert file_of(standby).read_bytes() == pages


def test_files_that_differ_for_a_good_reason(make_cluster):
    """With a rewind role that is no superuser."""
    cluster = make_cluster(size=2)
    for node in cluster.nodes:
        node.extra = {"postgresql": {"authentication": {"rewind": {"username": "rewinder", "password": "secret"}}}}
        node.write_config()
    cluster.start()
    primary = cluster.settle()
    (standby,) = standbys(cluster)
    primary.sql("create unlogged table scratch as select generate_series(1, 5000)")
    fill(cluster)
    cluster.give(shutil.copy(file_of(primary), file_of(primary).with_name("99999")))  # as a crash leaves it
    with open(file_of(primary), "ab") as file:  # as a bulk extension does
        file.write(bytes(20 * PAGE))
    for fork in ("fsm", "vm"):
        Path(f"{file_of(standby)}_{fork}").unlink()
    primary.sql("create table unflushed as select generate_series(1, 5000)")
    assert "could not be compared" not in scrub(cluster)

    standby.sql("select pg_wal_replay_pause()")
    wait_for(lambda: "replay_held" in str(primary.rest("/cluster")[1]), "the pause to be known")
    primary.sql("delete from cold where id > 500")
    primary.sql("vacuum cold")
    assert f"but could not be compared with {standby}" in scrub(cluster)
    standby.sql("select pg_wal_replay_resume()")
    cluster.settle()
    zero(standby, "pg_description")
    assert "has more of table pg_description" in scrub(cluster, succeeds=False)


def failed_proof(cluster):
    result = backup(cluster, "verify", check=False)
    assert result.returncode != 0, result.stdout
    return result.stdout + result.stderr


@pytest.mark.postgresql("stored_clusters")
def test_the_proof_finds_the_zeroes_of_a_spoiled_chain(make_cluster):
    cluster = spoiled_cluster(make_cluster)
    _, second, spoiled = listed(cluster)
    (segment,) = cluster.repository.rglob(f"{second['wal_start']}-*")
    segment.unlink()  # so that the proof cannot begin at the full backup
    said = failed_proof(cluster)
    assert f"{spoiled['label']} lacks data that this member has: table public.t in database postgres" in said, said
    assert "pages_missing" not in {code for code, _ in codes(cluster.primary())}
    scrub(cluster)
    backup(cluster, "now", "--full")
    assert backup_json(cluster, "verify")["result"]["compared"]


def test_the_proof_asks_another_member_than_the_source_of_the_backup(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=2)
    configure(cluster, "-s", "auto_heal=false", "-s", "scrub_every=0")
    fill(cluster)
    (standby,) = standbys(cluster)

    with step("a page that only the standby has lost, after the backup, does not fail the proof"):
        assert f"from the standby {standby}" in backup(cluster, "now").stdout
        zero(standby)
        assert backup_json(cluster, "verify")["result"]["cross_checked"]
        assert "no second member" not in backup(cluster, "list").stdout

    with step("a page that it had lost before does"):
        assert f"from the standby {standby}" in backup(cluster, "now").stdout
        said = failed_proof(cluster)
        assert f"and so does this member: {cluster.primary()} has more of table public.cold" in said, said


def test_the_proof_finds_an_outdated_page_and_a_missing_file(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    node = cluster.primary()
    node.sql("create table absent with (autovacuum_enabled = off) as select 1 as n")
    fill(cluster)
    cold, absent = file_of(node), file_of(node, "absent")
    outdated = cold.read_bytes()
    node.sql("delete from cold where id = 1000")
    node.sql("checkpoint")
    current = cold.read_bytes()
    cold.write_bytes(outdated)
    aside = absent.rename(Path(node.data).with_name("aside"))
    backup(cluster, "now", "--full")
    cold.write_bytes(current)
    aside.rename(absent)
    said = failed_proof(cluster)
    assert "lacks data" in said and "table public.cold" in said and "table public.absent" in said, said


def test_a_standby_that_replays_the_move_of_a_database_twice(make_cluster):
    """PostgreSQL then empties the new directory, and copies the old one, which is gone. An agent would prevent that."""
    cluster = old_cluster(make_cluster, 18)
    primary, (crashed, intact) = cluster.primary(), standbys(cluster)
    add_tablespace(cluster, "second")
    primary.sql("create database app")
    query(primary.dsn(dbname="app"), "create table orders as select generate_series(1, 100)")
    query(primary.dsn(), "checkpoint")
    cluster.wait_caught_up()
    query(crashed.dsn(), "checkpoint")
    crashed.kill_agent()
    query(primary.dsn(), "alter database app set tablespace second")
    wait_replayed(cluster, crashed)
    crashed.kill_all()
    crashed.start()
    seen_everywhere(intact, "pages_missing", "wrong", crashed, "in database app")
    cluster.settle()
    cluster.wait_caught_up()
    primary.kill_all()
    assert query(cluster.wait_primary(other_than=primary).dsn(dbname="app"), "select count(*) from orders") == [(100,)]


def test_files_that_a_moved_database_has_left_are_no_difference(make_cluster):
    """They stay after a crash at the end of the move, and on a standby until it has replayed their removal."""
    cluster = old_cluster(make_cluster, 18, size=2, witness=True)
    primary = cluster.primary()
    add_tablespace(cluster, "second")
    primary.sql("create database app")
    query(primary.dsn(), "alter database app set tablespace second")
    cluster.new_table()
    cluster.wait_caught_up()
    (moved,) = Path(primary.data).glob("pg_tblspc/*/*/[0-9]*")
    run(["cp", "-a", str(moved), f"{primary.data}/base"])
    assert "could not be compared" not in scrub(cluster)
    old, _ = diverge(cluster)
    old.start()
    cluster.settle()
    assert "running pg_rewind" in old.log() and not list(Path(old.data).parent.glob("*.pgquorum-files-*"))
