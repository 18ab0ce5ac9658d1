"""The file that `pgquorum dsn -f haproxy` prints, with the installed HAProxy and Debian 13's.
tests/bench/clients measures the times."""

import contextlib
import io
import os
import re
import signal
import socket
import socketserver
import struct
import subprocess
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2
import pytest

from lab import isolation
from lab.backends.namespaces import command
from lab.features.certificates import Authority
from lab.features.drivers import HAS_JDBC, MODES, NODE_MODULES, ProxiedClient, application_cluster, pull_cable
from lab.features.haproxy import (PRIMARY_PORT, PROGRAMS, STANDBYS_PORT, haproxy, printed_file, silent_rest_ports,
                                  workers)
from lab.features.shops import nothing_in_doubt
from lab.host import Host, init_cluster, token
from lab.processes import PATIENCE, wait_for
from lab.sql import connect, query
from lab.story import with_long_lease

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")

LONGER_THAN_TTL = 8
CLIENTS_AT_START = 30
OUR_ADDRESS = "192.0.2.254"  # of the test, and so of its HAProxy, on the hosts' bridge


@pytest.fixture(params=PROGRAMS)
def program(request):
    return PROGRAMS[request.param] or pytest.skip("PGQUORUM_TEST_HAPROXY13 is not set")


@pytest.fixture
def cluster():
    with application_cluster(pgbouncer=False) as made:
        yield made
        assert not made.crashes()


def url(cluster, port=PRIMARY_PORT):
    return f"postgresql://app:{cluster.password}@127.0.0.1:{port}/app?sslmode=require"


def session(cluster, port=PRIMARY_PORT, **more):
    return contextlib.closing(connect(url(cluster, port), **more))


def server_of(connection):
    with connection.cursor() as cursor:
        cursor.execute("select host(inet_server_addr())")
        return cursor.fetchone()[0]


def leads_to(cluster, port=PRIMARY_PORT):
    with session(cluster, port) as connection:
        return server_of(connection)


def has_ended(connection):
    """The client has no timeout, so a session that HAProxy leaves on a lost host would hang."""
    thread = ThreadPoolExecutor(1)
    with contextlib.suppress(psycopg2.OperationalError):
        thread.submit(server_of, connection).result(timeout=30 * PATIENCE)
    return connection.closed


def is_up(proxy, server):
    changes = [line for line in proxy.log.read_text().splitlines() if f"Server {server} is " in line]
    return not changes or " is UP" in changes[-1]


@pytest.mark.parametrize("driver", [
    "libpq",
    pytest.param("jdbc", marks=pytest.mark.skipif(not HAS_JDBC, reason="needs PGQUORUM_TEST_DRIVERS and pgJDBC")),
    pytest.param("npm", marks=pytest.mark.skipif(not NODE_MODULES, reason="PGQUORUM_TEST_NODE_MODULES is not set")),
])
def test_a_pulled_cable_costs_each_session_one_error(cluster, program, driver):
    client = ProxiedClient(driver, program)
    pull_cable(cluster, [client])
    assert [len(client.errors(mode)) for mode in MODES] == [1, 1, 1], client.log.read_text()


def test_a_new_connection_waits_for_the_next_primary(cluster, program):
    old = cluster.settle()
    with haproxy(cluster, program=program):
        assert leads_to(cluster) == old.address
        old.machine.pull_cable()
        found = leads_to(cluster)
    new, = (node for node in cluster.nodes if node.address == found)
    assert new is not old and new.status("/primary") == 200

    assert cluster.cli("dsn", "-f", "uri", node=new).stdout.startswith(f"postgresql://{old.address}:")
    wait_for(lambda: "lists it first waits 2 s" in cluster.cli("status", node=new, check=False).stdout, "the notice")
    assert "put it last in the clients' lists of hosts, or connect through HAProxy" in cluster.doctor(new)


def test_the_first_connections_wait_for_the_first_checks(cluster, program):
    """HAProxy takes every member for up until its first check, and it spreads those checks over 50 ms."""
    primary = cluster.settle()

    def is_open():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", PRIMARY_PORT)) == 0

    def connect_from_the_start(clients):
        deadline = time.monotonic() + 60 * PATIENCE
        while not is_open() and time.monotonic() < deadline:  # wait_for() would miss that moment
            time.sleep(0.001)
        attempts = []
        for _ in range(CLIENTS_AT_START):
            attempts.append(clients.submit(leads_to, cluster))
            time.sleep(0.002)
        return {attempt.result() for attempt in attempts}

    text = printed_file(cluster)
    for _ in range(3):
        with ThreadPoolExecutor(CLIENTS_AT_START + 1) as clients:
            reached = clients.submit(connect_from_the_start, clients)
            with haproxy(cluster, text=text, program=program):
                assert reached.result() == {primary.address}


def test_a_healthy_primary_keeps_its_clients(cluster, program):
    primary = cluster.settle()
    with haproxy(cluster, program=program) as proxy, session(cluster) as writer:
        for silent in ([primary], cluster.nodes):
            with session(cluster, STANDBYS_PORT) as reader, silent_rest_ports(*silent):
                wait_for(lambda: not is_up(proxy, f"says_primary/{primary}"), "HAProxy to miss the agent")
                writer.cursor().execute("insert into writes select now() from pg_sleep(%s)", (LONGER_THAN_TTL,))
                assert leads_to(cluster) == primary.address and leads_to(cluster, STANDBYS_PORT)
                assert not has_ended(reader)

        proxy.send_signal(signal.SIGSTOP)  # as when the application's virtual machine is paused
        primary.sql("select pg_sleep(%s)", LONGER_THAN_TTL)
        proxy.send_signal(signal.SIGCONT)
        assert leads_to(cluster) == primary.address
        assert not has_ended(writer)


def test_a_restart_of_the_agent_ends_nothing(cluster, program):
    primary = with_long_lease(cluster).settle()
    with haproxy(cluster, program=program), session(cluster) as writer:
        primary.kill_agent()
        assert leads_to(cluster) == primary.address
        primary.start()
        assert cluster.settle() is primary and leads_to(cluster) == primary.address
        assert not has_ended(writer)


def test_a_switchover_leaves_no_commit_in_doubt(cluster, program):
    with_long_lease(cluster).settle()
    with (haproxy(cluster, program=program),
          nothing_in_doubt(lambda: connect(url(cluster)), lambda statement: query(url(cluster), statement))):
        new = cluster.switchover()
        wait_for(lambda: leads_to(cluster) == new.address, "HAProxy to find the new primary")


@contextlib.contextmanager
def reloadable(cluster, program):
    """As Debian's unit runs it. Yields a function that reloads it, and returns when the new process serves."""
    with haproxy(cluster, program=program, options=("-W",), NOTIFY_SOCKET="as under systemd") as master:
        def reload():
            former = set(workers(master))
            master.send_signal(signal.SIGUSR2)
            wait_for(lambda: "Proxy primary stopped" in master.log.read_text(), "the former process to stop listening")
            (new,) = wait_for(lambda: set(workers(master)) - former, "the new process")
            wait_for(lambda: "Uid:\t0\t" not in Path(f"/proc/{new}/status").read_text(), "it to give up root")

        yield reload


def test_a_reload_spares_short_sessions(cluster, program):
    primary = with_long_lease(cluster).settle()
    assert "A reload is safe" in printed_file(cluster)  # the commands' advice quotes this
    with reloadable(cluster, program) as reload, session(cluster) as writer:
        writer.cursor().execute("begin; insert into writes default values")
        reload()
        writer.cursor().execute("commit")
        assert leads_to(cluster) == primary.address
    assert query(primary.dsn(dbname="app"), "select count(*) from writes") == [(1,)]


def test_no_session_hangs_at_a_failover_after_a_reload(cluster, program):
    """The client sends before the keepalives have noticed the loss, so they cannot end its session."""
    old = cluster.settle()
    with contextlib.ExitStack() as stack, reloadable(cluster, program) as reload:
        writer = stack.enter_context(session(cluster))
        reload()
        old.machine.pull_cable()
        assert has_ended(writer)
        assert leads_to(cluster) != old.address


def test_a_copy_may_wait_for_a_lock(cluster, program):
    """With a TCP user timeout it would end: see test_drivers.py."""
    primary = cluster.settle()
    with (haproxy(cluster, program=program), session(cluster) as loader, ThreadPoolExecutor(1) as thread,
          session(cluster) as holder):
        holder.cursor().execute("""
            create table loaded (line text);
            create function wait() returns trigger language plpgsql as
                'begin perform pg_advisory_xact_lock_shared(1); return null; end';
            create trigger wait before insert on loaded for each row execute function wait();
            select pg_advisory_lock(1)""")
        copy = thread.submit(loader.cursor().copy_expert, "copy loaded from stdin",
                             io.StringIO(64000 * (1000 * "x" + "\n")))
        wait_for(lambda: primary.value("select count(*) from pg_locks where not granted"), "the COPY to wait")
        holder.cursor().execute("select pg_sleep(%s); select pg_advisory_unlock(1)", (LONGER_THAN_TTL,))
        copy.result()


def test_no_session_stays_on_a_former_primary(cluster, program):
    def switch_over(old, new):
        cluster.cli("switchover", "--force", "--candidate", new.name, node=old, check=False)
        wait_for(lambda: old.value("select pg_is_in_recovery()"), f"{old} to be a standby")

    first = cluster.settle()
    second = cluster.standbys()[0]
    with haproxy(cluster, program=program) as proxy:
        assert leads_to(cluster) == first.address
        with silent_rest_ports(*cluster.nodes, only_for=OUR_ADDRESS):
            switch_over(first, second)
            with pytest.raises(psycopg2.OperationalError, match="timeout expired"):
                connect(url(cluster), connect_timeout=3)
        assert leads_to(cluster) == second.address

        # Now HAProxy also misses the restart, so it cannot know until an agent answers.
        cluster.settle()
        with silent_rest_ports(*cluster.nodes, only_for=OUR_ADDRESS):
            wait_for(lambda: not is_up(proxy, f"says_primary/{second}"), "HAProxy to miss the agent")
            proxy.send_signal(signal.SIGSTOP)
            switch_over(second, first)
            proxy.send_signal(signal.SIGCONT)
            misled = None
            with contextlib.suppress(psycopg2.OperationalError):  # a check was under way, and has failed
                misled = connect(url(cluster), connect_timeout=3)
        wait_for(lambda: misled is None or has_ended(misled), "the session on the standby to end")
        wait_for(lambda: leads_to(cluster) == first.address, "the new primary")


def test_the_port_of_the_standbys(cluster, program):
    primary = cluster.settle()
    with contextlib.ExitStack() as stack, haproxy(cluster, program=program) as proxy:
        wait_for(lambda: not is_up(proxy, f"standbys/{primary}"), "the first checks")
        on_slow = stack.enter_context(session(cluster, STANDBYS_PORT))
        slow, lost = sorted(cluster.standbys(), key=lambda node: node.address != server_of(on_slow))
        assert server_of(on_slow) == slow.address

        slow.sql("select pg_wal_replay_pause()")
        primary.sql("select pg_logical_emit_message(true, '', repeat('x', 20000000))")
        wait_for(lambda: not is_up(proxy, f"standbys/{slow}"), "the lag")
        wait_for(lambda: {leads_to(cluster, STANDBYS_PORT) for _ in range(4)} == {lost.address}, "the other standby")
        on_lost = stack.enter_context(session(cluster, STANDBYS_PORT))

        lost.machine.pull_cable()
        assert has_ended(on_lost) and not has_ended(on_slow)
        assert leads_to(cluster, STANDBYS_PORT) == primary.address


def test_readers_prefer_a_read_replica(make_cluster, program):
    cluster = with_long_lease(init_cluster(make_cluster, size=3))
    primary = cluster.settle()
    standbys = cluster.standbys()
    replica = Host(cluster, "reports")
    replica.join(token(primary, "create")["token"], "--read-replica")
    text = printed_file(cluster).replace("balance hash src,", "balance hash src_port,")  # as if from many hosts

    def reached():
        return {int(query(primary.dsn(port=STANDBYS_PORT), "SHOW port")[0][0]) for _ in range(30)}

    with haproxy(cluster, text=text, program=program) as proxy:
        wait_for(lambda: not is_up(proxy, f"standbys/{primary}") and is_up(proxy, "standbys/reports"), "the checks")
        assert reached() == {replica.pg_port}
        replica.stop()
        wait_for(lambda: not is_up(proxy, "standbys/reports"), "the loss of the read replica")
        assert reached() == {node.pg_port for node in standbys}
        replica.start()
        wait_for(lambda: is_up(proxy, "standbys/reports"), "its return")
        assert reached() == {replica.pg_port}


def test_a_report_on_a_standby_can_be_canceled(cluster, program):
    primary = cluster.settle()
    sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
    with haproxy(cluster, program=program) as proxy, ThreadPoolExecutor(1) as thread:
        wait_for(lambda: not is_up(proxy, f"standbys/{primary}"), "the first checks")
        for _ in range(4):
            with session(cluster, STANDBYS_PORT) as reader:
                report = thread.submit(reader.cursor().execute, "select pg_sleep(%s)", (30 * PATIENCE,))
                wait_for(lambda: any(node.value(sleeping) for node in cluster.standbys()), "the report to begin")
                reader.cancel()
                assert isinstance(report.exception(), psycopg2.errors.QueryCanceled)


def test_application_hosts_spread_over_the_standbys(cluster, program):
    """Each host's own HAProxy sees only clients at 127.0.0.1."""
    primary = cluster.settle()
    found = set()
    for number in range(4):
        text = printed_file(cluster).replace("proc.host hostname", f"proc.host str(app{number})")
        with haproxy(cluster, text=text, program=program) as proxy:
            wait_for(lambda: not is_up(proxy, f"standbys/{primary}"), "the first checks")
            found.add(leads_to(cluster, STANDBYS_PORT))
    assert found == {node.address for node in cluster.standbys()}


def test_postgresql_does_not_see_the_checks(cluster, program):
    """Each would cost it a process and a line in its log."""
    node = cluster.settle()
    command(*node.machine.enter, "nft", "-f", "-", input=f"""table inet count {{
        counter begun {{ }}
        counter completed {{ }}
        chain input {{
            type filter hook input priority 0
            ip saddr {OUR_ADDRESS} tcp dport {node.pg_port} tcp flags == syn counter name begun
            ip saddr {OUR_ADDRESS} tcp dport {node.pg_port} tcp flags == ack counter name completed
        }}
    }}\n""")

    def packets(counter):
        return int(re.search(r"packets (\d+)", command(*node.machine.enter, "nft", "list", "counter", "inet", "count",
                                                       counter))[1])

    with haproxy(cluster, program=program):
        wait_for(lambda: packets("begun") >= 20, "twenty checks")
    assert packets("completed") < 10  # the kernel completes one itself if HAProxy is slow


def test_what_the_rest_ports_show(cluster):
    """The printed file and the manual promise this to the owner who opens them."""
    node = cluster.settle()
    settings = node.settings()
    secrets = [settings["raft"]["password"], settings["restapi"]["authentication"]["password"], cluster.password,
               *(role["password"] for role in settings["postgresql"]["authentication"].values())]
    for path in ("/patroni", "/cluster", "/config", "/state", "/findings", "/metrics", "/history", "/explain"):
        status, shown = node.rest(path)
        assert status == 200 and not [secret for secret in secrets if secret in str(shown)], path
    assert node.rest("/logs")[0] in (401, 403)
    assert node.rest("/switchover", "POST", {"leader": node.name})[0] in (401, 403)


def test_odd_names_addresses_and_tls(make_cluster, program):
    """An IPv6 address, a host name and an IPv4 address; REST ports that take only TLS with a client's
    certificate; names that HAProxy does not allow, and that are equal without those characters."""
    cluster = make_cluster(ttl=10)
    authority = Authority(cluster, "ours")
    names = ("-é #$name {", "-ü #$name }", "if")
    for node, name, host in zip(cluster.nodes, names, ("[::1]", "localhost", "127.0.0.1")):
        files = {**authority.issue(node.name), "verify_client": "required"}
        listen = "[::1]" if ":" in host else "127.0.0.1"
        node.extra = {"name": name,
                      "restapi": {**files, "listen": f"{listen}:{node.rest_port}",
                                  "connect_address": f"{host}:{node.rest_port}"},
                      "postgresql": {"listen": f"{listen}:{node.pg_port}", "connect_address": f"{host}:{node.pg_port}"}}
        node.write_config()
    cluster.start()

    def ready():
        return cluster.cli("list", check=False).stdout.count("streaming") == 2

    def port():
        return query(cluster.nodes[0].dsn(port=PRIMARY_PORT, connect_timeout=20), "select inet_server_port()")[0][0]

    wait_for(ready, "three members")
    printed = cluster.cli("dsn", "-f", "haproxy")
    assert "Add `crt FILE` to each line with check-ssl" in printed.stderr
    files, both = authority.issue("application"), Path(cluster.directory, "application.pem")
    both.write_text(Path(files["certfile"]).read_text() + Path(files["keyfile"]).read_text())
    text = printed.stdout.replace("check-ssl", f"check-ssl crt {both}")
    with haproxy(cluster, text=text, program=program):
        for node in cluster.nodes:
            wait_for(ready, "two standbys")
            if port() != node.pg_port:
                wait_for(lambda: cluster.cli("switchover", "--force", f"--candidate={node.extra['name']}",
                                             check=False).returncode == 0, "a switchover")
            wait_for(lambda: port() == node.pg_port, f"{node} through HAProxy")


def test_a_second_haproxy_shares_no_port(make_cluster, program):
    """The owner of a second cluster has changed only the clients' ports. The kernel would spread the checks of both
    over both judges."""
    cluster = make_cluster(size=1).start()
    cluster.wait_healthy()
    second = Path(cluster.directory, "second.cfg")
    second.write_text(printed_file(cluster).replace(":5000\n", ":5010\n").replace(":5001\n", ":5011\n"))
    with haproxy(cluster, program=program):
        refused = subprocess.run([program, "-db", "-f", second], capture_output=True, text=True, timeout=10 * PATIENCE)
        assert refused.returncode == 1 and "127.0.0.1:5002" in refused.stderr
        with haproxy(cluster, text=second.read_text().replace("5002", "5012"), program=program):
            assert query(cluster.nodes[0].dsn(port=5010, connect_timeout=20), "select 1") == [(1,)]


@contextlib.contextmanager
def name_server(addresses):
    """Answers from the dictionary, as a container engine does: a stopped container has no name."""
    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            asked, sock = self.request
            question = asked[12:asked.index(0, 12) + 5]
            address = addresses.get(question[1:1 + question[0]].decode())
            found = address is not None and question.endswith(b"\0\1\0\1")
            answer = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(address) if found else b""
            head = asked[:2] + struct.pack("!5H", 0x8180 if address else 0x8183, 1, found, 0, 0)
            sock.sendto(head + question + answer, self.client_address)

    with socketserver.UDPServer(("127.0.0.1", 0), Handler) as server, ThreadPoolExecutor(1) as thread:
        thread.submit(server.serve_forever)
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def test_the_file_of_compose(cluster, program):
    """With the lab's ports and name server. tests/deploy runs it unchanged."""
    nodes = {f"pg{number}": node for number, node in enumerate(cluster.nodes, 1)}
    addresses = {}
    primary = cluster.settle()
    (name,) = (name for name, node in nodes.items() if node is primary)
    text = (Path(__file__).parents[3] / "deploy/compose/haproxy.cfg").read_text()
    for old, new in (("bind :5432", PRIMARY_PORT), ("bind :5433", STANDBYS_PORT), ("bind :8008", 5003)):
        text = text.replace(old, f"bind 127.0.0.1:{new}")
    for each, node in nodes.items():
        text = text.replace(f"{each}:5432", f"{each}:{node.pg_port}")
        text = text.replace(f"{each}:8008", f"{each}:{node.rest_port}")
    with name_server(addresses) as port:
        text = text.replace("parse-resolv-conf", f"nameserver lab 127.0.0.1:{port}")
        with haproxy(cluster, text=text, program=program) as proxy:
            addresses.update({each: node.address for each, node in nodes.items()})
            wait_for(lambda: f"Server primary/{name} is UP" in proxy.log.read_text(), "the first checks")
            wait_for(lambda: leads_to(cluster) == primary.address != leads_to(cluster, STANDBYS_PORT), "both ports")
            with session(cluster) as writer:
                with silent_rest_ports(*cluster.nodes, only_for=OUR_ADDRESS):
                    writer.cursor().execute("insert into writes select now() from pg_sleep(%s)", (LONGER_THAN_TTL,))
                primary.machine.pull_cable()
                del addresses[name]
                successor = leads_to(cluster)
                assert successor != primary.address and has_ended(writer)
            command("ip", "link", "set", primary.machine.port, "master", "lab")
            addresses[name] = primary.address
            cluster.settle()
            (other,) = (node for node in cluster.standbys() if node is not primary)
            other.stop()  # of two standbys, the hash of this machine's name may choose either
            wait_for(lambda: leads_to(cluster, STANDBYS_PORT) == primary.address, "the former primary as a standby")
            assert leads_to(cluster) == successor
            with urllib.request.urlopen("http://127.0.0.1:5003/dashboard", timeout=10 * PATIENCE) as dashboard:
                assert dashboard.status == 200


def test_the_file_of_compose_has_the_logic_of_the_sample():
    root = Path(__file__).parents[3]
    sample = (root / "conf/haproxy.cfg").read_text().replace("*:5000", ":5432").replace("*:5001", ":5433")
    logic = re.sub(r"(node|10\.0\.0\.)(?=\d)", "pg", sample[sample.index("\nlisten primary"):])
    assert logic in (root / "deploy/compose/haproxy.cfg").read_text()
