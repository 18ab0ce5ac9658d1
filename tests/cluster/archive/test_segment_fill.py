"""A planned switchover fills the WAL segment beforehand, so that little padding is sent while nobody can commit."""

import re

import pytest

from lab.features.slots import LOGICAL, wait_copied

ARCHIVING = {"archive_mode": "on", "archive_command": "true"}
SEGMENT = 16 << 20


def filled_by(cluster, command):
    """Hands over at the start of a segment, and returns the bytes of fill that the successor has in that segment."""
    old, (new,) = cluster.settle(), cluster.standbys()
    old.sql("select pg_switch_wal()")
    segment = old.value("select pg_walfile_name(pg_logical_emit_message(true, 'test', ''))")
    cluster.wait_caught_up()
    cluster.cli(command, "--force", "--candidate", new.name, node=old)
    assert cluster.settle() is new
    with open(f"{new.data}/pg_wal/{segment}", "rb") as file:
        return sum(len(run) for run in re.findall(b"0{100,}", file.read()))


def start(make_cluster, parameters, **dcs):
    postgresql = {"parameters": parameters | {"wal_recycle": "off"}}
    return make_cluster(size=2, ttl=10, dcs={"synchronous_mode": "quorum", "postgresql": postgresql, **dcs}).start()


@pytest.mark.gate
def test_a_switchover_fills_the_segment(make_cluster):
    assert filled_by(start(make_cluster, ARCHIVING), "switchover") > SEGMENT * 0.8


@pytest.mark.parametrize("parameters, command", [({}, "switchover"), (ARCHIVING, "failover")])
def test_no_fill_without_archiving_or_in_a_failover(make_cluster, parameters, command):
    assert filled_by(start(make_cluster, parameters), command) == 0


def test_no_consumer_receives_the_fill(make_cluster):
    cluster = start(make_cluster, ARCHIVING | {"wal_level": "logical"}, slots=LOGICAL["slots"])
    cluster.wait_healthy()
    generation = wait_copied(cluster)
    assert filled_by(cluster, "switchover") == 0, "the only database has a slot"

    cluster.primary().sql('create database "no slot=here"')
    wait_copied(cluster)
    assert filled_by(cluster, "switchover") > SEGMENT * 0.8
    longest = "select max(length(data)) from pg_logical_slot_peek_changes('cdc', null, null)"
    assert cluster.primary().value(longest) < 1000
    assert wait_copied(cluster) == generation
