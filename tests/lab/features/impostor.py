"""A server of the test's own that poses as a member's PostgreSQL, inside the test's network namespace."""

import contextlib
import socketserver
import ssl
import struct
import subprocess
import threading

import pytest

from lab import isolation

ASK_FOR_PASSWORD = struct.pack("!cii", b"R", 8, 3)
ADMIT = struct.pack("!cii", b"R", 8, 0) + struct.pack("!cic", b"Z", 5, b"I")


class Session(socketserver.BaseRequestHandler):
    def handle(self):
        impostor = self.server
        try:
            self.request.recv(8)
            self.request.sendall(b"S" if impostor.context else b"N")
            stream = impostor.context.wrap_socket(self.request, server_side=True) if impostor.context else self.request
            words = stream.recv(10000)[8:].decode().split("\0")
        except OSError:
            words = []
        startup = dict(zip(words[::2], words[1::2]))
        if not startup:
            impostor.refusals += 1
            return
        caller = (startup.get("application_name"), startup["user"])
        with stream, contextlib.suppress(OSError):
            stream.sendall(impostor.answer)
            if stream.recv(10000)[:1] not in (b"", b"X"):
                impostor.deceived.add(caller)
        impostor.callers.add(caller)


class Impostor(socketserver.ThreadingTCPServer):
    """It counts the `refusals` of its TLS. The `callers` that accept it, as (application, role), get `answer`. They are
    `deceived` if they then send a password or a command."""

    daemon_threads = True

    def __init__(self, files):
        """`files` are from Company.issue(); with None it offers no TLS."""
        if isolation.obstacle():
            pytest.skip("needs a network namespace")
        super().__init__(("127.0.0.1", 0), Session)
        self.refusals, self.callers, self.deceived = 0, set(), set()
        self.answer, self.context = ASK_FOR_PASSWORD, None
        if files:
            _, key, chain, certificate = files
            full = certificate.with_suffix(".full")
            full.write_text(certificate.read_text() + chain.read_text())
            self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self.context.load_cert_chain(full, key)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @contextlib.contextmanager
    def receiving(self, match):
        """New connections that fit this expression of nftables arrive here. None of them may be deceived."""
        rule = f"{match} tcp flags == syn redirect to :{self.server_address[1]}"
        table = f"table ip impostor {{ chain output {{ type nat hook output priority 0; {rule}; }}; }}"
        self.callers.clear()
        subprocess.run(["nft", "-f", "-"], input=table, text=True, check=True)
        try:
            yield self
        finally:
            subprocess.run(["nft", "delete", "table", "ip", "impostor"], check=True)
            assert not self.deceived, self.deceived

    @contextlib.contextmanager
    def in_place_of(self, node):
        """Also ends the node's replication, so that its standbys connect again."""
        with contextlib.closing(node.connect()) as session, self.receiving(f"tcp dport {node.pg_port}"):
            session.cursor().execute("select pg_terminate_backend(pid) from pg_stat_replication")
            yield self
