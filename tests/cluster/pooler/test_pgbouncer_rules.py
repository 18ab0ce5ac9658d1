"""A managed PgBouncer admits whom PostgreSQL admits. Both real programs get the same generated rules."""

import contextlib
import json
import os
import random
import signal
import socket
import ssl
import struct
from pathlib import Path

import psycopg2
import pytest

from lab.features.drivers import LoopbackPooledHost
from lab.features.findings import in_api
from lab.features.pgbouncers import PROGRAM
from lab.host import init_cluster
from lab.processes import run, wait_for
from lab.sql import query

ROLES = ["bob", "eve@corp", "all", "a b", 'a"b', "a,b", "a#b", "+x", "a/b", "sameuser", "replication", "app"]
DATABASES = ["app", "all", "replication", "a@b"]
CLIENTS = ["127.0.1.5", "127.0.1.200", "127.0.2.5"]
NETWORKS = ["all", "0.0.0.0/0", "127.0.1.5/32", "127.0.1.77/25", "127.0.1.9 255.255.255.0", '"127.0.2.0/24"', "::/0"]
FILLER = [f"contractor_account_{number:02}" for number in range(30)]
# Beyond PgBouncer, by field.
INEXACT = {1: ["samerole"], 2: ["+staff", "bob,+staff"], 3: ["samenet", "samehost"], 4: ["trust", "pam"]}
POOLER = "hostssl all all 127.0.0.1/32 scram-sha-256"
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


def quoted(name):
    return '"' + name.replace('"', '""') + '"'


def draw_names(draw, names):
    chosen = [name if (name.isalpha() or "@" in name) and draw.random() < 0.6 else quoted(name)
              for name in draw.sample(names, draw.randint(1, 4))]
    return draw.choice([",", ", "]).join(FILLER * (draw.random() < 0.3) + chosen)


def draw_rule(draw, exact):
    fields = [draw.choice(["host", "host", "hostssl", "hostnossl", "hostnogssenc"]),
              draw_names(draw, [*DATABASES, "sameuser"]), draw_names(draw, ROLES), draw.choice(NETWORKS),
              draw.choice(["reject", "scram-sha-256", "md5"])]
    if not exact:
        fields[1] += ",app"  # a rule for replication alone does not concern PgBouncer
        field = draw.choice(list(INEXACT))
        fields[field] = draw.choice(INEXACT[field])
        if fields[3] == "samehost":  # admits as in the rules of `init`
            fields[4] = "reject"
    return draw.choice([" ", "\t"]).join(fields) + draw.choice(["", " # all reject"])


def asks_password(port, client, tls, database, role):
    """Whether the rules let this login go on. Unlike libpq, this can choose the client's address."""
    with contextlib.ExitStack() as stack:
        stream = stack.enter_context(socket.create_connection(("127.0.0.1", port), 60, (client, 0)))
        if tls:
            stream.sendall(struct.pack("!II", 8, 80877103))
            assert stream.recv(1) == b"S"
            stream = stack.enter_context(TLS.wrap_socket(stream))
        body = f"user\0{role}\0database\0{database}\0\0".encode()
        stream.sendall(struct.pack("!II", len(body) + 8, 3 << 16) + body)
        return stream.recv(1) == b"R"


@pytest.fixture
def host(make_cluster):
    host, = init_cluster(make_cluster, size=1, options=["--pgbouncer"], host_type=LoopbackPooledHost).nodes
    host.start_pooler()
    return host


def apply(host, rules, serial):
    """The first rule shows when a program has loaded the list."""
    client = f"127.0.9.{serial + 1}"
    rules = [f"host postgres marker {client}/32 md5", POOLER, *rules]
    host.cluster.cli("edit-config", "--force", "-s", f"postgresql.pg_hba={json.dumps(rules)}")
    for port in (host.pg_port, host.pooler_port):
        wait_for(lambda: asks_password(port, client, False, "postgres", "marker"), "the new rules")


def test_generated_rules(host):
    draw = random.Random(os.environ.get("PGQUORUM_TEST_SEED", "1"))
    for role in [*ROLES, "marker"]:
        host.sql(f"create role {quoted(role)} login password 'secret'")
    host.sql('create role staff role bob, "eve@corp"')
    for database in DATABASES:
        host.sql(f"create database {quoted(database)}")
    logins = [(client, tls, database, role)
              for client in CLIENTS for tls in (False, True) for database in DATABASES for role in ROLES]
    outcomes = set()
    for serial in range(12):
        odd = draw.randrange(5) if serial % 3 == 2 else None
        rules = [draw_rule(draw, number != odd) for number in range(5)] + ["host all all all md5"] * (serial % 2)
        apply(host, rules, serial)
        for login in draw.sample(logins, 30):
            direct, pooled = (asks_password(port, *login) for port in (host.pg_port, host.pooler_port))
            assert pooled == direct or (odd is not None and not pooled), (login, direct, rules)
            outcomes.add((direct, pooled))

        def named():
            return [what for (code, _, _), what in in_api(host).items() if code == "pgbouncer_rule_inexact"]
        wait_for(lambda: named() == [] if odd is None else f"rule {odd + 3} of" in named()[0], f"the finding: {rules}")
    assert {(True, True), (False, False)} <= outcomes


def test_rules_that_a_reload_could_not_read_are_loaded_again(host):
    def admits():
        return asks_password(host.pooler_port, "127.0.0.1", True, "postgres", host.superuser()["username"])

    wait_for(admits, "the rules")
    rules = Path(host.file()["pgbouncer"]["include_file"]).with_name("pgbouncer-hba.conf")
    rules.chmod(0)
    host.pooler.send_signal(signal.SIGHUP)
    wait_for(lambda: not admits(), "PgBouncer to be without rules")
    rules.chmod(0o600)
    wait_for(admits, "the agent's next trial, and its reload", 120)


def test_a_database_that_sets_a_role(host):
    host.sql("create role bob login password 'secret'")
    host.sql("create role former login password 'secret' valid until '2001-01-01'")
    host.sql("create role without login")
    host.sql("create database owned owner bob")
    host.sql("alter database owned set role = bob")
    host.sql("alter database owned set search_path = public, pg_catalog")
    address = f"host=127.0.0.1 port={host.pooler_port} dbname=owned connect_timeout=30"
    assert query(f"{address} user=bob password=secret", "select current_user") == [("bob",)]
    for login in ("bob password=wrong", "former password=secret", "without password=x", "nobody password=x"):
        with pytest.raises(psycopg2.OperationalError, match="authentication failed|no such user"):
            query(f"{address} user={login}", "select 1")
    assert "permission denied" not in Path(host.directory, "pgbouncer.log").read_text()


def test_the_ways_to_drop_a_pooled_database(host):
    """As docs/connect/pgbouncer.md gives them."""
    host.sql("create role bob login createdb password 'secret'")
    direct = host.dsn(user="bob", password="secret")

    def use():
        query(direct, "create database shop")
        query(f"host=127.0.0.1 port={host.pooler_port} dbname=shop user=bob password=secret", "select")

    use()
    if "PgBouncer 1.18" in run([PROGRAM, "--version"]).stdout:
        with pytest.raises(psycopg2.Error, match="superuser|permission denied"):
            query(direct, "drop database shop with (force)")
    host.cluster.cli("psql", "-c", "DROP DATABASE shop WITH (FORCE)")

    with open(Path(host.directory, "pgbouncer.ini"), "a") as ini:
        ini.write("server_idle_timeout = 2\n")
    host.pooler.send_signal(signal.SIGHUP)
    use()
    wait_for(lambda: not host.sql("select 1 from pg_stat_activity where datname = 'shop'"), "PgBouncer to close them")
    query(direct, "drop database shop")
