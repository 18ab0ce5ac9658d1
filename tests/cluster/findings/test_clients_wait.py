"""All servers run, but the application is not served: the findings and `activity` name the cause, and their advice
works."""

import contextlib
import json
import re
import shlex
import subprocess
import threading

import psycopg2
import pytest

from lab import isolation
from lab.features.findings import gone_everywhere, in_api, in_doctor, seen_everywhere
from lab.features.notifications import Receiver
from lab.features.pgbouncers import one_per_node, running
from lab.host import init_cluster
from lab.processes import wait_for

SECRET = "4111-1111"


def in_background(session, statement):
    def execute():
        with contextlib.suppress(psycopg2.Error):
            session.cursor().execute(statement)

    thread = threading.Thread(target=execute, daemon=True)
    thread.start()
    return thread


class Shop:
    """An application with its own role and database."""

    def __init__(self, make_cluster, size):
        self.cluster = init_cluster(make_cluster, size, options=("--ttl", "30"))
        self.primary, self.sessions = self.cluster.primary(), []
        self.primary.sql(f"create role shop login password '{SECRET}'")
        self.primary.sql("create database shop owner shop")
        self.run("create table prices as select generate_series(1, 10000) cents")
        self.cluster.cli("edit-config", "--force", "-s", "alarm_full_after=1", "-s", "alarm_blocked_after=1")

    def connect(self, application="web", node=None):
        login = {"user": "shop", "password": SECRET, "dbname": "shop", "application_name": application}
        self.sessions.append((node or self.primary).connect(**login))
        return self.sessions[-1]

    def run(self, statement):
        with contextlib.closing(self.connect()) as session:
            session.cursor().execute(statement)

    def queue(self, statement, node=None):
        """Returns its thread once the statement waits."""
        session = self.connect(node=node)
        waits = "select wait_event_type in ('Lock', 'IPC') from pg_stat_activity where pid = %s"
        thread = in_background(session, statement)
        wait_for(lambda: (node or self.primary).value(waits, session.info.backend_pid), f"{statement} to wait")
        return thread

    def fill(self):
        """Also takes the connection that a trial has had meanwhile."""
        with contextlib.suppress(psycopg2.OperationalError):
            while True:
                self.connect("leak")
        return ("connections_full", "wrong", self.primary.name) in in_api(self.primary)

    def follow_advice(self, code):
        (advice,) = [row["advice"] for row in self.primary.rest("/findings")[1]["findings"] if row["code"] == code]
        self.primary.sql(advice.split(": ", 1)[1])

    def activity(self, *options):
        return json.loads(self.cluster.cli("activity", "--format=json", *options).stdout)


def test_a_lock_queue_and_a_full_server(make_cluster):
    shop = Shop(make_cluster, 3)
    cluster, primary, standby = shop.cluster, shop.primary, shop.cluster.standbys()[0]
    forgotten = shop.connect("report")
    forgotten.cursor().execute(f"begin; select pg_advisory_lock(1), count(*),\n '{SECRET}' from prices")
    holder = (f"process {forgotten.info.backend_pid} (application report, client 127.0.0.1, role shop, database shop, "
              "idle in transaction)")
    queue = [shop.queue("select pg_advisory_xact_lock(1)") for _ in range(2)]
    queue.append(shop.queue(f"alter table prices add card text default $x${SECRET}$x$"))
    seen_everywhere(standby, "sessions_blocked", "note", primary, f"1 session(s) wait for a lock of {holder}")

    with Receiver() as receiver:
        receiver.subscribe(cluster)
        queue += [shop.queue("select * from prices") for _ in range(2)]
        next_xid = primary.value("select txid_snapshot_xmax(txid_current_snapshot())")
        seen_everywhere(standby, "sessions_blocked", "wrong", primary, f"3 session(s) wait for a lock of {holder}")
        wait_for(lambda: holder in str(receiver.messages), "the notification", 60)
    assert standby.status("/verdict") == 503
    assert cluster.members(standby)[primary.name]["pgquorum"]["clients"]["waiting"] == 3
    public = str([receiver.messages, *(primary.rest(path) for path in ("/findings", "/cluster", "/activity"))])
    assert SECRET not in public and "prices" not in public  # S121
    assert [primary.status(path) for path in ("/primary", "/health", "/may-stop")] == [200] * 3  # S120
    assert all(thread.is_alive() for thread in queue)
    assert primary.value("select txid_snapshot_xmax(txid_current_snapshot())") - next_xid <= 3  # autovacuum analyzes

    activity, screen = shop.activity(), cluster.cli("activity").stdout
    print(screen)
    assert SECRET not in str(activity) + screen and holder in screen and activity["notes"] == []
    assert activity["transactions"][0]["query"].endswith("count(*), [hidden]")
    assert activity["waits"][2]["blocked_by"] == [forgotten.info.backend_pid]
    assert [(row["application"], row["connections"]) for row in activity["applications"]] == [("web", 5), ("report", 1)]
    assert [row["table"] for row in activity["tables"] if row["bytes"] > 300000] == ["public.prices"]
    primary.sql(activity["problems"][0]["statement"])
    wait_for(lambda: not any(thread.is_alive() for thread in queue), "the queue to end")
    gone_everywhere(standby, "sessions_blocked")

    for limited in "role shop", "database shop", None:
        if limited:
            primary.sql(f"alter {limited} connection limit 12")
        wait_for(shop.fill, "the finding")
        seen_everywhere(standby, "connections_full", "wrong", primary, f"for {limited or 'applications'} are in use")
        assert "application leak" in shop.activity()["problems"][0]["what"]
        assert [primary.status(path) for path in ("/primary", "/health", "/may-stop")] == [200] * 3
        shop.follow_advice("connections_full")
        gone_everywhere(standby, "connections_full")
        shop.run("insert into prices values (1)")
        if limited:
            primary.sql(f"alter {limited} connection limit -1")


def test_a_lock_queue_that_fills_the_server_comes_first(make_cluster):
    shop = Shop(make_cluster, 1)
    primary = shop.primary
    shop.cluster.cli("edit-config", "--force", "-s", "alarm_blocked_after=3600")
    primary.sql("alter role shop connection limit 8")
    shop.connect("report").cursor().execute("begin; lock prices")
    queue = [in_background(shop.connect(f"web{number}"), "select * from prices") for number in range(7)]
    seen_everywhere(primary, "sessions_blocked", "wrong", primary)
    seen_everywhere(primary, "connections_full", "wrong", primary)
    shown = shop.cluster.doctor()
    assert shown.index("wait for a lock of process") < shown.index("connections for role shop are in use")
    assert shown.count("pg_terminate_backend") == 1
    assert "wait for a lock of process" in shop.activity()["problems"][0]["what"]
    shop.follow_advice("sessions_blocked")
    wait_for(lambda: not any(thread.is_alive() for thread in queue), "the queue to end")


def test_a_queue_for_an_advisory_lock_is_not_offered_for_termination(make_cluster):
    shop = Shop(make_cluster, 1)
    shop.primary.sql("alter role shop connection limit 4")
    shop.connect("report").cursor().execute("select pg_advisory_lock(1)")
    for _ in range(3):
        shop.queue("select pg_advisory_lock(1)")
    wait_for(lambda: "most of them wait for a lock" in shop.cluster.doctor(), "the advice")
    assert "pg_terminate_backend" not in shop.cluster.doctor()


def test_waits_that_involve_a_standby(make_cluster):
    shop = Shop(make_cluster, 2)
    primary, (standby,) = shop.primary, shop.cluster.standbys()
    migration = shop.connect().cursor()
    migration.execute("begin; lock prices")
    shop.run("set synchronous_commit = remote_apply; create table flushed ()")
    for _ in range(2):
        shop.queue("select * from prices", standby)
    seen_everywhere(primary, "sessions_blocked", "wrong", standby, "a lock of a transaction on the primary")
    activity = shop.activity("--member", standby.name)
    assert activity["problems"][0]["statement"] is None and "CREATE EXTENSION" in activity["notes"][0]
    migration.execute("commit")
    gone_everywhere(primary, "sessions_blocked")

    standby.sql("select pg_wal_replay_pause()")
    shop.queue("set synchronous_commit = remote_apply; insert into prices values (1)")
    seen_everywhere(standby, "sessions_blocked", "wrong", primary, "1 commit(s) wait for a synchronous standby")
    standby.sql("select pg_wal_replay_resume()")
    gone_everywhere(standby, "sessions_blocked")

    primary.sql("set synchronous_commit = remote_apply; create extension pg_stat_statements")
    ours = "select query from pg_stat_statements where query ~ 'json_|pg_read_binary_file|pg_ls_dir'"
    assert primary.sql(ours) == standby.sql(ours) == []
    assert shop.activity("--member", standby.name)["statements"]


def test_statements_and_a_prepared_transaction(make_cluster):
    shop = Shop(make_cluster, 1)
    cluster, primary = shop.cluster, shop.primary
    assert primary.value("show lc_messages") == "C"
    assert primary.value("show pg_stat_statements.track_utility") == "off"
    shop.run('select pg_sleep(1); create table "\033[2J" as table prices')
    assert "select pg_sleep($1)" in [row["query"] for row in shop.activity()["statements"]]
    assert '"?[2J"' in cluster.cli("activity").stdout
    assert primary.sql("select proname from pg_proc where proname ~ 'statements'") == []
    assert "no database member" in cluster.cli("activity", "--member=other", check=False).stderr

    cursor = shop.connect().cursor()

    def commits_per_second():
        cursor.execute("begin; insert into prices values (1); commit;" * 20)
        return cluster.members(primary)[primary.name]["pgquorum"]["clients"]["commits_per_second"]

    wait_for(lambda: commits_per_second() > 5, "commits in the figures")

    def restart():
        wait_for(lambda: primary.rest("/patroni")[1].get("pending_restart"), "the new settings")
        cluster.cli("restart", "--force")
        cluster.settle()

    cluster.cli("edit-config", "--force", "-p", "shared_preload_libraries=auto_explain")
    restart()
    command = shlex.split(re.search("`pgquorum (.*?)`", shop.activity()["notes"][0])[1])
    cluster.cli(*command, "--force", "-p", "max_prepared_transactions=1")
    restart()
    assert primary.value("show shared_preload_libraries") == "auto_explain,pg_stat_statements"

    shop.run("begin; update prices set cents = 0; prepare transaction 'it''s forgotten'")
    for _ in range(2):
        shop.queue("delete from prices")
    seen_everywhere(primary, "sessions_blocked", "wrong", primary, "2 session(s) wait for a lock of a prepared")
    shop.run(shop.activity()["transactions"][0]["statement"])
    gone_everywhere(primary, "sessions_blocked")


def test_settings_that_refuse_the_application(make_cluster):
    shop = Shop(make_cluster, 1)
    cluster, primary = shop.cluster, shop.primary
    read_only = "set default_transaction_read_only = on"

    def expect(code, level):
        cluster.cli("reload", "--force")  # it repeats the trials
        if level:
            seen_everywhere(primary, code, level, primary, "shop")
        else:
            gone_everywhere(primary, code)

    for change in (f"alter database shop {read_only}", f"alter role shop {read_only}",
                   f"alter role shop in database shop {read_only}", "alter database shop allow_connections false",
                   "alter database shop connection limit 0", "alter role shop connection limit 0",
                   "alter role shop nologin", "alter role shop valid until '2001-01-01'",
                   "revoke connect on database shop from public, shop"):
        code = "read_only" if read_only in change else "database_closed"
        primary.sql(change)
        with pytest.raises(psycopg2.Error):
            shop.run("insert into prices values (1)")
        expect(code, "wrong")
        shop.follow_advice(code)
        shop.run("insert into prices values (1)")
        expect(code, None)

    primary.sql(f"alter database shop {read_only}")
    for intended, level in ("true", "note"), ("false", "wrong"):
        cluster.cli("edit-config", "--force", "-s", f"read_only_intended={intended}")
        expect("read_only", level)
    primary.sql("create database other")
    expect("read_only", "note")

    primary.sql("alter database shop reset all")
    primary.sql("alter role shop valid until '2001-01-01'")
    expect("database_closed", "wrong")
    primary.sql("create role web login password 'web' in role shop")  # the owner may be only for migrations
    expect("database_closed", "note")
    primary.sql("alter role web valid until '2001-01-01'")
    expect("database_closed", "wrong")


def test_a_full_pool(make_cluster):
    cluster = make_cluster(size=1, dcs={"alarm_full_after": 1})
    ((node, pooler),) = one_per_node(cluster).items()
    pooler.write(pooler.ini, pooler.ini.read_text() + "max_db_connections = 1\n")
    with running([pooler]):
        cluster.start()
        pooler.wait_serves(node)
        first, second = pooler.connect(), pooler.connect()
        first.cursor().execute("begin; select 1")
        in_background(second, "select 1")
        seen_everywhere(node, "pgbouncer_pool_full", "wrong", node)
        first.cursor().execute("commit")
        gone_everywhere(node, "pgbouncer_pool_full")


@pytest.mark.skipif(bool(isolation.obstacle()), reason="its firewall needs a network namespace")
def test_a_rest_port_that_refuses(make_cluster):
    cluster = init_cluster(make_cluster, 2, options=("--ttl", "30"))
    primary, (standby,) = cluster.primary(), cluster.standbys()

    @contextlib.contextmanager
    def firewall(action):
        chain = f"type filter hook input priority 0; tcp dport {primary.rest_port} {action};"
        subprocess.run(["nft", f"table ip cut {{ chain input {{ {chain} }}; }}"], check=True)
        yield
        subprocess.run(["nft", "delete table ip cut"], check=True)

    key = ("api_unreachable", "wrong", primary.name)
    with firewall("drop"):
        wait_for(lambda: key in in_api(standby), "the finding")
    gone_everywhere(standby, "api_unreachable")
    with firewall("reject with tcp reset"):
        seen_everywhere(standby, "api_unreachable", "wrong", primary)
        assert standby.status("/verdict") == 503
        standby.stop()
        standby.start()  # to this agent the port has never answered
        wait_for(lambda: standby.status("/verdict") == 200, "the verdict")
        assert ("api_unreachable", "note", primary.name) in in_doctor(standby)
