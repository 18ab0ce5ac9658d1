"""An owner in a cloud follows docs/connect/address.md for a year. The strings, options, commands and paths are read
from the manual, and each application is a real driver behind the real HAProxy."""

import contextlib
import json
import os
import re
import shlex
import shutil
import time
from pathlib import Path

import pytest

from lab import isolation
from lab.backends.vip import Machine
from lab.features.certificates import SHARED, Company
from lab.features.drivers import HAS_JDBC, NODE_MODULES, ApplicationHost, Client, application_cluster
from lab.features.haproxy import haproxy, silent_rest_ports
from lab.host import token
from lab.processes import on_terminal, popen_user, wait_for
from lab.story import step

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "connect/address.md").read_text() + (DOCS / "secure/certificates.md").read_text()
# The page's name of each driver, and the lab's.
APPLICATIONS = {"libpq": "libpq", "pgx": "pgx", "lib/pq": "lib/pq", "asyncpg": "asyncpg", "postgres.js": "postgres.js",
                "node-postgres": "npm", "pgJDBC": "jdbc", "psycopg 3": "psycopg 3", "HikariCP": "HikariCP"}

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces"),
    pytest.mark.skipif(not (HAS_JDBC and NODE_MODULES),
                       reason="needs PGQUORUM_TEST_DRIVERS, PGQUORUM_TEST_NODE_MODULES and pgJDBC"),
]


def on_page(pattern):
    (found,) = set(re.findall(pattern, PAGE))
    return found


class Application(Client):
    def __init__(self, name):
        super().__init__(APPLICATIONS[name], modes=("busy",))
        self.name, self.url = name, on_page(rf"\| [^|]*{re.escape(name)}[^|]* \| `(\S+127\.0\.0\.1\S+)` \|")

    def string(self, cluster, form):
        return json.dumps({"connectionString": self.url}) if form == "node" else self.url

    def replace(self, pattern, text):
        self.url, count = re.subn(pattern, text, self.url)
        assert count == 1


class ApplicationMachine(Machine):
    """With an /etc/hosts of its own."""

    def __init__(self, cluster):
        super().__init__(cluster.network, 101)
        self.hosts = Path(cluster.directory, "hosts")
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.enter = [*self.enter, "unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"',
                      self.hosts]


class Owner(contextlib.ExitStack):
    def __init__(self, cluster):
        super().__init__()
        self.cluster, self.applications = cluster, [Application(name) for name in APPLICATIONS]
        self.machine = self.enter_context(contextlib.closing(ApplicationMachine(cluster)))
        self.proxy, self.processes = (self.enter_context(contextlib.ExitStack()) for _ in range(2))
        self.ca = Path(cluster.directory, on_page(r"sudo cat \S+ >(\S+)"))

    def install_haproxy(self):
        words = shlex.split(on_page(r"sudo pgquorum (.*) >haproxy.cfg"))
        self.proxy.close()
        self.proxy.enter_context(haproxy(self.cluster, self.machine, self.cluster.cli(*words).stdout))

    def copy_authorities(self):
        below_raft_directory = on_page(r"sudo cat /var/lib/pgquorum/main-node1/(\S+)")
        shutil.copy(Path(self.cluster.nodes[0].raft, below_raft_directory), self.ca)

    def restart_applications(self):
        """Open sessions survive a change of certificates, so only new logins show its effect."""
        self.processes.close()
        for application in self.applications:
            self.processes.enter_context(application.running(self.cluster, self.machine))

    def all_write(self):
        epoch = self.cluster.settle().epoch()
        wait_for(lambda: all(application.has_committed(epoch) for application in self.applications), "every driver")

    def all_log_in(self):
        self.restart_applications()
        self.all_write()
        assert not any(self.errors().values())

    def errors(self):
        return {application.name: application.errors("busy") for application in self.applications}


def install_certificate(owner):
    cluster = owner.cluster

    def prepare_clients(screen):
        shutil.copy(re.search(r"/\S+\.crt", screen)[0], owner.ca)
        for application in owner.applications:
            application.replace("sslmode=verify-full", on_page(r"node-postgres needs `(\S+)` for that")
                                if application.name == "node-postgres" else on_page(r"`(\S+)`, which checks no name"))
        owner.all_log_in()
        return "y"

    code, screen = on_terminal([cluster.binary, "-c", cluster.nodes[0].config_path, "certificate", "install", "--name",
                                SHARED, *Company(cluster, "company").issue(SHARED)],
                               {"[y/N]": prepare_clients}, cwd="/", **popen_user())
    assert code == 0 and "[y/N]: y" in screen, screen
    owner.all_log_in()

    name = re.search(r"@([^:]+):", cluster.cli("dsn", "-f", "uri", "--username=app").stdout)[1]
    owner.machine.hosts.write_text(f"127.0.0.1 localhost {name}\n")
    for application in owner.applications:
        application.replace(r"(uselibpqcompat=true&)?sslmode=verify-ca", "sslmode=verify-full")
        application.replace(r"127\.0\.0\.1", name)
    owner.copy_authorities()
    owner.all_log_in()


def test_a_year_behind_haproxy():
    with application_cluster(pgbouncer=False, with_vip=False) as cluster, Owner(cluster) as owner:
        with step("every driver connects with the page's string"):
            owner.install_haproxy()
            owner.all_log_in()

        with step("they verify the server"):
            owner.copy_authorities()
            for application in owner.applications:
                application.replace(r"sslmode=[\w-]+", on_page(r"replace the `sslmode` option by `(\S+)`"))
            owner.all_log_in()

        with step("silent REST ports end no session, and stop no login"):
            with silent_rest_ports(*cluster.nodes, only_for=owner.machine.address):
                time.sleep(8)  # the length of the fault, well above ttl
                assert not any(owner.errors().values())
                owner.all_log_in()

        with step("a lost primary costs each session at most one error"):
            lost = cluster.settle()
            lost.machine.pull_cable()
            lost.kill_all()
            owner.all_write()
            cluster.drop_node(lost)
            lost.machine.close()
            assert all(len(errors) <= 1 for errors in owner.errors().values()), owner.errors()

        with step("the lost host is replaced at another address, which then leads"):
            new = ApplicationHost(cluster, "n4")
            said = new.join(token(cluster.nodes[0], "create")["token"], "--replace", lost.name)["stderr"]
            assert "dsn -f haproxy" in said and f"if they lack {new.address}" in said
            owner.install_haproxy()
            cluster.switchover(new)
            owner.all_write()

        with step("a rotation"):
            cluster.cli("rotate", "--force")
            owner.copy_authorities()
            owner.all_log_in()
            cluster.cli("rotate", "--finish", "--force")
            owner.all_log_in()

        with step("the owner's certificate"):
            install_certificate(owner)

        with step("the applications do verify: each refuses an authority that they were not given"):
            cluster.cli("certificate", "install", "--name", SHARED, *Company(cluster, "other").issue(SHARED))
            owner.restart_applications()
            wait_for(lambda: all(owner.errors().values()), "every driver to refuse")
            assert all(re.search("certif", errors[0], re.IGNORECASE) for errors in owner.errors().values())
        assert not cluster.crashes()
