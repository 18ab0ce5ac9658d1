"""What shows which secrets and certificates a member uses."""

import socket
import ssl

import psycopg2
import pytest


def presented(node, port, authority, name="127.0.0.1"):
    """The certificate of the API or of PostgreSQL; None unless the authority has issued it for the name."""
    with socket.create_connection((node.address, port)) as plain:
        if port == node.pg_port:
            plain.sendall(b"\0\0\0\x08\x04\xd2\x16\x2f")  # SSLRequest
            plain.recv(1)
        try:
            with ssl.create_default_context(cafile=authority).wrap_socket(plain, server_hostname=name) as secure:
                return secure.getpeercert()
        except ssl.SSLCertVerificationError:
            return None


def secrets_of(settings):
    roles = settings.get("postgresql", {}).get("authentication", {})
    return [settings["raft"]["password"], settings["restapi"]["authentication"]["password"],
            *(role["password"] for role in roles.values())]


def login_refused(node, role, **more):
    with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
        psycopg2.connect(node.dsn(user=role["username"], password=role["password"], **more))


def restart_all(cluster):
    for node in cluster.nodes:
        node.kill_all()
    for node in cluster.nodes:
        node.start()
