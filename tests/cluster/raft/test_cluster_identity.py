"""A host that has lost its directories never brings a second cluster into the first (S35). The hosts are set up by
`init` and `join`."""

import os
import shutil
from pathlib import Path

import pytest
import yaml

from lab.cluster import merge
from lab.features import stored
from lab.features.major_upgrade import pg_upgrade_by_hand
from lab.host import Host, token, voters
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for


class Member(Host):
    def edit(self, change):
        """Keeps the first line, by which `init` knows its file."""
        path = Path(self.config_path)
        path.write_text(path.read_text().splitlines(True)[0] + yaml.safe_dump(merge(self.settings(), change)))

    def empty(self, *directories):
        for directory in directories or (self.data, self.raft):
            shutil.rmtree(directory)
            self.cluster.make_directory(directory)
            os.chmod(directory, 0o700)

    def about(self):
        return self.rest("/patroni")[1]["pgquorum"]

    def identity(self):
        return self.about().get("cluster_identity")

    def has_database(self):
        return Path(self.data, "PG_VERSION").exists()

    def wait_reason(self, words):
        """Fails as soon as the host runs initdb instead."""
        had_database = self.has_database()

        def says():
            assert had_database or not self.has_database(), f"{self} has created a database"
            return words in self.about()["reason"]

        wait_for(says, f"{self} to say '{words}'")


def set_up(cluster, size=3):
    hosts = [Member(cluster, f"n{number + 1}") for number in range(size)]
    text = hosts[0].complete("init", "--address", "127.0.0.1")["token"]
    assert "bootstrap-permit" not in os.listdir(hosts[0].raft)
    hosts[0].sql("create table precious as select 1 as a")
    for host in hosts[1:]:
        host.join(text)
    if size == 3:
        wait_for(lambda: all(sorted(host.rest("/state")[1]["sync"]["sync_standby"].split(",")) == ["n2", "n3"]
                             and len(voters(host)) == 3 for host in hosts), "three voters and two quorum standbys")
    return hosts


def cut_power(hosts):
    for host in hosts:
        if host.running():
            host.freeze_agent()
    for host in hosts:
        host.kill_all()


def expect_real_cluster(cluster, identity):
    cluster.wait_healthy()
    for host in cluster.nodes:
        assert host.value("select a from precious") == 1
        assert host.identity() == host.rest("/cluster")[1]["cluster_identity"] == identity


def bootstrap_alone(first):
    first.empty()
    first.start()
    wait_for(lambda: first.status("/primary") == 200 and first.sql("create table written_alone ()") == [], "a write")


def wait_real_primary(others):
    primary = wait_for(lambda: next((host for host in others if host.status("/primary") == 200), None), "a primary")
    assert primary.value("select a from precious") == 1
    return primary


def expect_yielded(first):
    first.wait_reason("ran initdb alone")
    wait_for(lambda: first.postmaster() is None, "the lone PostgreSQL to stop")
    assert first.status("/primary") == 503 and first.has_database()


def test_emptied_first_host_waits_to_be_admitted(make_cluster):
    cluster = make_cluster(size=0)
    first, *others = hosts = set_up(cluster)
    identity = first.identity()
    cut_power(hosts)
    first.empty()
    first.start()
    first.wait_reason("raft.auto_bootstrap is off: waiting to be admitted")
    repeated = first.setup("init", "--timeout", 1)
    assert repeated["code"] != 0 and not first.has_database() and first.identity() is None
    for host in others:
        host.start()
    expect_real_cluster(cluster, identity)


def test_lone_node_of_an_older_file_yields(make_cluster):
    cluster = make_cluster(size=0)
    first, *others = hosts = set_up(cluster)
    identity = first.identity()
    cut_power(hosts)
    first.edit({"raft": {"auto_bootstrap": None}})
    bootstrap_alone(first)
    for host in others:
        host.start()
    wait_real_primary(others)
    expect_yielded(first)
    assert first.identity() != identity

    cut_power(hosts)
    first.start()
    expect_yielded(first)  # nobody calls now
    for host in others:
        host.start()
    wait_real_primary(others)

    assert first.stop() == 0
    first.empty()
    first.start()
    expect_real_cluster(cluster, identity)


def test_a_node_that_has_yielded_can_be_recovered_and_then_stays(make_cluster):
    cluster = make_cluster(size=0)
    first, second = hosts = set_up(cluster, 2)
    cut_power(hosts)
    first.edit({"raft": {"auto_bootstrap": None}})
    bootstrap_alone(first)
    second.start()
    expect_yielded(first)
    assert first.stop() == 0
    cluster.cli("recover", node=first, input="recover main\n")
    first.start()
    expect_called_and_serving(first)
    assert first.sql("table written_alone") == []
    assert "recovered without" not in second.about()["reason"]


def expect_called_and_serving(host):
    wait_for(lambda: "the nodes belong to different clusters" in host.log(), "a call from the other cluster")
    wait_for(lambda: host.status("/primary") == 200 and host.sql("create table after_the_call ()") == [], "a write")
    assert "ran initdb alone" not in host.log()


def back_up(host):
    """Returns the settings that restore the backup."""
    backup, script = f"{host.cluster.directory}/backup", Path(host.cluster.directory, "restore")
    run([f"{bin_dir()}/pg_basebackup", "-D", backup, "--checkpoint=fast", "-d", host.dsn(
        user="replicator", password=host.settings()["postgresql"]["authentication"]["replication"]["password"])])
    script.write_text(f'#!/bin/sh\ncp -a {backup}/. {host.data}\n')
    script.chmod(0o755)
    return {"bootstrap": {"method": "copy", "copy": {"command": str(script)}}}


@pytest.mark.parametrize("history", ["shrunk", "adopted", "restored"])
def test_other_lone_nodes_do_not_yield(make_cluster, history):
    cluster = make_cluster(size=0)
    first, second = hosts = set_up(cluster, 2)
    restore = back_up(first) if history == "restored" else None
    cut_power(hosts)
    first.edit({"raft": {"auto_bootstrap": None}})
    if history == "shrunk":
        bootstrap_alone(first)
        witness = Member(cluster, "w")
        witness.join(token(first, "create", "--witness")["token"])
        cluster.cli("remove", "w", "--force", node=first)
        cluster.drop_node(witness)
    elif history == "restored":
        first.edit(restore)
        bootstrap_alone(first)
        wait_for(lambda: first.rest("/state")[1]["initialize"], "the end of the bootstrap")
        assert first.stop() == 0
        first.edit({"bootstrap": {"method": None, "copy": None}})  # the manual's last step
        first.start()
        wait_for(lambda: first.status("/primary") == 200, "a lone primary")
    else:
        first.empty(first.raft)
        Path(first.data, "pgsql_tmp.pgquorum-members").unlink(missing_ok=True)
        first.start()
        wait_for(lambda: first.status("/primary") == 200, "a lone primary")
    second.start()
    expect_called_and_serving(first)


@pytest.mark.postgresql("stored_clusters")
@pytest.mark.parametrize("when", ["before", "after"])
def test_cluster_of_0_2_0(make_cluster, when):
    """The hosts are upgraded before or after the emptied one has bootstrapped alone."""
    name = "0.2.0-three-hosts" if when == "before" else "0.2.0-lone-bootstrap"
    first, *others = stored.unpacked(make_cluster, name, Member).nodes
    if when == "before":
        bootstrap_alone(first)
    else:
        first.start()
        wait_for(lambda: first.status("/primary") == 200, "the lone primary")
    for host in others:
        host.start()
    primary = wait_real_primary(others)
    expect_yielded(first)
    assert others[0].identity() == others[1].identity() != first.identity()
    primary.sql("create table written_later ()")


@pytest.mark.postgresql("stored_clusters")
def test_identity_of_a_0_2_0_cluster_outlasts_its_members(make_cluster):
    cluster = stored.unpacked(make_cluster, "0.2.0-two-hosts", Member)
    first, second = cluster.nodes
    second.start()
    identity = wait_for(second.identity, "the identity, without a majority")
    assert second.stop() == 0
    cluster.cli("recover", "--lost", "n1", node=second)
    second.start()
    wait_for(lambda: second.status("/primary") == 200, "the survivor to lead")
    first.edit({"raft": {"partner_addrs": [second.peer_address]}})
    cluster.cli("raft", "reseed", "-d", f"127.0.0.1:{second.rest_port}", node=first)
    first.start()
    expect_real_cluster(cluster, identity)


def upgrade_postgresql(cluster, leader):
    """Steps 2 to 5 of the manual's major upgrade, up to the start."""
    pg_upgrade_by_hand(cluster, leader)
    for host in cluster.nodes:
        shutil.move(host.raft, host.raft + ".old")
        host.data = os.path.join(host.directory, "new")
        host.edit({"postgresql": {"data_dir": host.data}})


def restart_with_all_partners(hosts, **raft):
    cut_power(hosts)
    for host in hosts:
        host.edit({"raft": {"partner_addrs": [other.peer_address for other in hosts], **raft}})
        host.start()


@pytest.mark.parametrize("files", ["new", "older"])
def test_major_upgrade(make_cluster, files):
    """The operator skips the first step at first, and the first host is not the leader."""
    cluster = make_cluster(size=0)
    first, leader, third = hosts = set_up(cluster)
    before = first.identity()
    cluster.cli("switchover", "--force", "--candidate", leader.name)
    assert cluster.wait_healthy() is leader
    upgrade_postgresql(cluster, leader)
    if files == "older":
        first.edit({"raft": {"auto_bootstrap": None}})
    for host in (leader, third):
        host.start()
        host.wait_reason("waiting to connect to all initial members")
    first.start()
    first.wait_reason("name all other voters in raft.partner_addrs")

    restart_with_all_partners(hosts)
    assert cluster.wait_healthy() is leader
    assert leader.identity() != before and leader.rest("/config")[1]["synchronous_mode"] == "quorum"
    expect_real_cluster(cluster, leader.identity())


def test_restore_from_a_backup(make_cluster):
    cluster = make_cluster(size=0)
    first, _ = hosts = set_up(cluster, 2)
    restore = back_up(first)
    cut_power(hosts)
    for host in hosts:
        host.empty()
    first.edit(restore)
    restart_with_all_partners(hosts)
    assert cluster.wait_healthy() is first
    expect_real_cluster(cluster, first.identity())


def test_restore_of_a_raft_backup(make_cluster):
    """The first host's file names nobody, and the restored cluster does not know it."""
    cluster = make_cluster(size=0)
    first, second = hosts = set_up(cluster, 2)
    identity = first.identity()
    cluster.cli("raft", "backup", f"{cluster.directory}/backup", node=second)
    cut_power(hosts)
    first.empty()
    second.empty(second.raft)
    cluster.cli("raft", "restore", f"{cluster.directory}/backup", "--force", node=second)
    cluster.start()
    expect_real_cluster(cluster, identity)


def test_initial_primary_is_no_reason_for_initdb(make_cluster):
    """Only a standby's data is left."""
    cluster = make_cluster(size=0)
    first, second = hosts = set_up(cluster, 2)
    cut_power(hosts)
    first.empty()
    second.empty(second.raft)
    restart_with_all_partners(hosts, initial_primary="n1")
    first.wait_reason("not running initdb")

    restart_with_all_partners(hosts, initial_primary="n2")
    assert cluster.wait_healthy() is second
    expect_real_cluster(cluster, second.identity())


def test_single_host_is_bootstrapped_again_on_request(make_cluster):
    cluster = make_cluster(size=0)
    host, = set_up(cluster, 1)
    before = host.identity()
    assert host.stop() == 0
    host.empty(host.raft)
    host.start()
    host.wait_reason("set raft.initial_primary")
    assert host.stop() == 0
    host.edit({"raft": {"initial_primary": "n1"}})
    host.start()
    cluster.wait_healthy()
    assert host.value("select a from precious") == 1 and host.identity() not in (None, before)

    assert host.stop() == 0
    host.empty()
    host.start()
    host.wait_reason("restore a data directory")
