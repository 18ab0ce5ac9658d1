"""A pgquorum cluster on loopback: nodes as processes of this machine, everything below one directory."""

import http.client
import json
import os
import shutil
import signal
import subprocess
import time
import weakref
from contextlib import closing

import yaml

from lab import checkers, holds, processes
from lab.plain_postgres import bin_dir, temporary_directory
from lab.ports import free_ports
from lab.processes import Timeout, alive, environment, popen_user, run, run_user, wait_for
from lab.sql import connect
from lab.writer import Writers, create_table

ROOT = os.path.realpath(os.path.join(os.path.dirname(__file__), "..", ".."))
BINARY = os.environ.get("PGQUORUM_BINARY", os.path.join(ROOT, "build", "src", "pgquorum"))
PASSWORD = "secret of the test"

# What a bootstrap adds to the dynamic configuration.
BOOTSTRAP_ADDS = {"scope_in_application_name": True}

# What a crash of ours or a sanitizer leaves in a log.
BAD_WORDS = ("AddressSanitizer", "LeakSanitizer", "runtime error:", "Assertion `", "stack smashing")

# Obstacles that the configuration asks for. In mode `on` only the synchronous standbys can take over.
INTENDED = {None, "witness", "nofailover", "standby_site"}


class Node:
    address = "127.0.0.1"
    clients = "127.0.0.1/32"  # who may connect, besides ::1
    launcher = ()  # first words of the agent's command; they must also change the user

    def __init__(self, cluster, name, pg_port, rest_port, peer_port):
        self.cluster, self.name = cluster, name
        self.pg_port, self.rest_port, self.peer_port = pg_port, rest_port, peer_port
        self.directory = os.path.join(cluster.directory, name)
        self.data = os.path.join(self.directory, "data")
        self.raft = os.path.join(self.directory, "raft")
        self.config_path = os.path.join(self.directory, "pgquorum.yml")
        self.log_path = os.path.join(self.directory, "log")
        self.mark = f"{cluster.directory}/{name}"
        self.extra = {}  # merged over the configuration
        self.process = None
        self.ended = None  # the process, if the test has ended it or seen it end
        self.verb = "run"  # or "witness"
        self.binary = cluster.binary
        self.environ = {}
        cluster.make_directory(self.directory)

    def __repr__(self):
        return self.name

    # ---- configuration ----
    @property
    def peer_address(self):
        return f"{self.address}:{self.peer_port}"

    def config(self):
        partners = [node.peer_address for node in self.cluster.founders if node is not self]
        config = {
            "scope": self.cluster.scope,
            "name": self.name,
            "log": {"level": "DEBUG", "trace": os.path.join(self.directory, "trace")},
            "restapi": {
                "listen": f"{self.address}:{self.rest_port}",
                "connect_address": f"{self.address}:{self.rest_port}",
            },
            "raft": {
                "data_dir": self.raft,
                "self_addr": self.peer_address,
                "partner_addrs": partners,
                "password": "raft " + PASSWORD,
            },
            "bootstrap": {
                "dcs": self.cluster.dcs,
                "initdb": [{"encoding": "UTF8"}, {"locale": "C.UTF-8"}, "data-checksums", {"auth-host": "scram-sha-256"}],
            },
            "postgresql": {
                "listen": f"{self.address}:{self.pg_port}",
                "connect_address": f"{self.address}:{self.pg_port}",
                "data_dir": self.data,
                "bin_dir": bin_dir(),
                "pgpass": os.path.join(self.directory, "pgpass"),
                "use_pg_rewind": True,
                "authentication": {
                    "superuser": {"username": "postgres", "password": PASSWORD},
                    "replication": {"username": "replicator", "password": "replication " + PASSWORD},
                    "rewind": {"username": "rewind_user", "password": "rewind " + PASSWORD},
                },
                "parameters": {
                    "unix_socket_directories": self.directory,
                    "shared_buffers": "16MB",
                    # Goes with the data directory: in /dev/shm a killed server's would stay for ever.
                    "dynamic_shared_memory_type": "mmap",
                    "min_wal_size": "80MB",
                    # Beside the data directory, so that a clone does not take it away.
                    "logging_collector": "on",
                    "log_directory": os.path.join(self.directory, "pglog"),
                    "log_filename": "postgresql.log",
                    "log_line_prefix": "%m [%p] ",
                },
                "pg_hba": [
                    "local all all trust",
                    f"host all all {self.clients} scram-sha-256",
                    "host all all ::1/128 scram-sha-256",
                    f"host replication replicator {self.clients} scram-sha-256",
                    "host replication replicator ::1/128 scram-sha-256",
                ],
            },
        }
        return merge(merge(config, self.common()), self.extra)

    def common(self):
        """For subclasses: what all their nodes have over the above."""
        return {}

    def write_config(self):
        with open(self.config_path, "w", encoding="utf-8") as file:
            yaml.safe_dump(self.config(), file, sort_keys=False)
        self.cluster.give(self.config_path)

    # ---- the agent ----
    def start(self, output=None):
        assert self.process is None or self.process.poll() is not None, f"{self} runs already"
        with open(self.log_path, "ab") as log:
            log.write(f"---- start at {time.monotonic():.3f}\n".encode())
            log.flush()
            self.process = subprocess.Popen(
                [*self.launcher, self.binary, self.verb, self.config_path],
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=output or log,
                stderr=output or log,
                env=environment(HOME=self.directory, **{processes.MARK: self.mark}, **holds.variables(self), **self.environ),
                start_new_session=True,
                **({} if self.launcher else popen_user()),
            )

    def held_at(self, point):
        """A context in which this node waits at that point of src/holds/holds.def."""
        return holds.held_at(point, [self])

    def wait_exit(self, limit=60.0):
        """Exit code of the agent."""
        wait_for(lambda: self.process.poll() is not None, f"end of {self}", limit)
        self.ended = self.process
        return self.process.returncode

    def stop(self):
        """Orderly; returns the exit code."""
        self.process.send_signal(signal.SIGTERM)
        return self.wait_exit(120)

    def running(self):
        return self.process is not None and self.process.poll() is None

    def log(self):
        """What the agent logged since its last start."""
        with open(self.log_path, encoding="utf-8", errors="replace") as file:
            return file.read().rsplit("---- start at", 1)[-1]

    def whole_log(self):
        with open(self.log_path, encoding="utf-8", errors="replace") as file:
            return file.read()

    def complaints(self):
        """Lines of the log since the last start that are warnings or worse."""
        levels = (" WARNING: ", " ERROR: ", " CRITICAL: ")
        return [line for line in self.log().splitlines() if any(level in line for level in levels)]

    # ---- the data directory ----
    def watch_data(self):
        """A function that tells whether the data are still those of this moment, rewound or not, and no new copy."""
        path = os.path.join(self.data, "PG_VERSION")  # pg_rewind leaves it alone
        # Kept open: the inode number of a file that is removed and closed may go to its successor.
        descriptor = os.open(path, os.O_RDONLY)

        def same():
            return os.path.samestat(os.fstat(descriptor), os.stat(path))

        weakref.finalize(same, os.close, descriptor)
        return same

    # ---- processes ----
    def postmaster(self):
        """Pid of the postmaster, None when none runs on the data directory."""
        try:
            with open(os.path.join(self.data, "postmaster.pid"), encoding="ascii") as file:
                pid = int(file.readline())
        except (OSError, ValueError):
            return None
        return pid if pid in processes.working_in(self.data) else None

    def postgres_pids(self):
        return processes.working_in(self.data)

    def agent_pids(self):
        """Agent and guard, and what else they started that is not PostgreSQL."""
        postgres = set(self.postgres_pids())
        return [pid for pid in processes.with_mark(self.mark) if pid not in postgres]

    def pids(self):
        """pgBackRest lacks the mark, because the agent clears its environment."""
        return processes.with_descendants(processes.with_mark(self.mark) + self.postgres_pids())

    def guard(self):
        """Pid of the guard: has the mark, runs our program and is not the agent."""
        for pid in self.agent_pids():
            if pid != self.process.pid and os.path.dirname(os.readlink(f"/proc/{pid}/exe")) == self.cluster.directory:
                return pid
        return None

    def backends(self, words):
        """Children of the postmaster whose title contains `words`, e.g. "walreceiver"."""
        found = []
        for pid in self.postgres_pids():
            try:
                with open(f"/proc/{pid}/cmdline", "rb") as file:
                    if words.encode() in file.read():
                        found.append(pid)
            except OSError:
                pass
        return found

    def kill_agent(self):
        """The agent alone: guard and PostgreSQL stay."""
        self.process.kill()
        self.wait_exit()

    def kill_postmaster(self):
        pid = self.postmaster()
        assert pid, f"{self} has no postmaster"
        os.kill(pid, signal.SIGKILL)
        return pid

    def prevent_start(self):
        """Makes PostgreSQL's next start fail, in a way that neither a repair nor an earlier configuration cures."""
        path = os.path.join(self.data, "pg_notify")
        shutil.rmtree(path)
        with open(path, "x", encoding="utf-8"):
            self.cluster.give(path)

    def kill_all(self):
        """As when the machine loses power: agent, guard and all of PostgreSQL at once."""
        processes.kill(self.pids)
        if self.process is not None:
            self.process.wait()
        self.ended = self.process

    def freeze_all(self):
        return processes.freeze(self.pids)

    def freeze_agent(self):
        return processes.freeze(lambda: [self.process.pid])

    def freeze_postgres(self):
        return processes.freeze(self.postgres_pids)

    # ---- REST and SQL ----
    def connection(self, timeout):
        return http.client.HTTPConnection(self.address, self.rest_port, timeout=timeout)

    def rest(self, path, method="GET", body=None, timeout=5.0, headers=None):
        """(status, body): the body parsed where it is JSON, else as text."""
        connection = self.connection(timeout * processes.PATIENCE)
        try:
            data = json.dumps(body) if body is not None else None
            headers = dict(headers or {})
            if data is not None:
                headers.setdefault("Content-Type", "application/json")
            try:
                connection.request(method, path, body=data, headers=headers)
                response = connection.getresponse()
                text = response.read().decode()
            except http.client.HTTPException as error:
                raise OSError(f"HTTP: {error!r}") from error
            if "json" in (response.getheader("Content-Type") or "") and text:
                return response.status, json.loads(text)
            return response.status, text
        finally:
            connection.close()

    def status(self, path):
        """Status code only; None when nobody answers."""
        try:
            return self.rest(path)[0]
        except OSError:
            return None

    def metric(self, name):
        """The first sample of pgquorum_NAME."""
        (sample, *_) = (line for line in self.rest("/metrics")[1].splitlines() if line.startswith(f"pgquorum_{name}{{"))
        return int(sample.split()[-1])

    def dsn(self, **more):
        words = dict(
            host=self.address,
            port=self.pg_port,
            user="postgres",
            password=f"'{PASSWORD}'",
            dbname="postgres",
            connect_timeout=2,
            application_name="test",
        )
        words.update(more)
        return " ".join(f"{key}={value}" for key, value in words.items())

    def connect(self, **more):
        return connect(self.dsn(**{"connect_timeout": round(5 * processes.PATIENCE), **more}))

    def sql(self, statement, *values):
        """All rows; [] for a statement without."""
        with closing(self.connect(options="'-c statement_timeout=20s'")) as connection, connection.cursor() as cursor:
            cursor.execute(statement, values or None)
            return cursor.fetchall() if cursor.description else []

    def value(self, statement, *values):
        return self.sql(statement, *values)[0][0]

    def epoch(self):
        return int(self.value("select current_setting('pgquorum.epoch')"))

    def timeline(self):
        return self.rest("/patroni")[1]["timeline"]

    def system_id(self):
        return self.value("select system_identifier::text from pg_control_system()")


def check_ready(explained, leader, nodes):
    """Raises ValueError unless one node's answer to GET /explain shows `nodes` ready for the loss of `leader`."""
    rows = {row["name"]: row for row in explained["members"]}
    replication = explained["replication"]
    obstacles = [rows[node.name].get("obstacle_code") for node in nodes if node is not leader]
    intended = set(INTENDED)
    if replication["synchronous_mode"] == "on" and None in obstacles:
        intended.add("not_synchronous")
    voters = [node for node in nodes if node.extra.get("raft", {}).get("voter", True)]
    standby_sites = {site["name"] for site in explained.get("sites", []) if site.get("role") == "standby"}
    voters = [node for node in voters if rows[node.name].get("site") not in standby_sites]
    if len(nodes) == len(rows) and len(voters) >= 3 and explained["voters"]["reachable"] <= explained["voters"]["needed"]:
        raise ValueError(f"a new member has no vote yet: {explained}")
    ready = explained["quorum"] and explained["leader"] == leader.name and explained["leader_ready"]
    if not (ready and set(obstacles) <= intended and all("reason" in rows[node.name] for node in nodes)):
        raise ValueError(explained)


def merge(base, over):
    """Deep merge; None removes a key."""
    result = dict(base)
    for key, value in over.items():
        if value is None:
            result.pop(key, None)
        elif isinstance(value, dict) and isinstance(result.get(key), dict):
            result[key] = merge(result[key], value)
        else:
            result[key] = value
    return result


class Cluster:
    live = []  # for the logs of a failed test
    node_type = Node
    test_build = lag = False  # see holds.install()
    bin_dir = None  # for hosts that `init` or `join` sets up, if not the usual one

    def __init__(self, size=3, scope="demo", ttl=3, dcs=None, names=None):
        processes.own_shared_memory()
        self.scope = scope
        self.directory = self.make_root()
        self.binary = os.path.join(self.directory, "pgquorum")
        # A copy: the user that it runs as may not be able to look into our directory.
        shutil.copy(BINARY, self.binary)
        os.chmod(self.binary, 0o755)
        self.ttl = ttl
        self.dcs = merge(
            {
                "ttl": ttl,
                "loop_wait": 1,
                "retry_timeout": 1,
                "maximum_lag_on_failover": 1048576,
                "synchronous_mode": False,  # Patroni's default; None leaves it to pgquorum
                "postgresql": {"use_pg_rewind": True, "use_slots": True},
            },
            dcs or {},
        )
        self.tables = 0
        self.nodes = self.make_nodes(names or [f"n{number + 1}" for number in range(size)])
        self.founders = list(self.nodes)
        for node in self.nodes:
            node.write_config()
        Cluster.live.append(self)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def make_root(self):
        """The directory below which everything is."""
        return os.path.realpath(temporary_directory())

    def make_nodes(self, names):
        ports = free_ports(3 * len(names))
        return [self.node_type(self, name, *ports[3 * i : 3 * i + 3]) for i, name in enumerate(names)]

    def give(self, path):
        if run_user():
            shutil.chown(path, run_user(), run_user())

    def make_directory(self, path):
        os.makedirs(path, exist_ok=True)
        self.give(path)

    def add_node(self, label, /, **extra):
        """One more node, not among the founders; not started. Its directory is named `label`, and so is the
        node unless `extra`, merged over its configuration, says otherwise."""
        node = self.node_type(self, label, *free_ports(3))
        node.extra = extra
        node.write_config()
        self.nodes.append(node)
        return node

    def drop_node(self, node):
        node.kill_all()
        self.nodes.remove(node)

    def start(self):
        for node in self.nodes:
            node.start()
        return self

    def close(self):
        """Whatever happened: no process and no file of ours stays."""
        for node in self.nodes:
            try:
                processes.thaw(node.pids())
                node.kill_all()
            except (OSError, Timeout) as error:
                print(f"closing {node}: {error}")
        if self in Cluster.live:
            Cluster.live.remove(self)
        if not os.environ.get("PGQUORUM_TEST_KEEP"):
            for _ in range(5):
                shutil.rmtree(self.directory, ignore_errors=True)
                if not os.path.exists(self.directory):
                    break

    def held_at(self, point):
        """As Node.held_at(), for when any node may be the one."""
        return holds.held_at(point, self.nodes)

    # ---- state ----
    def primaries(self):
        """Nodes whose API says that they are the primary at this moment."""
        return [node for node in self.nodes if node.status("/primary") == 200]

    def primary(self):
        found = self.primaries()
        return found[0] if len(found) == 1 else None

    def wait_primary(self, other_than=None, limit=120.0):
        def condition():
            node = self.primary()
            if node is None or node is other_than or node.value("select pg_is_in_recovery()"):
                return None
            return node

        return wait_for(condition, f"a primary (other than {other_than})", limit)

    def members(self, node=None):
        """What GET /cluster says, by name."""
        nodes = [node] if node else [n for n in self.nodes if n.running()]
        return {m["name"]: m for m in nodes[0].rest("/cluster")[1]["members"]}

    def wait_healthy(self, nodes=None, limit=90.0):
        """Every node is up, all agree who leads, the others stream on its timeline. Returns the leader."""
        nodes = list(nodes or self.nodes)

        def condition():
            leaders = set()
            for node in nodes:
                # Not caught by wait_for(): waiting longer is no use.
                assert node.running(), f"the agent of {node} has ended with {node.process and node.process.returncode}"
                members = self.members(node)
                for other in nodes:
                    member = members[other.name]
                    expected = "running" if member["role"] == "leader" else "streaming"
                    if member["state"] != expected:
                        raise ValueError(f"{node} sees {other} as {member['role']}, {member['state']}")
                leaders.update(m["name"] for m in members.values() if m["role"] == "leader")
                if len({members[n.name].get("timeline") for n in nodes}) != 1:
                    raise ValueError(f"timelines differ: {members}")
            if len(leaders) != 1:
                raise ValueError(f"leaders: {leaders}")
            leader = self.node(leaders.pop())
            if leader.status("/primary") != 200:
                raise ValueError(f"{leader} does not answer /primary")
            streaming = {r[0] for r in leader.sql("select application_name from pg_stat_replication where state = 'streaming'")}
            relayed = {name for name, m in members.items() if "site" in m and m["pgquorum"].get("upstream") in streaming}
            missing = {n.name for n in nodes if n is not leader} - streaming - relayed
            if missing:
                raise ValueError(f"not streaming from {leader}: {missing}")
            return leader

        return wait_for(condition, "a healthy cluster", limit)

    def settle(self, nodes=None, limit=90.0):
        """Returns the leader once the cluster is healthy, all nodes agree, and each standby could take over unless the
        configuration rules that out. `nodes` are by default those that the test has started and not ended."""
        nodes = list(nodes or (node for node in self.nodes if node.process is not node.ended))
        databases = [node for node in nodes if node.verb != "witness"]

        def condition():
            leader = self.wait_healthy(databases, limit)
            for node in nodes:
                assert node.running(), f"the agent of {node} has ended"
                check_ready(node.rest("/explain")[1], leader, nodes)
            return leader

        leader = wait_for(condition, "a cluster that could fail over", limit)
        self.wait_applied(nodes)
        return leader

    def switchover(self, to=None):
        """Runs the command between two settled states, and returns the new leader."""
        old = self.settle()
        self.cli("switchover", "--force", *(["--candidate", to.name] if to else []), node=old)
        new = self.settle()
        assert new is not old and to in (None, new), f"{new} leads after a switchover from {old} to {to}"
        return new

    def wait_applied(self, nodes=None):
        """Every running node has applied the Raft entries that any has. What one node shows, another may not yet."""
        nodes = nodes or [node for node in self.nodes if node.running()]

        def applied():
            return [node.rest("/raft")[1]["applied_index"] for node in nodes]

        index = max(wait_for(applied, "the applied indexes"))
        wait_for(lambda: min(applied()) >= index, f"every node to apply entry {index}")

    def wait_sync_standby(self):
        """The synchronous standby, once every running node knows that it is."""
        (standby,) = wait_for(lambda: [n for n in self.nodes if n.status("/sync") == 200], "a synchronous standby")
        self.wait_applied()
        return standby

    def wait_quorum(self, standbys=2):
        """That many standbys are in the synchronous set, and PostgreSQL counts the confirmations of each."""
        counted = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        wait_for(lambda: [m["role"] for m in self.members().values()].count("quorum_standby") == standbys, "the quorum")
        wait_for(lambda: self.wait_primary().value(counted) == standbys, "PostgreSQL to use the quorum")
        self.wait_applied()

    def node(self, name):
        return next(node for node in self.nodes if node.name == name)

    def databases(self):
        return [node for node in self.nodes if node.verb != "witness"]

    def standbys(self):
        leader = self.wait_primary()
        return [node for node in self.nodes if node is not leader]

    def wait_caught_up(self, limit=120.0, have="replay"):
        """Standbys have replayed all that the primary has written; or have it: "receive"."""
        primary = self.wait_primary()
        position = wait_for(lambda: primary.value("select pg_current_wal_flush_lsn()::text"), f"the position of {primary}")
        for node in self.nodes:
            if node is not primary and node.running() and node.verb == "run":
                wait_for(
                    lambda: node.value(f"select pg_last_wal_{have}_lsn() >= %s::pg_lsn", position),
                    f"{node} to reach {position}",
                    limit,
                )

    def wait_known_caught_up(self, standbys):
        """Until its agent has seen a new server catch up, an election waits for the former primary (S63)."""

        def is_ready(standby):
            (row,) = (row for row in standby.rest("/explain")[1]["members"] if row["name"] == standby.name)
            return row["may_take_over"] and not row["awaits_former_primary"]

        wait_for(lambda: all(map(is_ready, standbys)), f"explain to call {standbys} ready")

    def patch(self, change, node=None):
        """PATCH /config through any node; waits until every running one shows it."""
        node = node or next(n for n in self.nodes if n.running())

        def accepted():
            status, answer = node.rest("/config", "PATCH", change)
            if status not in (200, 409, 503):
                raise AssertionError(f"PATCH /config: {status} {answer}")
            return status == 200

        wait_for(accepted, f"PATCH /config {change}")

        def seen():
            shown = (n.rest("/config")[1] for n in self.nodes if n.running())
            return all(merge(config, change) == config for config in shown)

        wait_for(seen, f"{change} on every node")

    def set_parameter(self, name, value):
        """A server parameter through the replicated configuration, in force on the primary."""
        self.patch({"postgresql": {"parameters": {name: value}}})
        wait_for(
            lambda: self.wait_primary().value(f"show {name}") == (value or ""),
            f"{name} = {value!r} on the primary",
        )

    def cli(self, *arguments, node=None, check=True, **more):
        """Run a verb of the command line client with a node's configuration. No lagging node misses its effect."""
        node = node or self.nodes[0]
        result = run([self.binary, "-c", node.config_path, *arguments], check=check, cwd=self.directory, **more)
        holds.wait_out_lag(self)
        return result

    def doctor(self, node=None):
        return self.cli("doctor", node=node, check=False).stdout

    # ---- clients ----
    def multi_dsn(self, **more):
        hosts = ",".join(node.address for node in self.databases())
        ports = ",".join(str(node.pg_port) for node in self.databases())
        return self.databases()[0].dsn(host=hosts, port=ports, target_session_attrs="read-write", **more)

    def new_table(self):
        self.tables += 1
        table = f"writes_{self.tables}"
        primary = self.wait_primary()
        connection = primary.connect()
        create_table(connection, table)
        connection.close()
        return table

    def writers(self, multi=1, each=True, **options):
        """Clients that write all the time: `multi` through a multi-host string, and with `each` one session
        per node that tries to write there whatever the node is, so that two open primaries cannot hide."""
        quiet = {"options": "'-c log_min_messages=fatal'"}  # not each refusal by a standby
        dsns = [self.multi_dsn(**quiet)] * multi
        if each:
            dsns += [node.dsn(**quiet) for node in self.databases()]
        return Writers(dsns, self.new_table(), **options)

    def verify(self, writers, thaws=(), lost_is_allowed=False):
        """Stop the clients and check what they were told against what is there, on every node that runs."""
        writers.stop()
        self.wait_caught_up()
        history = writers.history
        assert writers.ok(), "nothing was written, so nothing was tested"
        problems = checkers.epoch_violations(history, thaws)
        for node in self.databases():
            if node.running():
                # The checks are about the data: a server that restarts just now is asked again.
                rows = wait_for(lambda: node.sql(f"select array_agg(id) from {writers.table}"), f"the rows of {node}")
                present = rows[0][0] or []
                problems += [f"{node}: {p}" for p in checkers.phantom_writes(history, present)]
                if not lost_is_allowed:
                    problems += [f"{node}: {p}" for p in checkers.lost_writes(history, present, thaws)]
        assert not problems, f"{len(problems)} problems:\n" + "\n".join(problems[:20])

    def crashes(self):
        """Lines of the logs that a crash of ours or a sanitizer leaves."""
        found = []
        for node in self.nodes:
            if os.path.exists(node.log_path):
                found += [
                    f"{node}: {line}"
                    for line in node.whole_log().splitlines()
                    if any(words in line for words in BAD_WORDS)
                ]
        return found

    def report(self):
        """Ends of all logs, for a failed test."""
        parts = []
        for node in self.nodes:
            parts.append(f"==== {node}: agent {'runs' if node.running() else 'does not run'}, pids {node.pids()}")
            for path in (node.log_path, f"{node.directory}/pglog/postgresql.log", f"{node.directory}/pgbouncer.log"):
                try:
                    with open(path, encoding="utf-8", errors="replace") as file:
                        lines = [line for line in file.read().splitlines() if "DEBUG: API:" not in line]
                except OSError:
                    continue
                parts.append(f"---- {path}, last lines")
                parts += lines[-150:]
        return "\n".join(parts)
