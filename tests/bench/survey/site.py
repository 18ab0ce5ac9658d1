"""Where the steps run: a cluster, and beside it a plain primary and standby with a copy of its data.

The plain servers have the cluster's settings and their own pgBackRest repository. They have no slots, and listen only
on Unix sockets. What would disturb the cluster is done by hand on them."""

import shutil
from pathlib import Path

from lab.cluster import Cluster
from lab.features.backups import new_directory
from lab.plain_postgres import bin_dir
from lab.processes import environment, kill, run, working_in
from survey.row import Step

STEP_LIMIT_S = 900
PGBACKREST = """\
[global]
repo1-path={directory}/repository
lock-path={directory}/locks
log-level-file=off
compress-type=zst
start-fast=y
repo1-bundle=y
repo1-retention-full=9
process-max=2
[global:backup]
delta=y
"""
SETTINGS = """
listen_addresses = ''
hba_file = '{directory}/pg_hba.conf'
archive_command = 'pgbackrest --config={directory}/pgbackrest.conf --stanza=plain --pg1-path="$(pwd)" archive-push %p'
restore_command = ''
synchronous_standby_names = ''
"""


class Site:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.directory = new_directory(cluster, "by-hand")
        shutil.copy(Path(__file__).with_name("steps.sh"), self.directory)
        self.write("pg_hba.conf", "local all all trust\nlocal replication all trust\n")
        self.write("pgbackrest.conf", PGBACKREST.format(directory=self.directory))
        self.plain = [self.directory / "a", self.directory / "b"]
        self.refresh()

    def write(self, name: str, text: str) -> None:
        (self.directory / name).write_text(text)
        self.cluster.give(self.directory / name)

    def make_plain_servers(self) -> None:
        self.run("pg_basebackup -D a -c fast")
        lines = (self.directory / "a/postgresql.conf").read_text().splitlines(keepends=True)
        kept = "".join(line for line in lines if not line.startswith("pgquorum."))
        self.write("a/postgresql.conf", kept + SETTINGS.format(directory=self.directory))
        self.run('start "$PWD/a" && plain_backrest stanza-create && clone "$PWD/b"')

    def close(self) -> None:
        kill(lambda: [pid for data in self.directory.iterdir() for pid in working_in(str(data))])

    def refresh(self) -> None:
        """Waits until the cluster has settled, and notes who has which role."""
        self.primary = self.cluster.settle(limit=STEP_LIMIT_S)
        self.standby, *_ = self.cluster.standbys() or [self.primary]
        self.plain.sort(key=lambda data: (data / "standby.signal").exists())
        api = self.primary.settings()["restapi"]
        self.variables = environment(
            PATH=f"{bin_dir()}:{environment()['PATH']}",
            TMPDIR=str(self.directory),
            PGPORT=str(self.primary.pg_port),
            PORTS=" ".join(str(node.pg_port) for node in self.cluster.nodes),
            PROGRAM=self.cluster.binary,
            PRIMARY=self.primary.name,
            CONFIG=self.primary.config_path,
            DATA=self.primary.data,
            RAFT=self.primary.raft,
            LOG=self.primary.log_path,
            API=f"{self.primary.address}:{self.primary.rest_port}",
            API_LOGIN="{username}:{password}".format(**api["authentication"]),
            CA=api["cafile"],
            STANDBY=self.standby.name,
            STANDBY_CONFIG=self.standby.config_path,
            STANDBY_API=f"{self.standby.address}:{self.standby.rest_port}",
            PLAIN_PRIMARY=str(self.plain[0]),
            PLAIN_STANDBY=str(self.plain[1]),
        )

    def run(self, step: Step) -> None:
        """Raises AssertionError if it fails."""
        if callable(step):
            step(self)
        elif step:
            script = f"set -euo pipefail; . ./steps.sh; {step}"
            run(["bash", "-c", script], env=self.variables, cwd=self.directory, limit=STEP_LIMIT_S)
