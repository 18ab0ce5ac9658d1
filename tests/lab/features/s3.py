"""An S3 server: MinIO, with one bucket and static keys."""

import os
import ssl
import subprocess
import threading
from contextlib import closing
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from lab import isolation
from lab.ports import free_ports
from lab.processes import environment, popen_user, run, wait_for

PROGRAM = os.environ.get("PGQUORUM_TEST_MINIO")
KEY, SECRET = "test-access-key", "test/secret+key#1"
QUIET = {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off"}


class Server:
    """The caller must have a network of its own. A `launcher` is the first words of the server's command, and must
    also change the user."""

    def __init__(self, cluster, address, launcher=(), port=None):
        self.launcher = launcher
        self.home = Path(cluster.directory, "minio")
        self.data = self.home / "data" / "backups"
        for path in (self.home, self.data.parent, self.data):
            cluster.make_directory(str(path))
        self.port = port or free_ports(1)[0]
        self.endpoint, self.ca_file = f"{address}:{self.port}", self.home / "public.crt"
        request = "openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=minio -addext".split()
        names = f"subjectAltName=DNS:{address},IP:{address}"
        run([*request, names, "-keyout", self.home / "private.key", "-out", self.ca_file])
        self.options = ["--repository=s3://backups/db", f"--s3-endpoint={self.endpoint}"]
        self.options.append(f"--s3-ca-file={self.ca_file}")
        self.start()

    def start(self):
        command = [PROGRAM, "server", "--quiet", "--address", self.endpoint, "-S", self.home, self.data.parent]
        variables = environment(HOME=str(self.home), MINIO_ROOT_USER=KEY, MINIO_ROOT_PASSWORD=SECRET, **QUIET)
        self.process = subprocess.Popen([*self.launcher, *command], env=variables, stdin=subprocess.DEVNULL,
                                        **({} if self.launcher else popen_user()))
        probe = ["curl", "-sf", "--cacert", self.ca_file, f"https://{self.endpoint}/minio/health/cluster"]
        wait_for(lambda: run(probe, check=False).returncode == 0, "MinIO")

    def upload(self, directory):
        """Copies a repository from that directory to the place that `options` name."""
        for path in filter(Path.is_file, Path(directory).rglob("*")):
            run(["curl", "-sSf", "--cacert", self.ca_file, "--aws-sigv4", "aws:amz:us-east-1:s3",
                 "--user", f"{KEY}:{SECRET}", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
                 "--upload-file", path, f"https://{self.endpoint}/backups/db/{path.relative_to(directory)}"])

    def stop(self):
        self.process.kill()
        self.process.wait()


class Bucket(Server):
    """Its server ends with the test's namespaces, without which it is not started."""

    def __init__(self, cluster, address="127.0.0.1", port=None):
        if PROGRAM is None:
            pytest.skip("PGQUORUM_TEST_MINIO is not set; scripts/test installs MinIO with micromamba")
        if isolation.obstacle():
            pytest.skip(f"MinIO runs only in a network of its own: {isolation.obstacle()}")
        super().__init__(cluster, address, port=port)


class Gateway(ThreadingHTTPServer):
    """Passes requests on to a bucket, but refuses the methods in `refused` with that error code, as a policy or a
    quota does. `options` lead to it."""

    def __init__(self, bucket):
        super().__init__(("127.0.0.1", *free_ports(1)), GatewayRequest)
        self.bucket, self.refused = bucket, {}
        self.trust = ssl.create_default_context(cafile=bucket.ca_file)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(bucket.ca_file, bucket.home / "private.key")
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.options = [option.replace(bucket.endpoint, f"127.0.0.1:{self.server_port}") for option in bucket.options]
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *error):
        self.shutdown()
        self.server_close()


class GatewayRequest(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if code := self.server.refused.get("DELETE" if "?delete" in self.path else self.command):
            status, headers = 403, {}
            content = f"<Error><Code>{code}</Code><Message>The test says no.</Message></Error>".encode()
        else:
            with closing(HTTPSConnection(self.server.bucket.endpoint, context=self.server.trust)) as connection:
                connection.request(self.command, self.path, body, dict(self.headers))
                response = connection.getresponse()
                status, headers, content = response.status, dict(response.headers), response.read()
        headers.pop("Transfer-Encoding", None)
        headers.setdefault("Content-Length", len(content))
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = answer
