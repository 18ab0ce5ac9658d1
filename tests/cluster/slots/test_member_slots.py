"""The physical replication slots that members keep for each other."""

import contextlib
import os
import pathlib
import re
import time

import pytest
from psycopg2.extras import PhysicalReplicationConnection

from lab.backends.disks import Disk
from lab.cluster import PASSWORD
from lab.features.blows import node_frozen
from lab.features.member_slots import findings, slots
from lab.features.replicas import arrives, follows, receivers_frozen, tag
from lab.processes import thaw, wait_for

FROZEN_ROUNDS = int(os.environ.get("PGQUORUM_TEST_ROUNDS", "2"))


@pytest.mark.parametrize("tagged", [False, True], ids=["direct", "replicatefrom"])
def test_standby_of_the_former_primary_keeps_its_slot(shared, tagged):
    """A standby whose last status names the former primary as its upstream is not a cascading standby."""
    old = shared.wait_healthy()
    new, late = shared.standbys()
    if tagged:
        late.extra = {"tags": {"replicatefrom": old.name}}
        late.write_config()
        late.rest("/reload", "POST")
        wait_for(lambda: shared.members(new)[late.name]["tags"]["replicatefrom"], "the tag")
    wait_for(lambda: late.name in slots(new), f"the slot of {late} on {new}")
    frozen = late.freeze_all()
    shared.cli("switchover", "--force", "--candidate", new.name, node=old)
    shared.wait_healthy([old, new])
    new.rest("/config", "PATCH", {"slots": {"later": {"type": "physical"}}})
    wait_for(lambda: "later" in slots(new), f"{new} to maintain its slots as the primary")
    assert late.name in slots(new)
    thaw(frozen)
    if tagged:
        follows(late, old)
        write(new)
        wait_for(lambda: slots(new)[late.name] == slots(new)[old.name], f"{new} to move the slot of {late}")
    else:
        shared.wait_healthy()


def wait_maintained(cluster, nodes, name):
    """Returns when these nodes have acted on a new declaration, and so on all that they knew before."""
    cluster.patch({"slots": {name: {"type": "physical"}}}, nodes[0])
    wait_for(lambda: all(name in slots(node) for node in nodes), f"slot {name}")


def test_failovers_from_a_frozen_host_drop_no_slot(shared):
    for number in range(FROZEN_ROUNDS):
        primary = shared.wait_healthy()
        wait_for(lambda: all(len(slots(node)) == 2 for node in shared.nodes), "all member slots")
        node_frozen(shared, primary)
        wait_maintained(shared, [shared.wait_healthy()], "probe")
        shared.patch({"slots": None})
        wait_for(lambda: not any("probe" in slots(node) for node in shared.nodes), "the probe to go")
        for node in shared.nodes:
            assert not re.findall(r"replication slot n\d: dropped.*", node.log()), f"round {number + 1}, {node}"


def write(primary):
    primary.sql("create table if not exists t (i int); insert into t values (1)")


def wait_at_the_primary(primary, expected):
    """Each node has exactly the expected slots, all at the primary's position."""

    def condition():
        position = primary.value("select pg_current_wal_flush_lsn()")
        for node, names in expected.items():
            if slots(node) != {other.name: position for other in names}:
                raise ValueError(f"{node} has {slots(node)}, the primary is at {position}")
        return True

    wait_for(condition, "the slots to reach the primary's position", 20)


def test_idle_cluster(shared):
    primary = shared.wait_healthy()
    names = {node.name for node in shared.nodes}
    wait_for(lambda: set(primary.rest("/state?key=status")[1]["slots"]) == names, "the slots to be recorded")
    write(primary)
    wait_at_the_primary(primary, {node: set(shared.nodes) - {node} for node in shared.nodes})

    def raft_files():
        return {path: path.stat().st_mtime_ns for node in shared.nodes for path in pathlib.Path(node.raft).iterdir()}

    before = raft_files()
    write(primary)
    wait_at_the_primary(primary, {node: set(shared.nodes) - {node} for node in shared.nodes})
    assert raft_files() == before
    assert set(primary.rest("/state?key=status")[1]["retain_slots"]) == names


def test_slots_declared_under_the_names_of_members(make_cluster):
    declared = {name: {"type": "physical"} for name in ("n1", "n2", "n3")}
    cluster = make_cluster(dcs={"slots": declared, "member_slots_ttl": 0}).start()
    primary = cluster.wait_healthy()
    upstream, leaf = cluster.standbys()
    wait_for(lambda: primary.rest("/slots")[1]["safe_to_fail_over"], "a failover to be safe", 20)
    cluster.cli("slots", "wait")
    for name, row in primary.rest("/slots")[1]["slots"].items():
        assert row["member"] == name and set(row["members"]) == set(declared) - {name}
    ready = re.findall(r"^pgquorum_slot_ready\S+ (\d)", leaf.rest("/metrics")[1], re.MULTILINE)
    assert ready == ["1", "1", "1"]

    leaf.extra = {"tags": {"replicatefrom": upstream.name}}
    leaf.write_config()
    leaf.rest("/reload", "POST")
    wait_for(lambda: upstream.sql("select 1 from pg_stat_replication"), "the cascade")
    write(primary)
    wait_at_the_primary(primary, {node: set(cluster.nodes) - {node} for node in cluster.nodes})

    leaf.stop()
    time.sleep(cluster.ttl + 1)  # an ordinary member slot has expired by now
    wait_maintained(cluster, [primary, upstream], "probe")
    for node in (primary, upstream):
        assert leaf.name in slots(node)
        assert f"slot {leaf.name}: dropped" not in node.log()
    assert not [line for node in cluster.nodes for line in node.complaints() if "slot" in line]

    cluster.cli("remove", leaf.name, "--force", node=primary)
    wait_for(lambda: primary.rest("/slots")[1]["slots"][leaf.name]["generation"] > 3, "an ordinary declared slot")


def test_a_lagging_cascade_outlives_its_upstream(make_cluster):
    """The primary keeps the member's WAL from its position on, and no rows."""
    parameters = {"wal_keep_size": "16MB", "hot_standby_feedback": "on"}
    cluster = make_cluster(dcs={"postgresql": {"parameters": parameters}}).start()
    primary = cluster.wait_healthy()
    upstream, leaf = cluster.standbys()
    xmin = f"select xmin from pg_replication_slots where slot_name = '{leaf.name}'"
    wait_for(lambda: primary.value(xmin), "the feedback of the direct standby")
    tag(leaf, replicatefrom=upstream.name)
    follows(leaf, upstream)
    write(primary)
    wait_at_the_primary(primary, {primary: {upstream, leaf}})
    wait_for(lambda: primary.sql(xmin) == [(None,)], "the slot to hold back no rows")
    assert {code for code, _ in findings(primary) if "slot" in code} <= {"slot_wal_unlimited"}

    data = os.stat(f"{leaf.data}/PG_VERSION").st_ctime_ns
    with receivers_frozen([leaf]):
        for _ in range(5):
            write(primary)
            primary.sql("select pg_switch_wal()")
        arrives(primary, upstream, "the newest")
        primary.sql("checkpoint")
        primary.sql("checkpoint")
        upstream.kill_all()
    follows(leaf, primary)
    arrives(primary, leaf, "past the upstream")
    assert os.stat(f"{leaf.data}/PG_VERSION").st_ctime_ns == data


def test_an_absent_cascading_standby_keeps_its_slots(make_cluster):
    """They hold no rows back, so the shorter limit does not apply."""
    limit = 3
    dcs = {"member_slots_ttl": 3600, "member_slots_vacuum_ttl": limit,
           "postgresql": {"parameters": {"hot_standby_feedback": "off"}}}
    cluster = make_cluster(dcs=dcs).start()
    primary = cluster.wait_healthy()
    upstream, leaf = cluster.standbys()
    tag(leaf, replicatefrom=upstream.name)
    follows(leaf, upstream)
    write(primary)
    wait_at_the_primary(primary, {primary: {upstream, leaf}})
    wait_for(lambda: leaf.name in primary.rest("/state?key=status")[1]["slots"], "the slot to be recorded")
    leaf.kill_all()
    time.sleep(4 * limit)
    assert leaf.name in slots(primary) and leaf.name in slots(upstream)
    assert f"replication slot {leaf.name}: dropped" not in primary.log() + upstream.log()


def test_empty_value_declares_a_physical_slot(make_cluster):
    """test_releases.py has the value that a release stored."""
    physical = {"type": "physical"}
    cluster = make_cluster(size=1, dcs={"slots": {"at_bootstrap": 0}}).start()
    primary = cluster.wait_healthy()
    assert "ignored" not in cluster.cli("validate-config", "--ignore-listen-port").stderr
    status, config = primary.rest("/config", "PATCH", {"slots": {"zero": 0, "no": False, "text": "", "list": []}})
    assert status == 200, config
    assert primary.rest("/config", "PUT", {**config, "slots": {**config["slots"], "put": 0}})[0] == 200
    edited = cluster.cli("edit-config", "--force", "--set", "slots.edited=0")
    assert "ignored" not in edited.stdout + edited.stderr
    names = {"at_bootstrap", "zero", "no", "text", "list", "put", "edited"}
    wait_for(lambda: set(slots(primary)) == names, "the slots")
    assert primary.rest("/config")[1]["slots"] == dict.fromkeys(names, physical)

    version = primary.rest("/state")[1]["cluster"]["config_version"]
    assert primary.rest("/config", "PATCH", {"slots": {"zero": 0}})[0] == 200
    assert primary.rest("/state")[1]["cluster"]["config_version"] == version


def test_entry_that_declares_no_slot(make_cluster):
    """It is refused. One that is stored already stays ignored and blocks no other change."""
    cluster = make_cluster(size=1, dcs={"slots": {"stored": 1}}).start()
    primary = cluster.wait_healthy()
    assert primary.rest("/config")[1]["slots"] == {"stored": 1}
    for name, value in (("a", 1), ("stored", True), ("a", {"type": "logical"}), ("Upper", {"type": "physical"})):
        status, answer = primary.rest("/config", "PATCH", {"slots": {name: value}})
        assert status == 400 and name in answer, answer
    wait_maintained(cluster, [primary], "valid")
    assert set(slots(primary)) == {"valid"}


def resume_without_the_agent(cluster, primary, member):
    """The member's slot is used again while its agent is away. That agent must still learn that it was given up."""

    def recorded():
        return primary.rest("/state?key=status")[1]["slots"]

    frozen = member.freeze_agent()
    wait_for(lambda: ("member_unreachable", member.name) in findings(primary), "the agent to be missed")
    dsn = primary.dsn(user="replicator", password=f"'replication {PASSWORD}'")
    with contextlib.closing(PhysicalReplicationConnection(dsn)) as receiver:
        stream = receiver.cursor()
        position = primary.value("select (pg_current_wal_flush_lsn() - '0/0')::bigint")
        stream.start_replication(slot_name=member.name, start_lsn=position)
        stream.send_feedback(write_lsn=position, flush_lsn=position, force=True)
        wait_for(lambda: member.name in slots(primary), "the slot to retain WAL")
        primary.rest("/config", "PATCH", {"slots": {"last": {"type": "physical"}}})
        wait_for(lambda: "last" in recorded(), "a new record of the slots", 30)
        assert recorded()[member.name] == 0
    thaw(frozen)


def test_unused_slot_is_given_up_before_the_disk_is_full(make_cluster):
    """A standby with a wrong password misses more WAL than the disks of the others can hold."""
    cluster = make_cluster(dcs={"postgresql": {"parameters": {"max_wal_size": "80MB", "wal_keep_size": "16MB"}}})
    with contextlib.ExitStack() as disks:
        for node in cluster.nodes:
            cluster.make_directory(node.data)
            disks.callback(Disk(node.data + ".image", node.data, megabytes=640).close)
        primary = cluster.start().wait_healthy()
        broken, other = cluster.standbys()
        broken.stop()
        broken.extra = {"postgresql": {"authentication": {"replication": {"password": "outdated"}}}}
        broken.write_config()
        broken.start()

        def switch_segment(node):
            node.sql("select pg_logical_emit_message(false, '', ''), pg_switch_wal()")
            time.sleep(0.4)  # the rate of WAL; free space is measured every few seconds

        for _ in range(45):
            switch_segment(primary)
        assert cluster.primary() is primary
        assert broken.name not in slots(primary) and broken.name not in slots(other)
        assert primary.log().count(f"giving up replication slot {broken.name}") == 1
        wait_for(lambda: ("slot_given_up", broken.name) in findings(other), "the finding")

        cluster.cli("switchover", "--force", "--candidate", other.name, node=primary)
        cluster.wait_healthy([primary, other])
        wait_maintained(cluster, [other, primary], "later")
        assert broken.name not in slots(primary) and broken.name not in slots(other)

        resume_without_the_agent(cluster, other, broken)

        broken.extra = {}
        broken.write_config()
        broken.rest("/reload", "POST")
        cluster.cli("reinit", cluster.scope, broken.name, "--force", node=other)
        cluster.wait_healthy()
        wait_for(lambda: broken.name in slots(primary) and broken.name in slots(other), "the slots to retain WAL again")
