"""The dynamic configuration of a cluster that is formed again on its old data, with the files of `init` and `join`."""

import os
import shutil
from pathlib import Path

import pytest
import yaml

from lab.cluster import BOOTSTRAP_ADDS, merge
from lab.features.major_upgrade import pg_upgrade_by_hand
from lab.features.scripts import script
from lab.host import Host
from lab.plain_postgres import bin_dir
from lab.processes import environment, run, wait_for

CHANGE = {"synchronous_mode_strict": True,
          "postgresql": {"parameters": {"max_connections": 77, "max_slot_wal_keep_size": "3GB"}}}


class Member(Host):
    def login(self, role):
        return yaml.safe_load(Path(self.config_path).read_text(encoding="utf-8"))["postgresql"]["authentication"][role]


def made_by_init(make_cluster, names):
    """Returns the cluster and the configuration in its data. The first name runs `init`; the lowest one restores."""
    cluster = make_cluster(size=0)
    first, *others = (Member(cluster, name) for name in names)
    token = first.complete("init", "--address", "127.0.0.1")["token"]
    for host in others:
        host.join(token)
    cluster.wait_healthy()
    cluster.cli("edit-config", "--force", "--apply", "-", input=yaml.safe_dump(CHANGE))
    wait_for(lambda: "strict" in Path(first.data, "patroni.dynamic.json").read_text(encoding="utf-8"), "the copy")
    first.sql("create table precious as select 1 as a")
    return cluster, first.rest("/config")[1] | {"synchronous_mode": "quorum"}  # the copy names the default


def form_again(cluster, change):
    """`change` returns what is merged into a node's file."""
    for node in cluster.nodes:
        path = Path(node.config_path)
        partners = {"raft": {"partner_addrs": [other.peer_address for other in cluster.nodes if other is not node]}}
        config = merge(yaml.safe_load(path.read_text(encoding="utf-8")), partners)
        path.write_text(yaml.safe_dump(merge(config, change(node))), encoding="utf-8")
        shutil.move(node.raft, node.raft + ".old")
    primary = cluster.start().wait_healthy()
    assert primary.value("select a from precious") == 1
    wait_for(lambda: primary.value("show synchronous_standby_names").startswith("ANY 1"), "quorum commits")
    return primary


def backup(cluster, node, with_copy=True):
    """Returns the `bootstrap` section that restores it."""
    path = f"{cluster.directory}/backup"
    login = Member.login(node, "replication")
    run([f"{bin_dir()}/pg_basebackup", "-D", path, "-c", "fast", "-N", "-h", "127.0.0.1", "-p", node.pg_port,
         "-U", login["username"]], env=environment(PGPASSWORD=login["password"]))
    if not with_copy:
        os.unlink(f"{path}/patroni.dynamic.json")
    command = script(cluster, "restore",
                     f"for word; do case $word in --datadir=*) cp -aT {path} ${{word#*=}};; esac; done\n")
    return {"bootstrap": {"method": "backup", "backup": {"command": command}}}


def lose_data(cluster):
    for node in cluster.nodes:
        node.kill_all()
        shutil.move(node.data, node.data + ".old")


@pytest.mark.parametrize("names", [("n2", "n1"), ("n1", "n2")], ids=["by_join_file", "by_init_file"])
def test_restore(make_cluster, names):
    cluster, config = made_by_init(make_cluster, names)
    section = backup(cluster, cluster.nodes[0])
    lose_data(cluster)
    primary = form_again(cluster, lambda node: section)
    assert primary.name == "n1" and primary.rest("/config")[1] == config
    assert primary.value("show max_connections") == "77", "it has started with the restored settings"
    assert "as it was at the time of the backup" in primary.log()


def test_restore_without_a_copy(make_cluster):
    cluster, _ = made_by_init(make_cluster, ("n2", "n1"))
    section = backup(cluster, cluster.nodes[0], with_copy=False)
    lose_data(cluster)
    primary = form_again(cluster, lambda node: section)
    assert primary.rest("/config")[1] == BOOTSTRAP_ADDS | {"synchronous_mode": "quorum"}
    assert any("the dynamic configuration is not restored" in line for line in primary.complaints())


@pytest.mark.parametrize("scope, expected, words", [
    ("demo", {"primary_hang_timeout": 0}, "bootstrap.dcs overrides ttl, synchronous_mode;"),
    ("clone", {}, "another scope"),
], ids=["same_scope", "clone"])
def test_own_bootstrap_dcs(make_cluster, scope, expected, words):
    """It overrides the backup of the same cluster, and replaces that of another."""
    old = make_cluster(size=1)
    node = old.start().wait_healthy()
    old.patch({"ttl": 7, "synchronous_mode": "quorum", "primary_hang_timeout": 0})
    wait_for(lambda: "quorum" in Path(node.data, "patroni.dynamic.json").read_text(encoding="utf-8"), "the copy")
    new = make_cluster(size=1, scope=scope)
    new.nodes[0].extra = backup(old, node)
    new.nodes[0].write_config()
    primary = new.start().wait_healthy()
    assert primary.rest("/config")[1] == BOOTSTRAP_ADDS | new.dcs | expected
    assert any(words in line for line in primary.complaints())


@pytest.mark.parametrize("with_copy", [True, False], ids=["copied", "forgotten"])
def test_major_upgrade(make_cluster, with_copy):
    """The leader has the file of `join`."""
    cluster, config = made_by_init(make_cluster, ("n1", "n2"))
    cluster.cli("switchover", "--force")
    leader = cluster.wait_healthy()
    new = pg_upgrade_by_hand(cluster, leader)
    if not with_copy:
        os.unlink(f"{new}/patroni.dynamic.json")
    for node in cluster.nodes:
        node.data = f"{node.directory}/new"
    assert form_again(cluster, lambda node: {"postgresql": {"data_dir": node.data}}) is leader
    assert leader.rest("/config")[1] == (config if with_copy else BOOTSTRAP_ADDS | {"synchronous_mode": "quorum"})
    assert with_copy or any("no dynamic configuration is carried over" in line for line in leader.complaints())
