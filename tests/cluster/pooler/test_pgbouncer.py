"""The agents drive real PgBouncer processes (docs/connect/pgbouncer.md)."""

import contextlib
import os
import re
import signal
import threading
from pathlib import Path

import psycopg2
import pytest

from lab import isolation
from lab.backends.vip import VipCluster
from lab.features.certificates import Authority
from lab.features.pgbouncers import (ADMIN_PASSWORD, ConsoleTap, PgBouncer, Pgbench, configure, one_per_node, records,
                                     reported, running, switch_over, wait_routed)
from lab.features.shops import nothing_in_doubt
from lab.processes import thaw, wait_for


def open_transaction(pooler, dbname="postgres"):
    connection = pooler.connect(dbname)
    connection.cursor().execute("begin; select 1")
    return connection


def is_broken(connection):
    """Sends nothing, so that only the other end can have ended the connection."""
    try:
        connection.poll()
    except psycopg2.Error:
        return True
    return bool(connection.closed)


def request_switchover(primary):
    """In the background: the agent may die before it answers."""
    def request():
        with contextlib.suppress(OSError):
            while primary.rest("/switchover", "POST", {"leader": primary.name}, timeout=60)[0] == 412:
                threading.Event().wait(0.1)

    threading.Thread(target=request, daemon=True).start()


def reload(node):
    node.process.send_signal(signal.SIGHUP)


@contextlib.contextmanager
def tapped(poolers):
    """Runs the poolers. Each agent reaches its console through a tap, with a password. Yields the taps by node."""
    with contextlib.ExitStack() as stack:
        taps = {node: stack.enter_context(contextlib.closing(ConsoleTap(p.port))) for node, p in poolers.items()}
        for node, pooler in poolers.items():
            configure(node, host="127.0.0.1", port=taps[node].port, **pooler.allow_admin())
        stack.enter_context(running(poolers.values()))
        yield taps


@pytest.mark.parametrize("role", ["primary", "standby"])
def test_an_agent_killed_at_any_step_leaves_no_pause(make_cluster, role):
    cluster = make_cluster(ttl=20)
    poolers = one_per_node(cluster, drain_timeout=1)
    with tapped(poolers) as taps:
        primary = wait_routed(cluster.start(), poolers)
        for command, delivered, paused in (("PAUSE", False, False), ("PAUSE", True, True), ("RELOAD", False, True),
                                           ("RELOAD", True, True), ("RESUME", False, True), ("RESUME", True, False)):
            victim = primary if role == "primary" else cluster.standbys()[0]
            taps[victim].arm(command, delivered, victim.kill_agent)
            request_switchover(primary)
            wait_for(taps[victim].sprung.is_set, f"{command} from {victim}")
            assert records(victim) and poolers[victim].paused() == paused
            victim.start()
            cluster.wait_primary(other_than=primary)
            primary = wait_routed(cluster, poolers)


def test_nothing_blocks_the_move(make_cluster):
    """A long transaction, a frozen pooler and a dead one; then a pause that finds no primary."""
    cluster = make_cluster(ttl=20)
    poolers = one_per_node(cluster, drain_timeout=1)
    with running(poolers.values()):
        old = wait_routed(cluster.start(), poolers)
        frozen, dead = cluster.standbys()
        transaction = open_transaction(poolers[old])
        idle = poolers[old].connect()
        poolers[frozen].process.send_signal(signal.SIGSTOP)
        poolers[dead].kill()
        new = switch_over(cluster)
        assert "not every PgBouncer has drained" in old.log()
        wait_for(lambda: is_broken(transaction), "the end of the long transaction")
        poolers[old].wait_serves(new)
        idle.cursor().execute("create table survived ()")

        wait_for(lambda: reported(frozen)[0]["state"] == reported(dead)[0]["state"] == "unreachable", "both errors")
        wait_for(lambda: "error" in cluster.members(old)[dead.name]["pgbouncer"][0], "the error on another member")
        doctor = cluster.cli("doctor", check=False)
        assert doctor.returncode != 0 and f"{dead}: PgBouncer at {poolers[dead].directory}" in doctor.stdout
        assert any(line.startswith("pgquorum_pgbouncer_failing{") and line.endswith('"} 1')
                   for line in dead.rest("/metrics")[1].splitlines())
        poolers[frozen].process.send_signal(signal.SIGCONT)
        poolers[dead].start()
        wait_routed(cluster, poolers)
        wait_for(lambda: not any("error" in reported(node)[0] for node in cluster.nodes), "no error")

        for node in cluster.nodes:
            node.extra["postgresql"] = {"pre_promote": "sleep 600"}
            configure(node, pause_timeout=2)
            reload(node)
            wait_for(lambda: "reloaded the configuration" in node.log(), "the reload")
        request_switchover(new)
        for node, pooler in poolers.items():
            wait_for(lambda: "pause_timeout has passed" in node.log(), "the deadline of the pause")
            wait_for(lambda: not pooler.paused(), "RESUME without a primary")
        assert not cluster.primaries()


def test_a_reboot_drains_the_hosts_pooler(make_cluster):
    """systemd stops it with the signal that its unit names."""
    name, = re.findall(r"^KillSignal=(\w+)", Path("/lib/systemd/system/pgbouncer.service").read_text(), re.M)
    cluster = make_cluster(size=1, ttl=20)
    poolers = one_per_node(cluster)
    with running(poolers.values()):
        primary = wait_routed(cluster.start(), poolers)
        with nothing_in_doubt(poolers[primary].connect, primary.sql):
            transaction = open_transaction(poolers[primary])
            poolers[primary].process.send_signal(signal.Signals[name])
            wait_for(lambda: f"got {name}" in poolers[primary].log(), "the signal")
            transaction.cursor().execute("create table finished (); commit")


def test_an_operators_pause_stays(make_cluster):
    cluster = make_cluster(ttl=20)
    poolers = one_per_node(cluster, databases={"postgres": None, "Other-db": "dbname=postgres"})
    with running(poolers.values()):
        whole = wait_routed(cluster.start(), poolers)
        partly = cluster.standbys()[0]
        assert poolers[whole].admin("PAUSE") == poolers[partly].admin('PAUSE "Other-db"') == "PAUSE\n"
        new = switch_over(cluster)
        poolers[partly].wait_serves(new)
        wait_for(lambda: f"|{new.pg_port}|" in poolers[whole].admin("SHOW DATABASES"), "the new primary's port")
        assert reported(whole)[0]["state"] == "paused_by_operator" and not records(whole)
        assert "was paused by an operator" in cluster.cli("doctor", check=False).stdout
        assert poolers[whole].admin("RESUME") == poolers[partly].admin('RESUME "Other-db"') == "RESUME\n"
        wait_routed(cluster, poolers, "Other-db")
        wait_for(lambda: reported(whole)[0]["state"] == "active", "the end of the operator's pause")


def choose_successor(cluster):
    """Returns the standby that will win a failover, and the other one."""
    successor, other = cluster.standbys()
    other.extra["tags"] = {"nofailover": True}
    other.write_config()
    reload(other)
    wait_for(lambda: "tags" in cluster.members(successor)[other.name], "the tag")
    return successor, other


def test_a_failover_drops_connections_to_the_former_primary(make_cluster):
    """The frozen host's kernel still answers keepalives. One agent dies between KILL and RESUME."""
    cluster = make_cluster()
    poolers = one_per_node(cluster, databases={"*": None, "Other-db": "dbname=postgres"})
    with tapped(poolers) as taps:
        old = wait_routed(cluster.start(), poolers)
        successor, victim = choose_successor(cluster)
        stuck = [open_transaction(poolers[successor], "Other-db"), open_transaction(poolers[victim])]
        bystander = poolers[successor].connect()
        taps[victim].arm("KILL postgres", True, victim.kill_agent)
        frozen = old.freeze_all()
        wait_for(taps[victim].sprung.is_set, "KILL")
        assert records(victim)
        victim.start()
        wait_for(lambda: all(map(is_broken, stuck)), "the end of the transactions")
        wait_for(lambda: successor.status("/primary") == 200, "the new primary")
        poolers[successor].wait_serves(successor, "Other-db")
        poolers[victim].wait_serves(successor)
        assert not is_broken(bystander)
        thaw(frozen)
        wait_routed(cluster, poolers)


def test_an_agent_stopped_after_kill_resumes(make_cluster):
    """The agent also loses its connection to the console."""
    cluster = make_cluster()
    poolers = one_per_node(cluster, drain_timeout=0.5, pause_timeout=1)
    with tapped(poolers) as taps:
        old = wait_routed(cluster.start(), poolers)
        successor, victim = choose_successor(cluster)

        def stop():
            victim.process.terminate()
            wait_for(lambda: not victim.postmaster(), "PostgreSQL to stop")

        with contextlib.closing(open_transaction(poolers[victim])):
            taps[victim].arm("KILL postgres", True, stop)
            old.freeze_all()
            wait_for(taps[victim].sprung.is_set, "KILL")
            assert victim.wait_exit() == 0
        assert "RESUME 'postgres'" in poolers[victim].log() and not records(victim)
        poolers[victim].wait_serves(successor)


def test_a_pause_whose_console_is_lost(make_cluster):
    cluster = make_cluster(size=2, ttl=20)
    poolers = one_per_node(cluster)
    with tapped(poolers) as taps:
        primary = wait_routed(cluster.start(), poolers)
        (standby,) = cluster.standbys()

        def remove_section():
            del standby.extra["pgbouncer"]
            standby.write_config()
            reload(standby)
            wait_for(lambda: "reloaded the configuration" in standby.log(), "the reload")

        # The agent has to log in again, although the password is no longer configured.
        taps[standby].arm("PAUSE", True, remove_section)
        assert primary.rest("/restart", "POST", {}, timeout=60)[0] == 200
        wait_for(taps[standby].sprung.is_set, "PAUSE")
        wait_for(lambda: "pgbouncer" not in standby.rest("/patroni")[1]["pgquorum"], "no pooler")
        assert not poolers[standby].paused()
        wait_routed(cluster, poolers)

        # A pooler that stays unreachable does not keep an agent from exiting.
        taps[primary].arm("RESUME", False, poolers[primary].kill)
        assert primary.rest("/restart", "POST", {}, timeout=60)[0] == 200
        wait_for(taps[primary].sprung.is_set, "RESUME")
        assert standby.stop() == 0 and primary.stop() == 0
        assert "may still be paused" in primary.log() and records(primary)


def test_another_agent_resumes_a_remote_pooler(make_cluster):
    cluster = make_cluster()
    remote = PgBouncer(cluster, "remote")
    with contextlib.closing(ConsoleTap(remote.port)) as tap:
        login = remote.allow_admin()
        for node in cluster.nodes:
            configure(node, remote=[f"127.0.0.1:{tap.port}"], **login)
        with running([remote]):
            cluster.start()
            switch_over(cluster)
            old = wait_routed(cluster, {})
            assert remote.log().count("PAUSE command issued") == remote.log().count("RESUME command issued") == 1

            tap.arm("PAUSE", True, old.kill_all)
            request_switchover(old)
            wait_for(tap.sprung.is_set, "PAUSE")
            cluster.wait_primary(other_than=old)
            wait_for(lambda: not remote.paused(), "RESUME from another agent")
            assert remote.log().count("PAUSE command issued") == 2
            old.start()
            wait_routed(cluster, {})

            assert remote.admin("PAUSE") == "PAUSE\n"
            switch_over(cluster)
            wait_routed(cluster, {})
            assert remote.paused()


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_a_remote_pooler_behind_the_virtual_ip():
    with VipCluster() as cluster:
        remote = PgBouncer(cluster, "remote", listen="*")
        remote.write(remote.include, f"* = host={cluster.host}\n")
        login = remote.allow_admin()
        for node in cluster.nodes:
            node.extra["restapi"] = {"allow_unauthenticated": True}
            configure(node, remote=[f"{cluster.host.rsplit('.', 1)[0]}.254:{remote.port}"], **login)
        with running([remote]):
            wait_routed(cluster.start(), {None: remote})
            with Pgbench(cluster, [remote.port], "-c", 3, "-R", 100) as pgbench:
                for _ in range(2):
                    pgbench.wait_progress()
                    switch_over(cluster)
                pgbench.wait_progress()
                pgbench.finish()
            old = wait_routed(cluster, {None: remote})
            assert remote.log().count("PAUSE command issued") == 2 and "KILL" not in remote.log()

            stuck = open_transaction(remote)
            old.freeze_all()
            wait_for(lambda: is_broken(stuck), "the end of the transaction")
            wait_for(lambda: "RESUME 'postgres'" in remote.log(), "KILL and RESUME")
            wait_for(lambda: cluster.holders() not in ([], [old]), "the address on the new primary")
            remote.wait_serves(old)  # all nodes have the same port
        assert not cluster.crashes()


def test_the_sample_reaches_a_server_that_requires_tls(make_cluster):
    """As one that `pgquorum init` has created does."""
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    server = Authority(cluster, "authority").section("server")
    node.extra = {"postgresql": {
        "parameters": {"ssl": "on", "ssl_cert_file": server["certfile"], "ssl_key_file": server["keyfile"]},
        "pg_hba": ["local all all trust", "hostssl all,replication all all scram-sha-256"],
    }}
    poolers = one_per_node(cluster)
    with running(poolers.values()):
        wait_routed(cluster.start(), poolers)
        with contextlib.closing(poolers[node].connect()) as connection, connection.cursor() as cursor:
            cursor.execute("select ssl from pg_stat_ssl where pid = pg_backend_pid()")
            assert cursor.fetchone() == (True,)


def test_mistakes_are_reported(make_cluster):
    cluster = make_cluster(size=1)
    poolers = one_per_node(cluster)
    (node, pooler), = poolers.items()
    foreign = pooler.directory / "foreign.ini"
    pooler.write(foreign, "precious = host=elsewhere\n")
    configure(node, **pooler.allow_admin())

    def expect(error, **section):
        configure(node, **section)
        reload(node)
        wait_for(lambda: error in reported(node)[0]["error"] and len(reported(node)) == 1, error)

    with running([pooler]):
        wait_routed(cluster.start(), poolers)
        expect("was not written by pgquorum", include_file=str(foreign), databases={"app": None})
        assert foreign.read_text() == "precious = host=elsewhere\n"
        expect("%include", include_file=str(pooler.directory / "not included.ini"))
        expect("authentication failed", include_file=str(pooler.include), host="127.0.0.1",
               password="wrong " + ADMIN_PASSWORD)
        shown = node.log() + str(node.rest("/cluster")) + node.rest("/metrics")[1]
        assert ADMIN_PASSWORD not in shown + cluster.cli("doctor", check=False).stdout

        configure(node, password=ADMIN_PASSWORD, databases={"app": "dbname=postgres"})
        reload(node)
        wait_routed(cluster, poolers, "app")
        wait_for(lambda: "error" not in reported(node)[0], "no error")

        written = os.stat(pooler.include).st_mtime_ns, os.stat(node.raft).st_mtime_ns
        pooler.kill()
        wait_for(lambda: reported(node)[0]["state"] == "unreachable", "the error")
        pooler.start()
        wait_for(lambda: reported(node)[0]["state"] == "active", "a new inspection")
        assert (os.stat(pooler.include).st_mtime_ns, os.stat(node.raft).st_mtime_ns) == written

        del node.extra["pgbouncer"]
        node.write_config()
        reload(node)
        wait_for(lambda: "pgbouncer" not in node.rest("/patroni")[1]["pgquorum"], "no pooler")


def test_a_stopping_agent_resumes_a_pooler_that_did_not_drain(make_cluster):
    """The transaction is in another cluster's database, so the primary's stop does not end it."""
    cluster = make_cluster(ttl=20)
    poolers = one_per_node(cluster, drain_timeout=1)
    with running(poolers.values()):
        old = wait_routed(cluster.start(), poolers)
        pooler = poolers[old]
        other = f"other = host=127.0.0.1 port={cluster.standbys()[0].pg_port} dbname=postgres"
        pooler.write(pooler.ini, pooler.ini.read_text().replace("[databases]\n", f"[databases]\n{other}\n"))
        assert pooler.admin("RELOAD") == "RELOAD\n"
        with contextlib.closing(open_transaction(pooler, "other")):
            cluster.wait_caught_up()
            assert old.stop() == 0
            assert "did not drain" in old.log()
            assert not pooler.paused() and not records(old)
        pooler.wait_serves(cluster.wait_primary())


def test_a_pooler_on_a_witness(make_cluster):
    cluster = make_cluster(ttl=20)
    *databases, witness = cluster.nodes
    witness.verb = "witness"
    poolers = one_per_node(cluster)
    with running(poolers.values()):
        old = cluster.start().wait_healthy(databases)
        poolers[witness].wait_serves(old)
        request_switchover(old)
        new = cluster.wait_primary(other_than=old)
        poolers[witness].wait_serves(new)
        assert poolers[witness].log().count("PAUSE command issued") == 1

        # A witness is no successor.
        cluster.wait_healthy(databases)
        assert old.stop() == 0 and new.stop() == 0
        assert poolers[witness].log().count("PAUSE command issued") == 1
