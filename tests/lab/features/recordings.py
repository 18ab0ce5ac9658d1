"""The answers of a cluster's members at one moment, and mock servers on loopback that repeat them without TLS."""

import contextlib
import gzip
import http.server
import json
import re
import threading
from pathlib import Path

from lab.cluster import ROOT

DIRECTORY = Path(ROOT, "tests/cluster/http/recorded")
PATHS = ["/cluster", "/patroni", "/explain", "/findings", "/procedures", "/state", "/raft", "/config", "/history",
         "/changes", "/slots", "/backups", "/reserve", "/config-status", "/primary", "/liveness", "/may-stop"]


def answers_of(node):
    """The status and the text for each path, or None if the node does not answer."""
    answers = {}
    for path in PATHS:
        with contextlib.closing(node.connection(10)) as connection:
            try:
                connection.request("GET", path)
                response = connection.getresponse()
            except ConnectionError:
                return None
            answers[path] = [response.status, response.read().decode()]
    return answers


def record(cluster):
    return [{"name": node.name, "ports": [node.rest_port, node.pg_port, node.peer_port], "answers": answers_of(node)}
            for node in cluster.nodes]


def save(source, moments):
    (DIRECTORY / f"{source}.json.gz").write_bytes(gzip.compress(json.dumps(moments, indent=1).encode(), mtime=0))


def load(source):
    """The recorded nodes by the name of their moment."""
    return json.loads(gzip.decompress((DIRECTORY / f"{source}.json.gz").read_bytes()))


def with_ports(text, ports):
    return re.sub(r'(?:(?<=127\.0\.0\.1:)|(?<=port": )|(?<=port=)|(?<=port ))\d{5}\b',
                  lambda port: str(ports.get(int(port[0]), port[0])), text)


class Handler(http.server.BaseHTTPRequestHandler):
    def reply(self, status, text):
        body = text.encode()
        with contextlib.suppress(ConnectionError):  # a search drops the calls that it no longer needs
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def do_GET(self):
        status, text = self.server.answers.get(self.path.split("?")[0], (404, "not recorded"))
        self.reply(status, with_ports(text.replace("https://127.", "http://127."), self.server.replay.ports))

    def refuse(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        self.server.replay.changes.append(f"{self.server.name}: {self.command} {self.path} {body}".strip())
        self.reply(400, "a recording cannot be changed")

    do_POST = do_PATCH = do_PUT = do_DELETE = refuse

    def log_message(self, *_):
        pass


class Replay(contextlib.ExitStack):
    """Each recorded port is replaced by one that is bound here. Only the API of a node that has answered listens."""

    def __init__(self, nodes):
        super().__init__()
        self.ports, self.changes = {}, []
        for node in nodes:
            servers = [self.bind(port) for port in node["ports"]]
            if node["answers"] is not None:
                self.serve(servers[0], node)

    def bind(self, recorded):
        server = self.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler, bind_and_activate=False))
        server.socket.bind(server.server_address)
        self.ports[recorded] = server.socket.getsockname()[1]
        return server

    def serve(self, server, node):
        server.replay, server.name, server.answers = self, node["name"], node["answers"]
        server.socket.listen(64)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self.callback(server.shutdown)

    def as_recorded(self, text):
        recorded = {str(ours): str(theirs) for theirs, ours in self.ports.items()}
        return re.sub(r"\b\d{5}\b", lambda number: recorded.get(number[0], number[0]), text)
