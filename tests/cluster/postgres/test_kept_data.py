"""No automatic repair destroys the last good copy (S66, S97 to S99), and an ordinary one keeps nothing."""

import os
import re
import shutil
from pathlib import Path

import pytest

from lab import isolation
from lab.features.backups import archive, backed_up_cluster
from lab.features.configuration import configure
from lab.features.damaged_pages import (CONTENTS, PAGE, codes, compare_files, damage, fill, kept_data, scrub, shorten,
                                        standbys)
from lab.features.divergence import diverge, remove_wal
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.major_upgrade import old_cluster
from lab.features.scripts import own_binaries
from lab.features.small_disk import SmallHost
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for
from lab.sql import query

NO_SCRUBS = ("-s", "auto_heal=false", "-s", "scrub_every=0")
NO_REWIND = ("-s", "postgresql.use_pg_rewind=false",
             "-s", "postgresql.remove_data_directory_on_diverged_timelines=true")
NO_FEEDBACK = ("-s", "postgresql.standby_feedback=false")  # so that a vacuum shortens a table while a standby is away
ROWS = 2000


@pytest.fixture
def pair(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True, options=("--ttl", "10"))
    configure(cluster, *NO_SCRUBS)
    return cluster


def beside(node, pattern=".*"):
    paths = Path(node.data).parent.glob(Path(node.data).name + pattern)
    return [path for path in paths if path.suffix != ".pgquorum-reserve"]


def kept_files(node):
    """How many rows each has, by its path in the data directory."""
    return {str(path.relative_to(top)): len(set(re.findall(rb"row#\d+#", path.read_bytes())))
            for top in beside(node, ".pgquorum-files-*") for path in top.glob("base/*/*")}


def insert(table, first=1):
    return f"insert into {table} select g, 'row#' || g || '#' from generate_series({first}, {first + ROWS - 1}) g"


def create(node, table, kind="", database="postgres"):
    """Returns its file."""
    dsn = node.dsn(dbname=database)
    query(dsn, f"create {kind} table {table} (id int primary key, note text) with (autovacuum_enabled = off);"
               + insert(table))
    return query(dsn, f"select pg_relation_filepath('{table}')")[0][0]


def advice_in_status(cluster):
    said = cluster.cli("status", check=False, node=cluster.primary()).stdout
    return re.search(r"^Kept data: .* \d+ MB in .*: sudo (rm -r .*)$", said, re.M)[1]


@pytest.mark.parametrize("version", [12, 15, 18])
def test_an_ordinary_rewind_keeps_nothing(make_cluster, version):
    def work(side):
        return [f"drop table dropped_{side}", f"truncate truncated_{side}", f"vacuum full rewritten_{side}",
                f"delete from emptied_{side}", f"vacuum emptied_{side}",
                f"delete from halved_{side} where id > {ROWS // 2}", f"vacuum halved_{side}",
                insert(f"grown_{side}", ROWS + 1), f"update grown_{side} set note = note || note", "checkpoint",
                f"vacuum freeze grown_{side}", f"create table made_{side} as table grown_{side}"]

    cluster = old_cluster(make_cluster, version, size=2, witness=True)
    configure(cluster, "-s", f"maximum_lag_on_failover={1 << 30}", *NO_FEEDBACK)
    primary = cluster.primary()
    for side in ("old", "new"):
        for name in ("dropped", "truncated", "rewritten", "emptied", "halved", "grown"):
            create(primary, f"{name}_{side}")
    primary.sql("create database gone")
    primary.sql('create database "other=\'db"')
    create(primary, "elsewhere", database="other='db")
    create(primary, "volatile", "unlogged")
    old, new = diverge(cluster, *work("old"), "update halved_new set note = ''", "delete from grown_new",
                       "create database fresh")
    new.sql("select pg_switch_wal()")
    for statement in [*work("new"), "drop database gone"]:
        new.sql(statement)
    query(new.dsn(dbname="other='db"), "truncate elsewhere")
    assert new.value("select pg_relation_size('emptied_new')") == 0
    old.start()
    cluster.settle()
    assert "running pg_rewind" in old.log() and not beside(old)
    assert not {code for code, _ in codes(old)} & {"files_kept", "old_copy_kept", "rejoin_refused"}


def test_the_base_backup_after_an_interrupted_rewind_keeps_lost_files(pair):
    """Its source lacks a file that the rewind's source had, as another primary can."""
    file = create(pair.primary(), "t")
    pair.primary().sql("checkpoint")
    old, new = diverge(pair, "create table only_here ()")
    new.sql("checkpoint")
    put_back = old.edit({})  # own_binaries() replaces the file that `init` has written
    own_binaries(old, pg_rewind=f'rm {new.data}/{file}; echo "pg_rewind: need to copy 1 MB" >&2; exit 1\n')
    put_back()
    old.edit(old.extra)
    old.start()
    wait_for(lambda: old.status("/replica") == 200, "the member to rejoin", 120)
    assert "pg_rewind failed half-way" in old.log()
    assert kept_files(old) == {file: ROWS}


@pytest.mark.parametrize("how", ["rewind", "base_backup"])
def test_files_that_the_source_has_lost_are_kept(pair, how):
    if how == "base_backup":
        configure(pair, *NO_REWIND)
    primary = pair.primary()
    names = ("missing", "short", "changed", "vacuumed", "dropped", "zeroed", "damaged")
    files = {name: create(primary, name) for name in names}
    primary.sql("create database lost")
    in_lost = create(primary, "t", database="lost")
    primary.sql("checkpoint")
    old, new = diverge(pair, *(f"update {name} set id = -id" for name in ("changed", "zeroed", "damaged")))
    for statement in ("drop table dropped", f"delete from vacuumed where id > {ROWS // 2}", "vacuum vacuumed",
                      "checkpoint"):
        new.sql(statement)
    Path(new.data, files["missing"]).unlink()
    for name in ("short", "changed", "vacuumed"):
        os.truncate(Path(new.data, files[name]), 2 * PAGE)
    for name, byte in (("zeroed", b"\0"), ("damaged", b"\x7f" if how == "rewind" else b"\0")):
        with open(Path(new.data, files[name]), "r+b") as table:
            table.seek(3 * PAGE)
            table.write(byte * PAGE)
    shutil.rmtree(Path(new.data, in_lost).parent)
    old.start()
    wait_for(lambda: old.status("/replica") == 200, "the member to rejoin", 120)
    wait_for(lambda: not kept_data(old).exists(), "the scrub that removes the old data", 120)
    del files["dropped"]
    with_rows = {path: rows for path, rows in kept_files(old).items() if rows}
    assert with_rows == dict.fromkeys([*files.values(), in_lost], ROWS)
    seen_everywhere(new, "files_kept", "wrong", old, "in database postgres")
    run(["sh", "-c", advice_in_status(pair)])
    if how == "base_backup":  # its scrub has kept the zeroed files too
        for node in (old, new):
            seen_everywhere(node, "files_kept", "risk", old, "zeroes")
        run(["sh", "-c", advice_in_status(pair)])
    gone_everywhere(new, "files_kept")


def empty_queue(primary):
    """VACUUM leaves the rows while any session has an older snapshot, as for a status query."""
    def is_empty():
        query(primary.dsn(), "vacuum queue, orders")
        return primary.value("select pg_relation_size('queue')") == 0

    query(primary.dsn(), "delete from queue")
    wait_for(is_empty, "VACUUM to empty the table")
    query(primary.dsn(), "checkpoint")


@pytest.mark.parametrize("lost, level", [(None, "note"), ("before_vacuum", "risk"), ("after_vacuum", "wrong")])
def test_a_shorter_table_whose_wal_is_gone(pair, lost, level):
    configure(pair, "-p", "wal_keep_size=16MB", *NO_FEEDBACK)
    primary, (standby,) = pair.primary(), standbys(pair)
    queue, orders = create(primary, "queue"), create(primary, "orders")
    primary.sql("checkpoint")
    pair.wait_caught_up()
    standby.stop()
    empty_queue(primary)
    if lost:
        os.truncate(Path(primary.data, orders), 2 * PAGE)
    if lost == "before_vacuum":
        query(primary.dsn(), "vacuum orders")
    remove_wal(primary, [primary])
    standby.start()
    pair.settle()
    seen_everywhere(primary, "files_kept", level, standby, "public.orders" if lost else "VACUUM")
    assert kept_files(standby) == dict.fromkeys([queue, orders] if lost else [queue], ROWS)


def return_late(cluster, lose):
    """A primary fails while it writes to two tables, and returns after its successor has vacuumed the first and removed
    that WAL. With `lose`, the successor's disk shortens the second. Returns both members and both files."""
    configure(cluster, "-p", "wal_keep_size=16MB")
    primary = cluster.primary()
    queue, orders = create(primary, "queue"), create(primary, "orders")
    old, new = diverge(cluster)
    empty_queue(new)
    if lose:
        os.truncate(Path(new.data, orders), 2 * PAGE)
    remove_wal(new, [new])
    vacuumed = "select now() > last_vacuum + '2 s' from pg_stat_user_tables where relname = 'queue'"
    wait_for(lambda: new.value(vacuumed), "a later second than that of the VACUUM")
    old.start()
    return old, new, queue, orders


@pytest.mark.parametrize("lose", [False, True])
def test_the_archive_explains_a_shorter_table_to_a_late_former_primary(make_cluster, lose):
    cluster = backed_up_cluster(make_cluster, size=2, witness=True)
    configure(cluster, *NO_SCRUBS)
    archive(cluster)
    old, new, _, orders = return_late(cluster, lose)
    wait_for(lambda: old.status("/replica") == 200, "the member to rejoin", 120)
    assert "running pg_rewind" in old.log()
    assert kept_files(old) == ({orders: ROWS} if lose else {})
    if lose:
        seen_everywhere(new, "files_kept", "wrong", old, "public.orders")


def test_without_an_archive_a_late_former_primary_only_notes_a_vacuum(pair):
    old, new, queue, _ = return_late(pair, lose=False)
    seen_everywhere(new, "files_kept", "note", old, "VACUUM")
    assert kept_files(old) == {queue: ROWS}


@pytest.mark.parametrize("way_out", ["room", "reinit"])
def test_lost_files_without_room(make_cluster, way_out):
    """The other standby streams, and lacks the file too."""
    cluster = init_cluster(make_cluster, options=("--ttl", "10"))
    file = create(cluster.primary(), "orders")
    cluster.primary().sql("checkpoint")
    old, new = diverge(cluster)
    cluster.settle()
    others = [new, *(node for node in cluster.nodes if node not in (old, new))]
    for node in others:
        node.sql("checkpoint")
    for node in others:
        Path(node.data, file).unlink()
    own = Path(old.data, file)
    size = own.stat().st_size
    os.truncate(own, 2 * shutil.disk_usage(own).total)  # a hole, which a copy would fill
    old.start()
    seen_everywhere(new, "rejoin_refused", "wrong", old, "No space left on device")
    assert own.exists()
    if way_out == "room":
        os.truncate(own, size)
    else:
        cluster.cli("reinit", old.name, "--force", node=new)
    wait_for(lambda: old.status("/replica") == 200, "the member to rejoin", 120)
    gone_everywhere(new, "rejoin_refused")
    assert kept_files(old) == ({file: ROWS} if way_out == "room" else {})


def test_no_rewind_from_a_damaged_primary(pair):
    fill(pair)
    damage(standbys(pair)[0])
    scrub(pair, succeeds=False)
    old, new = diverge(pair, "update cold set id = -id")
    old.start()
    seen_everywhere(new, "rejoin_refused", "wrong", old, f"{new} has damaged pages")
    assert "running pg_rewind" not in old.log()
    new.sql("drop table cold")
    new.sql("checkpoint")
    pair.cli("scrub", "--fast", check=False, limit=400)
    pair.settle()


def test_advice_if_only_a_diverged_member_has_the_whole_table(pair):
    """That member cannot take over, and needs `reinit`. The owner must first be told to save the table."""
    configure(pair, "-s", "postgresql.use_pg_rewind=false")
    fill(pair)
    (standby,) = standbys(pair)
    shorten(standby)
    compare_files(standby)
    seen_everywhere(standby, "pages_missing", "wrong", standby)
    old, new = diverge(pair)
    old.start()

    def advice(code):
        return " ".join(row["advice"] for row in new.rest("/findings")[1]["findings"] if row["code"] == code)

    seen_everywhere(new, "rejoin_refused", "wrong", old, f"{new} has damaged pages, or lacks some")
    assert "only good copy" in advice("rejoin_refused")
    assert "keep all copies" in advice("pages_missing") and "switchover" not in advice("pages_missing")
    # The limit is below the five minutes for which a procedure waits for a member that may still come.
    said = pair.cli("scrub", "--fast", check=False, node=new, limit=60)
    assert said.returncode == 1 and f"member {old} is not ready" in said.stdout + said.stderr, said


def test_a_member_that_cannot_be_rewound_is_named_with_its_command(pair):
    configure(pair, "-s", "postgresql.use_pg_rewind=false")
    old, new = diverge(pair)
    old.start()
    seen_everywhere(new, "rejoin_refused", "wrong", old, "has diverged")
    pair.cli("reinit", old.name, "--force", "--wait", node=new)
    gone_everywhere(new, "rejoin_refused")
    pair.settle()


def test_old_data_stays_until_the_new_copy_is_clean(pair):
    configure(pair, *NO_REWIND)
    fill(pair)
    file = pair.primary().value("select pg_relation_filepath('cold')")
    old, new = diverge(pair)
    good = Path(old.data, file).read_bytes()
    damage(new, how="garbage")  # which a base backup passes
    old.start()
    pair.settle()
    assert kept_data(old).exists()
    seen_everywhere(new, "pages_damaged", "wrong", old)
    seen_everywhere(new, "old_copy_kept", "note", old)
    assert str(kept_data(old)) in advice_in_status(pair)
    pair.cli("scrub", "--fast", check=False, limit=400)
    assert "may delete the last good copy" in pair.cli("reinit", old.name, "--force", "--wait").stderr
    assert (kept_data(old) / file).read_bytes() == good
    new.sql("drop table cold")
    pair.settle()
    pair.wait_caught_up()
    scrub(pair)
    assert not beside(old)
    gone_everywhere(new, "old_copy_kept")


def test_a_delayed_standby_does_not_keep_the_old_data(make_cluster):
    cluster = init_cluster(make_cluster, options=("--ttl", "10"))
    configure(cluster, "-s", "scrub_every=0")
    primary, (healed, delayed) = cluster.primary(), standbys(cluster)
    primary.sql("create materialized view report as select generate_series(1, 1000)")
    fill(cluster)
    delayed.edit({"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "1h"}}})
    for node in (primary, healed):
        wait_for(lambda: cluster.members(node)[delayed.name].get("replay_held"), "the delay to be known")
    primary.sql("refresh materialized view report")  # the delayed standby keeps a file that the others have dropped
    damage(healed)
    assert f"but could not be compared with {delayed}" in scrub(cluster)
    assert not beside(healed) and f"deleted {kept_data(healed)}" in healed.log()


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_old_data_gives_way_to_a_disk_that_runs_low_later(make_cluster):
    """Without data checksums on the member no scrub would free it, so only the disk can."""
    cluster = init_cluster(make_cluster, options=("--ttl", "10"), host_type=SmallHost)
    node = standbys(cluster)[0]
    node.stop()
    run([f"{bin_dir()}/pg_checksums", "--disable", "-D", node.data])
    last_copies = {Path(f"{node.data}.pgquorum-files-A0"), Path(f"{node.data}.salvage-7")}
    for directory in (kept_data(node), *last_copies):
        cluster.make_directory(str(directory))
        (directory / "rows").write_bytes(bytes(1 << 20))
    node.start()
    cluster.settle()
    seen_everywhere(node, "old_copy_kept", "note", node)
    Path(node.disk, "filler").write_bytes(bytes(shutil.disk_usage(node.disk).free - (36 << 20)))
    wait_for(lambda: set(beside(node)) == last_copies, "the old data to give way", 60)
    wait_for(lambda: "the disk runs low" in node.log(), "the reason in the log")
    assert all((directory / "rows").exists() for directory in last_copies)


def test_a_page_that_the_source_has_zeroed_outlasts_the_old_data(pair):
    configure(pair, *NO_REWIND)
    file = create(pair.primary(), "orders")
    pair.primary().sql("checkpoint")
    old, new = diverge(pair)
    new.sql("checkpoint")
    with open(Path(new.data, file), "r+b") as table:
        table.write(bytes(PAGE))
    old.start()
    pair.settle()
    wait_for(lambda: not kept_data(old).exists(), "the scrub that removes the old data", 120)
    assert kept_files(old) == {file: ROWS}
    seen_everywhere(new, "files_kept", "risk", old, "table public.orders")


def test_old_data_of_an_earlier_release_is_recognized(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    (node,) = standbys(cluster)
    node.stop()
    for suffix in ("damaged", "old", "old.mine"):
        cluster.make_directory(f"{node.data}.pgquorum-{suffix}")
    node.start()
    wait_for(lambda: beside(node) == [Path(f"{node.data}.pgquorum-old.mine")], "the scrub that removes them", 120)


@pytest.mark.parametrize("without, allowed", [("primary", True), ("standby", False)])
def test_no_rewind_if_data_checksums_differ(pair, without, allowed):
    configure(pair, "-s", f"auto_reinit_per_day={int(allowed)}")
    contents, (standby,) = fill(pair), standbys(pair)
    standby.stop()
    run([f"{bin_dir()}/pg_checksums", "--disable", "-D", standby.data])
    standby.start()
    pair.settle()
    if without == "primary":
        pair.switchover(standby)
    old, new = diverge(pair)
    old.start()
    if not allowed:
        seen_everywhere(new, "rejoin_refused", "wrong", old, f"data checksums: run `pgquorum reinit {old}`")
        pair.cli("reinit", old.name, "--force", node=new)
    pair.settle()
    assert old.value(CONTENTS) == contents
