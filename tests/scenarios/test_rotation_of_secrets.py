"""docs/secure/security.md: an owner removes a host, and rotates all that it knew."""

import base64
import http.client
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import psycopg2
import pytest

from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.procedures import application, assert_rows, fail_over
from lab.features.rotation import login_refused, presented, restart_all, secrets_of
from lab.host import Host, token
from lab.processes import wait_for
from lab.story import step, unnoticed


def api(node, settings):
    context = ssl.create_default_context(cafile=settings["restapi"]["cafile"])
    return http.client.HTTPSConnection(node.address, node.rest_port, context=context)


def accepts(connection, settings):
    """Tries the API password with a change that has no effect."""
    login = base64.b64encode(f"admin:{settings['restapi']['authentication']['password']}".encode()).decode()
    connection.request("DELETE", "/procedures/0", headers={"Authorization": f"Basic {login}"})
    response = connection.getresponse()
    response.read()
    return {404: True, 401: False}[response.status]


@contextmanager
def in_use(connection):
    """The API closes an idle connection, and on a slow machine a rotation takes longer than that."""
    done, socket = threading.Event(), connection.sock

    def ask():
        while True:
            connection.request("GET", "/liveness")
            connection.getresponse().read()
            if done.wait(5):
                return

    with ThreadPoolExecutor() as pool:
        asking = pool.submit(ask)
        try:
            yield
        finally:
            done.set()
    asking.result()
    assert connection.sock is socket


def verified(cluster, authority):
    return {presented(node, port, authority) is not None for node in cluster.nodes
            for port in ([node.rest_port] if node.verb == "witness" else [node.rest_port, node.pg_port])}


def test_rotation(cluster, request):
    primary, (standby, gone), witness = cluster.settle(), cluster.standbys(), Host(cluster, "w1")
    old, files = gone.file(), [node.file() for node in (primary, standby)]
    old_authority, roles = old["restapi"]["cafile"], old["postgresql"]["authentication"]
    both, postgres = Path(cluster.directory, "both.crt"), cluster.node("n1").file()["bootstrap"]["superuser"]
    for_clients = Path(standby.raft, "secrets", "clients-ca.crt")
    with application(cluster) as writers:
        with step("a witness replaces a host, which keeps running"):
            witness.join(token(primary, "create", "--witness")["token"])
            earlier = token(primary, "create")["token"]
            said = cluster.cli("remove", gone.name, "--force", node=primary).stderr
            assert "pgquorum rotate" in said and f"if they have {gone.address}" in said
            assert verified(cluster, for_clients) == {True}
            cluster.nodes.remove(gone)
            request.addfinalizer(gone.kill_all)
            cluster.settle()
            seen_everywhere(primary, "secrets_not_rotated", "risk")
            sessions, kept_alive = [node.connect() for node in (primary, standby)], api(primary, old)
            assert accepts(kept_alive, old)

        with (step("rotate replaces the secrets, and offers a new authority"), unnoticed(primary, writers),
              in_use(kept_alive)):
            assert "on a database host" in cluster.cli("rotate", "--force", node=witness, check=False).stderr
            said = cluster.cli("rotate", input="y\n", node=standby).stdout
            assert "Rotated: raft\nRotated: api\nRotated: database\nNot rotated: the password of postgres" in said
            both.write_text(for_clients.read_text())
            assert str(for_clients) in said and verified(cluster, both) == {True}
            assert "rotate --finish" in said and verified(cluster, old_authority) == {True}
            seen_everywhere(primary, "secrets_not_rotated", "risk")

        with step("rotate --finish withdraws the old authority"), unnoticed(primary, writers), in_use(kept_alive):
            cluster.cli("rotate", "--finish", "--force", node=primary)
            new = primary.settings()
            assert verified(cluster, both) == verified(cluster, new["restapi"]["cafile"]) == {True}
            assert verified(cluster, old_authority) == {False} and verified(cluster, for_clients) == {True}
            assert Path(old_authority).read_text() not in for_clients.read_text()
            gone_everywhere(standby, "secrets_not_rotated")

        with step("the old secrets and their sessions are useless"):
            assert secrets_of(new) == secrets_of(standby.settings()) and not set(secrets_of(new)) & set(secrets_of(old))
            for connection in (kept_alive, api(witness, new)):
                assert (accepts(connection, old), accepts(connection, new)) == (False, True)
            assert primary.sql("select usename, application_name from pg_stat_replication "
                               "where state <> 'startup'") == [("replicator_alt", standby.name)]
            for node, session in zip((primary, standby), sessions):
                login_refused(node, roles["superuser"])
                login_refused(node, roles["replication"], replication="true")
                with pytest.raises(psycopg2.Error):
                    session.cursor().execute("select 1")
            wait_for(lambda: "does not know the shared secret" in primary.log() + standby.log(),
                     "the Raft port to refuse the removed host")
            gone.kill_all()

        with step("the new secrets are stored only where they belong"):
            assert [node.file() for node in (primary, standby)] == files
            stored = "".join(Path(node.raft, "log").read_text("latin-1") + node.whole_log() for node in cluster.nodes)
            assert not [secret for secret in (*secrets_of(new), "PRIVATE KEY", "SCRAM-SHA") if secret in stored]
            held = "".join(path.read_text() for path in Path(witness.raft, "secrets").iterdir())
            key = Path(primary.raft, "secrets", "postgresql-ca.key").read_text().splitlines()[1]
            assert [secret in held for secret in (*secrets_of(new), key)] == [True, True, False, False, False]

        with step("the standby takes over, and the former primary follows it"):
            assert fail_over(cluster, writers) is standby

        with step("a host joins with a new token, and rotates again at once"):
            late = Host(cluster, "n4")
            assert "revoked" in late.setup("join", earlier)["error"]
            late.join(token(standby, "create")["token"])
            assert secrets_of(late.file()) == secrets_of(new) and "accepted_password" not in str(late.file())
            standby.connect(user="postgres", password=postgres["password"]).close()
            with unnoticed(cluster.settle(), writers):
                cluster.cli("rotate", "--now", "--postgres", "--force", node=late)
            users = standby.sql("select distinct usename from pg_stat_replication where state <> 'startup'")
            assert users == [("replicator",)]
            for role in (new["postgresql"]["authentication"]["superuser"], postgres):
                login_refused(standby, role)
            assert verified(cluster, both) == {False}

        with step("all hosts reboot"):
            restart_all(cluster)
            cluster.settle()
            writers.wait_writes(3)
            assert_rows([primary, standby, late], writers)
