"""The setting that all scenarios share: database nodes without a vote beside witnesses, who are what the outside store is
to the reference. TLS with client certificates and passwords everywhere, one archive, callbacks that write down what they
were told. Limits are the reference's; a wait ends after four times as long."""

import base64
import http.client
import os
import shutil
import ssl
import subprocess
import time

from lab.cluster import PASSWORD, Cluster, Node, merge
from lab.plain_postgres import temporary_directory
from lab.processes import environment, popen_user, run_user, wait_for

times = []  # (scenario, what, seconds, limit)


def within(limit, condition, what):
    """`condition` becomes true; how long that took is reported at the end."""
    scenario = os.environ["PYTEST_CURRENT_TEST"].split("::")[-1].split(" ")[0].split("_")
    begun = time.monotonic()
    value = wait_for(condition, what, 4 * limit)
    times.append((".".join(scenario[1:3]), what, time.monotonic() - begun, limit))
    return value


class SecureNode(Node):
    """REST: TLS, a client certificate, a password for what changes something. PostgreSQL: the same."""

    password = PASSWORD

    def common(self):
        place = self.cluster.place
        files = {"certfile": place.certificate, "keyfile": place.key}
        tls = {
            "sslmode": "verify-ca",
            "sslcert": place.certificate,
            "sslkey": place.key,
            "sslrootcert": place.certificate,
        }
        database = [f"hostssl {name} all {self.clients} md5 clientcert=verify-ca" for name in ("all", "replication")]
        return {
            "restapi": {
                **files,
                "cafile": place.certificate,
                "verify_client": "required",
                "authentication": {"username": "username", "password": "password"},
            },
            "ctl": {**files, "cacert": place.certificate},
            "bootstrap": {
                "initdb": ["data-checksums", {"encoding": "UTF8"}, {"locale": "C.UTF-8"}, {"auth": "md5"}],
                "post_bootstrap": 'psql -w -c "SELECT 1"',
            },
            "postgresql": {
                "use_unix_socket": True,
                "use_unix_socket_repl": True,
                "basebackup": [{"checkpoint": "fast"}],
                "authentication": {role: tls for role in ("superuser", "replication", "rewind")},
                "callbacks": {"on_role_change": place.callback(self)},
                "parameters": {
                    "ssl": "on",
                    "ssl_cert_file": place.certificate,
                    "ssl_key_file": place.key,
                    "ssl_ca_file": place.certificate,
                    "wal_keep_size": "1600MB",
                    "password_encryption": "scram-sha-256",
                    "archive_mode": "on",
                    "archive_command": f"test -f {place.archive}/%f || cp %p {place.archive}/%f",
                    "restore_command": f"cp {place.archive}/%f %p",
                },
                "pg_hba": ["local all all trust", "local replication all trust", *database],
            },
        }

    def connection(self, timeout):
        return http.client.HTTPSConnection(self.address, self.rest_port, timeout=timeout, context=self.cluster.place.context)

    def rest(self, path, method="GET", body=None, timeout=5.0, headers=None):
        words = {"Authorization": "Basic " + base64.b64encode(b"username:password").decode()} if method != "GET" else {}
        return super().rest(path, method, body, timeout, {**words, **(headers or {})})

    def dsn(self, **more):
        place = self.cluster.place
        tls = {"sslmode": "verify-ca", "sslcert": place.certificate, "sslkey": place.key, "sslrootcert": place.certificate}
        return super().dsn(**{"connect_timeout": 20, "password": f"'{self.password}'", **tls, **more})

    def says(self, level, words):
        """A line of that level with these words since its last start."""
        return any(f" {level}: " in line and words in line for line in self.log().splitlines())

    def told(self):
        """What its callbacks were told, line by line."""
        try:
            with open(os.path.join(self.directory, "callbacks"), encoding="utf-8") as file:
                return file.read().splitlines()
        except FileNotFoundError:
            return []

    # ---- shorter words for the scenarios ----
    def secondary(self):
        return self.value("select pg_is_in_recovery()")

    def writable(self):
        return not self.secondary()

    def set(self, **extra):
        """Changes its file and reloads it."""
        self.extra = merge(self.extra, extra)
        self.write_config()
        assert self.rest("/reload", "POST", {})[0] == 202

    def add_table(self, name):
        """As the reference does it: no standby is waited for, and the segment goes to the archive."""
        self.sql(f"set synchronous_commit = local; create table {name} (a int)")
        self.sql("select pg_switch_wal()")

    def has(self, name):
        return self.value("select to_regclass(%s) is not null", name)


class Scoped(Cluster):
    """Witnesses hold the replicated state; database nodes come and go one by one."""

    node_type = SecureNode

    def __init__(self, place, scope="batman", dcs=None):
        self.place = place
        # Patroni's defaults, where ours differ.
        usual = {"ttl": 30, "loop_wait": 2, "retry_timeout": 10, "synchronous_mode": False, "hold_commit_cancel": False}
        super().__init__(size=3, scope=scope, dcs=merge(usual, dcs or {}), names=["w1", "w2", "w3"])
        self.witnesses, self.nodes = self.nodes, []
        for witness in self.witnesses:
            witness.verb = "witness"
            witness.start()
        place.clusters.append(self)

    def join(self, name, /, **extra):
        """A database node, started."""
        node = self.add_node(name, **merge({"raft": {"voter": False}}, extra))
        node.start()
        return node

    def close(self):
        self.nodes += self.witnesses
        super().close()

    def key(self, name):
        """What the store of the reference has under this key."""
        return self.witnesses[0].rest("/state")[1].get(name)

    def member(self, node):
        return self.key(f"members/{node.name}") or {}

    def leads(self, node):
        return self.key("leader") == node.name

    def sync(self, field="sync_standby"):
        return (self.key("sync") or {}).get(field)

    def change(self, what, node):
        """PATCH /config, which may be repeated after a 409."""
        wait_for(lambda: node.rest("/config", "PATCH", what)[0] == 200, f"PATCH /config {what}")

    def ctl(self, *arguments, node):
        """(exit code, output) of the command line client."""
        result = self.cli(*arguments, node=node, check=False)
        return result.returncode, result.stdout + result.stderr

    def order(self, *arguments, node):
        """The same for what must be accepted."""
        code, output = self.ctl(*arguments, node=node)
        assert code == 0, output


class Place:
    def __init__(self):
        self.clusters = []
        self.directory = os.path.realpath(temporary_directory())
        self.archive = os.path.join(self.directory, "archive")
        self.certificate, self.key = (os.path.join(self.directory, name) for name in ("certificate", "key"))
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=postgres"]
            + ["-addext", "subjectAltName=IP:127.0.0.1", "-out", self.certificate, "-keyout", self.key],
            check=True,
            capture_output=True,
            env=environment(),
            **popen_user(),
        )
        self.context = ssl.create_default_context(cafile=self.certificate)
        self.context.load_cert_chain(self.certificate, self.key)
        os.mkdir(self.archive)
        if run_user():
            shutil.chown(self.archive, run_user())

    def callback(self, node):
        return f"""sh -c 'echo "$0 $*" >> {node.directory}/callbacks'"""

    def close(self):
        for cluster in self.clusters:
            cluster.close()
        shutil.rmtree(self.directory, ignore_errors=True)


def replicates(source, target, limit, name):
    """A new table of `source` is seen on `target`."""
    source.add_table(name)
    within(limit, lambda: target.has(name), f"a table of {source} is on {target}")


__all__ = ["PASSWORD", "Place", "Scoped", "replicates", "times", "within"]
