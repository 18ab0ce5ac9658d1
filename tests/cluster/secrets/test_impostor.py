"""A server that is no member gets no password from a member, and gives it no WAL (S115, S116)."""

import os
import signal
from pathlib import Path

import psycopg2
import pytest

from lab import plain_postgres
from lab.features import stored
from lab.features.certificates import SHARED, Company, reconnect, replicate_by
from lab.features.drivers import LoopbackPooledHost
from lab.features.findings import in_api
from lab.features.impostor import ADMIT, ASK_FOR_PASSWORD, Impostor
from lab.host import Host, init_cluster
from lab.ports import free_ports
from lab.processes import wait_for
from lab.sql import query

DETOUR = "127.0.0.9"


def programs_with_detour(cluster):
    """The agent's own logins come before pg_basebackup and pg_rewind, so an impostor would never meet those two. Here
    each is first run against DETOUR, with the arguments that the agent gives it."""
    directory = Path(cluster.directory, "bin")
    cluster.make_directory(directory)
    for real in Path(plain_postgres.bin_dir()).iterdir():
        program = directory / real.name
        if real.name in ("pg_basebackup", "pg_rewind"):
            program.write_text(f'#!/bin/sh\nPGHOSTADDR={DETOUR} {real} "$@" >/dev/null 2>&1\nexec {real} "$@"\n')
            program.chmod(0o755)
        else:
            program.symlink_to(real)
    return str(directory)


def unbound(node):
    return {(member, level): what for (code, level, member), what in in_api(node).items()
            if code == "no_channel_binding"}


def requires_binding(standby):
    return "channel_binding=require" in standby.value("show primary_conninfo")


@pytest.mark.postgresql("channel_binding")
def test_a_certificate_for_the_same_name(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    (first, second), public = cluster.nodes, Company(cluster, "public")
    cluster.cli("certificate", "install", "--name", SHARED, *public.issue(SHARED, "-newkey", "ed25519"))
    impostor = Impostor(public.issue(SHARED))

    for impostor.answer in (ASK_FOR_PASSWORD, ADMIT):
        with impostor.in_place_of(first):
            second.process.send_signal(signal.SIGHUP)  # repeats the trials
            for command in (["psql", "-c", "select 1"], ["database", "create", "app"]):
                assert "channel binding" in cluster.cli(*command, node=second, check=False).stderr
            expected = {("n2", "replicator"), ("pgquorum trial", "replicator"), ("pgquorum trial", "pgquorum")}
            wait_for(lambda wanted=expected: wanted <= impostor.callers, "the WAL receiver and the trials")
        cluster.settle()
    impostor.answer = ASK_FOR_PASSWORD
    assert cluster.cli("psql", "-Atc", r"\! echo $PGCHANNELBINDING", node=second).stdout.strip() == "require"
    with impostor.in_place_of(second):
        cluster.cli("scrub", check=False)
        assert ("pgquorum compare", "pgquorum") in impostor.callers

    # A host joins, becomes the primary, is lost, and is rewound.
    cluster.bin_dir = programs_with_detour(cluster)
    third = Host(cluster, "n3")
    with impostor.receiving(f"ip daddr {DETOUR}"):
        third.join(cluster.token)
        cluster.settle()
        cluster.switchover(to=third)
        for pid, in third.sql("select pid from pg_stat_replication"):
            os.kill(pid, signal.SIGSTOP)
        third.sql("set synchronous_commit = local; create table unsent ()")
        third.kill_all()
        cluster.settle([first, second])
        third.start()
        cluster.settle()
        assert {role for _, role in impostor.callers} == {"replicator", "pgquorum"}
    assert requires_binding(third) and not unbound(first)
    cluster.cli("certificate", "remove")
    wait_for(lambda: not requires_binding(third), "the end of the requirement with that of the root")


def test_another_authority_or_another_name(make_cluster):
    """This also holds for PgBouncer and PostgreSQL 12, which know no channel binding."""
    cluster = init_cluster(make_cluster, size=2, options=["--pgbouncer", "--database", "app"],
                           host_type=LoopbackPooledHost)
    (first, second), public = cluster.nodes, Company(cluster, "public")
    password = Path(cluster.created["password_file"]).read_text().strip()
    pooled = f"host=127.0.0.1 port={second.pooler_port} user=app password={password} connect_timeout=5"
    other = public.issue("other.example.net")
    for files in (None, other):
        with Impostor(files).in_place_of(first) as impostor:
            wait_for(lambda: impostor.refusals > 1 or impostor.callers, "the standby's attempts")
            assert not impostor.callers
        cluster.settle()

    cluster.cli("certificate", "install", "--name", SHARED, *public.issue(SHARED))
    cluster.settle()
    with Impostor(other).in_place_of(first) as impostor:
        wait_for(lambda: impostor.refusals > 1 or impostor.callers, "the standby's attempts")
        second.start_pooler()
        with pytest.raises(psycopg2.OperationalError):
            query(pooled, "select 1")
        assert not impostor.callers
    wait_for(lambda: query(pooled, "select 1"), "PgBouncer to reach the real primary")
    wait_for(lambda: set(unbound(first)) == {("n1", "note"), ("n2", "note")}, "the notes on what remains")


@pytest.mark.postgresql("stored_clusters")
def test_a_cluster_of_0_4_0_with_another_method(make_cluster):
    cluster = stored.resumed(make_cluster, "0.4.0-password-replication")
    public = stored.StoredCompany(cluster, "public")
    reconnect(cluster)
    leader, (standby,) = cluster.settle(), cluster.standbys()
    wait_for(lambda: "the replication role" in unbound(leader)[standby.name, "note"], "the finding")
    with Impostor(public.issue("other.example.net")).in_place_of(leader) as impostor:
        wait_for(lambda: impostor.refusals > 1 or impostor.callers, "the standby's attempts")
        assert not impostor.callers

    replicate_by(cluster, "scram-sha-256")
    wait_for(lambda: requires_binding(standby) and not unbound(leader), "the requirement")
    cluster.settle()
    # Neither errors nor a restart end it.
    with Impostor(public.issue(SHARED)).in_place_of(leader) as impostor:
        standby.kill_agent()
        standby.start()
        wait_for(lambda: ("login_refused", standby.name) in {(code, member) for code, _, member in in_api(standby)},
                 "a lasting failure")
        assert impostor.callers and requires_binding(standby)
    cluster.settle()


@pytest.mark.postgresql("channel_binding")
def test_the_remote_primary_of_a_standby_cluster(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    node, public, (port,) = cluster.nodes[0], Company(cluster, "public"), free_ports(1)
    cluster.cli("certificate", "install", "--name", SHARED, *public.issue(SHARED))
    cluster.cli("psql", "-h", node.value("show unix_socket_directories"), "-c", "select 1")
    cluster.cli("edit-config", "--force", "-s", "standby_cluster.host=127.0.0.1", "-s", f"standby_cluster.port={port}")
    wait_for(lambda: "remote primary" in unbound(node)["n1", "risk"], "the finding")

    required = {role: {"channel_binding": "require"} for role in ("superuser", "replication")}
    node.edit({"postgresql": {"authentication": required}})
    wait_for(lambda: not unbound(node), "the effect of the manual's advice")
    with Impostor(public.issue("other.example.net")).receiving(f"tcp dport {port}") as impostor:
        node.kill_agent()
        node.start()
        wait_for(lambda: node.status("/health") == 200, "a new session through the Unix socket")
        wait_for(lambda: ("pgquorum check", "replicator") in impostor.callers, "the comparison of the timelines")
