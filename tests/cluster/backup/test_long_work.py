"""A scrub or a proof gives way to a backup, and goes on afterwards."""

import re
from pathlib import Path

import psycopg2
import pytest

from lab.features.backups import archive, backed_up_cluster, backup, proof_copies
from lab.features.configuration import configure
from lab.features.damaged_pages import CONTENTS, damage, file_of, fill, scrub, standbys, zero
from lab.features.divergence import diverge
from lab.features.long_work import SLOW, job_processes, newest, place_of, wait_passed, wait_scrub_at
from lab.features.procedures import procedures, terminal
from lab.host import init_cluster
from lab.processes import freeze, thawing, wait_for

BY_HAND = ("-s", "auto_heal=false", "-s", "scrub_every=0")
GONE_ON = "was interrupted, and has gone on from there"


def interrupt_behind(node, relation="cold"):
    """Cancels a scrub of the first member once it has read this table, and stored its place."""
    configure(node.cluster, "-s", "scrub_rate=2MB")
    with terminal(node, "scrub"):
        wait_passed(node, node.value("select pg_relation_filepath(%s)", relation))
        node.cluster.cli("procedure", "cancel")
    assert place_of(node).exists()


def scheduled_scrub(node):
    """Lets the schedule scrub the members until it has come to this one, and returns the log of that scrub."""
    def log():
        ended = [row["log"] for row in procedures(node) if row["kind"] == "scrub" and row["author"] == "schedule"
                 and row["state"] in ("succeeded", "failed")]
        return next(("\n".join(lines) for lines in ended if f"Scrubbing member {node}" in lines), None)

    configure(node.cluster, "-s", "scrub_rate=0", "-s", "scrub_every=1s")
    return wait_for(log, f"a scheduled scrub of {node}", 120)


def fill_and_pad(cluster):
    """A large table follows `cold` in the scrub's order."""
    contents = fill(cluster)
    cluster.primary().sql("create table pad as select repeat('x', 1000) from generate_series(1, 25000)")
    cluster.primary().sql("checkpoint")
    return contents


def test_a_scrub_keeps_what_it_has_found_across_a_power_cut(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    configure(cluster, *BY_HAND)
    fill_and_pad(cluster)
    node = cluster.nodes[0]
    cluster.switchover()
    damage(node)
    zero(node)
    interrupt_behind(node)
    node.kill_all()
    node.start()
    cluster.settle()
    said = scheduled_scrub(node)
    assert f"member {node} {GONE_ON}" in said, said
    assert f"Member {node} has damaged pages: 1 in table public.cold" in said and "lacks part of the data" in said, said
    assert not place_of(node).exists()


def test_a_new_command_begins_anew(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    configure(cluster, *BY_HAND)
    fill_and_pad(cluster)
    node = cluster.nodes[0]
    interrupt_behind(node)
    damage(node)
    said = scrub(cluster, succeeds=False)
    assert f"Member {node} has damaged pages: 1 in table public.cold" in said and GONE_ON not in said, said


def test_a_base_backup_restarts_a_scrub(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    configure(cluster, *BY_HAND)
    fill_and_pad(cluster)
    node = cluster.nodes[0]
    interrupt_behind(node)
    stored = place_of(node).read_bytes()
    node.kill_all()
    cluster.wait_primary(other_than=node)
    node.start()
    cluster.settle()
    cluster.cli("reinit", node.name, "--force", "--wait")
    cluster.settle()
    place_of(node).write_bytes(stored)  # as a replica method that copies everything would
    damage(node)
    said = scheduled_scrub(node)
    assert f"Member {node} has damaged pages" in said and GONE_ON not in said, said
    assert "the scrub begins again: the data has been replaced" in node.log()


def test_a_rewind_restarts_a_scrub(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    configure(cluster, *BY_HAND)
    fill_and_pad(cluster)
    node = cluster.nodes[0]
    interrupt_behind(node)
    stored = place_of(node).read_bytes()
    assert diverge(cluster)[0] is node
    node.start()
    cluster.settle()
    assert "pg_rewind" in node.log() and "trying to bootstrap from" not in node.log()
    place_of(node).write_bytes(stored)  # whether or not this version of pg_rewind removes it
    damage(node)
    said = scheduled_scrub(node)
    assert f"Member {node} has damaged pages" in said and GONE_ON not in said, said
    assert "the scrub begins again: the data has been replaced" in node.log()


def test_a_report_of_damage_restarts_a_scrub(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    configure(cluster, *BY_HAND, "-s", "scrub_rate=1MB")
    node = cluster.nodes[0]
    fill_and_pad(cluster)
    cluster.cli("restart", node.name, "--force")  # empties shared_buffers
    cluster.settle()
    with terminal(node, "scrub") as command:
        wait_passed(node, node.value("select pg_relation_filepath('cold')"))
        damage(node)
        configure(cluster, "-s", "scrub_rate=0")  # from its next job on
        with pytest.raises(psycopg2.Error, match="invalid page"):
            node.value(CONTENTS)
        said = command.stdout.read()
    assert f"Member {node} has damaged pages: 1 in table public.cold" in said, said


def test_a_database_that_moves_behind_the_place_is_read(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    configure(cluster, *BY_HAND)
    node, space = cluster.nodes[0], Path(cluster.directory, "space")
    cluster.make_directory(str(space))
    node.sql(f"create tablespace space location '{space}'")
    node.sql("create database moving tablespace space")
    fill_and_pad(cluster)
    oid = node.value("select oid from pg_database where datname = 'moving'")
    (path,) = space.glob(f"*/{oid}/{file_of(node, 'pg_description').name}")
    with open(path, "r+b") as file:
        file.seek(12000)
        file.write(b"damage")
    interrupt_behind(node)
    node.sql("alter database moving set tablespace pg_default")
    said = scheduled_scrub(node)
    assert GONE_ON in said and "1 in table pg_description in database moving" in said, said


def test_a_scrub_gives_way_to_the_schedule_and_survives_a_failover(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    configure(cluster, "-s", f"scrub_rate={SLOW}")
    cluster.switchover()
    node, primary = cluster.nodes[0], cluster.primary()
    with terminal(node, "scrub") as command:
        wait_for(place_of(node).exists, "a stored place")
        primary.kill_all()
        cluster.wait_primary(other_than=primary)
        primary.start()
        cluster.settle()
        wait_scrub_at(node, 1)
        configure(cluster, "-s", "backup.incremental_every=1s")
        wait_for(lambda: newest(node, "backup").get("state") == "succeeded", "a scheduled backup")
        assert newest(node, "scrub")["state"] == "running"
        configure(cluster, "-s", "backup.incremental_every=0", "-s", "scrub_rate=0")
        said = command.stdout.read()
        assert command.wait() == 0, said
    assert f"member {node} {GONE_ON}" in said and said.count(" is clean") == 3, said


def test_a_scrub_gives_way_to_the_backup_that_closes_a_gap(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    node = cluster.nodes[0]
    configure(cluster, "-s", f"scrub_rate={SLOW}", "-s", "backup.incremental_every=7d", "-s", "backup.check_every=1s")
    with terminal(node, "scrub") as command:
        wait_for(place_of(node).exists, "a stored place")
        node.sql("create table lost ()")
        lost = archive(cluster)
        node.sql("create table later ()")
        archive(cluster)
        for path in cluster.repository.rglob(f"{lost}-*"):
            path.unlink()
        wait_for(lambda: newest(node, "backup").get("state") == "succeeded", "the backup", 120)
        assert newest(node, "backup")["arguments"]["gap_on"] == 1 and newest(node, "scrub")["state"] == "running"
        configure(cluster, "-s", "scrub_rate=0")
        said = command.stdout.read()
        assert command.wait() == 0 and GONE_ON in said, said


@pytest.mark.test_build
def test_damage_does_not_wait_for_a_scheduled_proof(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    node = cluster.nodes[0]
    fill(cluster)
    cluster.cli("restart", node.name, "--force")  # empties shared_buffers
    cluster.settle()
    with node.held_at("copy.before_replay") as point:
        configure(cluster, "-s", "backup.verify_every=7d")
        point.reached()
        damage(node)
        with pytest.raises(psycopg2.Error, match="invalid page"):
            node.value(CONTENTS)
        wait_for(lambda: newest(node, "scrub"), "the scrub")
        assert newest(node, "backup_verify")["state"] == "canceled"
    wait_for(lambda: not proof_copies(cluster), "the removal of the copy")


def test_a_proof_goes_on_beside_backups(make_cluster):
    """Its job is frozen, and so takes as long as the test likes."""
    cluster = backed_up_cluster(make_cluster, size=2)
    (standby,) = standbys(cluster)
    with terminal(standby, "backup", "verify") as command:
        wait_for(lambda: proof_copies(cluster), "the copy")
        with thawing(freeze(lambda: job_processes(standby, "prove"))) as pids:
            for words in (["now"], ["now", "--full"]):
                assert f"from the standby {standby}" in backup(cluster, *words).stdout
                wait_for(lambda: not newest(standby, "backup_verify").get("suspended"), "the proof to go on")
            assert job_processes(standby, "prove")[0] in pids
        said = command.stdout.read()
        assert command.wait() == 0, said
    assert len(re.findall("Restoring the newest backup", said)) == 1 and "pg_checksums has passed" in said, said
    assert [row["kind"] for row in procedures(standby)][-3:] == ["backup_verify", "backup", "backup"]
