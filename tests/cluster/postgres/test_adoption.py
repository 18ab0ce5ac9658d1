"""An agent that finds a running server does not change its settings."""

import contextlib
import json
import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import psycopg2
import pytest
from psycopg2.extras import PhysicalReplicationConnection

from lab.cluster import PASSWORD
from lab.features.configuration import set_in_auto_conf
from lab.plain_postgres import PlainPostgres
from lab.processes import freeze, thawing, wait_for


def running_pair(cluster, names):
    """A primary that waits for `names`, and its standby n2."""
    primary, standby = [PlainPostgres(node.directory, node.pg_port) for node in cluster.nodes]
    primary.create()
    primary.start()
    with primary.connect().cursor() as cursor:
        cursor.execute("alter role postgres password %s", (PASSWORD,))
        cursor.execute("create role replicator login replication password %s", ("replication " + PASSWORD,))
        standby.clone(primary)
        with open(os.path.join(standby.data, "postgresql.auto.conf"), "a", encoding="utf-8") as file:
            file.write("cluster_name = 'n2'\n")
        standby.start()
        cursor.execute("alter system set synchronous_standby_names = %s", (names,))
        cursor.execute("select pg_reload_conf()")
    wait_for(lambda: cluster.nodes[0].value("select sync_state from pg_stat_replication") == "sync", "the standby")


@pytest.mark.parametrize("mode", [True, False])
def test_standby_without_an_agent_stays_synchronous(make_cluster, mode):
    """With the mode off, the value is the operator's own, here from ALTER SYSTEM."""
    cluster = make_cluster(size=2, dcs={"synchronous_mode": mode})
    primary, standby = cluster.nodes
    cluster.founders = [primary]
    for node in cluster.nodes:
        node.write_config()
    running_pair(cluster, "n2")
    primary.start()
    wait_for(lambda: primary.status("/primary") == 200, "the adopted primary")
    for value in ("5MB", "6MB"):  # the agent has written its files and decided again since
        cluster.set_parameter("work_mem", value)
        assert primary.value("show synchronous_standby_names") == "n2"
    if mode:
        wait_for(lambda: "keeping synchronous_standby_names = 'n2'" in primary.log(), "the reason")
        assert primary.rest("/restart", "POST", {}, timeout=60)[0] == 200
        assert "synchronous_standby_names = 'n2'" in Path(primary.data, "postgresql.conf").read_text()


def pair_before_its_first_agent(make_cluster, names, **more):
    cluster = make_cluster(size=2, dcs={"synchronous_mode": True}, **more)
    cluster.founders = cluster.nodes[:1]
    cluster.nodes[0].write_config()
    running_pair(cluster, names)
    return cluster


def decision(primary):
    return wait_for(lambda: re.search("(keeping )?synchronous_standby_names = '.*'", primary.log()), "the decision")[0]


def test_an_inherited_wildcard_is_kept(make_cluster):
    primary = pair_before_its_first_agent(make_cluster, "*").nodes[0]
    primary.start()
    assert decision(primary) == "keeping synchronous_standby_names = '*'"


def test_an_inherited_standby_may_reconnect_after_a_restart_of_the_agent(make_cluster):
    cluster = pair_before_its_first_agent(make_cluster, "n2", ttl=20)
    primary, standby = cluster.nodes
    source = primary.dsn(user="replicator", password=f"'replication {PASSWORD}'", application_name="n2")
    standby.sql("alter system set primary_conninfo = %s", source)
    standby.sql("alter system set wal_retrieve_retry_interval = 100")
    standby.sql("select pg_reload_conf()")
    primary.start()
    decision(primary)
    primary.kill_agent()
    primary.start()
    assert decision(primary) == "keeping synchronous_standby_names = 'n2'"
    wait_for(lambda: primary.rest("/patroni")[1].get("replication"), "the agent to see the standby")
    with thawing(freeze(lambda: [standby.postmaster()])):
        primary.sql("select pg_terminate_backend(pid) from pg_stat_replication")
        wait_for(lambda: not primary.rest("/patroni")[1].get("replication"), "the agent to miss it")
    wait_for(lambda: primary.rest("/patroni")[1].get("replication"), "its return")
    assert "synchronous_standby_names = ''" not in primary.log()


def test_inherited_value_while_the_checkpointer_is_not_seen_idle(make_cluster):
    """The value does not count as loaded then. Before PostgreSQL 14, every spread checkpoint has this effect."""
    cluster = pair_before_its_first_agent(make_cluster, "n2")
    primary = cluster.nodes[0]
    checkpointer = primary.value("select pid from pg_stat_activity where backend_type = 'checkpointer'")
    primary.sql("create table filler as select generate_series(1, 10000)")
    waits = "select coalesce(wait_event, '') from pg_stat_activity where pid = %s"
    with contextlib.closing(primary.connect()) as session, ThreadPoolExecutor(1) as pool:

        def caught_working():
            primary.sql("update filler set generate_series = 1")
            done = pool.submit(session.cursor().execute, "checkpoint")
            while not done.done():
                os.kill(checkpointer, signal.SIGSTOP)
                with contextlib.suppress(psycopg2.OperationalError):  # it was stopped with a lock that logins need
                    if primary.value(waits, (checkpointer,)) not in ("CheckpointerMain", "CheckpointWriteDelay"):
                        return True
                os.kill(checkpointer, signal.SIGCONT)
                wait([done], timeout=0.001)
            return False

        try:
            wait_for(caught_working, "a busy checkpointer")
            primary.start()
            wait_for(lambda: re.search("synchronous_standby_names (=|as found)", primary.log()), "the decision")
            cluster.set_parameter("work_mem", "5MB")
            assert primary.value("show synchronous_standby_names") == "n2"
        finally:
            os.kill(checkpointer, signal.SIGCONT)
    wait_for(lambda: "keeping synchronous_standby_names = 'n2'" in primary.log(), "the reason")


def test_record_follows_a_value_set_while_the_agent_was_down(make_cluster):
    """Commits wait for a receiver that is no member, so the recorded standby must not be promoted."""
    cluster = make_cluster(size=2, ttl=20, dcs={"synchronous_mode": True})
    cluster.founders = cluster.nodes[:1]
    for node in cluster.nodes:
        node.write_config()
    primary, standby = cluster.nodes
    primary.start()
    cluster.wait_primary()
    standby.start()
    assert cluster.wait_sync_standby() is standby
    dsn = primary.dsn(user="replicator", password=f"'replication {PASSWORD}'", application_name="outsider")
    with contextlib.closing(PhysicalReplicationConnection(dsn)) as receiver:
        stream = receiver.cursor()
        position = primary.value("select (pg_current_wal_flush_lsn() - '0/0')::bigint")
        stream.start_replication(start_lsn=position)
        stream.send_feedback(write_lsn=position, flush_lsn=position, force=True)
        cluster.cli("pause", "--wait")
        primary.kill_agent()
        standby.kill_postmaster()
        set_in_auto_conf(primary, "synchronous_standby_names", "outsider")
        primary.sql("select pg_reload_conf()")
        primary.start()
        wait_for(lambda: "keeping synchronous_standby_names = 'outsider'" in primary.log(), "the inherited value")
        wait_for(lambda: "sync_standby" not in [member["role"] for member in primary.rest("/cluster")[1]["members"]],
                 "an empty synchronous set", limit=10)


def test_restarted_agent_keeps_the_settings(make_cluster):
    """Without a majority it cannot learn the dynamic configuration, and bootstrap.dcs is no substitute."""
    first = {"work_mem": "5MB", "unix_socket_directories": "/nonexistent"}
    cluster = make_cluster(size=2, dcs={"postgresql": {"parameters": {"work_mem": "5MB"}}})
    cluster.start()
    primary = cluster.wait_healthy()
    cluster.set_parameter("work_mem", "6MB")
    cluster.cli("pause", "--wait")
    for node in sorted(cluster.nodes, key=lambda node: node is not primary):
        assert node.stop() == 0
    conf = Path(primary.data, "postgresql.conf")
    before = conf.read_text()
    primary.extra = {"bootstrap": {"dcs": {"postgresql": {"parameters": first}}},
                     "postgresql": {"use_unix_socket": True, "parameters": {"unix_socket_directories": None}}}
    primary.write_config()
    primary.start()
    wait_for(lambda: primary.rest("/patroni")[1]["xlog"]["location"], "an answer through the server's real socket")
    primary.sql("create table later ()")
    position = primary.value("select (pg_current_wal_flush_lsn() - '0/0')::bigint")
    wait_for(lambda: primary.rest("/patroni")[1]["xlog"]["location"] >= position, "another answer")
    assert conf.read_text() == before and primary.value("show work_mem") == "6MB"


def test_spellings_of_real_files(make_cluster):
    cluster = make_cluster(size=2, scope="15/main")
    for node, data_dir in zip(cluster.nodes, (cluster.nodes[0].data + "/", "./data")):
        node.extra = {"name": None, "log": {"dateformat": "", "file_num": 10080},
                      "postgresql": {"name": node.name, "data_dir": data_dir}}
        node.write_config()
    cluster.start().wait_healthy()
    cluster.set_parameter("work_mem", "5MB")
    for node in cluster.nodes:
        wait_for(lambda: node.value("show work_mem") == "5MB", "the reload")
        assert node.sql("select name from pg_settings where pending_restart") == []
        assert node.sql("select name from pg_file_settings where error is not null") == []
        assert node.value("show cluster_name") == "15/main"
        assert node.log().splitlines()[-1][:4].isdigit(), "no timestamp"
    assert len(json.loads(cluster.cli("list", "15/main", "-f", "json").stdout)) == 2
