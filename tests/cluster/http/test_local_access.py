"""The command line on a member: root and the agent's user need no API credentials, and nobody else gains anything."""

import json
import os
import pwd
import shutil
import subprocess

import pytest

from lab import isolation
from lab.cluster import Cluster, Node
from lab.features.certificates import Authority
from lab.processes import environment, run_user, wait_for

ADDRESS = "10.0.0.1"


def run_as(user, cluster, config, *arguments):
    entry = pwd.getpwnam(user)
    return subprocess.run(
        [cluster.binary, "-c", config, *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
        env=environment(),
        user=entry.pw_uid,
        group=entry.pw_gid,
        extra_groups=[],
    )


def started(node):
    return node.value("select pg_postmaster_start_time()")


def author(cluster):
    return max(cluster.nodes[0].rest("/config?versions=true&consistent=true")[1], key=lambda v: v["version"])["author"]


def test_everything_works_without_api_authentication(make_cluster, monkeypatch):
    if os.geteuid() != 0 or isolation.obstacle():
        pytest.skip("needs root and a network namespace")
    subprocess.run(["ip", "address", "add", f"{ADDRESS}/32", "dev", "lo"], check=True)

    class OffLoopback(Node):
        address = ADDRESS
        clients = f"{ADDRESS}/32"

    monkeypatch.setattr(Cluster, "node_type", OffLoopback)
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    here, other = cluster.standbys()
    assert leader.rest("/config", "PATCH", {"pause": True})[0] == 403

    cluster.cli("edit-config", "--force", "-p", "archive_cleanup_command=/bin/true", node=here)
    assert author(cluster) == f"{run_user()}@{here.name}"
    assert run_as("root", cluster, here.config_path, "pause").returncode == 0
    assert author(cluster) == f"root@{here.name}"
    cluster.cli("resume", "--wait", node=leader)
    before = [started(node) for node in (leader, here, other)]
    cluster.cli("restart", "demo", other.name, "--force", node=here)
    cluster.wait_healthy()
    assert [started(node) != old for node, old in zip((leader, here, other), before)] == [False, False, True]
    assert f"API: POST /restart by {run_user()}@{here.name}" in other.log()
    cluster.cli("switchover", "--force", "--candidate", other.name, node=here)
    assert cluster.wait_healthy() is other

    # Another user, with a readable copy of the file. The agent checks the caller even if the modes do not.
    copy, socket = os.path.join(cluster.directory, "copy.yml"), os.path.join(here.raft, "api.sock")
    shutil.copy(here.config_path, copy)
    for path, mode in (cluster.directory, 0o755), (here.directory, 0o755), (here.raft, 0o755), (copy, 0o644):
        os.chmod(path, mode)
    refused = run_as("nobody", cluster, copy, "pause")
    assert refused.returncode == 1 and f"{socket}: permission denied" in refused.stdout
    os.chmod(socket, 0o666)
    assert run_as("nobody", cluster, copy, "pause").returncode == 1
    assert "pause" not in other.rest("/config?consistent=true")[1]
    os.chmod(copy, 0o600)
    assert f"cannot read {copy}: permission denied" in run_as("nobody", cluster, copy, "list").stderr


def test_reload_after_a_change_of_the_api_password(make_cluster):
    cluster = make_cluster()

    def set_password(password):
        for node in cluster.nodes:
            node.extra = {"restapi": {"authentication": {"username": "a", "password": password}}}
            node.write_config()

    def takes(node, basic):
        return node.rest("/restart", "DELETE", headers={"Authorization": f"Basic {basic}"})[0] != 401

    old, new = "YTpvbGQ=", "YTpuZXc="
    set_password("old")
    cluster.start().wait_healthy()
    set_password("new")
    assert all(takes(node, old) and not takes(node, new) for node in cluster.nodes)
    elsewhere = cluster.cli("reload", "--force", check=False, env=environment(PGQUORUM_RAFT_DATA_DIR="raft"))
    assert elsewhere.returncode == 1 and "raft.data_dir is relative" in elsewhere.stdout
    cluster.cli("reload", "demo", "--force")
    wait_for(lambda: all(takes(node, new) and not takes(node, old) for node in cluster.nodes), "the new password")


def test_no_client_certificate_is_needed_on_a_member(make_cluster):
    cluster = make_cluster()
    authority = Authority(cluster, "ours")
    for node in cluster.nodes:
        files = {key: path for key, path in authority.section(node.name).items() if path}
        node.extra = {"restapi": {**files, "verify_client": "required"}}
        node.write_config()
    cluster.nodes[0].start()
    wait_for(lambda: cluster.cli("list", check=False).returncode == 0, "an answer before the cluster exists")
    for node in cluster.nodes[1:]:
        node.start()

    def members():
        listed = cluster.cli("list", "-f", "json", check=False)
        return {row["Member"]: row["State"] for row in json.loads(listed.stdout or "[]")}

    def standby():
        states = members()
        healthy = sorted(states.values()) == ["running", "streaming", "streaming"]
        return healthy and next(name for name in ("n2", "n3") if states[name] == "streaming")

    other = wait_for(standby, "a healthy cluster")
    cluster.cli("edit-config", "--force", "-s", "maximum_lag_on_failover=4711")
    assert "4711" in cluster.cli("show-config").stdout
    assert cluster.cli("version", "demo").stdout.count(": pgquorum ") == 3
    cluster.cli("switchover", "--force", "--candidate", other)
    wait_for(lambda: members()[other] == "running" and standby(), "the switchover")
    cluster.nodes[2].kill_all()
    wait_for(lambda: "n3: failed to get version" in cluster.cli("version", "demo").stdout, "n3 to be reported")


def test_list_shows_the_same_cluster_every_time(shared):
    leader = shared.wait_healthy()
    nodes = ",".join(f"{node.address}:{node.rest_port}" for node in shared.nodes)
    title = f"Cluster: demo ({leader.system_id()})"
    roles = {node.name: "Leader" if node is leader else "Replica" for node in shared.nodes}
    for call in range(1000):
        table = shared.cli("list", "-d", nodes).stdout
        cells = [[cell.strip() for cell in line.split("|")] for line in table.splitlines() if line.startswith("| n")]
        assert title in table, f"call {call}"
        assert {row[1]: row[3] for row in cells} == roles
