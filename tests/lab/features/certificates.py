"""Certificate authorities for tests."""

import os
from pathlib import Path

from lab.processes import run, wait_for

SHARED = "db.example.com"


class Authority:
    """Signs certificates for nodes. `env` is that of openssl, for example with another clock."""

    def __init__(self, cluster, name, days=2, env=None):
        self.directory, self.days, self.env = os.path.join(cluster.directory, name), days, env
        cluster.make_directory(self.directory)
        self.certificate, self.key = self._create("ca", name, "-addext", "keyUsage=critical,keyCertSign")

    def _create(self, file, name, *options):
        certificate, key = (os.path.join(self.directory, file + suffix) for suffix in (".crt", ".key"))
        run(["openssl", "req", "-x509", "-days", self.days, "-subj", f"/CN={name}", "-out", certificate, *options,
             "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", key], env=self.env)
        return certificate, key

    def issue(self, name, address=None):
        """A host's files, under the keys that the sections `raft` and `restapi` use."""
        names = ["-addext", f"subjectAltName=DNS:{name},IP:{address}"] if address else []
        certificate, key = self._create(name, name, "-CA", self.certificate, "-CAkey", self.key,
                                        "-addext", "basicConstraints=CA:FALSE", *names)
        return {"certfile": certificate, "keyfile": key, "cafile": self.certificate}

    def section(self, name):
        """`raft` of a node's configuration, with a certificate for this name."""
        return {"password": None, **self.issue(name)}


class Company:
    """A root and an intermediate authority."""

    days = 90

    def __init__(self, cluster, name, key="rsa:2048"):
        self.directory = Path(cluster.directory, name)
        cluster.make_directory(self.directory)
        self.root, self.root_key = self.create("root", f"{name} root", "-newkey", key)
        self.chain, self.key = self.create("chain", name, "-newkey", key, "-CA", self.root, "-CAkey", self.root_key)

    def create(self, file, subject, *options, clock=None):
        files = [self.directory / f"{file}.{suffix}" for suffix in ("crt", "key")]
        run([*(["faketime", "-f", clock] if clock else []), "openssl", "req", "-x509", "-days", self.days, "-nodes",
             "-subj", f"/CN={subject}", "-out", files[0], "-keyout", files[1], *options])
        return files

    def issue(self, name, *options, clock=None):
        """All files, in no useful order."""
        certificate, key = self.create(name, name, "-newkey", "rsa:2048", "-CA", self.chain, "-CAkey", self.key,
                                       "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=DNS:{name}",
                                       *options, clock=clock)
        return [self.root, key, self.chain, certificate]


def reconnect(cluster):
    """Replication needs a new handshake."""
    leader = cluster.settle()
    streaming = "from pg_stat_replication where state = 'streaming'"  # not the agents' trial logins
    ended = {pid for pid, _ in leader.sql(f"select pid, pg_terminate_backend(pid) {streaming}")}
    standbys = len(cluster.databases()) - 1
    assert len(ended) == standbys
    wait_for(lambda: len({pid for pid, in leader.sql(f"select pid {streaming}")} - ended) == standbys,
             "new connections of the standbys")


def replicate_by(cluster, method):
    """The owner's own access rules, with that method for replication."""
    rules = ["local all all scram-sha-256", "hostssl all all samehost scram-sha-256",
             f"hostssl replication all samehost {method}"]
    cluster.cli("edit-config", "--force", "-s", "postgresql.agent_rules=false", "-s", f"postgresql.pg_hba={rules}")
