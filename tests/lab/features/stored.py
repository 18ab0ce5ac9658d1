"""Whole clusters that earlier releases have left: their files, Raft directories, data directories and repositories.
tests/cluster/releases/stored_clusters.py has the recipes. A test that opens one needs no old program.

The data is that of PostgreSQL 15, so such a test has the marker `postgresql("stored_clusters")`.
"""

import json
import os
import shutil
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from lab import isolation, plain_postgres, ports, saved
from lab.cluster import ROOT, Cluster, Node
from lab.features import s3
from lab.features.backups import new_directory
from lab.features.certificates import Company
from lab.host import Host
from lab.postgres_versions import programs_of
from lab.processes import popen_user

CLUSTERS = Path(ROOT, "tests/cluster/releases/stored/clusters")
BASE, UPGRADE_BASE = "0.3.0-restore-ready", "0.3.0-upgrade-trial"
MAJOR = 15
PLACE, BUCKET_PORT = "/tmp/pgquorum-stored", 11031
PHRASE = "correct horse battery staple"


class PlacedCluster(Cluster):
    """Its paths are part of what is stored, so each test mounts its own directory at the same place."""

    def make_root(self):
        self.mounted = super().make_root()
        os.makedirs(PLACE, exist_ok=True)
        isolation.bind(self.mounted, PLACE)
        return PLACE

    def close(self):
        super().close()
        if not os.environ.get("PGQUORUM_TEST_KEEP"):
            shutil.rmtree(self.mounted, ignore_errors=True)


class StoredCompany(Company):
    """Its two authorities are stored with the cluster, and last as long as that of `init`."""

    days = 3650

    def create(self, file, *arguments, **more):
        files = [self.directory / f"{file}.{suffix}" for suffix in ("crt", "key")]
        if file in ("root", "chain") and files[0].exists():
            return files
        return super().create(file, *arguments, **more)


def base_of(name):
    """Most of a cluster is what initdb has written, so an archive is stored as its difference from a similar one."""
    if name == UPGRADE_BASE:
        return None
    return UPGRADE_BASE if name == BASE or name.endswith("-upgrade-trial") else BASE


@contextmanager
def zstd_for(name):
    """The first words of a command that compresses or decompresses that archive."""
    with ExitStack() as stack:
        base = base_of(name) and stack.enter_context(decompressed(base_of(name)))
        yield ["zstd", "--quiet", "--long=29", "--stdout", *([f"--patch-from={base.name}"] if base else [])]


@contextmanager
def decompressed(name):
    """The archive as a temporary tar file."""
    with tempfile.NamedTemporaryFile() as tar:
        with zstd_for(name) as zstd:
            subprocess.run([*zstd, "--decompress", CLUSTERS / f"{name}.tar.zst"], stdout=tar, check=True)
        tar.seek(0)
        yield tar


def programs(major):
    """The path by which a stored cluster knows PostgreSQL's programs."""
    link = Path(PLACE, f"pg{major}")
    link.symlink_to(programs_of(major))
    return str(link)


def unpacked(make_cluster, name, host_type=Host):
    """Nothing runs yet, and each node has the program under test. `cluster.facts` has what the recipe has noted."""
    if isolation.obstacle():
        pytest.skip(f"a stored cluster needs its own mounts and ports: {isolation.obstacle()}")
    assert plain_postgres.major() == MAJOR, 'the test lacks the marker postgresql("stored_clusters")'
    cluster = make_cluster(PlacedCluster, size=0)
    with decompressed(name) as archive:
        subprocess.run(["tar", "-xp", "--no-same-owner"], stdin=archive, cwd=PLACE, check=True, **popen_user())
    cluster.bin_dir = programs(MAJOR)  # also for the hosts that join
    cluster.facts = json.loads(Path(PLACE, "cluster.json").read_text())
    cluster.repository = Path(PLACE, "repository")
    for row in cluster.facts["nodes"]:
        if row["hand_written"]:
            node = Node(cluster, row["name"], row["pg_port"], row["rest_port"], row["peer_port"])
        else:
            node = host_type(cluster, row["name"], like=SimpleNamespace(**row))
        node.verb = row["verb"]
        ports.reserve(node.pg_port, node.rest_port, node.peer_port)
        cluster.nodes.append(node)
    return cluster


def resume(cluster):
    """Starts a cluster that was stored in pause. It keeps its primary and its timeline."""
    saved.start_from_pause(cluster, cluster.node(cluster.facts["primary"]))
    return cluster


def resumed(make_cluster, name):
    return resume(unpacked(make_cluster, name))


def open_repository(cluster, kind):
    """The cluster's repository, and the options that open it. A bucket's server becomes `cluster.bucket`."""
    if kind == "directory":
        return str(new_directory(cluster)), []
    cluster.bucket = s3.Bucket(cluster, port=BUCKET_PORT)
    repository, *options = cluster.bucket.options
    for name, text in (("key", s3.KEY), ("secret", s3.SECRET)):
        path = Path(cluster.directory, name)
        path.write_text(text)
        options.append(f"--s3-{name}-file={path}")
    return repository.removeprefix("--repository="), options
