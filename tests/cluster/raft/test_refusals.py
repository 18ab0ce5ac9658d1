"""Nodes that must not take part, and starts that must fail with words that help."""

import os
import re
import shutil
import socket
from collections import Counter

import pytest

from lab import processes
from lab.processes import run, wait_for


@pytest.fixture
def guest(shared):
    """A node beside the shared cluster, removed at the end whatever happened."""
    made = []

    def make(label, /, **extra):
        node = shared.add_node(label, **extra)
        made.append(node)
        return node

    yield make
    for node in made:
        shared.drop_node(node)
        shutil.rmtree(node.directory, ignore_errors=True)


def assert_refused(node, *words):
    """The process ends with 1 and says why; nothing of PostgreSQL was touched."""
    assert node.wait_exit() == 1, node.log()
    for word in words:
        assert word in node.log(), f"{word!r} is not in:\n{node.log()}"
    wait_for(lambda: not node.pids(), f"the end of all processes of {node}")


def undisturbed(cluster, leader, epoch):
    assert cluster.wait_healthy(cluster.founders) is leader
    assert leader.epoch() == epoch
    assert set(cluster.members(leader)) == {node.name for node in cluster.founders}


def test_stranger_of_another_cluster(shared, guest):
    """Another scope, the same password, our addresses as its partners."""
    leader = shared.wait_primary()
    epoch = leader.epoch()
    stranger = guest("stranger", scope="other", name="n1")
    stranger.start()
    wait_for(
        lambda: not stranger.running() or any(n.peer_address in stranger.log() for n in shared.founders),
        "the stranger to say that it was refused",
    )
    wait_for(lambda: " dropped: " in leader.log() or " refused" in leader.log(), "a word in the leader's log")
    assert stranger.postmaster() is None and not os.path.exists(stranger.data)
    undisturbed(shared, leader, epoch)


def list_one_of(ours, theirs):
    """Each of their nodes names one of ours as a partner, too."""
    for node, other in zip(theirs.nodes, ours.nodes):
        own = [n.peer_address for n in theirs.nodes if n is not node]
        node.extra = {"raft": {"partner_addrs": own + [other.peer_address]}}
        node.write_config()


def test_two_clusters_that_know_each_other(make_cluster):
    """Each lists nodes of the other as partners: neither takes the other in."""
    ours = make_cluster(scope="ours").start()
    ours.wait_healthy()
    theirs = make_cluster(scope="theirs", names=["n1", "n2", "n3"])
    list_one_of(ours, theirs)
    theirs.start()
    for node in theirs.nodes:
        wait_for(lambda: not node.running() or "127.0.0.1" in node.log(), f"{node} to complain")
    assert not theirs.primaries() and not any(os.path.exists(node.data) for node in theirs.nodes)
    assert set(ours.members()) == {"n1", "n2", "n3"}

    # With its own list the second cluster forms beside the first, on the same directories.
    for node in theirs.nodes:
        node.kill_all()
        node.extra = {}
        node.write_config()
    theirs.start()
    theirs.wait_healthy()
    ours.wait_healthy()
    assert ours.primary().system_id() != theirs.primary().system_id()

    # Nor does that list mislead them afterwards, when all of them start anew with it.
    leader, former = ours.wait_primary(), theirs.wait_primary().system_id()
    epoch = leader.epoch()
    for node in theirs.nodes:
        node.kill_all()
    list_one_of(ours, theirs)
    theirs.start()
    assert theirs.wait_healthy().system_id() == former
    assert set(theirs.members()) == {"n1", "n2", "n3"}
    undisturbed(ours, leader, epoch)


def test_wrong_password(shared):
    leader = shared.wait_primary()
    epoch = leader.epoch()
    victim = shared.standbys()[0]
    assert victim.stop() == 0
    try:
        victim.extra = {"raft": {"password": "wrong"}}
        victim.write_config()
        seen = {node: 0 if node is victim else len(node.log()) for node in shared.nodes}
        victim.start()
        # Who fixes it looks at either end; one must name the key of the configuration.
        wait_for(
            lambda: any("raft.password" in node.log()[seen[node] :] for node in shared.nodes),
            "the log of one side to name raft.password",
        )
        assert victim.status("/primary") != 200 and victim.status("/replica") != 200
        assert leader.epoch() == epoch
    finally:
        victim.kill_all()
        victim.extra = {}
        victim.write_config()
        victim.start()
    assert shared.wait_healthy() is leader


def test_duplicate_name(shared, guest):
    leader = shared.wait_primary()
    epoch = leader.epoch()
    twin = guest("twin", name=shared.standbys()[0].name)
    twin.start()
    assert_refused(twin, f"there is already a node named '{shared.standbys()[0].name}' running")
    assert not os.path.exists(twin.data)
    undisturbed(shared, leader, epoch)
    # Corrected as the message says, it starts on the same directories.
    twin.extra = {}
    twin.write_config()
    twin.start()
    wait_for(lambda: shared.members(leader)["twin"]["state"] == "streaming", "the node with a name of its own")
    twin.kill_all()
    shared.cli("remove", "twin", "--force")
    wait_for(lambda: "twin" not in shared.members(leader), "its removal")


@pytest.mark.parametrize("which", ["rest_port", "peer_port"])
def test_port_in_use(make_cluster, which):
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    with socket.socket() as blocker:
        blocker.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # former connections of that port do not matter
        blocker.bind(("127.0.0.1", getattr(node, which)))
        blocker.listen()
        node.start()
        assert_refused(node, str(getattr(node, which)))
    assert not os.path.exists(node.data)


def test_postgresql_port_in_use(make_cluster):
    """It is tried again for ever, and each thing is said twice at most."""
    cluster = make_cluster(size=1)
    cluster.start()
    node = cluster.wait_healthy()
    node.stop()
    server_log = os.path.join(node.directory, "pglog", "postgresql.log")

    def attempts():
        with open(server_log, encoding="utf-8") as file:
            return file.read().count("could not bind IPv4 address")

    with socket.socket() as blocker:
        blocker.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        blocker.bind(("127.0.0.1", node.pg_port))
        blocker.listen()
        node.start()
        wait_for(lambda: attempts() >= 5, "some attempts")
        texts = re.findall(r" (?:INFO|WARNING|ERROR): (.*)", node.log())
    said = Counter(re.sub(r"\d+", "N", text) for text in texts)
    assert any("FATAL: could not create any TCP/IP sockets" in line for line in said) and max(said.values()) <= 2, said
    cluster.wait_healthy()


def test_raft_directory_in_use(shared, guest):
    """A second process on the same directories."""
    leader = shared.wait_primary()
    epoch, pid = leader.epoch(), leader.postmaster()
    second = guest("second", **{"raft": {"data_dir": leader.raft}, "postgresql": {"data_dir": leader.data}, "name": leader.name})
    second.start()
    assert_refused(second)
    assert leader.postmaster() == pid
    undisturbed(shared, leader, epoch)


@pytest.mark.parametrize(
    "text, words",
    [
        ("scope: demo\nname: [n1\n", "pgquorum.yml"),
        ("- a\n- b\n", "pgquorum.yml"),
        ("", "pgquorum.yml"),
        ("scope: demo\nname: n1\netcd:\n  hosts: 127.0.0.1:2379\n", "etcd"),
    ],
    ids=["broken", "a list", "empty", "another store"],
)
@pytest.mark.gate
def test_broken_configuration(make_cluster, text, words):
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    with open(node.config_path, "w", encoding="utf-8") as file:
        file.write(text)
    node.start()
    assert_refused(node, words)
    result = run([cluster.binary, "validate-config", node.config_path], check=False, cwd=cluster.directory)
    assert result.returncode == 1 and words in result.stdout + result.stderr


@pytest.mark.parametrize(
    "section, key",
    [("postgresql", "data_dir"), ("postgresql", "listen"), ("restapi", "listen"), ("raft", "self_addr")],
)
def test_missing_key(make_cluster, section, key):
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    node.extra = {section: {key: None}}
    node.write_config()
    node.start()
    assert_refused(node, f"{section}.{key}")


def test_missing_configuration_file(make_cluster):
    cluster = make_cluster(size=1)
    result = run([cluster.binary, "run", cluster.directory + "/nothing.yml"], check=False, cwd=cluster.directory)
    assert result.returncode == 1 and "nothing.yml" in result.stdout + result.stderr


@pytest.mark.gate
def test_root_is_refused(make_cluster):
    if processes.run_user() is None:
        pytest.skip("only root can try to run as root")
    import subprocess

    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    result = subprocess.run(
        [cluster.binary, "run", node.config_path], capture_output=True, text=True, timeout=60 * processes.PATIENCE
    )
    assert result.returncode == 1 and "root" in result.stdout + result.stderr
    assert not os.path.exists(node.raft)
