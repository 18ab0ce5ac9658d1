"""Applications with libpq, pgJDBC and node-postgres, configured as `pgquorum dsn` prints, and a pulled cable.

Each client in writers/ runs one connection per mode, and prints "MODE EPOCH" at its first commit on each primary.
`busy` inserts every 100 ms, `idle` waits for a line on standard input, and `waiting` is in a long statement. Each
pauses as long after an error: all share this machine with the cluster, and faster logins would delay its failover.
pgJDBC also has `stream`, which reads the logical slot `cdc` and prints at its first change from each primary.
"""

import contextlib
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

import psycopg2

from lab.backends.vip import CAPABILITIES, Machine, VipCluster, VipNode, command
from lab.features.pgbouncers import PROGRAM
from lab.host import Host
from lab.processes import environment, popen_user, wait_for

WRITERS = Path(__file__).with_name("writers")
MODES = ("busy", "idle", "waiting")
JDBC = "/usr/share/java/postgresql.jar"
# scripts/dev/node-postgres fills it: debian/ and npm/, each with node_modules/.
NODE_MODULES = os.environ.get("PGQUORUM_TEST_NODE_MODULES")
STATEMENTS = {"INSERT": "insert into writes default values returning current_setting('pgquorum.epoch')::int as epoch",
              "WAIT": "select pg_sleep(3600)"}
SHORT_KEEPALIVES = ("net.ipv4.tcp_keepalive_time=1", "net.ipv4.tcp_keepalive_intvl=1")


class PooledHost(Host):
    """Without systemd, so the test runs the PgBouncer that `init`, `join` or `pgbouncer setup` has configured."""

    enter, pooler = (), None

    def start_pooler(self):
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"] if self.enter else []
        with open(Path(self.directory, "pgbouncer.log"), "ab") as log:
            self.pooler = subprocess.Popen([*self.enter, *user, PROGRAM, Path(self.directory, "pgbouncer.ini")],
                                           stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment(),
                                           **({} if self.enter else popen_user()))
        wait_for(self.pooler_is_well, f"the PgBouncer of {self}")

    def pooler_is_well(self):
        pooler, = self.rest("/patroni")[1]["pgquorum"]["pgbouncer"]
        if pooler["state"] != "active" or "error" in pooler:
            raise ValueError(pooler, Path(self.directory, "pgbouncer.log").read_text()[-2000:])
        return True

    def kill_all(self):
        if self.pooler is not None:
            self.pooler.kill()
            self.pooler.wait()
        super().kill_all()


class CabledHost(PooledHost):
    """In a network namespace of its own."""

    launcher, capabilities = VipNode.launcher, CAPABILITIES

    def __init__(self, cluster, number):
        super().__init__(cluster, f"n{number}")
        self.machine = Machine(cluster.network, number)
        self.address, self.enter = self.machine.address, self.machine.enter
        self.pg_port, self.pooler_port = 5440, 6430 + number  # the hosts share a socket directory

    def run_setup(self, words, **more):
        return subprocess.run([*self.launcher, *map(str, words)], stdin=subprocess.DEVNULL, capture_output=True,
                              text=True, env=environment(), cwd="/", **more)

    def setup(self, *arguments, **more):
        """The sockets of the servers, which have the same port, must not meet."""
        result = super().setup(*arguments, "--address", self.address, "--pgbouncer-port", self.pooler_port, **more)
        path = Path(self.config_path)
        if result["changed"] and path.exists():
            sockets = self.file()["postgresql"]["parameters"]["unix_socket_directories"]
            path.write_text(path.read_text().replace(f"directories: {sockets}", f"directories: {self.directory}"))
        return result


@contextlib.contextmanager
def application_cluster():
    """Three hosts with `init`'s defaults, a virtual IP, PgBouncer and the database `app`."""
    with VipCluster(size=0) as cluster:
        first, *others = hosts = [CabledHost(cluster, number) for number in (1, 2, 3)]
        made = first.complete("init", "--ignore-callers", "--vip", cluster.vip, "--database", "app", "--pgbouncer")
        for host in others:
            host.join(made["token"])
        for host in hosts:
            host.start_pooler()
        cluster.password = Path(made["password_file"]).read_text().strip()
        with contextlib.closing(psycopg2.connect(made["uri"], password=cluster.password)) as connection, connection:
            connection.cursor().execute("create table writes (at timestamptz default now())")
        cluster.settle()
        yield cluster


def printed(cluster, *options):
    return cluster.cli("dsn", "--dbname=app", "--username=app", *options).stdout.strip()


class Client:
    """`driver` is libpq, jdbc, debian or npm; the last two are node-postgres. `sysctl` are settings of its host."""

    def __init__(self, driver, *options, modes=MODES, sysctl=()):
        self.driver, self.options, self.modes, self.sysctl = driver, options, modes, sysctl
        self.commits = {}  # mode: [(epoch, time)]

    def __repr__(self):
        return " ".join((self.driver, *self.options, *self.sysctl))

    def command(self, cluster):
        if self.driver == "libpq":
            return [sys.executable, WRITERS / "writer.py", printed(cluster, "-f", "uri", *self.options)]
        if self.driver == "jdbc":
            if not Path(cluster.directory, "Writer.class").exists():
                command("javac", "-J-XX:TieredStopAtLevel=1", "-cp", JDBC, "-d", cluster.directory,
                        WRITERS / "Writer.java")
            return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp",
                    f"{JDBC}:{cluster.directory}", "Writer", printed(cluster, "-f", "jdbc", *self.options)]
        return ["node", WRITERS / "writer.js", printed(cluster, "-f", "node", *self.options)]

    @contextlib.contextmanager
    def running(self, cluster, machine):
        if self.sysctl:
            command(*machine.enter, "sysctl", "-w", *self.sysctl)
        variables = environment(PGPASSWORD=cluster.password, MODES=" ".join(self.modes), **STATEMENTS,
                                NODE_PATH=f"{NODE_MODULES}/{self.driver}/node_modules")
        self.commits = {mode: [] for mode in self.modes}
        self.log = Path(cluster.directory, f"client-{machine.address}.log")
        with open(self.log, "w") as log, subprocess.Popen([*machine.enter, *self.command(cluster)], env=variables,
                                                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                                                          text=True) as self.process:
            reader = threading.Thread(target=self.read)
            reader.start()
            try:
                yield
            finally:
                self.process.kill()
                reader.join()

    def read(self):
        for line in self.process.stdout:
            mode, epoch = line.split()
            self.commits[mode].append((int(epoch), time.monotonic()))

    def has_committed(self, epoch):
        """In every mode, on that primary or a later one."""
        if not all(commits and commits[-1][0] >= epoch for commits in self.commits.values()):
            raise ValueError(self, self.commits, self.log.read_text()[-1000:])
        return True


def write_through(cluster, clients, old, cut_off, idle_seconds=0.0):
    """Calls cut_off() while the clients use the primary `old`, and waits until all write again.
    Returns the seconds from the cut to that commit, by client and mode."""
    epoch = old.epoch()
    with contextlib.ExitStack() as stack:
        for number, client in enumerate(clients, 101):
            machine = stack.enter_context(contextlib.closing(Machine(cluster.network, number)))
            stack.enter_context(client.running(cluster, machine))
        wait_for(lambda: all(client.has_committed(epoch) for client in clients), "the clients to write")
        sleepers = sum("waiting" in client.modes and "--answer-timeout" not in repr(client) for client in clients)
        wait_for(lambda: old.value("select count(*) from pg_stat_activity where wait_event = 'PgSleep' and "
                                   "query_start < now() - interval '0.3 s'") >= sleepers, "acknowledged statements")
        cut_off()
        cut = time.monotonic()
        time.sleep(idle_seconds)
        for client in clients:
            print(file=client.process.stdin, flush=True)
        wait_for(lambda: all(client.has_committed(epoch + 1) for client in clients), "the clients to write again")
    return {(client, mode): min(at for number, at in commits if number > epoch) - cut
            for client in clients for mode, commits in client.commits.items()}


def pull_cable(cluster, clients, idle_seconds=0.0):
    """As write_through(), for the loss of the primary's host, which is then brought back."""
    old = cluster.settle()
    seconds = write_through(cluster, clients, old, lambda: command("ip", "link", "set", old.machine.port, "nomaster"),
                            idle_seconds)
    old.kill_all()
    wait_for(lambda: not old.machine.has(cluster.vip), "the address to expire")
    command("ip", "link", "set", old.machine.port, "master", "lab")
    old.start()
    wait_for(lambda: old.status("/replica") == 200, f"{old} to return")
    old.start_pooler()
    return seconds


def libpq_clients():
    return [Client("libpq"), Client("libpq", "--via=vip"), Client("libpq", "--via=pgbouncer")]


def jdbc_clients():
    """As printed, pgJDBC does not notice the loss while it waits for an answer."""
    return [Client("jdbc", "--via=vip", modes=("idle",)), Client("jdbc", "--via=vip", sysctl=SHORT_KEEPALIVES),
            Client("jdbc", "--answer-timeout=2"),
            Client("jdbc", "--via=pgbouncer", "--answer-timeout=2")]


def node_clients():
    return [Client("debian"), Client("npm")]
