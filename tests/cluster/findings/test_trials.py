"""Each member tries new sessions and the logins at the others, and a failure is reported with its error."""

import contextlib
import shutil
import signal
from pathlib import Path

import psycopg2
import pytest

from lab.features.certificates import Authority
from lab.features.drivers import PooledHost
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.pgbouncers import PROGRAM
from lab.features.sessions import hide_database, remove_shared_memory
from lab.host import Host, init_cluster
from lab.ports import free_ports
from lab.processes import run, wait_for


def may_stop(node):
    return node.status("/may-stop") == 200


def wait_tried(node, words):
    wait_for(lambda: any(words in row["what"] for row in node.rest("/findings")[1]["passed"]
                         if row["what"].startswith(f"{node.name} has checked")), f"{node} to have tried {words}")


def test_one_switchover_an_hour(cluster):
    first = cluster.settle()
    if first.rest("/patroni")[1]["server_version"] < 150000:
        pytest.skip("a new session needs no dynamic shared memory")
    with cluster.writers() as writers:
        writers.wait_writes()
        remove_shared_memory(first)
        with pytest.raises(psycopg2.OperationalError, match="shared memory"):
            first.connect()
        wait_for(lambda: first.status("/replica") == 200, "the former primary to be a standby", 120)
        second = cluster.settle()
        writers.wait_writes()
    cluster.verify(writers)
    seen_everywhere(second, "session_switchover", "risk", first)
    assert "could not open shared memory segment" in first.log()
    assert second.rest("/changes")[1][-1]["cause"] == "switchover"

    undo = hide_database(second)
    seen_everywhere(first, "session_refused", "wrong", second, "is not a valid data directory")
    seen_everywhere(first, "login_refused", "wrong", first, "the rewind login")
    assert second.status("/primary") == 200 and not may_stop(first)
    undo()
    gone_everywhere(first, "session_refused")


def test_a_changed_superuser_password(cluster):
    primary = cluster.settle()
    with contextlib.closing(primary.connect()) as connection:
        connection.cursor().execute("alter user pgquorum password 'changed'")
        for node in cluster.nodes:
            seen_everywhere(primary, "session_refused", "wrong", node, "password authentication failed")
            seen_everywhere(primary, "login_refused", "wrong", node, "the rewind login")
            assert node.password() not in str(node.rest("/findings")) + str(node.rest("/cluster")) + node.log()
            assert node.log().count("a new session fails: connection") == 1
        assert "password" in cluster.members(primary)[primary.name]["pgquorum"]["login_refused"]["error"]
        assert primary.status("/primary") == 200 and not may_stop(primary)
        connection.cursor().execute("alter user pgquorum password %s", (primary.password(),))
    wait_for(lambda: may_stop(primary), "may-stop")
    gone_everywhere(primary, "login_refused")


def test_a_foreign_certificate_loaded_by_the_owner(cluster):
    primary = cluster.settle()
    standby = cluster.standbys()[0]
    wait_for(lambda: may_stop(primary), "may-stop")
    own = Authority(cluster, "own").issue("server", standby.address)
    for setting, source in (("ssl_cert_file", "certfile"), ("ssl_key_file", "keyfile")):
        shutil.copyfile(own[source], standby.value(f"show {setting}"))
    standby.sql("select pg_reload_conf()")

    seen_everywhere(standby, "login_refused", "wrong", primary, f"at {standby} fails: SSL error: certificate verify")
    assert "certificate verify" in cluster.cli("health", "may-stop", check=False).stdout
    assert not [key for key in in_api(primary) if key[0] in ("not_eligible", "no_successor")]


def test_the_last_walsender_is_left_alone(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    primary = cluster.settle()
    standby, = (node for node in cluster.databases() if node is not primary)
    wait_tried(standby, "replication")
    with contextlib.ExitStack() as stack:
        for _ in range(int(primary.value("show max_wal_senders")) - 2):
            stack.callback(wait_for(lambda: primary.connect(replication="database"), "a walsender").close)
        primary.sql("select pg_reload_conf()")
        wait_for(lambda: ("not_tried", "risk", standby.name) in in_api(primary), "a postponed trial", 120)
        seen_everywhere(primary, "not_tried", "risk", standby, "max_wal_senders leaves no spare connection")
        assert may_stop(primary)
    gone_everywhere(primary, "not_tried")


def test_a_role_at_its_connection_limit_is_not_refused(make_cluster):
    cluster = make_cluster(size=2)
    cluster.start()
    primary = cluster.wait_healthy()
    standby, = cluster.standbys()
    primary.sql("alter role rewind_user connection limit 0")
    primary.sql("select pg_reload_conf()")
    wait_for(lambda: ("not_tried", "risk", standby.name) in in_api(primary), "a postponed trial", 240)
    seen_everywhere(primary, "not_tried", "risk", standby, "too many connections")
    assert "login_refused" not in standby.log()


def test_one_database_refuses_sessions(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    node, = cluster.nodes
    node.sql("create database shop")
    path = Path(node.data, "base", str(node.value("select oid from pg_database where datname = 'shop'")))
    path.rename(Path(node.directory, "hidden"))
    cluster.cli("reload", "--force")
    seen_everywhere(node, "session_refused", "wrong", node, "The database subdirectory")
    assert node.status("/primary") == 200
    Path(node.directory, "hidden").rename(path)
    gone_everywhere(node, "session_refused")


def test_no_database_hides_the_same_fault_of_another(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    node, = cluster.nodes
    names = {"shop": 99, "staging": 81}
    for name, percent in names.items():
        node.sql(f"create role {name} login password 'old' valid until '2001-01-01'")
        node.sql(f"create database {name} owner {name}")
        with contextlib.closing(node.connect(dbname=name)) as session:
            session.cursor().execute(f"create sequence s maxvalue 100; select setval('s', {percent})")

    def wait_subjects(code, prefix):
        cluster.cli("reload", "--force")
        wait_for(lambda: [row["subject"] for row in node.rest("/findings")[1]["findings"] if row["code"] == code]
                 == [prefix + name for name in names], f"{code} for each database")

    wait_subjects("sequence_ending", "database ")
    wait_subjects("database_closed", "database ")
    node.sql("checkpoint")
    for name in names:
        oid = node.value(f"select oid from pg_database where datname = '{name}'")
        Path(node.data, "base", str(oid)).rename(Path(node.directory, name))
    wait_subjects("session_refused", "databases: ")


def test_logins_behind_a_lock_do_not_pile_up(make_cluster):
    """S124"""
    cluster = init_cluster(make_cluster, size=1)
    node, = cluster.nodes
    node.sql("create database shop")
    node.sql("create database later")
    with contextlib.closing(node.connect()) as holder:
        holder.cursor().execute("begin; alter database shop rename to busy")
        cluster.cli("reload", "--force")
        seen_everywhere(node, "comparison_failed", "risk", node, "in database shop fails: no connection in time")
        # An autovacuum worker may wait too. It takes none of max_connections, and only its title tells it apart.
        waiting = node.sql("select pid from pg_locks where locktype = 'object' and not granted")
        assert sum("autovacuum" not in Path(f"/proc/{pid}/cmdline").read_text() for pid, in waiting) == 1
        assert "only 2 of 3 databases" in str(Host(cluster, "n2").setup("join", cluster.token)["warnings"])
    wait_tried(node, "in all 3 databases")


class Pooled(PooledHost):
    def setup(self, *arguments, **more):
        self.pooler_port = getattr(self, "pooler_port", None) or free_ports(1)[0]
        return super().setup(*arguments, "--pgbouncer-port", self.pooler_port, **more)


def test_a_session_through_pgbouncer(make_cluster):
    cluster = init_cluster(make_cluster, size=1, options=["--pgbouncer"], host_type=Pooled)
    node, = cluster.nodes
    node.start_pooler()
    wait_tried(node, "PgBouncer")

    ini, rules = Path(node.directory, "pgbouncer.ini"), Path(node.directory, "own-rules.conf")
    original = ini.read_text()
    rules.write_text("hostssl app app 127.0.0.1/32 scram-sha-256\n")
    ini.write_text(f"{original}auth_hba_file = {rules}\n")
    node.pooler.send_signal(signal.SIGHUP)
    cluster.cli("reload", "--force")
    wait_for(lambda: ("not_tried", "risk", node.name) in in_api(node), "a trial that the owner's rules exclude", 120)
    assert "PgBouncer" in in_api(node)["not_tried", "risk", node.name] and node.status("/verdict") == 200

    # Its admin console still answers.
    ini.write_text(original.replace("listen_addr = *", "listen_addr = 127.0.0.2"))
    node.pooler.kill()
    node.pooler.wait()
    node.start_pooler()
    seen_everywhere(node, "pgbouncer_session_refused", "wrong", node, "Connection refused")
    assert "pgbouncer_failing" not in {code for code, _, _ in in_api(node)}


def test_pgbouncer_keeps_no_session_of_ours_in_a_users_database(make_cluster):
    cluster = init_cluster(make_cluster, size=1, options=["--pgbouncer"], host_type=Pooled)
    node, = cluster.nodes
    node.sql("create role shop login password 'secret'")
    node.sql("create database shop owner shop")
    node.edit({"pgbouncer": {"databases": {"shop": "pool_size=40"}}})
    include_file = Path(node.file()["pgbouncer"]["include_file"])
    wait_for(lambda: "pool_size=40" in include_file.read_text(), "the list of databases")
    node.start_pooler()
    wait_tried(node, "PgBouncer")
    node.sql("create database shop_copy template shop")

    login = {"port": node.pooler_port, "user": "shop", "password": "secret"}
    node.connect(dbname="shop", **login).close()
    with pytest.raises(psycopg2.OperationalError, match="authentication failed"):
        node.connect(dbname="pgquorum_agent", **login)
    looks_up_there = "PgBouncer 1.18" in run([PROGRAM, "--version"]).stdout
    ours = node.value("select count(*) from pg_stat_activity where datname = 'shop' and usename = 'pgquorum'"
                      " and application_name <> 'pgquorum trial'")
    assert ours == int(looks_up_there)
