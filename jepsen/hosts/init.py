"""The hosts of the init profile. `pgquorum init` and `join` write their files, and the run never edits them."""

import json
import os
import shutil
import ssl
from collections import Counter
from contextlib import suppress

from jepsen.hosts.credentials import cheap_verifier
from jepsen.hosts.plain import Host, Lab
from jepsen.plans.operator import Operator
from lab import host as lab_host
from lab.cluster import PASSWORD
from lab.processes import wait_for
from lab.sql import query

CLIENT_ROLE = "jepsen"


class InitHost(lab_host.Host, Host):
    """The lab's host, in the namespaces and on the disks of a run."""

    script = os.path.join(os.path.dirname(os.path.realpath(__file__)), "init_host.sh")
    disk_names = ("data", "raft")  # init keeps the WAL in the data directory

    def __init__(self, lab, name, address):
        Host.__init__(self, lab, name, address)
        self.system_disk = self.add_shared_disk(os.path.join(self.directory, "system"), 16 << 20)
        self.etc = os.path.join(self.system_disk.path, "etc")
        self.config_path = os.path.join(self.etc, "pgquorum.yml")

    def remove_configuration(self):
        shutil.rmtree(self.etc, ignore_errors=True)
        self.system_disk.sync()

    def write_config(self):
        """set_up() has pgquorum write the file."""

    def run_setup(self, words, **more):
        return self.execute(*words, as_root=True, check=False, limit=180, **more)

    def succeed(self, *words):
        result = self.setup(*words, "--address", self.address)
        if result["code"] != 0:
            raise ValueError(f"pgquorum {words[0]} on {self}: {result}")
        return result

    def set_up(self, *words):
        """Boots without a file, runs `init` or `join TOKEN`, starts the agent and repeats the command, as it asks."""
        self.remove_configuration()
        with open(os.path.join(self.directory, "at-boot"), "w", encoding="utf-8") as file:
            file.write(f"touch {self.no_agent}\n")
        self.start()
        # join refuses the name of a lost member until the others have noticed the loss.
        wait_for(lambda: self.succeed(*words), f"pgquorum {words[0]} on {self}")
        if words[0] == "init" and self.cluster.https:
            self.cluster.https.load_verify_locations(os.path.join(self.etc, "postgresql-ca.crt"))
        self.allow_agent()
        wait_for(lambda: self.status("/patroni"), f"the agent of {self}")
        assert self.succeed(*words)["running"]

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

    def dsn(self, **more):
        # The keepalives end a query to a host that has lost power.
        usual = {"user": CLIENT_ROLE, "sslmode": "require", "gssencmode": "disable"}
        usual |= {"keepalives_idle": 5, "keepalives_interval": 1, "keepalives_count": 5, "tcp_user_timeout": 10000}
        return Host.dsn(self, **{**usual, **more})


def past(node, position):
    """Whether no recovery of this node would read WAL before `position`. Asks for a checkpoint or restartpoint."""
    node.sql("checkpoint")
    return node.value("select redo_lsn - '0/0' >= %s from pg_control_checkpoint()", position)


class InitLab(Lab):
    node_type = InitHost

    def __init__(self, **options):
        super().__init__(**options)
        self.https = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # trusts the authority that `init` creates
        self.founder = self.nodes[0]
        self.operator = Operator(self.nodes)
        self.superuser = {}  # connection parameters
        self.holds = []  # the faults that hold replay now
        self.observed = Counter()  # situations that the faults set out to create, and how often they did
        self.damaged_wal = False  # on one member, until a checkpoint has made it obsolete
        self.hidden_commits = []  # by each damage

    def start(self):
        self.founder.set_up("init")
        self.api_login, superuser = self.founder.file()["restapi"]["authentication"], self.founder.superuser()
        self.superuser = {"user": superuser["username"], "password": superuser["password"]}
        query(self.founder.dsn(**self.superuser), "create table jepsen_conflict ()",
              f"create role {CLIENT_ROLE} login superuser password '{cheap_verifier(PASSWORD)}'")
        for host in self.hosts[1:]:
            self.join(host, self.founder)
        self.patch({key: self.dcs[key] for key in ("synchronous_mode", "ttl")})
        self.operator.start()

    def join(self, host, member):
        role = ["--witness"] if host in self.witnesses else []
        create = [self.binary, "-c", member.config_path, "token", "create", *role, "--format=json"]
        token = wait_for(lambda: json.loads(member.run_setup(create).stdout)["token"], f"a join token from {member}")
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

    def verdicts(self):
        return {"profile": [f"not tested: 0 {situation}" for situation, count in self.observed.items() if not count]}

    def remarks(self):
        observed = ", ".join(f"{count} {situation}" for situation, count in sorted(self.observed.items()))
        remarks = [f"observed: {observed or 'nothing'}", f"manual steps: {'; '.join(self.operator.steps) or 'none'}"]
        if hidden := self.hidden_commits:
            hits = f"{sum(map(bool, hidden))} of {len(hidden)} WAL faults hit {sum(hidden)} acknowledged commits"
            remarks.append(f"{hits}; {self.operator.reinits()}")
        return remarks
