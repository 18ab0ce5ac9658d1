"""A printed libpq string gives no password to a server that cannot prove itself, and connects under any rule."""

import contextlib
import socketserver
import threading
from pathlib import Path

import psycopg2
import pytest
from psycopg2.extensions import make_dsn

from lab.features.certificates import SHARED, Authority, Company
from lab.features.configuration import edit
from lab.features.drivers import LoopbackPooledHost, printed
from lab.features.haproxy import PRIMARY_PORT, haproxy
from lab.features.impostor import Impostor
from lab.host import init_cluster
from lab.processes import wait_for
from lab.sql import query

BINDS = "channel_binding=require"


class LdapSession(socketserver.BaseRequestHandler):
    """Accepts any bind."""

    def handle(self):
        self.request.recv(1000)
        self.request.sendall(bytes.fromhex("300c02010161070a010004000400"))
        self.request.recv(1000)


@pytest.fixture
def ldap_port():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), LdapSession) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_address[1]
        server.shutdown()


def logs_in(uri, **more):
    with contextlib.suppress(psycopg2.OperationalError):
        return query(uri, "select user", **more) == [("app",)]
    return False


def test_strings_bind_the_channel_where_that_works(make_cluster, ldap_port):
    cluster = init_cluster(make_cluster, size=1, options=["--database", "app", "--pgbouncer"],
                           host_type=LoopbackPooledHost)
    (node,), made = cluster.nodes, cluster.created
    node.start_pooler()
    password = Path(made["password_file"]).read_text().strip()

    direct = [made["uri"], *(printed(cluster, "-f", form) for form in ("uri", "framework"))]
    assert all(BINDS in uri and logs_in(uri, password=password) for uri in direct), direct
    impostor = Impostor(Company(cluster, "stranger").issue(SHARED))
    with pytest.raises(psycopg2.OperationalError, match="channel binding required"):
        psycopg2.connect(make_dsn(direct[0], port=impostor.server_address[1], password=password))
    assert wait_for(lambda: impostor.callers, "the impostor's session to end") and not impostor.deceived
    with haproxy(cluster):
        assert query(direct[0], "select 1", port=PRIMARY_PORT, password=password)

    wait_for(lambda: "PgBouncer;" in cluster.cli("status", check=False).stdout, "the agent to find its PgBouncer")
    for uri in (printed(cluster, "-f", "uri", "--via=pgbouncer"), made["plain_uri"]):
        assert BINDS not in uri
        wait_for(lambda: logs_in(uri, password=password), f"a login with {uri}")

    authority = Authority(cluster, "clients")
    files = authority.issue("app")
    rules = node.rest("/config")[1]["postgresql"]["pg_hba"]
    node.sql(f"set password_encryption = md5; alter role app password '{password}'")
    for method, login in (("md5", {"password": password}), ("trust", {}),
                          (f"ldap ldapserver=127.0.0.1 ldapport={ldap_port} ldapprefix=cn=", {"password": "of LDAP"}),
                          ("cert", {"sslcert": files["certfile"], "sslkey": files["keyfile"]})):
        status, text = edit(cluster, pg_hba=[f"hostssl app app all {method}", *rules],
                            parameters={"ssl_ca_file": authority.certificate})
        assert status == 0, text
        uri = printed(cluster, "-f", "uri")
        wait_for(lambda: logs_in(uri, **login), f"a login by {method}")
        assert BINDS not in uri and not logs_in(direct[0], **login), method
        assert BINDS in cluster.cli("dsn", "-f", "uri", "--username=other").stdout
        assert not node.rest("/explain")[1]["scram_logins"], "the dashboard's string names no role"
