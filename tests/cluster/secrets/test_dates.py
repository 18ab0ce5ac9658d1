"""Replication and failover work at any date. libfaketime gives the members and their PostgreSQL other clocks."""

import ssl
import time
from pathlib import Path

import pytest

from lab.features.certificates import reconnect
from lab.features.clock import faked
from lab.features.findings import gone_everywhere, in_api, in_doctor
from lab.features.rotation import presented
from lab.host import init_cluster
from lab.processes import run, wait_for

DAYS_SINCE_1970 = int(time.time() // 86400) - 1


def set_clock(node, days):
    new = Path(node.directory, "clock.new")
    new.write_text(f"{days:+}d\n")
    new.rename(new.with_suffix(""))


def boot(cluster, days):
    """Restarts all members with their clocks so many days from now."""
    for node in cluster.nodes:
        node.kill_all()
    for node in cluster.nodes:
        set_clock(node, days)
        node.environ = faked(Path(node.directory, "clock"))
    cluster.start()


def period(node, port):
    """The days between the dates of its certificate; None unless a client with the right clock and file accepts it."""
    shown = presented(node, port, Path(node.cluster.nodes[0].raft, "secrets", "clients-ca.crt"))
    if shown is None:
        return None
    return (ssl.cert_time_to_seconds(shown["notAfter"]) - ssl.cert_time_to_seconds(shown["notBefore"])) // 86400


def is_lasting(node):
    return (period(node, node.pg_port) or 0) > 8000 * 365


@pytest.mark.postgresql("faked_wal_writer")
def test_boots_in_1970_and_in_the_future(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    first, second, witness = cluster.nodes
    assert is_lasting(first) and is_lasting(second) and period(first, first.rest_port) == 801

    boot(cluster, -DAYS_SINCE_1970)
    cluster.settle()
    wait_for(lambda: "1970" in in_api(first)["clock_not_set", "risk", second.name], "the clock to be named")
    for node in cluster.nodes:  # its dashboard serves both this clock and the right one
        wait_for(lambda node=node: period(node, node.rest_port) > DAYS_SINCE_1970, f"an earlier beginning on {node}")

    for node in cluster.nodes:  # a time server answers
        set_clock(node, 0)
    for node in cluster.nodes:
        wait_for(lambda node=node: period(node, node.rest_port) == 801, f"the usual dates on {node}")
    gone_everywhere(first, "clock_not_set")

    standby = second if cluster.settle() is first else first
    for node in (standby, witness):  # not the primary: a clock of libfaketime that is ahead breaks its guard's timer
        set_clock(node, 4400)
        wait_for(lambda node=node: period(node, node.rest_port) is None, f"a renewal by the wrong clock of {node}")
    reconnect(cluster)
    boot(cluster, 0)
    leader = cluster.settle()
    for node in cluster.nodes:
        wait_for(lambda node=node: period(node, node.rest_port), f"a valid certificate of {node}")
    leader.kill_all()
    cluster.settle([node for node in cluster.nodes if node is not leader])


def test_only_a_new_authority_brings_an_end_forward(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    cluster.cli("edit-config", "--force", "-s", "lasting_certificates=false")
    undo = node.edit({"postgresql": {"connect_address": f"127.0.0.2:{node.pg_port}"}})
    wait_for(lambda: "127.0.0.2" in str(presented(node, node.pg_port, cluster.created["ca_file"])), "a reissue")
    assert is_lasting(node)

    undo()  # `rotate` needs the comment with which `init` has signed the file
    cluster.cli("rotate", "--force", "--now", "authority")
    wait_for(lambda: period(node, node.pg_port) == 801, "a certificate of 800 days")


def end_certificates(node):
    """Gives the member's authority and PostgreSQL the dates of an earlier release's, eleven years ago."""
    def sign(file, words):
        command = ["faketime", "-f", "-4000d", "openssl", *words.split(), "-days", 3650]
        Path(node.directory, file).write_text(run(command, cwd=node.directory).stdout)

    sign("postgresql-ca.crt", "x509 -in postgresql-ca.crt -signkey postgresql-ca.key")
    sign("postgresql.crt", f"req -config /dev/null -key postgresql.key -subj /CN={node.address} "
                           f"-addext subjectAltName=IP:{node.address} -CA postgresql-ca.crt -CAkey postgresql-ca.key")


def test_opting_in_after_the_authority_has_ended(make_cluster):
    cluster = init_cluster(make_cluster)
    first = cluster.nodes[0]
    printed = cluster.created["ca_file"]
    clients_copy = Path(cluster.directory, "copy.crt")
    clients_copy.write_text(Path(printed).read_text())
    cluster.cli("edit-config", "--force", "-s", "lasting_certificates=null")

    for node in cluster.nodes:
        node.kill_all()
        end_certificates(node)
    cluster.start()
    wait_for(lambda: "lasting_certificates=true" in cluster.doctor(), "the remedy")
    assert "api_unreachable" not in {code for code, _, _ in in_doctor(first)}
    leader = wait_for(cluster.primary, "a primary")
    assert not leader.sql("select from pg_stat_replication")

    cluster.cli("edit-config", "--force", "-s", "lasting_certificates=true")
    wait_for(lambda: all(is_lasting(node) for node in cluster.nodes), "lasting certificates")
    reconnect(cluster)
    gone_everywhere(first, "certificate_expired")
    assert presented(first, first.pg_port, clients_copy)

    cluster.cli("rotate", "--force", "--now", "authority")
    reconnect(cluster)
    assert is_lasting(first) and not presented(first, first.pg_port, clients_copy)
    assert presented(first, first.pg_port, printed)
    assert presented(first, first.rest_port, cluster.created["api_ca_file"])
