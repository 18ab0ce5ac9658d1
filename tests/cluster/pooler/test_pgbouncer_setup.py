"""`init --pgbouncer`, `join` and `pgbouncer setup` without systemd. tests/packages has them with Debian's service."""

import contextlib
import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2
import pytest

from lab.features.certificates import SHARED, Company
from lab.features.drivers import LoopbackPooledHost
from lab.features.findings import in_api
from lab.features.notifications import Receiver
from lab.features.reset import reset
from lab.host import token
from lab.processes import wait_for
from lab.sql import query
from lab.writer import Writers


class Host(LoopbackPooledHost):
    def pooled(self, **more):
        words = {"host": self.address, "port": self.pooler_port, "dbname": "app", "user": "app", "connect_timeout": 30,
                 "password": self.cluster.password, "sslmode": "require", **more}
        return " ".join(f"{key}={value}" for key, value in words.items())

    def ask(self, sql="select inet_server_port()", **more):
        return query(self.pooled(**more), sql)[0][0]


def created(make_cluster, names, *options):
    cluster = make_cluster(size=0)
    first, *others = (Host(cluster, name) for name in names)
    made = first.complete("init", "--address", "127.0.0.1", "--ignore-callers", "--database", "app", *options)
    cluster.password = Path(made["password_file"]).read_text().strip()
    cluster.joined = [host.join(made["token"]) for host in others]
    return cluster


def refused(host, words, **more):
    with pytest.raises(psycopg2.OperationalError, match=words):
        host.ask(**more)
    return True


def test_a_login_as_the_agents_next_role_does_not_end_pgbouncer(make_cluster):
    """The agent's own trial is such a login, if it comes between a rotation's change of roles and the reload."""
    cluster = created(make_cluster, ("n1",), "--pgbouncer")
    (host,) = cluster.nodes
    host.start_pooler()
    host.sql("create role pgquorum_alt superuser login password 'new'")
    assert host.ask() == host.pg_port
    refused(host, "FATAL", user="pgquorum_alt", password="wrong")
    refused(host, "FATAL", user="pgquorum_alt", password="new")
    host.sql("drop role pgquorum_alt")
    cluster.cli("rotate", "--force", "--now")
    assert host.superuser()["username"] == "pgquorum_alt"
    assert host.ask() == host.pg_port and host.pooler.poll() is None


@pytest.mark.postgresql("channel_binding")
def test_psql_through_pgbouncer_as_security_md_says(make_cluster):
    cluster = created(make_cluster, ("n1",), "--pgbouncer")
    (host,) = cluster.nodes
    host.start_pooler()
    cluster.cli("certificate", "install", "--name", SHARED, *Company(cluster, "public").issue(SHARED))
    page = (Path(__file__).parents[3] / "docs/secure/certificates.md").read_text()
    advice = re.search(r'`-d "(port=6432 .*)"`', page)[1].replace("6432", str(host.pooler_port))

    def psql(words):
        done = cluster.cli("psql", "-d", words, "-Atc", "select current_user", check=False)
        return (done.stdout + done.stderr).strip()

    wait_for(lambda: "channel binding" in psql(advice.replace("channel_binding=prefer", "")), "the requirement")
    assert "unsupported startup parameter" in psql(advice.replace("options=''", ""))
    assert psql(advice) == "pgquorum"
    assert psql("dbname=postgres") == "postgres"
    assert "channel binding" in psql(f"host={host.value('show unix_socket_directories')}")


def test_every_host_serves_through_a_switchover_and_a_rotation(make_cluster):
    cluster = created(make_cluster, ("n1", "n2", "n3"), "--pgbouncer", "--pool-mode=transaction")
    for host in cluster.nodes:
        host.start_pooler()
    first = cluster.settle()
    first.ask("create table writes (id bigint primary key, client text); select 1")
    old_authority = Path(first.directory, "postgresql-ca.crt")
    assert {host.ask(sslmode="verify-full", sslrootcert=old_authority) for host in cluster.nodes} == {first.pg_port}

    with Writers([host.pooled() for host in cluster.nodes], "writes", limit=60).undisturbed():
        cluster.cli("switchover", "--force")
        new = cluster.settle()
        for _ in range(2):  # the second one changes what is in the files, but not their names
            assert "The agents give PgBouncer the password" in cluster.cli("rotate", "--force", "--now").stdout
            for host in cluster.nodes:
                authority = Path(host.raft, "secrets", "postgresql-ca.crt")
                assert host.ask(sslmode="verify-full", sslrootcert=authority) == new.pg_port
    assert refused(first, "certificate verify failed", sslmode="verify-ca", sslrootcert=old_authority)

    # The string of the last join leads to the primary too, and names the application.
    with contextlib.closing(psycopg2.connect(cluster.joined[-1]["uri"], password=cluster.password)) as direct:
        assert (direct.info.port, direct.info.dbname, direct.info.user) == (new.pg_port, "app", "app")


def test_rules_follow_a_new_member(make_cluster):
    cluster = created(make_cluster, ("n1",), "--pgbouncer")
    first, second = *cluster.nodes, Host(cluster, "n2")
    second.address = "127.0.0.2"
    second.join(token(first, "create")["token"], "--address", second.address)
    wait_for(lambda: "127.0.0.2/32" in Path(first.directory, "pgbouncer-hba.conf").read_text(), "its rule")


def configured_to_join(cluster):
    """A second host whose agent has not started yet, and its token."""
    host, admission = Host(cluster, "n2"), token(cluster.nodes[0], "create")["token"]
    host.verb = host.setup("join", admission)["start_command"].split()[-2]
    cluster.nodes.append(host)
    return host, admission


def start_agent(host):
    host.start()
    wait_for(lambda: host.status("/raft") == 200, f"the agent of {host}")


@pytest.mark.test_build
def test_a_join_starts_pgbouncer_before_its_base_backup(make_cluster):
    cluster = created(make_cluster, ("n1",), "--pgbouncer")
    (first,) = cluster.nodes
    first.start_pooler()

    def levels():
        return [level for code, level, _ in in_api(first) if code == "pgbouncer_failing"]

    with Receiver() as chat, ThreadPoolExecutor(1) as thread:
        chat.subscribe(cluster)
        second, admission = configured_to_join(cluster)
        with second.held_at("clone.before_copy") as point:
            start_agent(second)
            joining = thread.submit(second.setup, "join", admission)
            point.reached()
            wait_for(Path(second.directory, "pgbouncer.ini").exists, "PgBouncer's file")
            assert wait_for(levels, "the agent to miss PgBouncer") == ["risk"]
            second.start_pooler()
            assert second.ask() == first.pg_port
            wait_for(lambda: not levels(), "the end of the finding")
        assert joining.result()["code"] == 0
        assert "pgbouncer_failing" not in str(chat.events())

        second.pooler.kill()
        wait_for(lambda: "pgbouncer_failing" in str(chat.events()), "the alarm for a real failure")


def test_the_login_of_a_join_with_the_owners_certificate(make_cluster):
    """Under systemd one command writes the configuration, starts the agent and tries the login. Here the command reads
    its configuration as early, and then waits for its token."""
    cluster = created(make_cluster, ("n1",), "--pgbouncer")
    cluster.nodes[0].start_pooler()
    cluster.cli("certificate", "install", "--name", SHARED, *Company(cluster, "public").issue(SHARED))
    second, admission = configured_to_join(cluster)
    pipe = Path(cluster.directory, "token")
    os.mkfifo(pipe, 0o644)
    with ThreadPoolExecutor(1) as thread:
        joining = thread.submit(second.setup, "join", "--token-file", pipe)
        with pipe.open("w") as typed:
            start_agent(second)
            second.setup("join", admission)  # it writes pgbouncer.ini
            second.start_pooler()
            typed.write(f"{admission}\n")
        joined = joining.result()
    assert (joined["code"], joined["warnings"], joined.get("pgbouncer_ini")) == (0, [], None), joined
    assert second.ask(sslmode="verify-ca", sslrootcert=Path(cluster.directory, "public", "root.crt"))


def test_a_list_without_a_rule_for_the_poolers_connections(make_cluster):
    """The client uses no TLS, and PgBouncer does."""
    cluster = created(make_cluster, ("n1",), "--pgbouncer")
    (host,), rule = cluster.nodes, "hostnossl all all 127.0.0.1/32 scram-sha-256"
    cluster.cli("edit-config", "--force", "-s", f"postgresql.pg_hba=[{rule}]")
    wait_for(lambda: rule in Path(host.directory, "pgbouncer-hba.conf").read_text(), "the rule")
    host.start_pooler()
    host.sql("create role later login password 'later'")
    wait_for(lambda: host.ask(user="later", password="later", sslmode="disable"), "a login through PgBouncer")


def test_reset_moves_the_passwords_aside(make_cluster):
    cluster = created(make_cluster, ("n1",), "--pgbouncer")
    host, = cluster.nodes
    secrets = host.password(), cluster.password
    host.stop()
    moved = {move["to"] for move in reset(host, "--force", "--dissolve")["moved"]}
    left = [path for path in Path(host.directory).iterdir() if path.is_file() and str(path) not in moved]
    assert [path for path in left if any(secret in path.read_text() for secret in secrets)] == []
    assert [path.name for path in left if path.name.startswith("pgbouncer")] == ["pgbouncer.ini"]

    cluster.nodes.clear()
    made = host.complete("init", "--address", "127.0.0.1", "--ignore-callers", "--database", "app", "--pgbouncer")
    cluster.password = Path(made["password_file"]).read_text().strip()
    host.start_pooler()
    assert cluster.password not in secrets and host.ask() == host.pg_port


def test_one_command_on_a_running_host(make_cluster):
    cluster = created(make_cluster, ("n1",))
    host, = cluster.nodes
    file, ini = Path(host.config_path), Path(host.directory, "pgbouncer.ini")

    def set_up(code=0):
        result = cluster.cli("pgbouncer", "setup", "--format=json", "--pgbouncer-port", host.pooler_port, check=False)
        assert result.returncode == code, result
        return json.loads(result.stdout)

    file.write_text(file.read_text() + "# my comment")
    os.chmod(file, 0o640)
    before = file.read_text()
    ini.write_text("; mine\n")
    assert "has been edited" in set_up(3)["error"]
    assert (ini.read_text(), file.read_text()) == ("; mine\n", before)
    ini.unlink()
    assert set_up()["pgbouncer_ini"] == str(ini)
    assert file.read_text().startswith(before) and file.stat().st_mode & 0o777 == 0o640
    ini.write_text(edited := ini.read_text() + "default_pool_size = 7\n")
    host.start_pooler()
    again = set_up()
    assert (again["changed"], again["warnings"], ini.read_text()) == (False, [], edited)
    assert f":{host.pooler_port}/app?" in again["pgbouncer_uri"]

    # Roles, passwords and rules count at once.
    assert host.ask() == host.pg_port
    assert refused(host, "authentication failed", password="wrong")
    host.sql("create role later login password 'later'")
    host.sql("create role past login password 'past' valid until '2001-01-01'")
    assert host.ask("select current_user", user="later", password="later") == "later"
    assert refused(host, "no such user|authentication failed|not allowed", user="past", password="past")
    cluster.cli("edit-config", "--force", "--apply", "-", input=json.dumps({"postgresql": {"pg_hba": [
        "local all all scram-sha-256", "hostssl all all all scram-sha-256"]}}))

    def needs_tls():
        try:
            return not host.ask(sslmode="disable")
        except psycopg2.OperationalError:
            return True

    wait_for(needs_tls, "the new rules")
    assert host.ask() == host.pg_port

    # The owner of a database cannot make the lookup run code of its own.
    host.ask("""create function same(name, name) returns bool language sql as 'select 1 / 0 = 0';
                create operator = (function = same, leftarg = name, rightarg = name);
                alter database app set search_path = public, pg_catalog; select 1""")
    host.sql("select pg_terminate_backend(pid) from pg_stat_activity where datname = 'app'")
    wait_for(lambda: host.ask(user="later", password="later"), "a login")

    assert refused(host, "authentication failed|not allowed|does not exist", dbname="template1")
    host.sql("create database from_template1")

    users = Path(host.directory, "pgbouncer-users.txt")
    assert host.password() in users.read_text() and users.stat().st_mode & 0o077 == 0
    assert host.password() not in Path(host.directory, "pgbouncer-databases.ini").read_text() + host.log()

    # A file that the operator has replaced stays, and does not hold up the others.
    users.write_text(mine := users.read_text().split("\n", 1)[1])
    host.edit({"pgbouncer": {"databases": {"alias": "dbname=app"}}})
    wait_for(lambda: "not written by" in host.rest("/patroni")[1]["pgquorum"]["pgbouncer"][0].get("error", ""), "it")
    wait_for(lambda: host.ask(dbname="alias"), "the new route")
    assert users.read_text() == mine
