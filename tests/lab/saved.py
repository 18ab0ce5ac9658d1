"""Clusters that one test sets up and saves, and that later tests of the same run start from.

Their files name paths and ports. Each test has its own tmpfs and network, so all can use the same ones.
A cluster is saved in pause: after an ordinary stop it would elect any member, on a new timeline.
"""

import hashlib
import os
import pickle
import shutil
import signal
import time
from pathlib import Path
from types import SimpleNamespace

from lab import plain_postgres, ports, store
from lab.cluster import Cluster
from lab.processes import environment, run, wait_for

MAX_AGE = 600  # seconds; its join token and its backup must still count as new
ATTRIBUTES = ("bin_dir", "created", "token", "repository")
HOST_ATTRIBUTES = ("name", "verb", "pg_port", "rest_port", "peer_port")


class SavedCluster(Cluster):
    def make_root(self):
        path = os.path.join(os.environ["PGQUORUM_TEST_DIRECTORY"], "pgquorum-template")
        os.mkdir(path, 0o700)
        self.give(path)
        return path


def may_serve(make_cluster):
    """Only a test's first cluster: a second one needs another identity and other secrets."""
    return getattr(make_cluster, "may_be_saved", False)


def cluster_from(make_cluster, set_up, **arguments):
    """A settled cluster like the result of set_up(make_cluster, **arguments)."""
    cluster = make_cluster(SavedCluster, size=0)
    recipe = repr([set_up.__name__, arguments, cluster.directory, plain_postgres.bin_dir(), environment()])
    with store.entry(hashlib.sha256(recipe.encode()).hexdigest()) as place:
        record = place / "record"
        if record.exists() and time.time() - record.stat().st_mtime < MAX_AGE:
            primary = _load(cluster, place)
        else:
            set_up(lambda size: cluster, **arguments)
            primary = cluster.settle()
            stop_in_pause(cluster, primary)
            _save(cluster, primary, place)
    start_from_pause(cluster, primary)
    for node in cluster.nodes:
        wait_for(lambda: node.status("/verdict") == 200, f"the end of the alarms that the start has caused on {node}")
    return cluster


def _copy_directories(source, target):
    """The files beside them are the program and its library, which differ between tests."""
    directories = [path for path in Path(source).iterdir() if path.is_dir()]
    run(["cp", "--archive", "--sparse=always", *directories, target], as_root=True)


def _save(cluster, primary, place):
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    _copy_directories(cluster.directory, place)
    attributes = {name: value for name, value in vars(cluster).items() if name in ATTRIBUTES}
    hosts = [SimpleNamespace(kind=type(node), **{name: getattr(node, name) for name in HOST_ATTRIBUTES})
             for node in cluster.nodes]
    (place / "record").write_bytes(pickle.dumps((attributes, hosts, primary.name)))


def _load(cluster, place):
    attributes, hosts, primary = pickle.loads((place / "record").read_bytes())
    _copy_directories(place, cluster.directory)
    vars(cluster).update(attributes)
    for host in hosts:
        node = host.kind(cluster, host.name, like=host)
        node.verb = host.verb
        cluster.nodes.append(node)
        ports.reserve(node.pg_port, node.rest_port, node.peer_port)
    return cluster.node(primary)


def stop_in_pause(cluster, primary):
    standbys = [node for node in cluster.databases() if node is not primary]
    cluster.cli("pause", "--wait")
    for node in cluster.nodes:
        node.process.terminate()
    for node in cluster.nodes:
        assert node.wait_exit() == 0
    for node in (primary, *standbys):
        os.kill(node.postmaster(), signal.SIGINT)
        wait_for(lambda: not node.pids(), f"the end of PostgreSQL on {node}")


def _restart(node):
    """An agent that has just started is still inspecting its data directory."""
    result = node.cluster.cli("restart", node.name, "--force", node=node, check=False)
    assert result.returncode == 0 or "already in progress" in result.stdout + result.stderr, result
    return result.returncode == 0


def start_from_pause(cluster, primary):
    cluster.start()
    wait_for(lambda: cluster.members(primary)[primary.name]["state"] == "stopped", f"the agent of {primary}")
    wait_for(lambda: all(node.rest("/explain")[1]["quorum"] for node in cluster.nodes), "a majority")
    wait_for(lambda: primary.rest("/cluster")[1].get("pause"), f"{primary} to have read the Raft log")
    wait_for(lambda: _restart(primary), f"{primary} to accept a restart")
    cluster.wait_primary()
    cluster.cli("resume", "--wait")
    assert cluster.settle() is primary
