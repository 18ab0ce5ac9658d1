"""Runs the examples of docs/restore/staging.md."""

import os
import shlex
from pathlib import Path

import psycopg2
import pytest

from lab import isolation
from lab.features.backups import archive, backed_up_cluster, backup
from lab.features.examples import examples, not_printed
from lab.host import Host
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.processes import environment, run, wait_for
from lab.sql import query
from lab.story import step

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")

PASSWORD, SCRIPT, MAKE, STRING, REFRESH = examples("restore/staging.md")
ODD = "it's a=b \\ c"
FEW_LINES = 12


class Shell:
    """Runs the page's commands in `home`, with this host's paths."""

    def __init__(self, host, home):
        self.host, self.home = host, home
        self.programs = home / "bin"
        self.programs.mkdir(parents=True)
        for name, line in (("sudo", 'exec "$@"'), ("pgquorum", f'exec {host.binary} -c {host.config_path} "$@"')):
            (self.programs / name).write_text(f"#!/bin/sh\n{line}\n")
            (self.programs / name).chmod(0o755)

    def type(self, commands, **more):
        commands = commands.replace("/etc/pgquorum/pgquorum.yml", str(self.host.config_path))
        commands = commands.replace("/var/lib/postgresql/*/pgquorum", str(self.host.data))
        return run(["sh", "-c", commands], cwd=self.home, as_root=True,
                   env=environment(PATH=f"{self.programs}:{os.environ['PATH']}"), **more)


def files_of(repository):
    return {path: (path.stat().st_mtime_ns, path.stat().st_size) for path in Path(repository).rglob("*")}


def is_refused(host, user, password):
    with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
        host.connect(user=user, password=password)
    return True


@pytest.fixture
def production(make_cluster):
    """It subscribes to `publisher` and has a foreign table there, in a database with an odd name."""
    cluster = backed_up_cluster(make_cluster, size=1)
    (primary,) = cluster.nodes
    cluster.publisher = publisher = PlainPostgres(os.path.join(cluster.directory, "publisher"), *free_ports(1))
    publisher.create()
    publisher.start("wal_level=logical")
    try:
        query(publisher.dsn(), "CREATE TABLE fed (n int); CREATE PUBLICATION p FOR TABLE fed")
        primary.sql("CREATE ROLE app LOGIN PASSWORD 'real'; CREATE ROLE \"Reports\" LOGIN PASSWORD 'real';"
                    "ALTER ROLE postgres PASSWORD 'real'; CREATE TABLE t (n int); GRANT ALL ON t TO app")
        primary.sql("CREATE DATABASE app OWNER app")
        primary.sql(f'CREATE DATABASE "{ODD}"')
        odd = primary.dsn(dbname="'it\\'s a=b \\\\ c'")
        login = psycopg2.extensions.parse_dsn(publisher.dsn())
        query(odd, f"""CREATE TABLE fed (n int); CREATE EXTENSION postgres_fdw;
            CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw
                OPTIONS (host '{login["host"]}', port '{login["port"]}', dbname 'postgres');
            CREATE USER MAPPING FOR PUBLIC SERVER far OPTIONS (user '{login["user"]}', password 'real');
            CREATE FOREIGN TABLE far_fed (n int) SERVER far OPTIONS (table_name 'fed'); SELECT FROM far_fed""")
        query(odd, f"CREATE SUBSCRIPTION s CONNECTION '{publisher.dsn()} password=real' PUBLICATION p")
        wait_for(lambda: query(odd, "SELECT 1 FROM pg_subscription_rel WHERE srsubstate = 'r'"), "the subscription")
        backup(cluster, "now")
        yield cluster
    finally:
        publisher.close()


def test_a_staging_copy(make_cluster, production):
    (primary,) = production.nodes
    host = Host(make_cluster(size=0), "staging")
    shell = Shell(host, Path(host.cluster.directory, "home"))
    shell.type(f"{PASSWORD.commands}\n{SCRIPT.commands}")
    password = (shell.home / "staging.password").read_text().strip()
    init, detach = MAKE.commands.splitlines()
    logins = [(name, "real") for name in ("app", "Reports", "postgres")]
    logins += [(role["username"], role["password"]) for role in primary.file()["postgresql"]["authentication"].values()]

    def sessions_at_publisher():
        return query(production.publisher.dsn(dbname="template1"),
                     "SELECT sessions FROM pg_stat_database WHERE datname = 'postgres'")

    def make_copy(row, repository):
        """Production is stopped meanwhile, so that every change would be the copy's."""
        primary.sql("INSERT INTO t VALUES (%s)", row)
        archive(production)
        primary.stop()
        wait_for(lambda: not query(production.publisher.dsn(dbname="template1"),
                                   "SELECT 1 FROM pg_stat_activity WHERE datname = 'postgres'"), "the worker to end")
        before = files_of(production.repository), sessions_at_publisher()

        words = shlex.split(init.replace("/mnt/backup", str(repository)))[2:]
        made = host.complete(*words, "--address", host.address, "--ignore-callers")
        ending = made["stderr"][made["stderr"].index("The cluster staging"):]
        assert not_printed(MAKE.shown, ending) == [] and len(ending.splitlines()) <= FEW_LINES, ending
        assert {"uri", "plain_uri", "dashboard", "ca_file", "token", "not_back"} <= made.keys()
        early = host.connect(user="app", password="real")
        shell.type(detach)

        with pytest.raises(psycopg2.OperationalError):
            early.cursor().execute("SELECT 1")
        assert all(is_refused(host, *login) for login in logins)
        assert query(shell.type(STRING.commands).stdout.strip(), "SELECT current_user", password=password) == [("app",)]
        assert host.value("SELECT count(*) FROM pg_subscription") == 0
        with pytest.raises(psycopg2.Error, match="user mapping not found"):
            query(host.dsn(dbname="'it\\'s a=b \\\\ c'"), "INSERT INTO far_fed VALUES (1)")
        host.sql("INSERT INTO t VALUES (0); SELECT pg_switch_wal(); CHECKPOINT")
        assert host.value("SHOW archive_mode") == "off"
        assert (files_of(production.repository), sessions_at_publisher()) == before
        assert query(production.publisher.dsn(), "SELECT slot_name FROM pg_replication_slots") == [("s",)]
        return made, sorted(n for n, in host.sql("SELECT n FROM t"))

    with step("neither script acts in production"):
        mistaken = Shell(primary, Path(production.directory, "home"))
        mistaken.type(SCRIPT.commands)
        assert "not in staging" in mistaken.type(detach, check=False).stderr
        refused = mistaken.type(REFRESH.commands, check=False)
        assert (refused.returncode, refused.stdout, refused.stderr) == (1, "", "")
        primary.connect(user="app", password="real").close()

    with step("the first copy"):
        assert make_copy(1, production.repository)[1] == [0, 1]

    with step("a refresh, from a read-only mount"):
        primary.start()
        production.settle()
        host.stop()  # as systemd would for `reset`
        host.cluster.nodes.clear()
        shell.type(REFRESH.commands)
        assert not list(Path(host.data).parent.glob(f"{Path(host.data).name}.reset-*"))
        mount = Path(host.cluster.directory, "mount")
        mount.mkdir()
        run(["mount", "--bind", "-o", "ro", production.repository, mount], as_root=True)
        try:
            made, rows = make_copy(2, mount)
        finally:
            run(["umount", mount], as_root=True)
        assert rows == [0, 1, 2]

    with step("the cluster's own logins still work"):
        Host(host.cluster, "second").join(made["token"])
        host.cluster.settle()
