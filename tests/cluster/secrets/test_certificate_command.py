"""`pgquorum certificate` on clusters made by `init` and `join`."""

import datetime
import json
import os
import re
import signal
import ssl
from pathlib import Path

from lab.features.certificates import SHARED, Company, reconnect
from lab.features.configuration import send
from lab.features.drivers import LoopbackPooledHost
from lab.features.findings import in_api
from lab.features.rotation import presented
from lab.host import Host, init_cluster, token
from lab.processes import environment, on_terminal, popen_user, run, wait_for
from lab.sql import query
from lab.writer import Writers


def ours(node):
    return node.settings()["restapi"]["cafile"]


def codes(node):
    return {(code, member) for code, _, member in in_api(node) if code.startswith("certificate")}


def curve(name):
    return ["-newkey", "ec", "-pkeyopt", f"ec_paramgen_curve:{name}"]


def keys_kept(node):
    return [path.name for path in Path(node.raft, "secrets").iterdir()
            if path.name == "installed.pem" or '"name":"certificate"' in path.read_text()]


def test_install_renew_rotate_and_remove(make_cluster):
    cluster = init_cluster(make_cluster, options=["--pgbouncer", "--database", "app"], host_type=LoopbackPooledHost)
    password = Path(cluster.created["password_file"]).read_text().strip()
    first, second, third = cluster.nodes
    for node in cluster.nodes:
        node.start_pooler()
    lifetime = [ssl.cert_time_to_seconds(presented(first, first.rest_port, ours(first))[end])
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
        for route in ("members", "pgbouncer"):
            named = cluster.cli("dsn", "-f", "uri", f"--via={route}", "--dbname=app", "--username=app").stdout.strip()
            assert query(named, "select 1", password=password, sslmode="verify-full", sslrootcert=old.root)
        assert SHARED not in cluster.cli("dsn", "-f", "jdbc").stdout  # one name cannot stand for three members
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


def test_clients_are_prepared_first(make_cluster):
    cluster = init_cluster(make_cluster, size=1, options=["--database", "app"])
    (node,), company = cluster.nodes, Company(cluster, "company")
    password = Path(cluster.created["password_file"]).read_text().strip()
    current = Path(node.raft, "secrets", "clients-ca.crt")

    def typed(*words, answer=None):
        return on_terminal([cluster.binary, "-c", node.config_path, *words], {"[y/N]": answer or "n"}, cwd="/",
                           **popen_user())

    def connects(root, mode="verify-full"):
        uri = cluster.cli("dsn", "-f", "uri", "--dbname=app", "--username=app").stdout.strip()
        return query(uri, "select 1", password=password, sslmode=mode, sslrootcert=root)

    assert query(cluster.created["plain_uri"], "select 1", password=password)
    assert "only today's primary" in typed("dsn")[1] and cluster.cli("dsn").stderr == ""
    install = ("certificate", "install", "--name", SHARED, *company.issue(SHARED))
    code, screen = typed(*install)
    both = re.search(r"/\S+\.crt", screen)[0]
    assert code == 1 and "verify-ca" in screen and "certificate" not in node.rest("/config")[1]
    assert connects(both) and connects(current)

    assert typed(*install, answer="y")[0] == 0
    assert connects(both) and connects(current) and connects(company.root)
    for form in ("plain", "jdbc", "go", "asyncpg", "node", "postgres.js"):
        assert SHARED in cluster.cli("dsn", "-f", form).stdout

    code, screen = typed("certificate", "install", "--name", SHARED, *company.issue(SHARED))
    assert code == 0 and "Warning" not in screen

    # Without a terminal it warns and goes on. Only the name changes here.
    said = cluster.cli("certificate", "install", *company.issue("*.example.org")).stderr
    assert "verify-ca" in said and ".crt" not in said
    assert "//n1.example.org:" in cluster.cli("dsn", "-f", "plain").stdout and connects(company.root)

    assert typed("certificate", "remove")[0] == 1 and connects(company.root)
    assert typed("certificate", "remove", "--force")[0] == 0 and connects(current)
    wait_for(lambda: company.root.read_text() not in current.read_text(), "the end of the installed root")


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
        "nothing was changed: a TLS handshake fails": company.issue("n1.curve", *curve("secp256k1")),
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


def test_a_certificate_that_a_member_cannot_serve(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    (first, second), good, bad = cluster.nodes, Company(cluster, "good"), Company(cluster, "bad")
    install = ("certificate", "install", "--name", SHARED)
    policy = Path(cluster.directory, "openssl.cnf")
    policy.write_text("openssl_conf = init\n[init]\nssl_conf = ssl\n[ssl]\nsystem_default = policy\n[policy]\n"
                      "SignatureAlgorithms = ECDSA+SHA256:RSA-PSS+SHA256:RSA+SHA256\n")
    second.stop()
    second.environ["OPENSSL_CONF"] = str(policy)
    second.start()
    cluster.settle()
    cluster.cli(*install, *good.issue(SHARED))

    def refused(files, words):
        result = cluster.cli(*install, *files, check=False)
        assert result.returncode == 1 and "keeps its former" in result.stderr and words in result.stderr, result
        assert all(presented(node, node.pg_port, good.root, SHARED) for node in cluster.nodes)
        wait_for(lambda: not codes(first), "the end of the findings")
        reconnect(cluster)

    def written():
        return [Path(node.raft, "secrets", "installed.pem").stat().st_mtime_ns for node in cluster.nodes]

    before = written()
    refused(bad.issue(SHARED, "-newkey", "ed25519"), "n2 cannot make a TLS handshake with the installed")
    assert written() == before, "no member has switched"

    cluster.cli("edit-config", "--force", "-p", "ssl_max_protocol_version=TLSv1.2", "-p", "ssl_ciphers=aRSA+HIGH")
    refused(bad.issue(SHARED, *curve("prime256v1")), "PostgreSQL on n")


def test_a_cross_signed_chain_of_45_days(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    node, old, new = cluster.nodes[0], Company(cluster, "old"), Company(cluster, "new")
    cross, _ = new.create("cross", "new root", "-key", new.root_key, "-CA", old.root, "-CAkey", old.root_key)
    system = new.directory / "system.crt"
    system.write_text(old.root.read_text() + new.root.read_text())

    def install(age):
        _, *files = new.issue(SHARED, "-days", 45, clock=f"-{age}d")
        cluster.cli("certificate", "install", "--name", SHARED, cross, *files,
                    env=environment(SSL_CERT_FILE=str(system)))
        end = ssl.cert_time_to_seconds(presented(node, node.pg_port, new.root, SHARED)["notAfter"])
        wait_for(lambda: node.rest("/patroni")[1]["pgquorum"]["certificate_expiry"]["ssl_cert_file"] == end, "its date")

    install(age=35)
    assert presented(node, node.pg_port, old.root, SHARED)
    wait_for(lambda: codes(node) == {("certificate_expires", "n1")}, "the warning of a late renewal")
    install(age=31)
    wait_for(lambda: not codes(node), "no warning a day after the usual time to renew")


def test_a_cluster_without_tls(make_cluster):
    cluster = make_cluster(size=1, ttl=20).start()
    node, company = cluster.wait_healthy(), Company(cluster, "company")
    result = cluster.cli("certificate", "install", "--name", SHARED, *company.issue(SHARED), check=False)
    assert result.returncode == 1 and "whether the setting ssl is on" in result.stderr, result
    cluster.cli("edit-config", "-p", "ssl=on", "--force")
    assert presented(node, node.pg_port, company.root, SHARED)


def test_strings_that_verify_the_server(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    node = cluster.primary()

    def connects(form, root):
        uri = cluster.cli("dsn", "-f", form, "--verify").stdout.strip()
        assert "sslmode=verify-full" in uri
        return query(uri.replace("=ca.crt", f"={root}"), "select 1", user=node.superuser()["username"],
                     password=node.password())

    assert connects("uri", Path(node.raft, "secrets", "clients-ca.crt"))
    company = Company(cluster, "company")
    cluster.cli("certificate", "install", "--name", SHARED, *company.issue(SHARED))
    assert connects("uri", company.root)
    refused = cluster.cli("dsn", "-f", "go", "--verify", check=False)
    assert refused.returncode == 1 and "one name for all members" in refused.stderr
