"""Real PgBouncer processes beside a cluster, configured by conf/pgbouncer-managed.ini for transaction pooling, and
pgbench through them."""

import contextlib
import os
import pathlib
import re
import select
import shutil
import signal
import socket
import subprocess
import threading

from lab.cluster import PASSWORD, ROOT, merge
from lab.plain_postgres import bin_dir
from lab.ports import free_ports
from lab.processes import environment, popen_user, run, wait_for
from lab.sql import connect, query

PROGRAM = "/usr/sbin/pgbouncer"
DEBIAN_13 = os.environ.get("PGQUORUM_TEST_PGBOUNCER13")  # scripts/dev/pgbouncer13 unpacks it
ADMIN_PASSWORD = "console " + PASSWORD


class PgBouncer:
    def __init__(self, cluster, name, listen="127.0.0.1"):
        self.cluster = cluster
        self.directory = pathlib.Path(cluster.directory, f"pgbouncer-{name}")
        self.include = self.directory / "databases.ini"
        self.ini = self.directory / "pgbouncer.ini"
        self.port, = free_ports(1)
        self.process = None
        cluster.make_directory(self.directory)
        text = pathlib.Path(ROOT, "conf", "pgbouncer-managed.ini").read_text()
        for old, new in (
            ("/var/lib/pgquorum/pgbouncer-databases.ini", self.include),
            ("pool_mode = session\ndefault_pool_size = 100\nserver_idle_timeout = 2\n", "pool_mode = transaction\n"),
            ("server_connect_timeout = 15", "server_connect_timeout = 2"),
            ("listen_addr = *", f"listen_addr = {listen}"),
            ("listen_port = 6432", f"listen_port = {self.port}"),
            ("/var/run/postgresql", self.directory),
            ("/etc/pgbouncer/userlist.txt", self.directory / "userlist.txt"),
        ):
            assert old in text, f"{old!r} is not in the sample"
            text = text.replace(old, str(new))
        self.write(self.ini, text)
        self.write(self.include, "")
        self.write(self.directory / "userlist.txt", f'"postgres" "{PASSWORD}"\n"admin" "{ADMIN_PASSWORD}"\n')

    def write(self, path, text):
        path.write_text(text)
        self.cluster.give(path)

    def allow_admin(self):
        """For agents that reach the console by TCP. Returns their login."""
        self.write(self.ini, self.ini.read_text() + "admin_users = admin\n")
        return {"username": "admin", "password": ADMIN_PASSWORD, "sslmode": "disable"}

    def start(self):
        with open(self.directory / "log", "ab") as log:
            self.process = subprocess.Popen([PROGRAM, self.ini], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            env=environment(), **popen_user())
        wait_for(lambda: socket.create_connection(("127.0.0.1", self.port)).close() is None, "PgBouncer to listen")

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def log(self):
        return (self.directory / "log").read_text()

    def admin(self, command):
        """The console's output, with errors."""
        result = run([os.path.join(bin_dir(), "psql"), "-XAt", "-h", self.directory, "-p", self.port, "-U", "pgbouncer",
                      "-c", command, "pgbouncer"], check=False)
        return result.stdout + result.stderr

    def paused(self):
        answer = self.admin("PAUSE pgbouncer")
        assert "already suspended/paused" in answer or "cannot pause admin db" in answer, answer
        return "already" in answer

    def dsn(self, dbname="postgres"):
        return f"host=127.0.0.1 port={self.port} user=postgres password='{PASSWORD}' dbname={dbname} connect_timeout=2"

    def connect(self, dbname="postgres"):
        return connect(self.dsn(dbname))

    def wait_serves(self, node, dbname="postgres"):
        def serves():
            if self.paused():  # a query would wait
                return False
            return query(self.dsn(dbname), "select inet_server_port(), pg_is_in_recovery()") == [(node.pg_port, False)]

        wait_for(serves, f"{self.directory.name} to lead to {node}")

    def section(self):
        return {"include_file": str(self.include), "host": str(self.directory), "port": self.port}


@contextlib.contextmanager
def running(poolers):
    try:
        for pooler in poolers:
            pooler.start()
        yield
    except BaseException:
        for pooler in poolers:
            if pooler.process is not None:
                lines = [line for line in pooler.log().splitlines() if "login attempt" not in line]
                print(f"---- {pooler.directory.name}\n" + "\n".join(lines[-60:]))
        raise
    finally:
        for pooler in poolers:
            pooler.kill()


def configure(node, **section):
    node.extra = merge(node.extra, {"pgbouncer": section})
    node.write_config()


def one_per_node(cluster, **section):
    """Maps each node to its PgBouncer. Starts nothing."""
    poolers = {node: PgBouncer(cluster, node.name) for node in cluster.nodes}
    for node, pooler in poolers.items():
        configure(node, **pooler.section(), **section)
    return poolers


def reported(node):
    return node.rest("/patroni")[1]["pgquorum"]["pgbouncer"]


def records(node):
    return list(pathlib.Path(node.raft).glob("pgbouncer-*.paused"))


def wait_routed(cluster, poolers, dbname="postgres"):
    """The cluster is healthy, every pooler leads to the primary, and no pause is on record. Returns the primary."""
    primary = cluster.wait_healthy()
    for pooler in poolers.values():
        pooler.wait_serves(primary, dbname)
    wait_for(lambda: not any(records(node) for node in cluster.nodes), "no record of a pause")
    return primary


def switch_over(cluster):
    """Returns the new primary."""
    old = cluster.wait_healthy()
    answers = []

    def accepted():
        answers.append(old.rest("/switchover", "POST", {"leader": old.name}, timeout=60))
        return answers[-1][0] != 412  # no standby is eligible yet

    wait_for(accepted, "a switchover")
    assert answers[-1][0] == 200, answers[-1]
    return cluster.wait_primary(other_than=old)


class Pgbench:
    """The TPC-B-like script, run through each of the ports until finish()."""

    def __init__(self, cluster, ports, *options, scale=1):
        self.cluster = cluster
        self.directory = pathlib.Path(cluster.directory, "pgbench")
        shutil.rmtree(self.directory, ignore_errors=True)
        cluster.make_directory(self.directory)
        primary = cluster.wait_healthy()
        run(self.command(primary.address, primary.pg_port, "-i", "-q", "-s", scale),
            env=environment(PGPASSWORD=PASSWORD), limit=600)
        cluster.wait_caught_up()
        self.processes = [
            subprocess.Popen(self.command("127.0.0.1", port, "-n", "-T", 86400, "-l", *options), cwd=self.directory,
                             text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                             env=environment(PGPASSWORD=PASSWORD), **popen_user())
            for port in ports
        ]

    @staticmethod
    def command(host, port, *options):
        words = (os.path.join(bin_dir(), "pgbench"), "-h", host, "-p", port, "-U", "postgres", *options)
        return [str(word) for word in words] + ["postgres"]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
            process.communicate()

    def value(self, query):
        return wait_for(lambda: self.cluster.wait_primary().sql(query), query)[0][0]

    def wait_progress(self, transactions=20):
        next_xid = "select txid_snapshot_xmax(txid_current_snapshot())"
        goal = self.value(next_xid) + transactions

        def reached():
            for process in self.processes:
                assert process.poll() is None, process.stdout.read()
            return self.value(next_xid) >= goal

        wait_for(reached, "transactions of pgbench")

    def finish(self):
        """Checks that no transaction failed and none was lost. Returns their latencies in seconds."""
        processed = 0
        for process in self.processes:
            process.send_signal(signal.SIGALRM)  # as at the end of -T
            output = process.stdout.read()
            assert process.wait() == 0 and not re.search(r"error|abort|failed transactions: [1-9]", output), output
            processed += int(re.search(r"actually processed: (\d+)", output)[1])
        assert self.value("select count(*) from pgbench_history") == processed
        return [int(line.split()[2]) / 1e6 for log in self.directory.iterdir() for line in log.read_text().splitlines()]


class ConsoleTap:
    """Forwards TCP to a PgBouncer, and calls a function once, just before or after a given command has passed."""

    def __init__(self, target):
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.trap = None
        self.sprung = threading.Event()
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def arm(self, command, delivered, action):
        self.sprung.clear()
        self.trap = (command.encode() + b"\0", delivered, action)

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.forward, args=(self.listener.accept()[0],), daemon=True).start()

    def forward(self, agent):
        with agent, contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as console:
            while True:
                source = select.select([agent, console], [], [])[0][0]
                data = source.recv(65536)
                if not data:
                    return
                if source is agent and self.trap and data[5:] == self.trap[0]:
                    (_, delivered, action), self.trap = self.trap, None
                    if delivered:
                        console.sendall(data)
                        console.recv(65536)
                    action()
                    self.sprung.set()
                    return
                (console if source is agent else agent).sendall(data)
