"""For tests of `pgquorum upgrade`: clusters made by `init` and `join`, their data, and what must hold afterwards."""

import json
import os
import subprocess
from pathlib import Path

from lab.host import Host, init_cluster
from lab.plain_postgres import bin_dir
from lab.postgres_versions import programs_of
from lab.processes import environment, popen_user, run, wait_for

CONTENTS = {
    "spaced": "select count(*), sum(n) from spaced where n > 0",
    "large object": "select md5(lo_get(4242))",
    "extension": "select count(*) from names where name = 'ALICE'",
}
# pg_upgrade asks for versions. Those calls pass.
HELD = """#!/bin/sh
case " $* " in *" -V "* | *" --version "*) exec {program} "$@" ;; esac
while [ -e "$0.hold" ]; do touch "$0.reached"; sleep 0.05; done
[ -e "$0.fail" ] && case "$*" in $(cat "$0.fail")) echo "error: made to fail" >&2; exit 1 ;; esac
exec {program} "$@"
"""


def old_cluster(make_cluster, major, size=3, witness=False):
    """See init_cluster(). `cluster.major` is the version."""
    cluster = init_cluster(make_cluster, size, witness, bin_dir=programs_of(major))
    cluster.major = major
    return cluster


def lose_data_in_upgrade(cluster, node, marker="unresolved"):
    """Leaves a stopped node with only the other directory of a major upgrade. Returns DATA_DIR.upgrade."""
    work = Path(node.data + ".upgrade")
    cluster.make_directory(work)
    (work / marker).write_text("14 15 7300000000000000000\n")
    cluster.give(work / marker)
    os.rename(node.data, work / "data")
    (work / "data/global/pg_control").unlink()
    return work


def member(cluster):
    return next(node for node in cluster.nodes if node.running())


def upgrade(cluster, *words, node=None, check=True, **more):
    """Runs `pgquorum upgrade ...`."""
    try:
        return cluster.cli("upgrade", *words, node=node or member(cluster), check=check, limit=120, **more)
    except subprocess.TimeoutExpired as error:
        raise AssertionError(f"the command has not ended: {record(cluster)}") from error


def refused(cluster, *words, **more):
    result = upgrade(cluster, *words, check=False, **more)
    assert result.returncode != 0, result.stdout
    return result.stdout + result.stderr


def to(major):
    return "--to", str(major), "--bin-dir", programs_of(major)


def upgrade_in_background(cluster, node, *words):
    return subprocess.Popen([cluster.binary, "-c", node.config_path, "upgrade", *words], cwd=cluster.directory,
                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                            env=environment(), **popen_user())


def record(cluster, node=None):
    """The newest upgrade, as `upgrade status` shows it."""
    rows = (node or member(cluster)).rest("/procedures")[1]["procedures"]
    return next((row for row in reversed(rows) if row["kind"] == "upgrade"), {})


class HeldPrograms:
    """The new version's programs, where some wait or fail. For moments inside pg_upgrade, which has no hold points."""

    def __init__(self, cluster, major):
        self.cluster, self.major = cluster, major
        self.directory = Path(cluster.directory, f"held-{major}")
        cluster.make_directory(str(self.directory))
        for program in Path(programs_of(major)).iterdir():
            own = self.directory / program.name
            if program.name not in ("pg_resetwal", "pg_restore"):
                own.symlink_to(program)
                continue
            own.write_text(HELD.format(program=program))
            own.chmod(0o755)

    def fail(self, name, pattern):
        """The program fails when its arguments match that shell pattern."""
        (self.directory / f"{name}.fail").write_text(pattern)

    def release(self):
        for path in [path for mark in ("hold", "reached", "fail") for path in self.directory.glob(f"*.{mark}")]:
            path.unlink()

    def resume(self, name):
        (self.directory / f"{name}.hold").unlink()

    def convert_until(self, name, *options, node=None):
        """Starts the command, and confirms it. Returns its process once that program is held up."""
        words = "--to", str(self.major), "--bin-dir", str(self.directory), *options
        command = upgrade_in_background(self.cluster, node or member(self.cluster), *words)
        wait_for(lambda: command.poll() is not None or record(self.cluster).get("step") == "ready", "the checks", 120)
        assert command.poll() is None, command.stdout.read()
        (self.directory / f"{name}.hold").touch()
        command.stdin.write("y\n")
        command.stdin.close()
        wait_for((self.directory / f"{name}.reached").exists, f"the start of {name}", 120)
        return command


def keeper_of(cluster):
    return cluster.node(json.loads(upgrade(cluster, "status", "--format=json").stdout)["arguments"]["keeper"])


def major_on_disk(node):
    return int(Path(node.data, "PG_VERSION").read_text())


def major_running(node):
    return int(node.value("show server_version_num")) // 10000


def space_of(node):
    return os.path.join(node.directory, "space")


def create_tablespace(cluster):
    """The members share a machine. So each replays the creation in turn, and its directory is then moved."""
    nodes, location = cluster.databases(), os.path.join(cluster.directory, "space")
    primary = cluster.wait_healthy(nodes)
    standbys = [node for node in nodes if node is not primary]
    create = f"create tablespace space location '{location}'"
    for node in standbys:
        node.sql("select pg_wal_replay_pause()")
    for node in (primary, *standbys):
        cluster.make_directory(location)
        node.sql(create if node is primary else "select pg_wal_replay_resume()")
        oid = wait_for(lambda: node.value("select max(oid) from pg_tablespace where spcname = 'space'"), "its OID")
        os.rename(location, space_of(node))
        run(["ln", "-sfn", space_of(node), f"{node.data}/pg_tblspc/{oid}"])
        mapping = [{"tablespace-mapping": f"{space_of(other)}={space_of(node)}"} for other in nodes]
        if isinstance(node, Host):
            node.edit({"postgresql": {"basebackup": mapping}})
    primary.sql("checkpoint")  # so that no start replays the creation again
    lsn = primary.value("select pg_current_wal_flush_lsn()")
    for node in standbys:
        wait_for(lambda: node.value("select pg_last_wal_replay_lsn() >= %s", lsn), f"the checkpoint on {node}")
        node.sql("checkpoint")


def fill(cluster):
    """A tablespace, an unlogged table, a large object and an extension. Returns what contents() must show."""
    create_tablespace(cluster)
    primary = cluster.wait_primary()
    connection = primary.connect()
    with connection.cursor() as cursor:
        cursor.execute("create extension citext")
        cursor.execute("create table names (name citext primary key); insert into names values ('Alice'), ('Bob')")
        cursor.execute("create table spaced (n int primary key, filler text) tablespace space")
        cursor.execute("insert into spaced select n, repeat('x', 100) from generate_series(1, 20000) n")
        cursor.execute("create unlogged table scratch as select generate_series(1, 100) n")
        cursor.execute("select lo_from_bytea(4242, convert_to(repeat('large', 5000), 'UTF8'))")
    connection.close()
    return contents(primary)


def contents(node):
    return wait_for(lambda: {name: node.sql(query) for name, query in CONTENTS.items()}, f"an answer of {node}")


def assert_version(cluster, major, nodes=None):
    """All these members run that version, and have left nothing of the other one. Returns the primary."""
    nodes = nodes or cluster.databases()
    primary = cluster.wait_healthy(nodes, 180)
    for node in nodes:
        running = wait_for(lambda: major_running(node), f"an answer of {node}")  # it may restart for a logical slot
        assert (running, major_on_disk(node)) == (major, major), node
        wait_for(lambda: not Path(node.data + ".upgrade").exists(), f"the other version's files to go on {node}")
        if os.path.exists(space_of(node)):
            wait_for(lambda: [name.split("_")[1] for name in os.listdir(space_of(node))] == [str(major)],
                     f"the other version's tablespace to go on {node}")
    return primary


def amcheck(node, major):
    password = node.superuser()["password"]
    run([os.path.join(programs_of(major), "pg_amcheck"), "--install-missing", "--heapallindexed", "--host",
         node.address, "--port", node.pg_port, "--username", node.superuser()["username"], "postgres"],
        env=environment(PGPASSWORD=password))


def pg_upgrade_by_hand(cluster, primary):
    """The directory with the new database."""
    new = os.path.join(primary.directory, "new")
    cluster.cli("pause", "--wait")
    for node in cluster.nodes:
        assert node.stop() == 0
    for node in sorted(cluster.nodes, key=lambda node: node is not primary):
        run([f"{bin_dir()}/pg_ctl", "stop", "-D", node.data])
    run([f"{bin_dir()}/initdb", "-D", new, "-U", "postgres", "--data-checksums", "--encoding=UTF8", "--locale=C.UTF-8"])
    run([f"{bin_dir()}/pg_upgrade", "-b", bin_dir(), "-B", bin_dir(), "-d", primary.data, "-D", new, "-U", "postgres"],
        cwd=primary.directory)
    run(["cp", f"{primary.data}/patroni.dynamic.json", new])
    return new
