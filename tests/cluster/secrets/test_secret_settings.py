"""A secret in the dynamic configuration reaches no caller without credentials, and such callers still work."""

import contextlib
import json
import os
import re
from pathlib import Path

import psycopg2
import yaml

from lab.cluster import ROOT
from lab.features.configuration import cli, edit, send
from lab.features.notifications import Receiver
from lab.host import init_cluster
from lab.processes import environment, run, wait_for

MARK = "planted"
ROUTES = re.findall(r'\{HTTP_METHOD_([A-Z]+), "([a-z-]+)"', Path(ROOT, "src/http/router.c").read_text())
RULE = f'hostssl all staff 127.0.0.9/32 ldap ldapserver=localhost ldapbasedn=o ldapbindpasswd="{MARK}-ldap"'
# The commands fail and print their arguments, so that the secrets get into messages too.
FAILS = f"sh -c 'echo $0 >&2; exit 1' {MARK}"
PARAMETERS = {"pgrst.jwt_secret": f"{MARK}-jwt", "archive_mode": "on", "archive_command": f"{FAILS}-archive",
              "restore_command": f"{FAILS}-restore"}


def first_event(node):
    with contextlib.closing(node.connection(10)) as connection:
        connection.request("GET", "/events")
        stream = connection.getresponse()
        return (stream.readline() + stream.readline()).decode()


def answers(node):
    """Of each route in the table, which include the dashboard's, and of each version and each key of the state."""
    paths = [f"/config?version={row['version']}" for row in node.rest("/config?versions=true")[1]]
    paths += [f"/state?key={key}" for key in node.rest("/state")[1]]
    requests = [("GET", path) for path in (*paths, "/primary", "/config?consistent=true", "/samples?details=true")]
    requests += [(method, f"/{name}") for method, name in ROUTES if name != "events"]
    found = {f"{method} {path}": node.rest(path, method, None if method in ("GET", "HEAD") else {"ttl": 9})[1]
             for method, path in requests}
    return {**found, "GET /events": first_event(node)}


def leaks(cluster):
    return [f"{node}: {request}" for node in cluster.nodes for request, answer in answers(node).items()
            if MARK in json.dumps(answer)]


def as_nobody(cluster, *words):
    """A command that has no configuration file, and so neither a password nor the agent's socket."""
    node = cluster.nodes[0]
    return run([cluster.binary, "-d", f"http://{node.address}:{node.rest_port}", *words],
               check=False, cwd=cluster.directory)


def test_no_route_and_no_notification_has_a_planted_secret(make_cluster):
    assert len(ROUTES) > 50
    cluster = init_cluster(make_cluster, size=2)
    primary = cluster.primary()
    rules = primary.rest("/config")[1]["postgresql"]["pg_hba"]
    with Receiver() as receiver:
        receiver.subscribe(cluster)
        assert primary.rest("/config")[1] == json.loads(send(primary, "GET", None)[1]), "`init` stores nothing hidden"
        status, text = edit(cluster, "-s", "alarm_failing_after=1", "-s", f"mine.token={MARK}-mine",
                            "-s", f"slots.feed.token={MARK}-slot",
                            parameters=PARAMETERS, pg_hba=[*rules, RULE], before_stop=f"{FAILS}-stop",
                            callbacks={"on_start": f"{FAILS}-start"}, wal_g={"command": "true", "key": f"{MARK}-key"})
        assert status == 0, text
        cluster.cli("restart", "--pending", "--force")
        primary = cluster.settle()
        primary.sql("select pg_create_restore_point('some WAL'), pg_switch_wal()")
        wait_for(lambda: primary.value("select failed_count from pg_stat_archiver") > 0, "a failure of archive_command")
        refused = {"restore_command": f"{MARK}-program %f", "plpgsql.variable_conflict": f"{MARK}-value"}
        assert edit(cluster, "--no-check", parameters=refused, pg_hba=[*rules, f"{RULE} {MARK}"])[0] == 0
        wait_for(lambda: "pg_hba" in primary.rest("/config-status")[1]["refused"], "the refusal")
        wait_for(lambda: any("config" in code for _, code, _ in receiver.events()), "a message about the refusal")
        assert leaks(cluster) == []
        assert MARK not in json.dumps(receiver.messages)

    for command in ("list", "show-config", "history", "explain", "dsn", "allow"):
        done = as_nobody(cluster, command)
        assert done.returncode == 0 and MARK not in done.stdout + done.stderr, done
    cluster.cli("edit-config", "--force", "-p", f"app.salt={MARK}-salt")
    cluster.cli("doctor", "--bundle", "bundle.txt")
    bundle = Path(cluster.directory, "bundle.txt").read_text()
    assert '"app.salt": "[hidden]"' in bundle and [line for line in bundle.splitlines() if MARK in line] == []
    assert f"{MARK}-jwt" in cluster.cli("show-config").stdout
    assert f"{MARK}-jwt" in send(primary, "GET", None)[1]

    assert edit(cluster, "-s", "mine=null", "-s", "slots=null",
                parameters=dict.fromkeys([*PARAMETERS, *refused, "app.salt"]),
                pg_hba=rules, before_stop=None, callbacks=None, wal_g=None)[0] == 0
    assert leaks(cluster) == []


def with_journal(cluster, *entries):
    """The environment of a command whose journalctl prints these pairs of a process and its message."""
    program = Path(cluster.directory, "journalctl")
    lines = "\n".join(json.dumps({"_COMM": name, "MESSAGE": message}) for name, message in entries)
    program.write_text(f"#!/bin/sh\ncat <<'END'\n{lines}\nEND\n")
    program.chmod(0o755)
    return environment(PATH=f"{cluster.directory}:{os.environ['PATH']}")


def test_only_what_is_known_to_be_harmless_is_shown(make_cluster):
    """No name here says that its value is a secret."""
    cluster = init_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    rules = node.rest("/config")[1]["postgresql"]["pg_hba"]
    cluster.cli("edit-config", "--force", "-p", f"app.salt={MARK}-salt")
    node.sql("create table cards (number text primary key)")
    for statement in (f"insert into cards values ('{MARK}-row'), ('{MARK}-row')", f"select '{MARK}-cast'::int",
                      f"do $$ begin raise 'no card %', '{MARK}-raised'; end $$", f"select 1/0 -- {MARK}-comment"):
        with contextlib.suppress(psycopg2.Error):
            node.sql(statement)
    slips = {"archive_comand": f"{MARK}-letter", "pgrst_jwt": f"{MARK}-dot"}
    rules += [f"# {MARK}", RULE.replace("passwd", "pw")]
    assert edit(cluster, "--no-check", parameters=slips, pg_hba=rules)[0] == 0
    wait_for(lambda: "archive_comand" in node.rest("/config-status")[1]["refused"], "the refusal")
    wait_for(lambda: f"{MARK}-comment" in node.whole_log(), "the statements in the log")
    assert leaks(cluster) == []
    logs = cluster.cli("logs", node=node).stdout
    assert 'parameter "app.salt" changed to [hidden]' in logs and f"{MARK}-salt" not in logs

    journal = with_journal(cluster, ("pgquorum", "promoted: timeline 7"), ("notify.sh", f"calling {MARK}-script"),
                           ("tee", f'LOG:  parameter "app.salt" changed to "{MARK}-journal"'),
                           ("tee", f"LOG:  received {MARK}-raised"),
                           ("tee", "CONTEXT:  PL/pgSQL function f() line 1 at RAISE"))
    cluster.cli("doctor", "--bundle", "bundle.txt", env=journal)
    bundle = Path(cluster.directory, "bundle.txt").read_text()
    assert [line for line in bundle.splitlines() if MARK in line] == []
    for harmless in ("pgquorum: promoted: timeline 7", 'tee: LOG:  parameter "app.salt" changed to [hidden]',
                     "ready to accept connections", 'violates unique constraint "cards_pkey"'):
        assert harmless in bundle

    own = [name for (name,) in node.sql("select name from pg_settings where name !~ '^pgquorum[.]'")]
    assert edit(cluster, "--no-check", parameters_standby_leader=dict.fromkeys(own, "x"))[0] == 0
    shown = node.rest("/config")[1]["postgresql"]["parameters_standby_leader"]
    assert {name for name in own if shown[name] != "x"} == {
        "archive_command", "archive_cleanup_command", "primary_conninfo", "recovery_end_command", "restore_command",
        "ssl_passphrase_command"}, "src/config/harmless_parameters.h lists the others"


def test_what_was_shown_can_be_written_back(make_cluster):
    """The cluster has no API password, so a command on loopback may make changes without a login."""
    cluster = make_cluster(size=1, ttl=20, dcs={"postgresql": {"parameters": {"app.key": MARK}}})
    node = cluster.start().wait_healthy()
    first = node.rest("/config?versions=true")[1][0]["version"]
    shown = as_nobody(cluster, "show-config")
    assert yaml.safe_load(shown.stdout)["postgresql"]["parameters"]["app.key"] == "[hidden]" and "sudo" in shown.stderr

    done = as_nobody(cluster, "edit-config", "--force", "-p", "work_mem=7MB")
    assert done.returncode == 0 and "applied: postgresql.parameters.work_mem" in done.stdout, done
    assert (node.value("show work_mem"), node.value("show app.key")) == ("7MB", MARK)
    cluster.cli("edit-config", "--force", "--replace", "-", input=shown.stdout)
    assert (node.value("show work_mem"), node.value("show app.key")) == ("4MB", MARK)
    assert MARK not in str(node.rest("/config", "PATCH", {"loop_wait": 2}))

    before = cluster.cli("show-config").stdout
    for pair in ("app.other='[hidden]'", "app.key=[hidden]", "app.key=more [hidden]"):
        status, text = cli(cluster, "edit-config", "--force", "--no-check", "-p", pair)
        assert status == 1 and "give the real value" in text and "status code" not in text, text
    done = as_nobody(cluster, "edit-config", "--force", "--restore", str(first))
    assert done.returncode == 1 and "hidden without a login" in done.stderr
    assert cluster.cli("show-config").stdout == before
