"""A standby fetches only the WAL that it lacks, and keeps what it has (S370). It fetches no padding (S371)."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from lab import plain_postgres
from lab.features.canceled_commits import MAJORS
from lab.features.configuration import configure, set_in_auto_conf
from lab.features.damaged_wal import ROWS, commit_rows, damage
from lab.features.divergence import diverge
from lab.features.findings import seen_everywhere
from lab.features.replicas import follows, tag
from lab.features.streams import (
    MEGABYTE,
    differing,
    end_segment,
    end_streams,
    half_segment,
    segment,
    streamed,
)
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import freeze, thawing, wait_for
from lab.story import step, with_long_lease

SEGMENT = 16 * MEGABYTE


def crash(cluster, primary):
    """Returns its successor, and the other standby."""
    standbys = cluster.standbys()
    primary.kill_postmaster()
    new = cluster.wait_primary(other_than=primary)
    cluster.settle()
    return new, next(node for node in standbys if node is not new)


def check_streams(cluster):
    primary, (standby, other) = with_long_lease(cluster).settle(), cluster.standbys()

    with step("a new connection repeats nothing, and replaces no good byte with the primary's damage"):
        place = half_segment(primary)
        damage(primary, place)
        end_streams(primary)
        assert streamed(standby, primary) < MEGABYTE
        damage(primary, place)  # flips the bit back

    with step("the padding stays off the network"):
        assert differing(primary) == []
        assert streamed(standby, primary) < MEGABYTE

    with step("a standby's own damage is healed"):
        damage(standby, half_segment(primary))
        end_streams(primary)
        assert streamed(standby, primary) > 8 * MEGABYTE > 8 * streamed(other, primary)
        assert differing(primary) == []

    with step("a new timeline repeats nothing"):
        half_segment(primary)
        new, survivor = crash(cluster, primary)
        assert streamed(survivor, new) < MEGABYTE
        assert differing(new) == []


@pytest.mark.gate
def test_a_stream_resumes(cluster):
    check_streams(cluster)


@pytest.mark.parametrize("major", [major for major in MAJORS if major != plain_postgres.major()])
def test_a_stream_resumes_on_every_version(make_cluster, major):
    check_streams(init_cluster(make_cluster, bin_dir=programs_of(major)))


LONG_COMMIT = """do $$ begin for i in 1..6000 loop
    begin perform pg_logical_emit_message(true, '', ''); exception when others then raise; end;
end loop; end $$"""  # its record lists the subtransactions, and so fills a page that the primary does not write again


def test_damage_in_the_overlap_is_followed_and_not_copied(cluster):
    primary, standbys = with_long_lease(cluster).settle(), cluster.standbys()
    half_segment(primary)
    with thawing(freeze(lambda: primary.backends("background writer"))):  # it would append a record
        primary.sql(LONG_COMMIT)
        cluster.wait_caught_up()
        (name, end), = primary.sql("select * from pg_walfile_name_offset(pg_current_wal_lsn())")
        place = name, end // 8192 * 8192 - 4096
        damage(primary, place)
        primary.sql("select pg_terminate_backend(pid) from pg_stat_replication")
        for node in standbys:
            wait_for(lambda node=node: "pgquorum compares the two" in node.log(), f"the difference on {node}")
    primary.sql("create table confirmed ()")
    for node in standbys:
        wait_for(lambda node=node: "keeping ours, and streaming on" in node.log(), f"the verdict of {node}")
    damage(primary, place)  # flips the bit back
    assert differing(primary) == []
    assert not any(list(Path(node.data, "pg_stat_tmp").glob("pgquorum.*")) for node in standbys)


def test_another_history_that_cannot_be_compared_is_not_followed(cluster):
    """S64. One record of it covers all that the standby has of the segment."""
    primary, (standby, _) = with_long_lease(cluster).settle(), cluster.standbys()
    cluster.cli("pause", "--wait")
    wait_for(lambda: primary.value("show restart_after_crash") == "on", "the setting")
    place = commit_rows(primary)
    primary.sql("select pg_switch_wal()")
    primary.sql("select txid_current()")
    cluster.wait_caught_up()
    damage(primary, place)
    with thawing([*standby.freeze_agent(), *freeze(lambda: standby.backends("startup"))]):
        os.kill(*primary.backends("walwriter"), signal.SIGKILL)
        wait_for(lambda: primary.value("select count(*) from t") == 0, "the recovery")
        primary.sql("set synchronous_commit = local; select pg_logical_emit_message(true, '', repeat('x', 17 << 20))")
    cluster.cli("resume")
    seen_everywhere(primary, "ahead_of_primary", "wrong", standby)
    assert standby.value("select count(*) from t") == ROWS and "streaming on" not in standby.log()


def test_a_cascade_resumes(cluster):
    primary, (upstream, node) = cluster.settle(), cluster.standbys()
    half_segment(primary)
    tag(node, replicatefrom=upstream.name)
    follows(node, upstream)
    assert differing(primary) == [] and streamed(node, upstream) < MEGABYTE


def test_a_standby_archives_whole_files(cluster):
    configure(cluster, "-p", "archive_mode=always", "-p", "archive_command=cp %p ../new && mv ../new ../%f")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = with_long_lease(cluster).settle()
    half_segment(primary)
    new, survivor = crash(cluster, primary)
    name = end_segment(new)
    archived = Path(survivor.data).parent / name
    wait_for(archived.exists, "the standby's archiver")
    assert archived.read_bytes() == segment(new, name)


def test_a_rewound_member_has_the_primarys_file(cluster):
    half_segment(cluster.settle())
    old, new = diverge(cluster, "select pg_logical_emit_message(true, '', repeat('y', 1 << 20))")
    same_data = old.watch_data()
    old.start()
    cluster.settle()
    assert differing(new) == [] and same_data()


def test_a_power_cut_leaves_a_part_of_the_new_timelines_file(cluster):
    old, (standby, _) = with_long_lease(cluster).settle(), cluster.standbys()
    name, offset = half_segment(old)
    same_data = standby.watch_data()
    standby.stop()
    cluster.cli("switchover", "--force", node=old)
    new = cluster.wait_primary(other_than=old)
    standby_wal, prefix = Path(standby.data, "pg_wal"), f"{new.timeline():08X}"
    begun = standby_wal / (prefix + name[8:])
    begun.write_bytes(segment(standby, name)[:offset].ljust(SEGMENT, b"\0"))
    for path in (begun, shutil.copy(Path(new.data, "pg_wal", f"{prefix}.history"), standby_wal)):
        cluster.give(path)
    standby.start()
    cluster.settle()
    assert end_segment(new) == begun.name
    assert begun.read_bytes() == segment(new, begun.name) and same_data()


def test_another_receiver_gets_plain_messages(cluster, tmp_path):
    primary = cluster.settle()
    end_segment(primary)
    end_lsn = (int(primary.value("select pg_current_wal_lsn() - '0/0'")) // SEGMENT + 1) * SEGMENT
    role = primary.settings()["postgresql"]["authentication"]["replication"]
    dsn = primary.dsn(user=role["username"], password=role["password"])
    options = ["--no-loop", f"--directory={tmp_path}", f"--endpos=0/{end_lsn:X}", f"--dbname={dsn}"]
    with subprocess.Popen([f"{plain_postgres.bin_dir()}/pg_receivewal", *options]) as receiver:
        wait_for(lambda: list(tmp_path.iterdir()), "the stream")
        name = end_segment(primary)
        assert receiver.wait(60) == 0
    assert (tmp_path / name).read_bytes() == segment(primary, name)


def test_the_owners_options_stay(cluster):
    primary, (standby, _) = cluster.settle(), cluster.standbys()
    cluster.cli("pause", "--wait")
    conninfo = standby.value("show primary_conninfo") + " options='-c client_min_messages=debug1'"
    set_in_auto_conf(standby, "primary_conninfo", conninfo.replace("'", "''"))
    standby.sql("select pg_reload_conf()")
    wait_for(lambda: "received replication command: START_REPLICATION" in standby.log(), "the option's effect")
    assert differing(primary) == [] and streamed(standby, primary) < MEGABYTE
