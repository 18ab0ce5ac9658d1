"""The real WAL-E with its file store, and the samples in conf/ with the paths of a test."""

import os
import subprocess
from pathlib import Path

import pytest
import yaml

from lab.cluster import ROOT, merge
from lab.features.archive import digest
from lab.features.scripts import fill
from lab.plain_postgres import bin_dir
from lab.processes import environment, run, wait_for

INITDB = ["data-checksums", {"auth-host": "scram-sha-256"}, {"wal-segsize": "1"}]


def sample(name, node, *places):
    text = Path(ROOT, "conf", name).read_text(encoding="utf-8")
    places = ("/etc/wal-e.d", f"{node.cluster.directory}/wal-e.d"), ("/var/lib/postgresql/13/main", node.data), *places
    return yaml.safe_load(fill(text, *places))


class Store:
    """Sets a cluster up as conf/wal-e.yml says. `more` returns what is merged over that for a node.

    Each fetch starts eight more Python processes by default, so only the tests that need them ask for `prefetch`."""

    def __init__(self, cluster, more=lambda node: {}, prefetch=False):
        program = os.environ.get("PGQUORUM_TEST_WAL_E") or pytest.skip("needs PGQUORUM_TEST_WAL_E: scripts/dev/wal-e")
        self.cluster = cluster
        self.path = Path(cluster.directory, "store")
        self.wal = self.path / "wal_005"
        for directory in (self.path, self.wal, f"{cluster.directory}/bin"):
            cluster.make_directory(directory)
        Path(cluster.directory, "bin", "wal-e").symlink_to(program)
        self.variables = {"PATH": f"{cluster.directory}/bin:{bin_dir()}:{environment()['PATH']}"}
        self.envdir = self.write_envdir(cluster, "env")
        options = [] if prefetch else [("wal-fetch", "wal-fetch --prefetch 0")]
        for node in cluster.nodes:
            node.environ = self.variables
            usual = merge(sample("wal-e.yml", node, *options), {"bootstrap": {"initdb": INITDB}})
            node.extra = merge(usual, more(node))
            node.write_config()

    def write_envdir(self, cluster, name):
        """By default WAL-E would also log to the machine's syslog."""
        path = Path(cluster.directory, "wal-e.d", name)
        path.mkdir(parents=True)
        (path / "WALE_FILE_PREFIX").write_text(f"file://localhost{self.path}\n", encoding="utf-8")
        (path / "WALE_LOG_DESTINATION").write_text("stderr\n", encoding="utf-8")
        return path

    def run(self, node, *arguments):
        variables = environment(**self.variables, PGHOST=node.directory, PGPORT=str(node.pg_port), PGUSER="postgres")
        return run(["envdir", self.envdir, "wal-e", *arguments], env=variables, cwd=node.directory).stdout

    def back_up(self, node):
        """Returns the backup's name."""
        self.run(node, "backup-push", node.data)
        return max(line.split()[0] for line in self.run(node, "backup-list").splitlines()[1:])

    def close(self, primary):
        """The store can still be read."""
        self.wait_idle(primary)
        for path in (self.wal, *self.wal.iterdir()):
            path.chmod(0o500)

    def open(self):
        for path in (self.wal, *self.wal.iterdir()):
            path.chmod(0o700)

    def wait_idle(self, primary):
        wait_for(lambda: not list(Path(primary.data).glob("pg_wal/archive_status/*.ready")), "an idle archiver")

    def holds(self, name):
        """The digest of the archived file, None without one."""
        copy = Path(self.cluster.directory, "unpacked")
        done = subprocess.run(["lzop", "-dqf", "-o", copy, self.wal / f"{name}.lzo"], capture_output=True)
        return digest(copy) if done.returncode == 0 else None

    def wait_holds(self, segments):
        wait_for(lambda: {name: self.holds(name) for name in segments} == segments, "the segments in the store")


def add(node, *entries):
    """Completes a segment after each entry, and returns the digests of these segments by name."""
    segments = {}
    for entry in entries:
        node.sql("create table if not exists entries (id serial, entry text); insert into entries (entry) values (%s)",
                 entry)
        name = node.value("select pg_walfile_name(pg_switch_wal())")
        segments[name] = digest(f"{node.data}/pg_wal/{name}")
    return segments


def entries(node):
    return [entry for entry, in node.sql("select entry from entries order by id")]
