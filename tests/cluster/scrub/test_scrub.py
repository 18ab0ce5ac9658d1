"""Damaged pages: how they become known, what they change, and how a scrub heals them."""

import contextlib
import re
import time
from pathlib import Path

import psycopg2
import pytest

from lab.features.backups import backed_up_cluster, backup, backup_json
from lab.features.configuration import configure
from lab.features.damaged_pages import (CONTENTS, PAGE, RELATIONS, assert_clean, codes, damage, file_of, fill,
                                        kept_data, pgbench, scrub, standbys)
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.kept_commits import started
from lab.features.major_upgrade import old_cluster, refused, to
from lab.features.notifications import Receiver
from lab.features.procedures import application, assert_rows, procedures, terminal
from lab.host import init_cluster
from lab.plain_postgres import bin_dir, major
from lab.processes import freeze, run, wait_for

BY_HAND = ("-s", "auto_heal=false", "-s", "scrub_every=0")


def read_fails(node):
    """From the disk, since a restart empties shared_buffers."""
    node.cluster.cli("restart", node.name, "--force")
    node.cluster.settle()
    with pytest.raises(psycopg2.Error, match="invalid page"):
        node.value(CONTENTS)


@pytest.mark.parametrize("size, witness, roles",
                         [(3, False, ("primary", "standby")), (2, True, ("standby", "primary"))])
def test_healing_under_load(make_cluster, size, witness, roles):
    cluster = init_cluster(make_cluster, size, witness)
    contents, hit = fill(cluster), []
    with Receiver() as receiver, pgbench(cluster), application(cluster) as writers:
        receiver.subscribe(cluster)
        for role in roles:
            primary = cluster.settle()
            node = primary if role == "primary" else next(n for n in standbys(cluster) if n not in hit)
            hit.append(node)
            for kind, how in zip(RELATIONS, ("flip", "garbage", "sector", "flip")):
                damage(node, kind, how)
            said = scrub(cluster)
            assert f"Member {node} has damaged pages: 4 in " in said and f"Recreating member {node}" in said, said
            assert (cluster.settle() is primary) == (role == "standby")
            seen_everywhere(node, "damage_healed", "risk", node)
            wait_for(lambda: any(event[1:] == ("damage_healed", node.name) for event in receiver.events()), "a message")
            writers.wait_writes(3)
    assert_rows(cluster.databases(), writers)
    assert_clean(cluster, contents)


def test_each_kind_of_relation_is_named(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    node = cluster.nodes[0]
    fill(cluster)
    assert "Member n1 is clean" in scrub(cluster)
    for kind, words in (("heap", "table public.cold"), ("index", "index public.cold_pkey of table public.cold"),
                        ("toast", "TOAST data of table public.cold"), ("catalog", "table pg_description")):
        damage(node, kind)
        assert f"has damaged pages: 1 in {words} in database postgres (base/" in scrub(cluster, succeeds=False)
        damage(node, kind)  # the bit flips back
    assert "Member n1 is clean" in scrub(cluster)
    damage(node)
    node.sql('alter table cold rename to "two\nlines\x1b[2J"')
    assert '1 in table public."two lines [2J" in database' in scrub(cluster, succeeds=False)


def test_every_page_of_small_and_large_files_is_read(make_cluster):
    """Small files are read together, and a large one in pieces, the first of which shares their batch."""
    cluster = init_cluster(make_cluster, size=1)
    node, tables = cluster.nodes[0], [f"t{n}" for n in range(150)]
    for table in tables:
        node.sql(f"create table {table} with (autovacuum_enabled = off) as"
                 f" select generate_series(1, {150000 if table == 't70' else 1}) n")
    node.sql("checkpoint")
    expected = set()
    for path in (file_of(node, table) for table in tables):
        pages = bytearray(path.read_bytes())
        for block in range(len(pages) // PAGE):
            pages[block * PAGE + 4000] ^= 1
            expected.add(f"block {block} of {path.relative_to(node.data)} is damaged")
        path.write_bytes(pages)
    for words in (["--fast"], []):
        assert f"has damaged pages: {len(expected)} in " in cluster.cli("scrub", *words, check=False, limit=400).stdout
    assert set(re.findall(r"block \d+ of \S+ is damaged", node.whole_log())) == expected


def test_a_free_space_map_is_repaired_in_place(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    contents, primary = fill(cluster), cluster.primary()
    same_data = primary.watch_data()
    with open(f"{file_of(primary)}_fsm", "r+b") as file:
        file.seek(4000)
        file.write(b"garbage")
    assert f"Member {primary} had damaged pages in free-space maps, which hold no data: 1 reset" in scrub(cluster)
    assert cluster.primary() is primary and same_data()
    assert_clean(cluster, contents)


def test_the_others_are_scrubbed_after_an_error(cluster):
    fill(cluster)
    file_of(cluster.nodes[0]).chmod(0)
    said = scrub(cluster, succeeds=False)
    assert said.count(" is clean") == 2 and "the scrub on member n1: cannot read base/" in said, said


def test_known_damage_lasts_ranks_last_and_is_no_source(cluster):
    configure(cluster, *BY_HAND)
    contents, primary = fill(cluster), cluster.settle()
    first, second = sorted(standbys(cluster), key=str)
    damage(first)
    read_fails(first)
    seen_everywhere(primary, "pages_damaged", "wrong", first, "in database postgres")
    first.sql("select pg_stat_reset()")
    wait_for(lambda: "wrong checksum" in Path(first.raft, "page-damage.json").read_text(), "the record on disk")
    first.kill_all()
    first.start()
    cluster.settle()
    assert ("pages_damaged", first.name) in codes(first)
    primary.kill_all()
    assert cluster.wait_primary(other_than=primary) is second
    primary.start()
    cluster.settle()

    assert "auto_heal is off" in scrub(cluster, succeeds=False)
    seen_everywhere(primary, "pages_damaged", "wrong", first, "table public.cold in database postgres")
    assert "it has damaged pages" in cluster.cli("switchover", "--candidate", first.name, "--force").stdout
    cluster.settle()
    cluster.cli("reinit", second.name, "--force", "--wait")
    assert f"from replica '{primary}'" in second.log() and "clone failed" not in second.log()
    assert wait_for(lambda: second.value(CONTENTS), "the new copy") == contents


def test_a_base_backup_finds_damage_and_turns_to_a_clean_member(cluster):
    configure(cluster, *BY_HAND)
    contents, primary, (clean, standby) = fill(cluster), cluster.settle(), standbys(cluster)
    damage(primary)
    cluster.cli("reinit", standby.name, "--force")
    seen_everywhere(clean, "pages_damaged", "wrong", primary, "a base backup for another member")
    cluster.settle()
    assert f"from replica '{clean}'" in standby.log() and standby.value(CONTENTS) == contents


def test_a_failed_read_is_healed_without_a_command_and_only_once(cluster):
    contents, standby = fill(cluster), standbys(cluster)[0]
    damage(standby)
    with contextlib.suppress(AssertionError):  # the healing may begin before the cluster has settled
        read_fails(standby)
    wait_for(lambda: ("damage_healed", standby.name) in codes(standby), "the healing", 180)
    assert standby.value(CONTENTS) == contents and not kept_data(standby).exists()

    damage(standby, "index")
    assert "its damage has returned" in scrub(cluster, succeeds=False)
    seen_everywhere(standby, "disk_failing", "wrong", standby)
    cluster.cli("reinit", standby.name, "--force", "--wait")
    seen_everywhere(standby, "copy_unscrubbed", "risk", standby)
    scrub(cluster)
    gone_everywhere(standby, "disk_failing")


def test_what_is_only_reported(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=2, witness=True)
    fill(cluster)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    label = backup_json(cluster, "verify")["result"]["backup"]
    same = [node.watch_data() for node in cluster.databases()]
    damage(standby)
    cluster.cli("pause", "--wait")
    assert "maintenance mode is on" in scrub(cluster, succeeds=False)
    configure(cluster, "-s", "synchronous_mode_strict=true")
    cluster.cli("resume", "--wait")
    assert "commits would wait" in scrub(cluster, succeeds=False)
    cluster.make_directory(kept_data(standby))
    configure(cluster, "-s", "synchronous_mode_strict=false")
    assert "cannot be kept beside a new copy" in scrub(cluster, succeeds=False)
    damage(primary, "index")
    kept_data(standby).rmdir()
    assert scrub(cluster, succeeds=False).count("was not healed: no member is clean") == 2
    seen_everywhere(primary, "no_clean_member", "wrong", words=f"the newest tested backup is {label}")
    assert cluster.primary() is primary and all(check() for check in same)


def test_a_standby_stays_synchronous_if_its_base_backups_are_used_up(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    configure(cluster, "-s", "auto_reinit_per_day=1")
    fill(cluster)
    (standby,), now_us = standbys(cluster), time.time_ns() // 1000
    standby.stop()
    Path(standby.raft, "auto-reinit").write_text(f"1 {now_us} {now_us}\n")
    standby.start()
    cluster.settle()
    damage(standby)
    said = scrub(cluster, succeeds=False)
    assert "auto_reinit_per_day allows it no base backup" in said and "Recreating" not in said, said


def repair_from_a_copy(damaged, clean):
    """The way out in docs/runbooks/not-streaming.md#it-refuses-to-rejoin."""
    cluster = damaged.cluster
    copy = Path(cluster.directory, "copy")
    run(["cp", "--archive", clean.data, copy])
    with started(copy, clean.superuser()["username"]) as dsn:
        dump = run([f"{bin_dir()}/pg_dump", "--clean", "--table=cold", dsn]).stdout
    run([f"{bin_dir()}/psql", "--single-transaction", "--set=ON_ERROR_STOP=1", "--file=-", damaged.dsn()], input=dump)
    assert f"Member {damaged} is clean" in cluster.cli("scrub", "--fast", check=False, limit=400).stdout


def test_the_last_clean_copy_is_not_replaced(make_cluster):
    """The only standby has diverged, and a setting allows a base backup. That would pass this overwritten page."""
    cluster = init_cluster(make_cluster, size=2, witness=True)
    configure(cluster, *BY_HAND, "-s", "postgresql.use_pg_rewind=false",
              "-s", "postgresql.remove_data_directory_on_diverged_timelines=true")
    contents = fill(cluster)
    clean, (damaged,) = cluster.settle(), standbys(cluster)
    same_data = clean.watch_data()
    damage(damaged, how="garbage")
    scrub(cluster, succeeds=False)
    freeze(lambda: clean.backends("walsender"))
    clean.sql("set synchronous_commit = local; create table diverged ()")
    clean.kill_all()
    assert cluster.wait_primary(other_than=clean) is damaged
    clean.start()
    wait_for(lambda: f"its only source {damaged} has damaged pages" in clean.log() or not same_data(), "the decision")
    assert same_data()
    seen_everywhere(damaged, "rejoin_refused", "wrong", clean)
    repair_from_a_copy(damaged, clean)
    cluster.settle()
    assert not same_data()
    cluster.wait_caught_up()
    assert clean.value(CONTENTS) == damaged.value(CONTENTS) == contents


def test_a_damaged_primary_is_not_upgraded(make_cluster):
    """The clean keeper would be deleted for a copy of it."""
    cluster = old_cluster(make_cluster, 12, size=2)
    configure(cluster, *BY_HAND)
    fill(cluster)
    damage(cluster.primary())
    scrub(cluster, succeeds=False)
    assert "the primary has damaged pages" in refused(cluster, *to(major()), "--keeper", "n2", "--force")


def test_a_backup_finds_damage_and_then_avoids_it(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=2)
    configure(cluster, *BY_HAND)
    fill(cluster)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    damage(standby)
    assert f"from the standby {standby}" in backup(cluster, "now", "--full").stdout
    seen_everywhere(primary, "pages_damaged", "wrong", standby, "a backup found")
    assert f"from the primary {primary}" in backup(cluster, "now").stdout
    backup(cluster, "now", "--full")
    gone_everywhere(primary, "backup_page_errors")
    assert ("pages_damaged", primary.name) not in codes(primary)


def heal_after_taking_over_again(cluster, damaged, clean):
    """The damaged member was a standby in time to take over again, and one scrub hands over only once."""
    witness, refusal = cluster.nodes[2], ("rejoin_refused", clean.name)
    verdict = procedures(witness)[-1]["log"][-1]
    wait_for(lambda: refusal in codes(witness) or cluster.members()[clean.name]["state"] == "streaming", "the rejoin")
    if refusal in codes(witness):
        # The cut came between a write of WAL and its sending. No rewind uses a damaged source, so that is repaired.
        assert f"Failed: member {clean} is not ready" in verdict, verdict
        seen_everywhere(witness, "rejoin_refused", "wrong", clean, f"its only source {damaged} has damaged pages")
        repair_from_a_copy(damaged, clean)
    else:
        assert "no clean member has taken over" in verdict, verdict
    assert cluster.settle() is damaged
    scrub(cluster, node=witness)


POINTS = ["scrub.after_hand_over", "clone.before_copy", "scrub.after_recreate", "scrub.after_catch_up"]


@pytest.mark.test_build
@pytest.mark.parametrize("victims", ["damaged", "primary", "all"])
@pytest.mark.parametrize("point", POINTS)
def test_power_cut_while_healing(make_cluster, point, victims):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    contents, damaged = fill(cluster), cluster.primary()
    with application(cluster) as writers:
        damage(damaged)
        with cluster.held_at(point) as held, terminal(cluster.nodes[2], "scrub", "--fast"):
            held.reached()
            writers.wait_writes(3)
            nodes = {"damaged": [damaged], "primary": [cluster.wait_primary()], "all": cluster.nodes}[victims]
            for node in nodes:
                node.freeze_all()
            for node in nodes:
                node.kill_all()
        for node in nodes:
            node.start()
        wait_for(lambda: procedures(cluster.nodes[2])[-1]["state"] != "running", "the end of the scrub", 300)
        if (point, victims) == ("scrub.after_hand_over", "primary") and cluster.wait_primary() is damaged:
            heal_after_taking_over_again(cluster, damaged, *nodes)
        assert procedures(cluster.nodes[2])[-1]["state"] == "succeeded", procedures(cluster.nodes[2])[-1]["log"]
        cluster.settle()
        if any("could not be compared" in line for line in procedures(cluster.nodes[2])[-1]["log"]):
            # The other member was still starting. The old data stays until a scrub has compared the two.
            scrub(cluster, node=cluster.nodes[2])
        writers.wait_writes(3)
    assert_rows(cluster.databases(), writers)
    assert_clean(cluster, contents)


def test_the_schedule_reads_each_member(cluster):
    assert cluster.primary().rest("/config")[1]["scrub_every"] == 7 * 86400
    configure(cluster, "-s", "scrub_every=3s")
    lines = set()

    def all_read():
        lines.update(line.split(" (")[0] for row in procedures(cluster.nodes[0]) for line in row["log"])
        return {f"Member {node} is clean" for node in cluster.nodes} <= lines

    wait_for(all_read, "a scrub of each member")


def test_a_slow_scrub_shows_progress_and_survives_a_failover(cluster):
    configure(cluster, "-s", "scrub_rate=100kB")
    primary, observer = cluster.settle(), standbys(cluster)[0]
    with terminal(observer, "scrub") as command:
        wait_for(lambda: "the scrub is at 1% of" in procedures(observer)[-1]["waiting"], "progress")
        primary.kill_all()
        cluster.wait_primary(other_than=primary)
        configure(cluster, "-s", "scrub_rate=0")
        said = command.stdout.read()
    assert f"member {primary} is not ready: it does not answer" in said and said.count(" is clean") == 2, said
    assert "not every member is known to be clean" in said


@pytest.mark.parametrize("version", [12, 18])
def test_other_versions(make_cluster, version):
    cluster = old_cluster(make_cluster, version, size=2)
    contents, (standby,) = fill(cluster), standbys(cluster)
    damage(standby)
    cluster.cli("restart", standby.name, "--force")
    with pytest.raises(psycopg2.Error, match="invalid page"):
        wait_for(lambda: standby.value("select 1"), "a session") and standby.value(CONTENTS)
    cluster.cli("reload", standby.name, "--force")  # which repeats the trials
    wait_for(lambda: ("damage_healed", standby.name) in codes(standby), "the healing", 180)
    cluster.settle()
    assert_clean(cluster, contents)


def test_without_data_checksums(make_cluster):
    cluster = make_cluster(size=1)
    cluster.nodes[0].extra = {"bootstrap": {"initdb": ["no-data-checksums"] if major() >= 18 else []}}
    cluster.nodes[0].write_config()
    cluster.start()
    node = cluster.wait_primary()
    assert "cannot tell whether it is damaged. `pg_checksums --enable`" in scrub(cluster, succeeds=False)
    seen_everywhere(node, "no_checksums", "note", node)
    node.stop()
    run([f"{bin_dir()}/pg_checksums", "--enable", "-D", node.data])
    node.start()
    cluster.wait_primary()
    assert "is clean" in scrub(cluster)
