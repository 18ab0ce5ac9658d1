"""The chart's sidecar beside an API server that is slow."""

import http.server
import json
import os
import select
import ssl
import subprocess
import threading
from pathlib import Path

from lab import isolation
from lab.backends.systemd import ROOT
from lab.processes import run, wait_for

DELAY_S = 3


def labels_that_are_set():
    labels = {}

    class Handler(http.server.BaseHTTPRequestHandler):
        """The agent of a primary, and an API server, which drops a request whose client has gone."""

        def answer(self, body=b""):
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def do_OPTIONS(self):
            self.answer()

        def do_GET(self):
            self.answer(b'{"members": []}')

        def do_PATCH(self):
            patch = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if not select.select([self.connection], [], [], DELAY_S)[0]:
                labels[self.path.rsplit("/", 1)[1]] = patch["metadata"]["labels"]["pgquorum/role"]
                self.answer()

    run(["mount", "-t", "tmpfs", "none", "/run"], as_root=True)
    account = Path("/run/secrets/labels")
    account.mkdir(parents=True)
    run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=api", "-addext",
         "subjectAltName=IP:127.0.0.1", "-keyout", account / "key", "-out", account / "ca.crt"], as_root=True)
    for name, text in (("namespace", "default"), ("token", "none"), ("members", "db-0.a\ndb-1.a\n")):
        (account / name).write_text(text)
    agent, api = (http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler) for port in (8008, 6443))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(account / "ca.crt", account / "key")
    api.socket = context.wrap_socket(api.socket, server_side=True)
    for server in (agent, api):
        threading.Thread(target=server.serve_forever, daemon=True).start()
    variables = {"PATH": os.environ["PATH"], "KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": "6443",
                 "PGQUORUM_NAME": "db-0", "PGQUORUM_MEMBERS_FILE": account / "members"}
    with subprocess.Popen([ROOT / "deploy/image/pgquorum-label-pods"], env=variables) as sidecar:
        try:
            wait_for(lambda: len(labels) == 2, "the labels")
        finally:
            sidecar.kill()
    return labels


def test_the_service_follows_with_a_slow_api_server():
    assert isolation.isolated(labels_that_are_set) == {"db-0": "primary", "db-1": "none"}
