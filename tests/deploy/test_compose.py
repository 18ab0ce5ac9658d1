"""The image and deploy/compose, with Podman."""

import contextlib
import json

import pytest

from lab.backends.engine import IMAGE, Engine
from lab.backends.systemd import ROOT, SUBNET
from lab.features.application import Application
from lab.features.examples import examples
from lab.processes import wait_for

pytestmark = pytest.mark.needs("podman", "podman-compose", "dnsmasq", "catatonit")
NAMES = ("pg1", "pg2", "pg3")
SECRET = "0123456789abcdef0123456789abcdef"


class Project:
    def __init__(self, machine):
        self.machine = machine

    def podman(self, *words, **options):
        return self.machine.run("podman", *words, **options)

    def compose(self, *words):
        return self.machine.run("podman-compose", "-f", ROOT / "deploy/compose/compose.yml", *words)

    def container(self, name):
        return f"compose_{name}_1"

    def execute(self, name, *words, **options):
        return self.podman("exec", self.container(name), *words, **options)

    def inspect(self, name):
        return json.loads(self.podman("inspect", self.container(name)))[0]

    def address(self, name):
        (network,) = self.inspect(name)["NetworkSettings"]["Networks"].values()
        return network["IPAddress"]

    def answer(self, name, *words):
        """For wait_for()."""
        result = self.execute(name, *words, check=False)
        if result.returncode != 0:
            raise ValueError(result.stdout + result.stderr)
        return result.stdout

    def wait_settled(self):
        """Returns the primary's name."""
        for name in NAMES:
            wait_for(lambda: self.answer(name, "pgquorum", "health", "may-stop"), f"{name} to settle", 180)
        rows = json.loads(self.execute("pg1", "pgquorum", "list", "-f", "json"))
        return next(row["Member"] for row in rows if row["Role"] == "Leader")

    def application(self, port=5432):
        file = "/var/lib/pgquorum-secrets/password"
        password = wait_for(lambda: self.answer("pg1", "cat", file), "the password").strip()
        assert password in self.compose("exec", "pg1", "cat", file)
        return Application(lambda: "127.0.0.1", password, port=port)


@contextlib.contextmanager
def project(image, **variables):
    with Engine() as machine:
        machine.configure_podman()
        machine.variables.update(variables)
        machine.run("podman", "load", "--input", image)
        made = Project(machine)
        try:
            yield made
        except BaseException:
            for name in (*NAMES, "db"):
                result = made.podman("logs", "--tail=80", made.container(name), check=False)
                print(f"---- {name}\n{result.stdout}{result.stderr}")
            raise


def test_faults(image):
    with project(image) as p:
        p.compose("up", "-d")
        with p.application() as app:
            primary = p.wait_settled()
            assert app.sql("select ssl from pg_stat_ssl where pid = pg_backend_pid()") == [(True,)]
            assert app.sql("show shared_buffers") == [("256MB",)]
            assert wait_for(lambda: p.application(5433).sql("select pg_is_in_recovery()"), "a standby") == [(True,)]
            for name in (*NAMES, "db"):
                p.podman("healthcheck", "run", p.container(name))
                assert p.execute(name, "grep", "-v", "-e", "^search", "-e", "^nameserver 10[.]", "/etc/resolv.conf",
                                 check=False).stdout == ""

            p.podman("kill", p.container(primary))
            app.check()
            p.podman("start", p.container(primary))
            assert p.wait_settled() != primary

            # The restart policy brings this one back.
            p.machine.run("kill", "-KILL", p.inspect(p.wait_settled())["State"]["Pid"])
            app.check()
            p.wait_settled()

            before = {p.address(name) for name in NAMES}
            p.podman("stop", *map(p.container, NAMES))
            assert [p.inspect(name)["State"]["ExitCode"] for name in NAMES] == [0, 0, 0]
            p.podman("start", *map(p.container, reversed(NAMES)))
            assert not before & {p.address(name) for name in NAMES}
            app.check()

            emptied = p.wait_settled()
            p.podman("rm", "--force", "--time=0", p.container(emptied))
            p.podman("volume", "rm", f"compose_{emptied}")
            p.compose("up", "-d")
            app.check()
            p.wait_settled()

            p.compose("down")
            p.compose("up", "-d")
            app.check()
            p.wait_settled()


def test_backup_upgrade_and_restore(image):
    with project(image, PG_MAJOR="15") as p:
        p.compose("up", "-d")
        version = "select current_setting('server_version_num')::int / 10000"
        with p.application() as app:
            assert app.sql(version) == [(15,)]
            p.wait_settled()
            p.execute("pg1", "pgquorum", "backup", "setup", "--repository", "member:pg3/var/lib/pgquorum/backups")
            p.wait_settled()
            p.execute("pg1", "pgquorum", "upgrade", "--to", "17", "--force")
            app.check()
            p.execute("pg1", "pgquorum", "upgrade", "finish", "--force")
            p.compose("down")
            p.compose("up", "-d")
            app.check()
            assert app.sql(version) == [(17,)]
            p.wait_settled()
            p.execute("pg1", "pgquorum", "backup", "now")
        app.sql("select pg_create_restore_point('before')")
        app.sql("drop table writes")
        p.execute("pg1", "pgquorum", "restore", "--to-point", "before", "--switch", "--force")
        p.execute("pg1", "pgquorum", "restore", "finish", "--force")
        p.wait_settled()
        app.check_rows()


def test_three_hosts(image):
    """Each is a network namespace. They share one Podman, so the container and the volume get the member's name."""
    hosts = {name: f"{SUBNET}.{number}" for number, name in enumerate(NAMES, 1)}
    (command,) = [each.commands for each in examples("deploy.md") if "--network host" in each.commands]
    with project(image) as p:
        p.container = lambda name: name
        for name, address in hosts.items():
            p.machine.write("./member.env", f"PGQUORUM_NAME={name}\nPGQUORUM_SECRET={SECRET}\nPOSTGRES_USER=app\n"
                            f"POSTGRES_PASSWORD=secret\nPGQUORUM_MEMBERS={','.join(map('='.join, hosts.items()))}\n")
            p.machine.run("sh", "-ec", f"""
                ip netns add {name}
                ip link add {name} up master lab type veth peer eth0 netns {name}
                ip -n {name} address add {address}/24 dev eth0
                for link in lo eth0; do ip -n {name} link set $link up; done
                nsenter --net=/run/netns/{name} {command.replace(" pgquorum", f" {name}")}""")
        with Application(lambda: ",".join(hosts.values()), "secret", target_session_attrs="read-write") as app:
            lost = p.wait_settled()
            p.machine.run("ip", "link", "set", lost, "down")
            app.check()
            p.machine.run("ip", "link", "set", lost, "up")
            assert p.wait_settled() != lost


def test_any_user_id(image):
    """With the image's own command and health check, and nothing writable but what the manual names."""
    with project(image) as p:
        p.podman("run", "-d", "--name", p.container("pg1"), "--hostname=pg1", "--user=54321:54321", "--passwd=false",
                 "--read-only", "--read-only-tmpfs=false", "--tmpfs=/tmp:mode=1777", "--cap-drop=ALL",
                 "--tmpfs=/run/postgresql:mode=1777", "--memory=512m", "--env=PGQUORUM_MEMBERS=pg1",
                 "--env=POSTGRES_USER=app", "--env=POSTGRES_PASSWORD=secret", f"--env=PGQUORUM_SECRET={SECRET}", IMAGE)
        address = p.address("pg1")
        with Application(lambda: address, "secret"):
            p.podman("healthcheck", "run", p.container("pg1"))
            assert p.execute("pg1", "psql", "-U", "app", "-Atc", "select current_database()") == "app"
