"""`pgquorum rotate` and the reissue of certificates, on clusters that `init` and `join` have made."""

import os
import signal
import ssl
from pathlib import Path

import psycopg2
import pytest

from lab.features import stored
from lab.features.findings import in_api
from lab.features.procedures import application, ended, procedures, terminal
from lab.features.rotation import login_refused, presented, restart_all, secrets_of
from lab.host import Host, init_cluster, token
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for
from lab.story import unnoticed

ROTATE = ("rotate", "--force")


def findings(node):
    return {code for code, _, _ in in_api(node)}


@pytest.mark.test_build
def test_loss_of_the_terminal_an_agent_and_a_host(make_cluster):
    cluster = init_cluster(make_cluster)
    primary = cluster.wait_primary()
    standby, other = cluster.standbys()
    with cluster.held_at("rotate.after_use") as use, cluster.held_at("rotate.after_drop") as drop:
        with cluster.held_at("rotate.after_accept") as accept, terminal(primary, *ROTATE, "--now"):
            accept.reached()
        for node, point in ((standby, use), (primary, drop)):
            point.reached()
            node.kill_agent()
            wait_for(lambda: other.rest("/raft")[1]["leader"] != node.name, "another Raft leader")
            node.start()
            point.release()
    assert ended(other)[-1]["state"] == "succeeded"
    primary = cluster.settle()

    # The primary's host is lost while the members switch, and misses that step.
    survivor = cluster.standbys()[0]
    with cluster.held_at("rotate.after_accept") as accept, terminal(survivor, *ROTATE, "--now") as command:
        accept.reached()
        with primary.held_at("raft.before_apply"):
            accept.release()
            wait_for(lambda: procedures(survivor)[-1]["step"] == "use", "the switch")
            primary.kill_all()
        cluster.wait_primary(other_than=primary)
        assert command.wait() == 1
        assert f"member {primary.name} is not ready: it does not answer" in command.stdout.read()
    before = secrets_of(survivor.settings())
    valid = token(survivor, "create")["token"]
    with terminal(survivor, *ROTATE) as command:
        wait_for(lambda: procedures(survivor)[-1]["state"] == "running", "a rotation that waits for the lost host")
        assert "rotating its secrets" in Host(cluster, "n4").setup("join", valid)["error"]
        assert command.wait() == 1
    assert secrets_of(survivor.settings()) == before
    primary.start()
    cluster.settle()

    with cluster.held_at("rotate.after_use") as use, terminal(survivor, *ROTATE, "--now"):
        use.reached()
        cluster.cli("procedure", "cancel", node=survivor)
    restart_all(cluster)
    cluster.settle()
    assert "Catching up" in cluster.cli(*ROTATE, "--now", node=primary).stdout
    assert len({tuple(secrets_of(node.settings())) for node in cluster.nodes}) == 1
    restart_all(cluster)
    cluster.settle()


@pytest.mark.postgresql("stored_clusters")
def test_cluster_of_0_2_0_gets_roles_of_its_own(make_cluster):
    cluster = stored.unpacked(make_cluster, "0.2.0-two-hosts")
    first, second = hosts = cluster.nodes
    postgres = first.superuser()
    primary = cluster.start().settle()
    session = primary.connect()
    with application(cluster) as writers, unnoticed(primary, writers):
        assert "Not rotated: the password of postgres" in cluster.cli(*ROTATE, "--now").stdout
    session.cursor().execute("select 1")
    psycopg2.connect(primary.dsn(user="postgres", password=postgres["password"])).close()
    for node in hosts:
        assert node.sql("select usename from pg_stat_activity where application_name = 'pgquorum heartbeat'") == [
            ("pgquorum",)]

    cluster.cli(*ROTATE, "api", "--postgres")
    login_refused(primary, postgres)
    with pytest.raises(psycopg2.Error):
        session.cursor().execute("select 1")
    changed = second.settings()["bootstrap"]["superuser"]["password"]
    psycopg2.connect(primary.dsn(user="postgres", password=changed)).close()
    cluster.cli("switchover", "--force", "--candidate", cluster.standbys()[0].name)
    cluster.wait_healthy()


def test_files_of_another_tool(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    first, second, witness = cluster.nodes
    secret = Path(second.directory, "raft-secret")
    secret.write_text(second.file()["raft"]["password"])
    path = Path(second.config_path)
    path.write_text(path.read_text().replace(f"password: {secret.read_text()}", f"password_file: {secret}"))
    second.process.send_signal(signal.SIGHUP)
    wait_for(lambda: "reloaded the configuration" in second.log(), "the reload")
    here, there = (cluster.cli(*ROTATE, node=node, check=False) for node in (second, first))
    assert (here.returncode, there.returncode) == (1, 1)
    assert "raft (raft.password_file is set): 1. set raft.accepted_password" in here.stdout
    assert "cannot be rotated on member n2: raft.password_file is set" in there.stdout
    assert not any(Path(node.raft, "secrets", "managed.json").exists() for node in cluster.nodes)

    cluster.cli("remove", witness.name, "--force")
    wait_for(lambda: "secrets_not_rotated" in findings(first), "the finding")
    cluster.cli(*ROTATE, "api", node=second)
    assert "secrets_not_rotated" in findings(first)
    path.write_text(path.read_text().replace("  authentication:\n", "  authentication:\n    accepted_password: x\n", 1))
    assert "was replaced by `pgquorum rotate`" in str(cluster.cli("validate-config", "-i", node=second, check=False))
    path.write_text(path.read_text().replace("    accepted_password: x\n", ""))

    bundle = Path(first.file()["restapi"]["cafile"])
    bundle.write_text(bundle.read_text() + run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj",
                                                "/CN=company", "-keyout", "/dev/null"]).stdout)
    reloads = first.log().count("reloaded the configuration")
    first.process.send_signal(signal.SIGHUP)
    wait_for(lambda: first.log().count("reloaded the configuration") > reloads, "the reload")
    assert "that pgquorum did not issue" in cluster.cli(*ROTATE, "authority", check=False).stdout
    cluster.cli("rotate", "--done-by-hand", node=second)
    wait_for(lambda: "secrets_not_rotated" not in findings(first), "the finding to end")


def shorten(node, name, issuer):
    """Makes the certificate expire in five days."""
    path = os.path.join(node.directory, name)
    run(["openssl", "req", "-x509", "-key", path.replace(".crt", ".key"), "-subj", "/CN=short", "-days", "5",
         "-addext", "subjectAltName=IP:127.0.0.1", "-out", path, "-CA", f"{issuer.directory}/postgresql-ca.crt",
         "-CAkey", f"{issuer.directory}/postgresql-ca.key"])


def test_certificates_are_reissued(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    first, second, witness = cluster.nodes
    authority = first.file()["restapi"]["cafile"]
    assert {path.name for node in cluster.nodes for path in Path(node.raft).glob("secrets/*")} == {"clients-ca.crt"}

    def years_left(node, port):
        end = ssl.cert_time_to_seconds(presented(node, port, authority)["notAfter"])
        return round((end - os.path.getmtime(authority)) / 86400 / 365)

    for node, name, port, years in ((second, "postgresql.crt", second.pg_port, range(7000, 8000)),
                                    (witness, "api.crt", witness.rest_port, [2])):
        serial = presented(node, port, authority)["serialNumber"]
        shorten(node, name, first)
        node.process.send_signal(signal.SIGHUP)
        wait_for(lambda: presented(node, port, authority)["serialNumber"] != serial and years_left(node, port) in years,
                 f"a new certificate of {node}")

    for node, port in ((first, first.rest_port), (witness, witness.rest_port)):
        assert presented(node, port, authority, "127.0.0.7") is None
        node.edit({"restapi": {"listen": f"0.0.0.0:{port}", "connect_address": f"127.0.0.7:{port}"}})
        wait_for(lambda: presented(node, port, authority, "127.0.0.7"), f"the new address of {node}")
    second.edit({"vip": {"address": "192.0.2.9/32", "interface": "lo"}})
    for port in (second.pg_port, second.rest_port):
        wait_for(lambda: presented(second, port, authority, "192.0.2.9"), "the virtual IP in the certificate")


def test_own_certificate_after_a_rotation(make_cluster):
    cluster = make_cluster(size=0)
    node = Host(cluster, "n1")
    node.complete("init", "--address", "127.0.0.1", "--ignore-callers")
    cluster.cli(*ROTATE, "--now", "authority")
    files, own = node.file()["restapi"], Path(node.directory, "company.crt")
    withdrawn = Path(files["cafile"]).read_text()
    run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=company", "-out", own,
         "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", files["keyfile"]])
    Path(files["certfile"]).write_text(own.read_text())
    Path(files["cafile"]).write_text(withdrawn + own.read_text())
    node.process.send_signal(signal.SIGHUP)
    wait_for(lambda: presented(node, node.rest_port, own), "the operator's certificate")
    bundle = Path(node.settings()["restapi"]["cafile"])
    assert own.read_text() in bundle.read_text() and withdrawn not in bundle.read_text()
    assert presented(node, node.pg_port, bundle)


def test_adopted_cluster_and_a_reseed_afterwards(make_cluster):
    cluster = make_cluster(size=0)
    first, second, witness = (Host(cluster, name) for name in ("n1", "n2", "w"))
    run([f"{bin_dir()}/initdb", "--no-sync", "-U", "postgres", "-D", first.data])
    result = run([first.binary, "-c", first.config_path, "init", "--adopt", first.data, "--no-start", "--name", "n1",
                  "--address", "127.0.0.1", "--port", first.pg_port, "--api-port", first.rest_port, "--ignore-callers",
                  "--raft-port", first.peer_port, "--bin-dir", bin_dir(), "--raft-data-dir", first.raft])
    assert "Added the roles" in result.stdout + result.stderr
    cluster.nodes.append(first)
    first.start()
    cluster.wait_primary()
    second.join(token(first, "create")["token"])
    witness.join(token(first, "create", "--witness")["token"])
    cluster.wait_healthy([first, second])
    first.sql("create role replicator login replication")
    cluster.cli(*ROTATE, "--now")
    users = first.sql("select usename from pg_stat_replication where state <> 'startup'")
    assert users == [("pgquorum_replicator_alt",)]
    assert first.value("select rolcanlogin from pg_roles where rolname = 'replicator'"), "the owner's role"

    second.stop()
    cluster.cli("raft", "reseed", node=second)
    second.start()
    cluster.wait_healthy([first, second])
    assert "secrets_not_rotated" not in findings(first)
