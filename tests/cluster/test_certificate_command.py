"""`pgquorum certificate` on clusters made by `init` and `join`."""

import datetime
import json
import os
import signal
import ssl
from pathlib import Path

from lab.features.configuration import send
from lab.features.drivers import LoopbackPooledHost
from lab.features.findings import in_api
from lab.features.rotation import presented
from lab.host import Host, init_cluster, token
from lab.processes import run, wait_for
from lab.sql import query
from lab.writer import Writers

SHARED = "db.example.com"


class Company:
    """A root and an intermediate authority."""

    def __init__(self, cluster, name, key="rsa:2048"):
        self.directory = Path(cluster.directory, name)
        cluster.make_directory(self.directory)
        self.root, self.root_key = self.create("root", f"{name} root", "-newkey", key)
        self.chain, self.key = self.create("chain", name, "-newkey", key, "-CA", self.root, "-CAkey", self.root_key)

    def create(self, file, subject, *options, clock=None):
        files = [self.directory / f"{file}.{suffix}" for suffix in ("crt", "key")]
        run([*(["faketime", "-f", clock] if clock else []), "openssl", "req", "-x509", "-days", 90, "-nodes",
             "-subj", f"/CN={subject}", "-out", files[0], "-keyout", files[1], *options])
        return files

    def issue(self, name, *options, clock=None):
        """All files, in no useful order."""
        certificate, key = self.create(name, name, "-newkey", "rsa:2048", "-CA", self.chain, "-CAkey", self.key,
                                       "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=DNS:{name}",
                                       *options, clock=clock)
        return [self.root, key, self.chain, certificate]


def ours(node):
    return node.settings()["restapi"]["cafile"]


def codes(node):
    return {(code, member) for code, _, member in in_api(node) if code.startswith("certificate")}


def reconnect(cluster):
    """Replication needs a new handshake."""
    leader = cluster.settle()
    streaming = "from pg_stat_replication where state = 'streaming'"  # not the agents' trial logins
    ended = {pid for pid, _ in leader.sql(f"select pid, pg_terminate_backend(pid) {streaming}")}
    standbys = len(cluster.databases()) - 1
    assert len(ended) == standbys
    wait_for(lambda: len({pid for pid, in leader.sql(f"select pid {streaming}")} - ended) == standbys,
             "new connections of the standbys")


def keys_kept(node):
    return [path.name for path in Path(node.raft, "secrets").iterdir()
            if path.name == "installed.pem" or '"name":"certificate"' in path.read_text()]


def test_install_renew_rotate_and_remove(make_cluster):
    cluster = init_cluster(make_cluster, options=["--pgbouncer", "--database", "app"], host_type=LoopbackPooledHost)
    password = Path(cluster.created["password_file"]).read_text().strip()
    first, second, third = cluster.nodes
    for node in cluster.nodes:
        node.start_pooler()
    lifetime = [ssl.cert_time_to_seconds(presented(first, first.pg_port, ours(first))[end])
                for end in ("notBefore", "notAfter")]
    assert 2 * 365 < (lifetime[1] - lifetime[0]) / 86400 < 825

    def verified(root, nodes=cluster.nodes):
        return all(query(f"host={SHARED} hostaddr=127.0.0.1 port={port} user=app password={password} "
                         f"sslmode=verify-full sslrootcert={root} connect_timeout=30", "select 1")
                   for node in nodes for port in (node.pg_port, node.pooler_port))

    old, new = Company(cluster, "old"), Company(cluster, "new")
    install = ("certificate", "install", "--name", SHARED)
    uris = [cluster.cli("dsn", "-f", "uri", f"--via={route}", "--dbname=app", "--username=app").stdout.strip()
            for route in ("members", "pgbouncer")]
    query(uris[0], "create table writes (id bigint primary key, client text)", password=password)
    with Writers([f"{uri}&password={password}" for uri in uris], "writes", limit=60).undisturbed():
        files = old.issue(SHARED)
        assert cluster.cli(*install, *files, node=second).stdout.count("CN=old") == 6
        assert verified(old.root)
        stored = first.rest("/config")[1]
        cluster.cli(*install, *files, node=third)
        assert first.rest("/config")[1] == stored
        cluster.cli("rotate", "--force", "--now")
        assert verified(old.root)
    assert all(query(uri, "select 1", password=password) for uri in uris)
    secret = files[1].read_text().splitlines()[5]
    for node in cluster.nodes:
        assert secret not in node.whole_log() and old.root.read_text() not in Path(ours(node)).read_text()
        assert not any(secret.encode() in path.read_bytes() for path in Path(node.raft).iterdir() if path.is_file())

    # The primary is lost, misses the renewal from another authority, and is rewound.
    for pid, in first.sql("select pid from pg_stat_replication"):
        os.kill(pid, signal.SIGSTOP)
    first.sql("set synchronous_commit = local; create table unsent ()")
    first.kill_all()
    cluster.settle([second, third])
    assert "(no answer with TLS)" in cluster.cli(*install, *new.issue(SHARED), node=second).stdout
    assert verified(new.root, [second, third])
    first.start()
    first.start_pooler()
    reconnect(cluster)
    assert "pg_rewind" in first.log()
    wait_for(lambda: verified(new.root), "the returned member's certificate")
    wait_for(lambda: all(len(keys_kept(node)) == 2 and old.root.read_text() not in
                         Path(node.raft, "secrets", "replication-roots.crt").read_text() for node in cluster.nodes),
             "the end of the former key and root")

    assert cluster.cli("certificate", "remove").stdout.count("pgquorum authority") == 6
    reconnect(cluster)
    assert all(presented(node, node.pg_port, ours(node)) and not codes(node) for node in cluster.nodes)
    wait_for(lambda: not any(keys_kept(node) for node in cluster.nodes), "the end of the keys")


def test_each_host_its_own_and_expiry(make_cluster):
    cluster = init_cluster(make_cluster, size=1, witness=True)
    (first, witness), company = cluster.nodes, Company(cluster, "company")
    root, key, chain, certificate = good = company.issue("n1.example.com")
    locked = company.directory / "locked.key"
    run(["openssl", "pkey", "-in", key, "-aes128", "-passout", "pass:secret", "-out", locked])
    for words, arguments in {
        "chain is incomplete": [key, certificate, root],
        "and the root": [key, certificate, chain],
        "key is not among": [root, company.issue("other")[1], chain, certificate],
        "has a passphrase": [root, locked, chain, certificate],
        "not in PEM": [first.config_path],
        "cannot read": [company.directory / "missing"],
        "expected a certificate and its key": [key],
        "has expired": company.issue("n1.old", clock="-100d"),
        "not yet valid": company.issue("n1.early", clock="+1d"),
        "purpose": company.issue("n1.client", "-addext", "extendedKeyUsage=clientAuth"),
        "too weak": company.issue("n1.weak", "-newkey", "rsa:1024"),
        "no digest": Company(cluster, "edwards", "ed25519").issue("n1"),
        "give that with --name": company.issue("n10.example.com"),
        "the name of --name": ["--name", SHARED, *good],
    }.items():
        result = cluster.cli("certificate", "install", *arguments, node=first, check=False)
        assert result.returncode == 1 and words in result.stderr, (words, result)
    assert "on a database host" in cluster.cli("certificate", "install", *good, node=witness, check=False).stderr
    assert "certificate" not in first.rest("/config")[1]

    cluster.cli("certificate", "install", *good, node=first)
    second = Host(cluster, "n2")
    assert "no installed certificate is for n2" in second.join(token(first, "create")["token"])["stderr"]
    wait_for(lambda: codes(first) == {("certificate_missing", "n2")}, "the finding")
    assert presented(second, second.pg_port, ours(second))
    earlier = first.rest("/config")[1]
    assert "verify failed" not in second.whole_log() and "(wrong)" not in second.whole_log()
    cluster.cli("certificate", "install", *company.issue("n2.example.com"), node=second)
    assert all(presented(node, node.pg_port, root, f"{node.name}.example.com") for node in (first, second))
    wait_for(lambda: not codes(first), "the end of the finding")
    assert "CN=company" in cluster.cli("certificate", node=witness).stdout
    assert not Path(witness.raft, "secrets").exists()

    # The keys that an earlier configuration names are deleted, and one without them would delete the present ones.
    present = first.rest("/config")[1]
    for document in (earlier, {key: value for key, value in earlier.items() if key != "certificate"}):
        assert "Not changed" in cluster.cli("edit-config", "--force", "--replace=-", input=json.dumps(document)).stdout
        assert send(first, "PUT", document)[0] == 200 and first.rest("/config")[1] == present

    # The members withdraw a certificate five minutes before it expires.
    left = datetime.timedelta(days=90) - datetime.timedelta(minutes=5, seconds=20)
    cluster.cli("certificate", "install", *company.issue("n1.example.com", clock=f"-{left.total_seconds():.0f}"))
    wait_for(lambda: ("certificate_expired", "n1") in codes(second) and presented(first, first.pg_port, ours(first)),
             "the cluster's own certificate")
    reconnect(cluster)


def test_a_cluster_without_tls(make_cluster):
    cluster = make_cluster(size=1, ttl=20).start()
    node, company = cluster.wait_healthy(), Company(cluster, "company")
    result = cluster.cli("certificate", "install", "--name", SHARED, *company.issue(SHARED), check=False)
    assert result.returncode == 1 and "whether the setting ssl is on" in result.stderr, result
    cluster.cli("edit-config", "-p", "ssl=on", "--force")
    assert presented(node, node.pg_port, company.root, SHARED)
