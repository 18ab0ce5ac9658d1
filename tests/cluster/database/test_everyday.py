"""An owner's ordinary tasks, each one command: status, logs, psql, allow and database create."""

import json
import os
import re
import subprocess
from pathlib import Path

import psycopg2
import pytest

from lab.host import init_cluster
from lab.processes import run, wait_for
from lab.sql import query

NETWORK = "10.1.0.0/16"
RULE = f"hostssl all all {NETWORK} scram-sha-256"


def say(node, *words, code=0, **more):
    done = node.cluster.cli(*words, node=node, check=False, **more)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def rules(node):
    return json.loads(say(node, "state", "config"))["postgresql"]["pg_hba"]


def status_and_psql(primary, standby, witness):
    for node in (standby, witness):
        text = say(node, "status")
        assert text.startswith("The cluster main is healthy") and "Last backup: none" in text, text
        addresses = re.search(r"^Clients connect to: (\S+)", text, re.M)[1]
        assert f"{addresses}/" in say(node, "dsn", "-f", "uri") and f":{primary.pg_port}" in addresses, text
        assert "| w1" in text and len(text.splitlines()) < 24, text
    facts = "SELECT current_user, inet_server_port(), current_setting('synchronous_commit'), count(*) FROM pg_database"
    assert say(standby, "psql", "-At", "-c", facts) == f"postgres|{primary.pg_port}|on|3\n"
    assert say(standby, "query", "-c", facts).splitlines()[1] == f"postgres\t{primary.pg_port}\ton\t3"
    own = "SELECT current_setting('client_encoding'), current_setting('statement_timeout'), current_schema"
    assert say(standby, "psql", "-Atc", own) == "UTF8|0|public\n"
    assert say(standby, "query", "-c", own).splitlines()[1] == "UTF8\t0\tpublic"
    assert "True" in say(primary, "query", "-r", "replica", "-c", "SELECT pg_is_in_recovery()")
    large = say(primary, "query", "--format", "yaml", "-c", "SELECT repeat('@', 1000000) FROM generate_series(1, 17)")
    assert large.count("@") == 17_000_000
    assert "no password supplied" in say(primary, "query", "-U", "postgres", "-c", "SELECT 1", code=1)
    assert "database host" in say(witness, "psql", code=1)
    assert "--candidate n2`" in say(witness, "switchover", "n2", "--force", code=2)
    assert "--member n2`" in say(witness, "dsn", "n2", code=2)
    assert "whole cluster" in say(witness, "pause", "n2", code=2)


def allow(primary, standby, witness):
    def result(*words):
        return json.loads(standby.cluster.cli("allow", "--format=json", *words, node=standby).stdout)

    before = rules(primary)
    assert result("--dry-run", "10.1.2.3/16") == {"changed": True, "dry_run": True, "networks": [NETWORK],
                                                  "rules": [*result()["rules"], RULE]}
    assert rules(primary) == before
    assert "applied: postgresql.pg_hba" in say(witness, "allow", "10.1.2.3/16")
    assert all(RULE in Path(node.data, "pg_hba.conf").read_text() for node in (primary, standby))
    assert "Not changed" in say(standby, "allow", NETWORK)
    assert not result("--dry-run", NETWORK)["changed"] and result("--dry-run", "--remove", NETWORK)["changed"]
    listed = say(standby, "allow")
    assert RULE in listed and "replicat" not in listed and "{members}" not in listed
    for text in ("{members}", "samehost", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/8 trust", ""):
        assert "expected a network" in say(standby, "allow", "--remove", NETWORK, text, code=2)
    assert rules(primary) == [*before, RULE]
    assert result("--remove", NETWORK)["networks"] == [NETWORK]
    assert "Not changed" in say(standby, "allow", "--remove", NETWORK)
    assert rules(primary) == before and RULE not in Path(primary.data, "pg_hba.conf").read_text()

    own = [f"hostssl replication replicator {NETWORK} scram-sha-256", f"host all eve {NETWORK} reject"]
    last = "host all all all reject"
    say(primary, "edit-config", "--force", "-s", f"postgresql.pg_hba={json.dumps([*before, *own, last])}")
    say(primary, "allow", NETWORK, "fd00::1")
    single = "hostssl all all fd00::1/128 scram-sha-256"
    assert rules(primary) == [*before, *own, RULE, single, last]
    say(primary, "allow", "--remove", NETWORK)
    assert rules(primary) == [*before, *own, single, last]

    say(primary, "edit-config", "--force", "-s", f"postgresql.pg_hba_primary={json.dumps(before)}")
    assert not result("--dry-run", "fd00::1")["changed"]
    assert "Edit its rules where they are" in say(primary, "allow", "--dry-run", NETWORK, code=1)
    say(primary, "edit-config", "--force", "-s", "postgresql.pg_hba_primary=null")


def database(primary, standby, witness):
    name, reader = "sh'op %I \"é", "read$$er\\"

    def create(node, *more):
        return json.loads(node.cluster.cli("database", "create", name, "--format=json", *more, node=node).stdout)

    def ask(made, sql, who=""):
        password = Path(made[f"{who}password_file"]).read_text().strip()
        connection = psycopg2.connect(made[f"{who}uri"], password=password)
        try:
            with connection, connection.cursor() as cursor:
                cursor.execute(sql)
                return cursor.fetchall() if cursor.description else None
        finally:
            connection.close()

    def would_change(*more):
        def state():
            catalogs = query(primary.dsn(), "SELECT oid FROM pg_roles UNION SELECT oid FROM pg_database ORDER BY 1")
            return catalogs, sorted(Path(standby.directory).rglob("*.password"))

        before = state()
        result = create(standby, "--dry-run", *more)
        assert result["dry_run"] and state() == before
        return result["changed"]

    assert would_change("--read-only-user", reader)
    ask(create(standby), "CREATE SCHEMA old; CREATE TABLE old.t AS SELECT 1 AS n")
    assert not would_change() and would_change("--read-only-user", reader)
    primary.sql("CREATE ROLE auditor")
    assert would_change("--read-only-user", "auditor") and create(standby, "--read-only-user", "auditor")["changed"]
    assert not would_change("--read-only-user", "auditor")
    made = create(standby, "--read-only-user", reader)
    ask(made, "CREATE SCHEMA new; CREATE TABLE new.t AS SELECT 2 AS n")
    say(primary, "psql", "-d", name, "-c", "CREATE TABLE t AS SELECT 3 AS n")
    verifiers = primary.value("SELECT string_agg(rolpassword, ',' ORDER BY oid) FROM pg_authid")
    assert ask(made, "TABLE old.t UNION ALL TABLE new.t UNION ALL TABLE t", "read_only_") == [(1,), (2,), (3,)]
    for sql in ("DELETE FROM new.t", "CREATE TABLE new.u ()", "TABLE pg_authid"):
        with pytest.raises(psycopg2.Error, match="permission denied"):
            ask(made, sql, "read_only_")
    again = create(primary, "--read-only-user", reader)
    assert not again["changed"] and "password_file" not in again and again["uri"] == made["uri"]
    assert primary.value("SELECT string_agg(rolpassword, ',' ORDER BY oid) FROM pg_authid") == verifiers
    assert "another owner" in say(primary, "database", "create", name, "--owner", "other", code=1)
    assert "is the owner" in say(primary, "database", "create", "app", "--read-only-user", "app", code=2)
    primary.sql("CREATE ROLE boss SUPERUSER; CREATE ROLE team; CREATE ROLE mate IN ROLE team")
    for role in ("boss", "mate"):
        text = say(primary, "database", "create", "app", "--owner", "team", "--read-only-user", role, code=2)
        assert "has its rights" in text
    assert "reserved" in say(primary, "database", "create", "app", "--read-only-user", "pgquorum", code=2)
    assert "reserved" in say(primary, "database", "create", "app", "--owner", "postgres", code=2)
    assert "nothing is missing" in say(primary, "database", "create", "postgres", "--owner", "postgres", "--dry-run")
    assert "database host" in say(witness, "database", "create", "app", code=1)
    assert "The owner keeper:" in say(primary, "database", "create", "app", "--owner", "keeper")
    assert "The owner keeper:" in say(standby, "database", "create", "app")


def logs(primary, witness):
    quiet = {**os.environ, "PATH": "/nonexistent"}  # this machine's journal is not these members'
    assert "agent    | " in say(witness, "logs", env=quiet)
    output = Path(primary.cluster.directory, "followed")
    command = [primary.binary, "-c", primary.config_path, "logs", "-f", "-n", "3"]
    with output.open("w") as file, subprocess.Popen(command, stdout=file, env=quiet) as follower:
        try:
            wait_for(lambda: "agent    | " in output.read_text(), "the first lines")
            for seconds in ("1.01", "1.02"):
                say(primary, "psql", "-c", "SET log_min_duration_statement = '1s'", "-c", f"SELECT pg_sleep({seconds})")
                wait_for(lambda: f"pg_sleep({seconds})" in output.read_text(), "the slow statement")
        finally:
            follower.terminate()
    (slow,) = (line for line in output.read_text().splitlines() if "pg_sleep(1.01)" in line)
    assert slow.startswith("postgres | ") and "pgquorum@postgres LOG:  duration" in slow


def init_again(first):
    assert first.setup("init")["warnings"] == []
    text = " ".join(first.setup("init", "--allow", "10.9.0.0/16", "--ttl", "20", "--memory", "1GB")["warnings"])
    for command in ("allow 10.9.0.0/16", "edit-config -s ttl=20", "edit-config -p shared_buffers=256MB"):
        assert f"sudo pgquorum {command}" in text


def test_everyday_tasks(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    primary, standby, witness = cluster.nodes
    status_and_psql(primary, standby, witness)
    allow(primary, standby, witness)
    database(primary, standby, witness)
    logs(primary, witness)
    init_again(primary)
    say(witness, "switchover", "--candidate", "n2", "--force")
    assert say(primary, "psql", "-Atc", "SELECT inet_server_port()") == f"{standby.pg_port}\n"
    primary.kill_all()
    assert "ask one with -d HOST" in say(primary, "status", code=1)
    wait_for(lambda: "NEEDS ATTENTION" in cluster.cli("status", node=witness, check=False).stdout, "the verdict")
    assert "wrong  " in say(witness, "status", code=1)


def test_the_journal_is_read_without_an_agent(make_cluster):
    cluster = make_cluster(size=0)
    home = Path(cluster.directory)
    entries = [{"_COMM": "systemd", "MESSAGE": "Started"}, {"_COMM": "pgquorum", "PRIORITY": "3", "MESSAGE": "lost"},
               {"_COMM": "tee", "MESSAGE": list(b"LOG:  \x1b[2J")}]
    lines = "\n".join(json.dumps({"__CURSOR": "c", "__REALTIME_TIMESTAMP": "86400000000", **e}) for e in entries)
    (home / "journalctl").write_text(f"#!/bin/sh\necho '{lines}'\n")
    (home / "journalctl").chmod(0o755)
    (home / "node.yml").write_text("scope: main\n")
    text = run([cluster.binary, "-c", home / "node.yml", "logs"], env={"PATH": str(home), "TZ": "UTC"})
    systemd, agent, postgres = text.stdout.splitlines()
    assert systemd.startswith("systemd  | 1970-01-02") and postgres == "postgres | LOG:  ?[2J"
    assert agent.startswith("agent    | 1970-01-02") and agent.endswith(" ERROR: lost")


def test_a_standby_cluster_gives_no_advice_that_fails(make_cluster):
    remote = make_cluster(size=1, ttl=20).start().wait_healthy()
    follows = {"standby_cluster": {"host": "127.0.0.1", "port": remote.pg_port}}
    (node,) = make_cluster(size=1, ttl=20, scope="second", dcs=follows).start().nodes
    wait_for(lambda: node.status("/standby-leader") == 200, "the standby leader")
    assert "cluster that it follows" in say(node, "database", "create", "shop", code=1)
    assert not list(Path(node.directory).glob("*.password"))
    remote.sql("CREATE DATABASE shop")
    wait_for(lambda: node.sql("SELECT 1 FROM pg_database WHERE datname = 'shop'"), "the database to arrive")
    assert "nothing is missing" in say(node, "database", "create", "shop", "--dry-run")
    assert "backup setup" not in say(node, "status")
