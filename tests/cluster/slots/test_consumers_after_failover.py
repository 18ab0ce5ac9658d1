"""What a failover costs consumers of slots and subscriptions is reported."""

import os
import subprocess

from lab.features.slots import LOGICAL, told, wait_copied
from lab.plain_postgres import bin_dir
from lab.processes import environment, freeze, popen_user, wait_for


def lose_primary_with_unsent_wal(cluster, primary, write):
    """Returns the new primary, and what `write` returned while no standby received WAL."""
    cluster.wait_caught_up()
    members = tuple(node.name for node in cluster.nodes)
    senders = primary.sql("select pid from pg_stat_replication where application_name in %s", members)
    freeze(lambda: [pid for (pid,) in senders])
    result = write()
    primary.kill_all()
    return cluster.wait_primary(other_than=primary), result


def test_check_compares_with_the_fork(make_cluster):
    """The new primary has already written past the position that the consumer read from the old one."""
    cluster = make_cluster(dcs=LOGICAL).start()
    old = cluster.wait_healthy()
    old.sql("create table t (i int)")
    wait_copied(cluster)
    before = old.value("select pg_current_wal_flush_lsn()::text")

    def write():
        old.sql("insert into t select generate_series(1, 100)")
        return old.value("select pg_current_wal_flush_lsn()::text")

    new, lost = lose_primary_with_unsent_wal(cluster, old, write)
    new.sql("insert into t select generate_series(1, 1000)")
    wait_for(lambda: new.value("select %s::pg_lsn > %s", told(new)["wal_end"], lost), "the new WAL to be published")
    wait_for(lambda: new.rest("/history")[1], "the fork to be recorded")

    def check(position):
        return cluster.cli("slots", "check", "cdc", "--lsn", position, node=new, check=False)

    refused = check(lost)
    assert refused.returncode == 1 and "cannot tell" in refused.stderr
    assert "nothing is missing" in check(before).stdout

    new.sql("select pg_replication_slot_advance('cdc', %s)", lost)  # the consumer resumes at its own position
    wait_for(lambda: told(new)["members"][new.name]["confirmed_lsn"] == lost, "the position to be published")
    answer = check(lost).stdout
    assert "cannot tell" in answer and "nothing is missing" not in answer


def test_check_after_a_switchover(make_cluster):
    """The consumer has read from the new primary, and has not confirmed that yet."""
    cluster = make_cluster(dcs=LOGICAL).start()
    old = cluster.wait_healthy()
    wait_copied(cluster)
    assert old.rest("/switchover", "POST", {"leader": old.name}, timeout=60)[0] == 200
    new = cluster.wait_primary(other_than=old)
    new.sql("create table t (i int)")
    position = new.value("select pg_current_wal_flush_lsn()::text")
    wait_for(lambda: new.value("select %s::pg_lsn >= %s", told(new)["wal_end"], position), "the WAL to be published")
    wait_for(lambda: new.rest("/history")[1] and new.rest("/changes")[1], "the switchover to be recorded")
    assert "nothing is missing" in cluster.cli("slots", "check", "cdc", "--lsn", position, node=new).stdout


def test_consumer_that_has_not_returned(make_cluster):
    """pg_receivewal has a segment that no standby got. The remedy is that of the runbook."""
    cluster = make_cluster(dcs={"slots": {"wal": {"type": "physical"}}, "maximum_lag_on_failover": 1 << 30}).start()
    old = cluster.wait_healthy()
    wait_for(lambda: told(old, "wal")["generation"], "the slot")
    directory = os.path.join(cluster.directory, "received")
    cluster.make_directory(directory)
    login = old.config()["postgresql"]["authentication"]["replication"]

    def receive(node):
        command = [f"{bin_dir()}/pg_receivewal", "-D", directory, "-S", "wal", "--synchronous", "--no-loop"]
        command += ["-h", node.address, "-p", str(node.pg_port), "-U", login["username"]]
        return subprocess.Popen(command, env=environment(PGPASSWORD=login["password"]), cwd="/", **popen_user())

    def wait_received(node):
        end = node.value("select pg_current_wal_flush_lsn()::text")
        reached = "select restart_lsn >= %s from pg_replication_slots where slot_name = 'wal'"
        wait_for(lambda: node.value(reached, end), "pg_receivewal to have all WAL")

    def write():
        old.sql("create table t (i int)")
        old.sql("select pg_switch_wal()")
        old.sql("insert into t values (1)")
        wait_received(old)

    receiver = receive(old)
    try:
        wait_received(old)
        wait_for(lambda: told(old, "wal")["ready"], "the copies")
        assert not told(old, "wal")["consumer_missing"]
        new, _ = lose_primary_with_unsent_wal(cluster, old, write)
        receiver.wait()
        receiver = receive(new)
        assert receiver.wait() != 0
        wait_for(lambda: told(new, "wal")["consumer_missing"], "the report", 15)
        assert "slot wal has had no consumer" in cluster.cli("doctor", node=new, check=False).stdout
        assert "wal has had no consumer" in cluster.cli("slots", node=new).stdout
        assert 'slot="wal"} 1\n' in new.rest("/metrics")[1].split("# TYPE pgquorum_slot_consumer_missing")[1]

        new.sql("select pg_replication_slot_advance('wal', %s)", new.rest("/slots")[1]["forks"][-1]["lsn"])
        os.rename(directory, directory + ".old")
        cluster.make_directory(directory)
        receiver = receive(new)
        wait_received(new)
        wait_for(lambda: not told(new, "wal")["consumer_missing"], "the report to end")
    finally:
        receiver.kill()
        receiver.wait()


def test_subscription_that_waits_for_no_standby(make_cluster):
    cluster = make_cluster(ttl=20, dcs={"synchronous_mode": "quorum", "hold_commit_cancel": False}).start()
    primary = cluster.wait_healthy()
    standby = cluster.standbys()[0]
    for name, value in (('"Feed 1"', "off"), ("safe", "on")):
        primary.sql(
            f"create subscription {name} connection 'host={cluster.directory}/nobody' publication p"
            f" with (connect = false, slot_name = feed, synchronous_commit = {value})"
        )
        primary.sql(f"alter subscription {name} enable")

    def forecast():
        return next(row for row in standby.rest("/explain")[1]["members"] if row["name"] == primary.name)["if_lost"]

    wait_for(lambda: 'subscription "Feed 1" can lose rows' in forecast(), "explain to name the subscription", 20)
    remedy = 'ALTER SUBSCRIPTION "Feed 1" SET (synchronous_commit = on)'
    findings = cluster.cli("doctor", node=standby, check=False).stdout
    assert f"in database postgres: {remedy}" in findings and "subscription safe" not in findings
    assert primary.value("select subsynccommit from pg_subscription where subname = 'Feed 1'") == "off"
    primary.sql(remedy)
    promise = ("no acknowledged write is lost, unless its client has canceled the commit or its session was ended; "
               "a logical consumer can be ahead (pgquorum doctor)")
    wait_for(lambda: forecast().endswith(promise), "the warning to end")
