"""The hosts of the init profile. `pgquorum init` and `join` write their files, and the run never edits them."""

import base64
import http.client
import json
import os
import shutil
import ssl
import subprocess
from collections import Counter
from contextlib import closing, suppress

import yaml

from hosts import Host, Lab
from lab import processes
from lab.cluster import PASSWORD
from lab.plain_postgres import bin_dir
from lab.processes import wait_for
from production_credentials import cheap_verifier
from production_operator import Operator

CLIENT_ROLE = "jepsen"
SETUP_LIMIT = 180  # seconds


class InitHost(Host):
    script = os.path.join(os.path.dirname(os.path.realpath(__file__)), "init_host.sh")
    disk_names = ("data", "raft")  # init keeps the WAL in the data directory

    def __init__(self, lab, name, address):
        super().__init__(lab, name, address)
        self.config_path = os.path.join(self.directory, "etc", "pgquorum.yml")

    def write_config(self):
        """set_up() has pgquorum write the file."""

    def command(self, *words):
        """The JSON result of a command that root runs on the host."""
        inside = ["nsenter", "--target", str(self.init), "--mount", "--net", "--pid"]
        done = subprocess.run(
            [*inside, self.cluster.binary, "-c", self.config_path, *words, "--format", "json"],
            env=processes.environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=SETUP_LIMIT * processes.PATIENCE,
        )
        if done.returncode != 0:
            raise ValueError(f"pgquorum {words[0]} on {self} exited with {done.returncode}: {done.stdout}{done.stderr}")
        return json.loads(done.stdout)

    def set_up(self, *words):
        """Boots without a file, runs `init` or `join TOKEN`, starts the agent and repeats the command, as it asks."""
        shutil.rmtree(os.path.dirname(self.config_path), ignore_errors=True)
        with open(os.path.join(self.directory, "at-boot"), "w", encoding="utf-8") as file:
            file.write(f"touch {self.no_agent}\n")
        self.start()
        words += ("--name", self.name, "--address", self.address, "--raft-data-dir", self.raft)
        if self.verb == "run":
            words += ("--bin-dir", bin_dir(), "--data-dir", self.data)
            words += () if self.cluster.released else ("--memory=512MB",)
        # join refuses the name of a lost member until the others have noticed the loss.
        wait_for(lambda: self.command(*words, "--no-start"), f"pgquorum {words[0]} on {self}")
        if words[0] == "init":
            self.cluster.https.load_verify_locations(os.path.join(self.directory, "etc", "postgresql-ca.crt"))
        self.allow_agent()
        wait_for(lambda: self.status("/patroni"), f"the agent of {self}")
        assert self.command(*words)["running"]

    @property
    def no_agent(self):
        """While this file exists, host.sh does not start the agent. A reboot removes it."""
        return os.path.join(self.directory, "run", "no-agent")

    def forbid_agent(self):
        with open(self.inside(self.no_agent), "w", encoding="ascii"):
            pass

    def allow_agent(self):
        if self.running():
            with suppress(FileNotFoundError):
                os.unlink(self.inside(self.no_agent))

    def connection(self, timeout):
        if self.cluster.released:
            return super().connection(timeout)
        return http.client.HTTPSConnection(self.address, self.rest_port, timeout=timeout, context=self.cluster.https)

    def rest(self, path, method="GET", body=None, timeout=5.0, headers=None):
        authorization = {"Authorization": "Basic " + base64.b64encode(self.cluster.api_login.encode()).decode()}
        return super().rest(path, method, body, timeout, {**authorization, **(headers or {})})

    def dsn(self, **more):
        # The keepalives end a query to a host that has lost power.
        usual = {"user": CLIENT_ROLE, "sslmode": "require", "gssencmode": "disable"}
        usual |= {"keepalives_idle": 5, "keepalives_interval": 1, "keepalives_count": 5, "tcp_user_timeout": 10000}
        return super().dsn(**{**usual, **more})


def past(node, position):
    """Whether no recovery of this node would read WAL before `position`. Asks for a checkpoint or restartpoint."""
    node.sql("checkpoint")
    return node.value("select redo_lsn - '0/0' >= %s from pg_control_checkpoint()", position)


class InitLab(Lab):
    def __init__(self, **options):
        super().__init__(**options)
        # The controls run 0.2.0, whose `init` has no --memory and serves the API without TLS.
        self.released = " 0.2.0" in processes.run([self.binary, "--version"]).stdout
        self.founder = self.nodes[0]
        self.operator = Operator(self.nodes)
        self.api_login = ""
        self.https = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # trusts the authority that `init` creates
        self.superuser = {}  # connection parameters
        self.holds = []  # the faults that hold replay now
        self.observed = Counter()  # situations that the faults set out to create, and how often they did
        self.damaged_wal = False  # on one member, until a checkpoint has made it obsolete
        self.hidden_commits = []  # by each damage

    def make_nodes(self, names):
        return [InitHost(self, name, f"{self.prefix}{number}") for number, name in enumerate(names, 1)]

    def start(self):
        self.founder.set_up("init")
        with open(self.founder.config_path, encoding="utf-8") as file:
            written = yaml.safe_load(file)
        self.api_login = "{username}:{password}".format(**written["restapi"]["authentication"])
        superuser = written["postgresql"]["authentication"]["superuser"]
        self.superuser = {"user": superuser["username"], "password": superuser["password"]}
        with closing(self.founder.connect(**self.superuser)) as connection:
            password = cheap_verifier(PASSWORD)
            connection.cursor().execute(f"create role {CLIENT_ROLE} login superuser password '{password}'")
            connection.cursor().execute("create table jepsen_conflict ()")
        for host in self.hosts[1:]:
            self.join(host, self.founder)
        self.patch({key: self.dcs[key] for key in ("synchronous_mode", "ttl")})
        self.operator.start()

    def join(self, host, member):
        role = ["--witness"] if host in self.witnesses else []
        token = wait_for(lambda: member.command("token", "create", *role), f"a join token from {member}")["token"]
        host.set_up("join", token)

    def tolerates_loss(self, primary):
        """Every host votes and the synchronous set is complete. A joined host gets there later than it streams."""
        try:
            cluster = primary.rest("/cluster")[1]
        except (OSError, ValueError):
            return False
        roles = Counter(member["role"] for member in cluster.get("members", []))
        synchronous = roles["sync_standby"] > 0 or roles["quorum_standby"] == len(self.hosts) - len(self.witnesses) - 1
        return synchronous and len(cluster["voters"]) == len(self.hosts) and not cluster.get("pause")

    def wait_healthy(self, nodes=None, limit=90.0):
        primary = super().wait_healthy(nodes, limit)
        wait_for(lambda: self.tolerates_loss(self.wait_primary(limit=limit)), "all votes and a synchronous set", limit)
        if self.damaged_wal:
            position = self.wait_primary().value("select pg_current_wal_insert_lsn() - '0/0'")
            self.wait_primary().sql("checkpoint")
            wait_for(lambda: all(past(node, position) for node in self.nodes), "checkpoints after the damage", limit)
            self.damaged_wal = False
        return primary

    def note(self, situation, observed):
        """A situation that is noted but never observed fails the run."""
        self.observed[situation] += bool(observed)

    def waits(self):
        return [*super().waits(), *self.operator.problems]

    def verdicts(self):
        return {"profile": [f"not tested: 0 {situation}" for situation, count in self.observed.items() if not count]}

    def remarks(self):
        observed = ", ".join(f"{count} {situation}" for situation, count in sorted(self.observed.items()))
        remarks = [f"observed: {observed or 'nothing'}", f"manual steps: {'; '.join(self.operator.steps) or 'none'}"]
        if hidden := self.hidden_commits:
            hits = f"{sum(map(bool, hidden))} of {len(hidden)} WAL faults hit {sum(hidden)} acknowledged commits"
            remarks.append(f"{hits}; {self.operator.reinits()}")
        return remarks

    def close(self):
        self.operator.stopping.set()
        super().close()
