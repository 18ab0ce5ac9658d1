"""`pgquorum container`: a cluster from variables alone."""

import gzip
import hashlib
import hmac
import json
import subprocess
from pathlib import Path

import psycopg2
import pytest
import yaml

from lab.backends.containers import SECRET, SHARED, Containers, host_of, needs_namespaces
from lab.cluster import PASSWORD
from lab.processes import wait_for

pytestmark = needs_namespaces


def test_containers(make_cluster):
    cluster = make_cluster(
        kind=Containers,
        POSTGRES_DB="my shop",
        POSTGRES_INITDB_ARGS="--locale=C",
        POSTGRES_PASSWORD=None,
        POSTGRES_PASSWORD_FILE=f"{SHARED}/password",
        PGQUORUM_TLS_NAMES="primary.test",
        PGQUORUM_SETTINGS="""
            bootstrap:
              dcs: {ttl: 30, postgresql: {parameters: {shared_preload_libraries: auto_explain, shop.sign: other}}}
            postgresql: {parameters: {shop.sign: "it's $OPEN"}}
        """,
    )
    Path(cluster.directory, "password").write_text(PASSWORD + "\n")
    write_scripts(cluster)
    leader = the_members_start_before_their_names_resolve(cluster)
    standby = cluster.standbys()[0]
    the_scripts_have_run_once(cluster, leader, standby)
    the_defaults_are_those_of_init(leader, standby)
    the_secrets_are_derived(standby, SECRET)
    commands_run_inside_a_container(cluster, leader, standby)


def write_scripts(cluster):
    step = "insert into steps values (default, '{}')".format
    for name, text in {
        "1.sql": f"create table steps (id serial, what text); {step('sql')}",
        "3.sh": f'WORD=sourced; docker_process_sql -c "{step("$WORD")}"',
        "4.sh": f'echo ran >>{SHARED}/runs; psql -U "$POSTGRES_USER" "$POSTGRES_DB" -c "{step("$POSTGRES_PASSWORD")}"',
        "5.sql": "show auto_explain.log_format; insert into steps values (default, current_setting('shop.sign'))",
        "README": "no script",
    }.items():
        (cluster.scripts / name).write_text(text)
    (cluster.scripts / "2.sql.gz").write_bytes(gzip.compress(step("gz").encode()))
    (cluster.scripts / "4.sh").chmod(0o755)
    runs = Path(cluster.directory, "runs")
    runs.touch()
    runs.chmod(0o666)


def the_members_start_before_their_names_resolve(cluster):
    cluster.publish([])
    cluster.start()
    for node in cluster.nodes:
        wait_for(lambda: node.status("/liveness") == 200, f"the agent of {node}")
        assert node.healthy("alive") and not node.healthy()
    cluster.publish()
    return cluster.settle()


def the_scripts_have_run_once(cluster, leader, standby):
    steps = standby.execute("psql", "-AtU", "postgres", "my shop", "-c", "select what from steps order by id").stdout
    assert steps.splitlines() == ["sql", "gz", "sourced", PASSWORD, "it's $OPEN"]
    assert Path(cluster.directory, "runs").read_text() == "ran\n"
    assert leader.value("select datcollate from pg_database where datname = 'my shop'") == "C"


def the_defaults_are_those_of_init(leader, standby):
    senders = leader.sql("select sync_state, ssl from pg_stat_replication join pg_stat_ssl using (pid) "
                         "where state <> 'startup'")
    assert senders == [("quorum", True)] * 2
    assert leader.value("show data_checksums") == "on"
    authority = standby.volume / "config/postgresql-ca.crt"
    for name in (host_of(leader.name), "primary.test"):
        leader.connect(host=name, hostaddr=leader.address, sslmode="verify-full", sslrootcert=authority).close()
    for wrong, words in (({"sslmode": "disable"}, "no pg_hba.conf"), ({"password": "x"}, "authentication failed")):
        with pytest.raises(psycopg2.OperationalError, match=words):
            leader.connect(**wrong)
    assert leader.rest("/config", "PATCH", {"ttl": 9})[0] in (401, 403)


def the_secrets_are_derived(node, secret):
    """A closed format: with other values, a member of a later release could not join."""
    key = hashlib.pbkdf2_hmac("sha256", secret.encode(), b"pgquorum container main", 600_000)

    def derived(purpose):
        return hmac.digest(key, purpose.encode(), "sha256").hex().upper()

    def openssl(*words, given=b""):
        return subprocess.run(["openssl", *words], input=given, capture_output=True, check=True).stdout

    config = yaml.safe_load((node.volume / "config/pgquorum.yml").read_text())
    sections = {"raft": config["raft"], "api": config["restapi"]["authentication"]}
    for purpose, section in {**sections, **config["postgresql"]["authentication"]}.items():
        assert section["password"] == derived(purpose)
    assert (node.volume / "config/secret-fingerprint").read_text() == derived("fingerprint")
    private = bytes.fromhex(f"30310201010420{derived('authority')}a00a06082a8648ce3d030107")  # RFC 5915, P-256
    public = openssl("x509", "-pubkey", "-noout", "-in", node.volume / "config/postgresql-ca.crt")
    assert public == openssl("ec", "-inform", "DER", "-pubout", given=private)


def commands_run_inside_a_container(cluster, leader, standby):
    assert all(node.healthy() for node in cluster.nodes)
    assert len(json.loads(standby.cli("list", "-f", "json").stdout)) == 3
    standby.cli("doctor")
    assert "PGQUORUM_SECRET" in standby.cli("rotate", "--force", check=False).stderr
    assert "already runs" in standby.cli("container", check=False).stderr
    assert "needs no repair" in leader.cli("recover", check=False).stderr
    standby.cli("switchover", "--force", "--candidate", standby.name)
    assert cluster.settle() is standby
