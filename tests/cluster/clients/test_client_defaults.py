"""What a new cluster does for its clients without being asked: it ends the sessions of a lost host, and lets a report
on a standby finish. Neither may hurt a healthy client, or hold vacuum back unreported."""

import contextlib
import functools
import json
import os
import subprocess
import time

import pytest

from lab import isolation
from lab.backends.vip import CabledHost, Machine, VipCluster, command
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.major_upgrade import old_cluster
from lab.features.slots import slots
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import wait_for

STALL_S = 50  # the manual promises to bear a network that is silent for less than a minute
TAKE_LOCKS = "select pg_advisory_lock(1); begin; update stock set pieces = 4;"
WANT_LOCKS = "update stock set pieces = 3; select pg_advisory_lock(1), 'mine';"
LARGE_DUMP = "copy (select repeat('x', 9999) from generate_series(1, 5000)) to stdout;"


@contextlib.contextmanager
def client(machine, node, name, script):
    """psql on another host. Nobody reads its output until the test does."""
    words = [*machine.enter, f"{bin_dir()}/psql", "-XAtq", node.dsn(application_name=name)]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
        try:
            print(script, file=psql.stdin, flush=True)
            yield psql
        finally:
            psql.kill()


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_only_a_lost_host_loses_its_locks(make_cluster):
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), size=1, host_type=CabledHost)
    (node,) = cluster.nodes
    node.sql("create table stock as select 5 as pieces")
    configure(cluster, "-s", "alarm_blocked_after=1")

    def waits(name):
        return node.sql("select wait_event from pg_stat_activity where application_name = %s", name)

    with contextlib.ExitStack() as stack:
        lost, stalled, slow = (stack.enter_context(contextlib.closing(Machine(cluster.network))) for _ in range(3))
        stack.enter_context(client(lost, node, "lost", TAKE_LOCKS))
        patient = stack.enter_context(client(stalled, node, "stalled", "select 1;"))
        reader = stack.enter_context(client(slow, node, "slow", LARGE_DUMP))
        assert patient.stdout.readline() == "1\n"
        wait_for(lambda: waits("slow") == [("ClientWrite",)], "the dump to stall")
        wait_for(lambda: node.value("select xmax::text <> '0' from stock"), "the row's lock")
        successor = stack.enter_context(client(slow, node, "successor", WANT_LOCKS))
        seen_everywhere(node, "sessions_blocked", "note", node, f"application lost, client {lost.address},")
        activity = json.loads(cluster.cli("activity", "--format=json").stdout)
        assert lost.address in [row["client"] for row in activity["transactions"]]

        lost.pull_cable()
        stalled.pull_cable()
        time.sleep(STALL_S)  # the length of this fault is the subject
        command("ip", "link", "set", stalled.port, "master", "lab")
        wait_for(lambda: not waits("lost"), "the end of the lost host's session", 120)
        assert successor.stdout.readline() == "|mine\n"
        assert patient.communicate("select 2;")[0] == "2\n"
        assert reader.communicate("")[0].count("\n") == 5000


def held_xid(primary):
    return primary.value("select max(age(xmin)) from pg_replication_slots")


def start_report(node):
    session = node.connect(application_name="report")
    session.cursor().execute("begin isolation level repeatable read; select count(*) from stock")
    return session


@pytest.mark.parametrize("version", [12, 18])
def test_a_report_on_a_standby(make_cluster, version):
    """It survives a vacuum. Once it is forgotten, it is reported, also after its standby has become the primary."""
    cluster = old_cluster(make_cluster, version, size=2, witness=True)
    primary, (standby,) = cluster.primary(), [node for node in cluster.databases() if node is not cluster.primary()]
    # Without a delay, a conflict would end the report at once.
    configure(cluster, "-p", "max_standby_streaming_delay=0", "-s", "alarm_vacuum_after=1")
    primary.sql("create table stock with (vacuum_truncate = off) as select generate_series(1, 1000) id")
    cluster.wait_caught_up()

    with contextlib.closing(start_report(standby)) as report:
        primary.sql("delete from stock")
        primary.sql("vacuum stock")
        cluster.wait_caught_up()
        cursor = report.cursor()
        cursor.execute("select count(*) from stock")
        assert cursor.fetchone() == (1000,)
        seen_everywhere(standby, "vacuum_held_back", "risk", primary, f"the standby {standby.name} has kept vacuum")
        activity = json.loads(cluster.cli("activity", "--member", standby.name, "--format=json").stdout)
        cluster.cli("query", "--member", standby.name, "-c", activity["transactions"][0]["statement"])
        gone_everywhere(standby, "vacuum_held_back")

    with contextlib.closing(start_report(standby)) as report:
        primary.sql("insert into stock values (1)")
        assert cluster.switchover() is standby
        standby.sql("insert into stock values (2)")
        seen_everywhere(primary, "vacuum_held_back", "risk", standby, f"process {report.info.backend_pid} (")
    gone_everywhere(primary, "vacuum_held_back")
    wait_for(lambda: held_xid(standby) == 0, "the former primary to hold nothing back")

    primary.stop()
    standby.sql("set synchronous_commit = local; insert into stock values (3)")
    seen_everywhere(standby, "vacuum_held_back", "risk", standby, f"the unused replication slot {primary.name}")


def test_a_delayed_standby_holds_nothing_back(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=("--ttl", "30"))
    primary, (standby,) = cluster.primary(), cluster.standbys()
    wait_for(lambda: held_xid(primary) is not None, "the feedback")
    standby.edit({"tags": {"nofailover": True, "nosync": True},
                  "postgresql": {"recovery_conf": {"recovery_min_apply_delay": "1h"}}})
    wait_for(lambda: standby.value("show recovery_min_apply_delay") == "1h", "the delay")
    wait_for(lambda: held_xid(primary) is None, "the end of the feedback")
    assert "vacuum_held_back" not in {code for code, _, _ in in_api(primary)}


def test_a_former_primary_keeps_the_wal_of_a_member_that_is_down(make_cluster):
    """Its slots have an xmin, which only dropping them removes. That has to wait until the member is back."""
    cluster = init_cluster(make_cluster, options=("--ttl", "30"))
    first, (second, down) = cluster.primary(), cluster.standbys()
    configure(cluster, "-p", "wal_keep_size=16MB", "-p", "max_slot_wal_keep_size=1GB")
    wait_for(lambda: slots(first, "xmin")[down.name] != (None,), "the feedback")
    assert down.stop() == 0
    (needed,) = slots(first, "pg_walfile_name(restart_lsn)")[down.name]

    def write_segments(primary):
        for _ in range(3):
            primary.sql("select pg_logical_emit_message(true, '', ''); select pg_switch_wal(); checkpoint")

    def switch_over(old, new):
        write_segments(old)
        cluster.cli("switchover", "--force", "--candidate", new.name, node=old)
        wait_for(lambda: slots(old, "xmin").get(new.name) == (None,), f"{old} to recreate the new primary's slot")

    switch_over(first, second)
    switch_over(second, first)
    write_segments(first)
    assert (needed,) in first.sql("select name from pg_ls_waldir()")
    switch_over(first, second)
    down.start()
    cluster.settle()
    second.sql("select txid_current()")
    wait_for(lambda: held_xid(second) == 0, "the former primary to hold nothing back")
