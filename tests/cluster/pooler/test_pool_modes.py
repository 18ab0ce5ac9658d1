"""No client of a managed PgBouncer gets what another has left in a session, in either mode (S365)."""

import contextlib
import json
import signal
import time
from pathlib import Path

import psycopg2
import pytest

from lab.features.configuration import configure
from lab.features.drivers import LoopbackPooledHost
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.pgbouncers import DEBIAN_13, PROGRAM
from lab.features.releases import LAST, install, use
from lab.features.shops import Shop
from lab.host import init_cluster, token
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for
from lab.sql import connect, query
from lab.story import step, with_long_lease

needs_debian13 = pytest.mark.skipif(not DEBIAN_13, reason="needs PGQUORUM_TEST_PGBOUNCER13")
both_versions = pytest.mark.parametrize("program", [pytest.param(PROGRAM, id="installed"),
                                                    pytest.param(DEBIAN_13, id="debian13", marks=needs_debian13)])


class Host(LoopbackPooledHost):
    def pooled(self):
        return f"host={self.address} port={self.pooler_port} dbname=postgres user=app password=app connect_timeout=30"

    def ini(self):
        return Path(self.directory, "pgbouncer.ini")

    def console(self, *commands):
        words = [word for command in commands for word in ("-c", command)]
        return run(["psql", "-XAt", "-h", self.file()["pgbouncer"]["host"], "-p", self.pooler_port, "-U", "pgbouncer",
                    *words, "pgbouncer"]).stdout

    def pooler_setting(self, name):
        return dict(line.split("|")[:2] for line in self.console("SHOW CONFIG").splitlines())[name]

    def set_up_pooler(self, *options):
        done = self.cluster.cli("pgbouncer", "setup", "--format=json", "--pgbouncer-port", self.pooler_port, *options,
                                node=self, check=False)
        return done.returncode, json.loads(done.stdout).get("error")


def pooled_cluster(make_cluster, program, *options, size=1):
    cluster = init_cluster(make_cluster, size=size, options=["--pgbouncer", *options], host_type=Host)
    cluster.primary().sql("create role app login password 'app'")
    for host in cluster.nodes:
        host.start_pooler(program)
    return cluster


def ask(connection, statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()[0] if cursor.description else None


def leftovers(host):
    """What a client finds of another, whose server connection it gets. The pool must be unused."""
    with contextlib.closing(connect(host.pooled())) as first:
        backend = ask(first, """set search_path = north; create temporary table basket (); prepare own as select 1;
                                listen news; select pg_backend_pid() from pg_advisory_lock(1)""")

    def in_that_backend():
        (pid, *found), = query(host.pooled(), """select pg_backend_pid(), current_setting('search_path') = 'north',
            to_regclass('basket') is not null, exists (select from pg_prepared_statements),
            exists (select from pg_listening_channels()),
            exists (select from pg_locks where locktype = 'advisory' and pid = pg_backend_pid())""")
        return pid == backend and found

    found = wait_for(in_that_backend, "a client in the same server connection")
    host.sql("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app'")
    wait_for(lambda: "\nS|app|" not in "\n" + host.console("SHOW SERVERS"), "an unused pool")
    return {name for name, left in zip(("setting", "table", "statement", "channel", "lock"), found) if left}


def has_finding(host):
    return "pgbouncer_shares_state" in {code for code, _, _ in in_api(host)}


@both_versions
def test_by_default_each_client_has_its_session(make_cluster, program):
    cluster = pooled_cluster(make_cluster, program)
    (host,) = cluster.nodes

    with step("more tenants than PgBouncer's own pool size"), contextlib.ExitStack() as stack:
        tenants = {f"t{n}": stack.enter_context(contextlib.closing(connect(host.pooled()))) for n in range(25)}
        for name, connection in tenants.items():
            ask(connection, f"set search_path = {name}")
        assert [ask(connection, "show search_path") for connection in tenants.values()] == list(tenants)
    wait_for(lambda: not host.value("select count(*) from pg_stat_activity where usename = 'app'"),
             "PgBouncer to give the unused connections back")

    with step("the pool follows max_connections"):
        assert host.pooler_setting("default_pool_size") == host.value("show max_connections")
        configure(cluster, "-p", "max_connections=137")
        wait_for(lambda: host.pooler_setting("default_pool_size") == "137", "the new size")
    assert not has_finding(host)

    with step("the service's stop ends the sessions between their transactions"):
        with contextlib.closing(connect(host.pooled())) as idle, contextlib.closing(connect(host.pooled())) as busy:
            ask(idle, "select 1")
            ask(busy, "begin; select 1")
            host.console("SET server_fast_close = 1", "RECONNECT")  # its ExecStop
            host.pooler.send_signal(signal.SIGINT)
            wait_for(lambda: host.value("select count(*) from pg_stat_activity where usename = 'app'") == 1,
                     "the end of the idle session")
            ask(busy, "commit")
            wait_for(lambda: host.pooler.poll() is not None, "PgBouncer to exit")


@both_versions
def test_a_slow_server_refuses_no_session(make_cluster, program):
    """The delay stands for a busy host."""
    cluster = pooled_cluster(make_cluster, program)
    (host,) = cluster.nodes
    configure(cluster, "-p", "pre_auth_delay=3")
    assert query(host.pooled(), "show pre_auth_delay") == [("3s",)]


@both_versions
def test_planned_work_drains_sessions_like_direct_ones(make_cluster, program):
    """A wait for PAUSE would end only with drain_timeout, which the agents log."""
    cluster = with_long_lease(pooled_cluster(make_cluster, program, size=2))
    table = cluster.new_table()
    cluster.primary().sql(f"grant all on {table} to app")
    for work in ("switchover", "restart"):
        primary = cluster.settle()
        with step(work), Shop([host.pooled() for host in cluster.nodes], table, interval=0.05) as shop, \
                contextlib.closing(connect(primary.pooled())) as idle:
            ask(idle, "set search_path = north")
            wait_for(lambda: len({op.client for op in shop.ok()}) == len(shop.sessions), "an order of every session")
            began = time.monotonic()
            cluster.cli(work, *[primary.name] * (work == "restart"), "--force")
            primary, ended = cluster.settle(), time.monotonic()
            wait_for(lambda: len({op.client for op in shop.ok() if op.begun > ended}) == len(shop.sessions),
                     "another order of every session")
            with pytest.raises(psycopg2.OperationalError):
                ask(idle, "show search_path")
        present = {number for number, in primary.sql(f"delete from {table} returning id")}
        assert present == {op.id for op in shop.ok()} and shop.cut(present) == []
        assert sorted(op.client for op in shop.failed(began, ended)) == sorted({op.client for op in shop.ok()})
    assert [line for host in cluster.nodes for line in host.complaints() if "drain" in line] == []


@both_versions
def test_transaction_pooling_resets_each_session(make_cluster, program):
    cluster = pooled_cluster(make_cluster, program, "--pool-mode", "transaction")
    (host,) = cluster.nodes
    assert (host.pooler_setting("pool_mode"), host.pooler_setting("default_pool_size")) == ("transaction", "20")
    assert leftovers(host) == set() and not has_finding(host)

    if program == DEBIAN_13:  # it prepares a statement again after the reset
        run([Path(bin_dir(), "pgbench"), "-n", "-M", "prepared", "-c", 3, "-t", 20, "-f", "-", host.pooled()],
            input="select 1")

    original = host.ini().read_text()
    host.ini().write_text(original + "server_reset_query_always = 0\n")
    host.console("RELOAD")
    assert leftovers(host) == {"setting", "table", "statement", "channel", "lock"}
    seen_everywhere(host, "pgbouncer_shares_state", "risk", host)

    host.ini().write_text(original + "server_reset_query_always = 0\npool_mode = session\n")
    host.console("RELOAD")
    gone_everywhere(host, "pgbouncer_shares_state")

    host.edit({"pgbouncer": {"databases": {"postgres": "pool_mode=transaction"}}})
    wait_for(lambda: has_finding(host), "the finding for one database")


def test_later_hosts_inherit_the_mode(make_cluster):
    cluster = init_cluster(make_cluster, size=2, host_type=Host)
    first, second = cluster.nodes
    assert first.set_up_pooler("--pool-mode=statement")[0] == 2
    assert first.set_up_pooler("--pool-mode=transaction") == (0, None)
    wait_for(lambda: "pgbouncer" in cluster.members(second)[first.name], "the first pooler")
    assert second.set_up_pooler() == (0, None)
    third = Host(cluster, "n3")
    third.join(token(second, "create")["token"])
    for host in cluster.nodes:
        host.start_pooler()
        assert host.pooler_setting("pool_mode") == "transaction"
    assert first.set_up_pooler() == first.set_up_pooler("--pool-mode=transaction") == (0, None)
    assert "already set up with --pool-mode transaction" in first.set_up_pooler("--pool-mode=session")[1]

    with step("a section without a mode gets no new pgbouncer.ini"):
        third.pooler.kill()
        third.pooler.wait()
        third.ini().unlink()
        third.edit({"pgbouncer": {"pool_mode": None}})
        assert "Add `pool_mode: session`" in third.set_up_pooler()[1]
        third.edit({"pgbouncer": {"pool_mode": "session"}})
        assert third.set_up_pooler() == (0, None)
        third.start_pooler()
        wait_for(lambda: third.pooler_setting("pool_mode") == "session", "the chosen mode")


@both_versions
def test_a_cluster_of_the_last_release_keeps_its_mode(make_cluster, program):
    cluster = make_cluster(size=0, shipped=True)
    new, cluster.binary = cluster.binary, install(cluster, LAST)
    first = Host(cluster, "n1")
    admission = first.complete("init", "--address", first.address, "--ignore-callers", "--pgbouncer")["token"]
    first.sql("create role app login password 'app'")
    first.start_pooler(program)
    written = first.ini().read_text()
    assert "setting" in leftovers(first)

    cluster.binary = new
    second = Host(cluster, "n2")
    second.join(admission)
    second.start_pooler(program)
    assert second.pooler_setting("pool_mode") == "transaction"

    use(first, new)
    assert first.set_up_pooler() == (0, None) and first.ini().read_text() == written
    assert "sets transaction pooling" in first.set_up_pooler("--pool-mode=session")[1]
    if "\nserver_reset_query = " in written:  # for a PgBouncer before 1.21
        seen_everywhere(first, "pgbouncer_shares_state", "risk", first)
        first.ini().write_text(written.replace("server_reset_query = DEALLOCATE ALL\n", ""))
        first.console("RELOAD")
        gone_everywhere(first, "pgbouncer_shares_state")
    wait_for(lambda: first.pooler_setting("server_reset_query_always") == "1", "the agent's settings")
    assert first.pooler_setting("pool_mode") == "transaction" and leftovers(first) == set()
