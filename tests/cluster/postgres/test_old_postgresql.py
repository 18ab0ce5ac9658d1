"""PostgreSQL 12 and 13 take up some settings of a standby at its start only."""

import os
import signal
from contextlib import closing

import yaml

from lab import plain_postgres
from lab.cluster import ROOT
from lab.features.findings import seen_everywhere
from lab.features.replicas import CALLER, ROLES, leads
from lab.features.scripts import sql
from lab.ports import free_ports
from lab.postgres_versions import programs_of
from lab.processes import wait_for


def configure(cluster, **more):
    for node in cluster.nodes:
        hba = ["local all all trust", "host all all all md5", "host replication all all md5"]  # its passwords are
        node.extra = {"postgresql": {"bin_dir": programs_of(12), "pg_hba": hba}, **more}
        node.write_config()


def test_standbys_restart_when_they_must(make_cluster):
    cluster = make_cluster()
    configure(cluster)
    cluster.start()
    leader = cluster.wait_healthy()

    # Another agent finds everything as it should be.
    before = {node: node.postmaster() for node in cluster.nodes}
    for node in cluster.standbys():
        node.kill_agent()
        node.start()
    cluster.wait_healthy()
    cluster.patch({"postgresql": {"parameters": {"max_connections": 101}}})
    waits = lambda node: node.rest("/patroni")[1].get("pending_restart_reason", {})
    wait_for(lambda: all("max_connections" in waits(node) for node in cluster.nodes), "it to have looked at the settings")
    assert {node: node.postmaster() for node in cluster.nodes} == before

    # They follow the next primary, which has nothing left to wait for from its time as a standby.
    leader = cluster.standbys()[0]
    cluster.cli("switchover", cluster.scope, "--candidate", leader.name, "--force")
    assert cluster.wait_healthy() is leader

    before = {node: node.postmaster() for node in cluster.nodes}
    for node in cluster.nodes:
        node.extra["postgresql"]["recovery_conf"] = {"restore_command": "false"}
        node.write_config()
        node.process.send_signal(signal.SIGHUP)
    for node in cluster.standbys():
        wait_for(lambda: node.value("show restore_command") == "false", f"{node} to restart")
    cluster.wait_healthy()
    assert leader.postmaster() == before[leader]
    assert set(waits(leader)) <= {"max_connections"}


def test_standby_cluster_follows_another_host(make_cluster, monkeypatch):
    monkeypatch.setattr(plain_postgres, "bin_dir", lambda: programs_of(12))
    (port,) = free_ports(1)
    cluster = make_cluster(size=1, scope="second", dcs={"standby_cluster": {"host": "127.0.0.1", "port": port}})
    with closing(plain_postgres.PlainPostgres(os.path.join(cluster.directory, "remote"), port)) as remote:
        remote.create()
        remote.start("wal_log_hints=on")
        sql(remote, *ROLES)
        configure(cluster, restapi=CALLER)
        cluster.start()
        leader = leads(cluster)
        cluster.cli("edit-config", "-s", "standby_cluster.host=localhost", "--force")
        wait_for(lambda: "host=localhost " in leader.value("show primary_conninfo"), "PostgreSQL to ask the other host")
        assert leads(cluster) is leader


def test_initdb_options_of_the_sample_allow_scram_logins(make_cluster):
    """Before PostgreSQL 14, initdb stores MD5 passwords by default. The sample's pg_hba accepts only SCRAM."""
    with open(f"{ROOT}/conf/pgquorum.yml", encoding="utf-8") as file:
        options = yaml.safe_load(file)["bootstrap"]["initdb"]
    cluster = make_cluster(size=2)
    for node in cluster.nodes:
        node.extra = {"bootstrap": {"initdb": options}, "postgresql": {"bin_dir": programs_of(12)}}
        node.write_config()
    assert cluster.start().wait_healthy().value("show password_encryption") == "scram-sha-256"


def test_doctor_names_a_version_that_can_skip_the_synchronous_wait(make_cluster):
    cluster = make_cluster(size=1, dcs={"synchronous_mode": "quorum"})
    configure(cluster)
    node = cluster.start().wait_healthy()
    seen_everywhere(node, "old_minor_version", "risk", node, "runs PostgreSQL 12.")
