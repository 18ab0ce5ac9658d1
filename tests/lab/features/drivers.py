"""Applications with each driver of docs/connect/drivers.md, configured as `pgquorum dsn` prints, and a pulled cable.

Each client in writers/ runs one connection per mode, and prints "MODE EPOCH" at its first commit on each primary.
`busy` inserts every 100 ms, `idle` waits for a line on standard input, and `waiting` is in a long statement. Each
pauses as long after an error: all share this machine with the cluster, and faster logins would delay its failover.
pgJDBC also has `stream`, which reads the logical slot `cdc` and prints at its first change from each primary.
Some have `impatient`, which cancels an insert after a second, repeats it until it succeeds, and prints its number.
A mode such as `+1000` asks for the sums of that and 0, 1, 2 and so on, and prints "MODE NUMBER ANSWER" for each.
pgJDBC and pgx also have modes such as `order-1` and `transaction-2`, which write orders in one statement or in a short
transaction. They print "MODE NUMBER OUTCOME" for each: `ok`, `failed`, or `failed-after-begin`.
"""

import contextlib
import json
import os
import subprocess
import threading
import time
from pathlib import Path

from lab.backends.namespaces import command
from lab.backends.vip import CabledHost, Machine, VipCluster
from lab.checkers import OK, Op
from lab.features.haproxy import PRIMARY_PORT, PROGRAMS, haproxy
from lab.features.pgbouncers import PROGRAM
from lab.host import Host, init_cluster
from lab.ports import free_ports
from lab.processes import environment, popen_user, wait_for
from lab.sql import query
from lab.writer import Ledger

WRITERS = Path(__file__).with_name("writers")
MODES = ("busy", "idle", "waiting")
JDBC = "/usr/share/java/postgresql.jar"
# scripts/dev/node-postgres fills it: bin/node, and debian/ and npm/, each with node_modules/.
NODE_MODULES = os.environ.get("PGQUORUM_TEST_NODE_MODULES")
DRIVERS = os.environ.get("PGQUORUM_TEST_DRIVERS")  # scripts/dev/drivers fills it
HIKARI = f"{DRIVERS}/jars/*"
HAS_JDBC = bool(DRIVERS) and os.path.exists(JDBC)
DEBIAN = ["/usr/bin/python3"]  # its psycopg2 uses Debian's libpq, while that of the tests brings its own
PYPI = [f"{DRIVERS}/python/bin/python"]
JAVA = [f"{DRIVERS}/bin/java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
# Each driver's form of `dsn`, and its program. libpq is Debian's psycopg2; debian and npm are node-postgres.
WRITER_OF = {
    "libpq": ("uri", [*DEBIAN, WRITERS / "writer.py", "psycopg2"]),
    "psycopg 3": ("uri", [*PYPI, WRITERS / "writer.py", "psycopg"]),
    "jdbc": ("jdbc", [*JAVA, "-cp", f"{JDBC}:.", "Writer"]),
    "HikariCP": ("jdbc", [*JAVA, "-cp", f"{HIKARI}:.", "HikariWriter"]),
    "pgx": ("pgx", [f"{DRIVERS}/go-writer", "pgx"]),
    "lib/pq": ("go", [f"{DRIVERS}/go-writer", "lib/pq"]),
    "asyncpg": ("asyncpg", [*PYPI, WRITERS / "writer_asyncpg.py"]),
    "Debian's asyncpg": ("asyncpg", [*DEBIAN, WRITERS / "writer_asyncpg.py"]),
    **{name: ("node", ["env", f"NODE_PATH={NODE_MODULES}/{name}/node_modules", f"{NODE_MODULES}/bin/node",
                       WRITERS / "writer.js"])
       for name in ("debian", "npm")},
    **{name: ("postgres.js", [f"{DRIVERS}/bin/node", WRITERS / "writer_postgres.js",
                              f"{DRIVERS}/npm/node_modules/{module}/src/index.js"])
       for name, module in {"postgres.js": "postgres4", "postgres.js 3": "postgres3"}.items()},
}
JAVA_SOURCES = {"jdbc": (JDBC, WRITERS / "Writer.java"), "HikariCP": (HIKARI, WRITERS / "hikari/HikariWriter.java")}
STATEMENTS = {"INSERT": "insert into writes default values returning current_setting('pgquorum.epoch')::int as epoch",
              "WAIT": "select pg_sleep(3600)", "SUM": "select (select $1::int from pg_sleep(0.001)) ",
              "ORDER": "insert into orders values ($1, $2)"}
SHORT_KEEPALIVES = ("net.ipv4.tcp_keepalive_time=1", "net.ipv4.tcp_keepalive_intvl=1")


class PooledHost(Host):
    """Without systemd, so the test runs the PgBouncer that `init`, `join` or `pgbouncer setup` has configured."""

    pooler = None

    def start_pooler(self, program=PROGRAM):
        with open(Path(self.directory, "pgbouncer.log"), "ab") as log:
            self.pooler = subprocess.Popen([*self.launcher, program, Path(self.directory, "pgbouncer.ini")],
                                           stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment(),
                                           **({} if self.launcher else popen_user()))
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


class LoopbackPooledHost(PooledHost):
    def __init__(self, cluster, name):
        super().__init__(cluster, name)
        self.pooler_port, = free_ports(1)

    def setup(self, *arguments, **more):
        port = ["--pgbouncer-port", self.pooler_port] if self.binary == self.cluster.binary else []
        return super().setup(*arguments, *port, **more)


class ApplicationHost(CabledHost, PooledHost):
    def setup(self, *arguments, **more):
        self.pooler_port = 6430 + int(self.address.split(".")[-1])  # the hosts share a socket directory
        return super().setup(*arguments, "--pgbouncer-port", self.pooler_port, **more)


@contextlib.contextmanager
def application_cluster(pgbouncer=True, with_vip=True, bin_dir=None, **more):
    """Three hosts with `init`'s defaults, a virtual IP, PgBouncer with transaction pooling and the database `app`."""
    with VipCluster(size=0, **more) as cluster:
        options = [*["--vip", cluster.vip] * with_vip, "--database", "app",
                   *["--pgbouncer", "--pool-mode=transaction"] * pgbouncer]
        init_cluster(lambda **_: cluster, options=options, host_type=ApplicationHost, bin_dir=bin_dir)
        for host in cluster.nodes if pgbouncer else ():
            host.start_pooler()
        cluster.password = Path(cluster.created["password_file"]).read_text().strip()
        query(cluster.created["uri"], "create table writes (at timestamptz default now())", password=cluster.password)
        yield cluster


def printed(cluster, *options):
    return cluster.cli("dsn", "--dbname=app", "--username=app", *options).stdout.strip()


class Client:
    """`driver` is in WRITER_OF, and `options` are those of `dsn`. `sysctl` are settings of its host. `override` is
    appended to the string, and `arguments` are the NAME=VALUE that the application passes beside it."""

    def __init__(self, driver, *options, modes=MODES, sysctl=(), override="", arguments=()):
        self.driver, self.options, self.modes, self.sysctl = driver, options, modes, sysctl
        self.override, self.arguments = override, arguments
        self.ledgers = {}  # by mode; the programs report only the first commit of each epoch

    def __repr__(self):
        return " ".join((self.driver, *self.options, *self.sysctl, *self.arguments, self.override)).strip()

    def string(self, cluster, form):
        return printed(cluster, "-f", form, *self.options)

    def command(self, cluster):
        form, program = WRITER_OF[self.driver]
        if self.driver in JAVA_SOURCES:
            jars, source = JAVA_SOURCES[self.driver]
            if not Path(cluster.directory, f"{source.stem}.class").exists():
                command(f"{DRIVERS}/bin/javac", "-J-XX:TieredStopAtLevel=1", "-cp", jars, "-d", cluster.directory,
                        source)
        return [*program, self.string(cluster, form) + self.override, *self.arguments]

    @contextlib.contextmanager
    def running(self, cluster, machine):
        if self.sysctl:
            command(*machine.enter, "sysctl", "-w", *self.sysctl)
        variables = environment(PGPASSWORD=cluster.password, MODES=" ".join(self.modes), **STATEMENTS)
        self.ledgers = {mode: Ledger() for mode in self.modes}
        self.log = Path(cluster.directory, f"client-{machine.address}-{id(self)}.log")
        with open(self.log, "w") as log, subprocess.Popen([*machine.enter, *self.command(cluster)], env=variables,
                                                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                                                          cwd=cluster.directory, text=True) as self.process:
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
            self.ledgers[mode].append(op := Op(id=0, begun=time.monotonic(), client=mode, epoch=int(epoch)))
            self.ledgers[mode].end(op, OK)

    def has_committed(self, epoch):
        """In every mode, on that primary or a later one."""
        if not all(ledger.first_above(epoch - 1) for ledger in self.ledgers.values()):
            raise ValueError(self, self.ledgers, self.log.read_text()[-1000:])
        return True

    def errors(self, mode):
        """What that session has seen in the last run."""
        return [line for line in self.log.read_text().splitlines() if line.startswith(f"{mode}: ")]


def plain_string(form, host, port):
    """With no option but TLS."""
    if form == "jdbc":
        return f"jdbc:postgresql://{host}:{port}/app?user=app&sslmode=require"
    if form == "node":
        return json.dumps({"host": host, "port": port, "user": "app", "database": "app",
                           "ssl": {"rejectUnauthorized": False}})
    return f"postgresql://app@{host}:{port}/app?sslmode=require"


class PlainClient(Client):
    """Has the virtual IP, and no option but TLS."""

    def __repr__(self):
        return f"{self.driver} with the plain URL"

    def string(self, cluster, form):
        return plain_string(form, cluster.host, cluster.nodes[0].pg_port)


class ProxiedClient(Client):
    """Has HAProxy on its host, and no option but TLS."""

    def __init__(self, driver, program=PROGRAMS["installed"]):
        super().__init__(driver)
        self.program = program

    def __repr__(self):
        return f"{self.driver} through HAProxy"

    def string(self, cluster, form):
        return plain_string(form, "127.0.0.1", PRIMARY_PORT)

    @contextlib.contextmanager
    def running(self, cluster, machine):
        with haproxy(cluster, machine, program=self.program), super().running(cluster, machine):
            yield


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
    return {(client, mode): ledger.first_above(epoch).ended - cut
            for client in clients for mode, ledger in client.ledgers.items()}


def pull_cable(cluster, clients, idle_seconds=0.0):
    """As write_through(), for the loss of the primary's host, which is then brought back."""
    old = cluster.settle()
    seconds = write_through(cluster, clients, old, old.machine.pull_cable, idle_seconds)
    bring_back(old)
    return seconds


def bring_back(host):
    host.boot_again()
    wait_for(lambda: host.status("/replica") == 200, f"{host} to return")
    if host.pooler is not None:
        host.start_pooler()


def libpq_clients():
    return [Client("libpq"), Client("libpq", "--via=vip"), Client("libpq", "--via=pgbouncer")]


def jdbc_clients():
    return [Client("jdbc", "--via=vip"), Client("jdbc", "--via=vip", sysctl=SHORT_KEEPALIVES),
            Client("jdbc", "--answer-timeout=2"),
            Client("jdbc", "--via=pgbouncer", "--answer-timeout=2")]


def node_clients():
    return [Client("debian"), Client("npm")]


def other_clients():
    return [Client("psycopg 3"), Client("psycopg 3", "--via=vip"), Client("pgx"), Client("lib/pq"),
            Client("postgres.js"), Client("asyncpg"), Client("HikariCP", "--via=vip"),
            Client("HikariCP", "--via=vip", sysctl=SHORT_KEEPALIVES),
            Client("HikariCP", "--answer-timeout=2", arguments=["validationTimeout=250"])]
