"""Replication clients that have a member's name, and members whose connections only look like one (S137)."""

import contextlib
import re
import shlex
import socket
import socketserver
import subprocess
import threading
from pathlib import Path

from lab.cluster import PASSWORD, ROOT
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.replicas import CALLER, arrives, follows, leads, reinit, says, tag
from lab.features.scripts import sql
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.ports import free_ports
from lab.processes import environment, freeze, popen_user, run, wait_for

CODE = "foreign_standby"
PROMISE = "no acknowledged write is lost"
QUORUM = {"synchronous_mode": "quorum"}
RUNBOOK = Path(ROOT, "docs/runbooks/no-successor.md")


def runbook(language):
    section = RUNBOOK.read_text(encoding="utf-8").split("## Another client has a member's name")[1]
    return re.search(f"```{language}\n(.*?)\n```", section, re.S)[1]


def senders(primary):
    return sorted(row[0] for row in primary.sql(runbook("sql")) if row[0] != "pgquorum trial")


def reported(node):
    return {member for code, _, member in in_api(node) if code == CODE}


def explained(node):
    return node.cluster.cli("explain", node=node, check=False).stdout


@contextlib.contextmanager
def receiving(primary, name):
    """Runs pg_receivewal under that name."""
    directory = Path(primary.cluster.directory, f"wal-of-{name}")
    primary.cluster.make_directory(directory)
    source = primary.dsn(user="replicator", password=f"'replication {PASSWORD}'", application_name=name)
    command = [f"{bin_dir()}/pg_receivewal", "--synchronous", "-D", directory, "-d", source]
    with subprocess.Popen(command, env=environment(), **popen_user()) as process:
        try:
            yield
        finally:
            process.kill()


def standby_cluster(make_cluster, primary, name):
    section = {"host": "127.0.0.1", "port": primary.pg_port}
    far = make_cluster(size=1, scope="far", names=[name], dcs={"standby_cluster": section})
    far.nodes[0].extra = {"restapi": CALLER}
    far.nodes[0].write_config()
    return far


def test_a_standby_cluster_with_a_members_name(make_cluster):
    cluster = make_cluster(dcs=QUORUM).start()
    primary, (namesake, other) = cluster.settle(), cluster.standbys()
    far = standby_cluster(make_cluster, primary, namesake.name).start()
    arrives(primary, leads(far), "new")
    renamed = sorted([f"far/{namesake}", namesake.name, other.name])
    assert senders(primary) == renamed

    with cluster.writers():
        far.cli("edit-config", "--force", "-s", "scope_in_application_name=")  # as 0.5.0 has created it
        for node in (primary, other):
            seen_everywhere(node, CODE, "wrong", namesake, "127.0.0.1 or 127.0.0.1")
            assert "writes can be lost" in explained(node) and PROMISE not in explained(node)
        assert not any(row.get("has_all_commits") for row in other.rest("/explain")[1]["members"])
        assert senders(primary).count(namesake.name) == 2

        far.cli(*shlex.split(runbook("sh").removeprefix("sudo pgquorum ")))
        gone_everywhere(primary, CODE)
        assert senders(primary) == renamed
        wait_for(lambda: PROMISE in explained(other), "the promise")


def test_a_standby_cluster_that_brings_its_data_keeps_its_name(make_cluster):
    cluster = make_cluster(size=1).start()
    primary = cluster.wait_primary()
    far = standby_cluster(make_cluster, primary, "old")
    source = primary.dsn(user="replicator", password=f"'replication {PASSWORD}'")
    run([f"{bin_dir()}/pg_basebackup", "-D", far.nodes[0].data, "-d", source, "-c", "fast", "--no-sync"])
    Path(far.nodes[0].data, "patroni.dynamic.json").unlink(missing_ok=True)
    run(["touch", f"{far.nodes[0].data}/standby.signal"])
    arrives(primary, leads(far.start()), "adopted")
    assert senders(primary) == ["old"]


def test_a_subscription_and_pg_receivewal(make_cluster):
    cluster = make_cluster(dcs=QUORUM | {"slots_automatic": False,
                                         "postgresql": {"parameters": {"wal_level": "logical"}}}).start()
    primary, (relay, leaf) = cluster.settle(), cluster.standbys()
    primary.sql("create table t (n int); create publication p for table t")
    source = primary.dsn().replace("application_name=test", "")
    subscriber = PlainPostgres(str(Path(cluster.directory, "subscriber")), free_ports(1)[0])
    with contextlib.closing(subscriber), cluster.writers():
        subscriber.create()
        subscriber.start("wal_receiver_status_interval=1")
        sql(subscriber, "create table t (n int)",
            f"create subscription {relay} connection $${source}$$ publication p with (slot_name = reports)")
        seen_everywhere(primary, CODE, "wrong", relay)
        sql(subscriber, f"alter subscription {relay} connection $${source} application_name=reports/1$$")
        gone_everywhere(primary, CODE)

        # The only sender of that name, because the member streams from another standby.
        tag(leaf, replicatefrom=relay.name)
        follows(leaf, relay)
        with receiving(primary, leaf.name.upper()):
            seen_everywhere(primary, CODE, "wrong", leaf)
            leaf.kill_all()
            wait_for(lambda: ("member_unreachable", "wrong", leaf.name) in in_api(primary), "its absence")
            assert reported(primary) == {leaf.name}
        gone_everywhere(primary, CODE)


def test_an_election_keeps_the_lag_limit(make_cluster):
    """Only the foreign client has confirmed the last commit."""
    cluster = make_cluster(ttl=6, dcs=QUORUM).start()
    primary, standbys = cluster.settle(), cluster.standbys()
    members = [pid for pid, in primary.sql("select pid from pg_stat_replication")]
    with receiving(primary, standbys[0].name):
        with cluster.writers():
            for node in standbys:
                seen_everywhere(node, CODE, "wrong", standbys[0])
        freeze(lambda: members)
        primary.sql("create table t as select generate_series(1, 100000)")
        for node in standbys:
            wait_for(lambda: "no member may take over" in explained(node), "the forecast")
        primary.kill_all()
    for node in standbys:
        says(node, "more than maximum_lag_on_failover")
    assert cluster.primary() is None


class Relay(socketserver.BaseRequestHandler):
    def handle(self):
        server = socket.create_connection(("127.0.0.1", self.server.target))
        self.server.connections.append(server)
        threading.Thread(target=self.copy, args=(server, self.request), daemon=True).start()
        if not self.copy(self.request, server, self.server.abandons):
            server.shutdown(socket.SHUT_RDWR)

    @staticmethod
    def copy(source, target, abandons=None):
        """Returns whether the target is to hear nothing of the end."""
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
        return abandons is not None and abandons.is_set()


class Proxy(socketserver.ThreadingTCPServer):
    """A TCP proxy before a member's PostgreSQL. With `abandons`, a client's end does not reach the server."""

    daemon_threads = True

    def __init__(self, node):
        super().__init__(("127.0.0.1", 0), Relay)
        self.target, self.abandons, self.connections = node.pg_port, threading.Event(), []
        node.extra = {"postgresql": {"connect_address": f"127.0.0.1:{self.server_address[1]}"}}
        node.write_config()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()
        for connection in self.connections:
            connection.close()


def only_the_control_is_reported(primary):
    """A client with the primary's name needs the slower proof, so the members' senders have had time for either."""
    with receiving(primary, primary.name):
        seen = set()
        wait_for(lambda: seen.update(reported(primary)) or primary.name in seen, "the control", 60)
        assert seen == {primary.name}


def test_members_raise_no_alarm(make_cluster):
    """Without slots, so that a member can stream beside the connection that it has abandoned."""
    settings = {"use_slots": False, "parameters": {"wal_sender_timeout": "1h"}}
    cluster = make_cluster(size=4, dcs=QUORUM | {"postgresql": settings})
    with contextlib.ExitStack() as stack:
        proxies = {node: stack.enter_context(contextlib.closing(Proxy(node))) for node in cluster.nodes}
        primary, (rebooted, leaf, alone) = cluster.start().settle(), cluster.standbys()
        stack.enter_context(cluster.writers())
        reinit(cluster, alone)
        proxies[primary].abandons.set()
        rebooted.kill_all()
        rebooted.start()
        wait_for(lambda: senders(primary).count(rebooted.name) == 2, "the second connection")
        tag(leaf, replicatefrom=rebooted.name)
        wait_for(lambda: senders(rebooted) == [leaf.name], "the cascade")
        alone.kill_agent()
        only_the_control_is_reported(primary)
        assert senders(primary).count(rebooted.name) == 2 and alone.name in senders(primary)
