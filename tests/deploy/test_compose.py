"""The image and deploy/compose, with Podman."""

import base64
import contextlib
import http.client
import json
import shutil
import ssl

import psycopg2
import pytest
import yaml

from lab.backends.engine import IMAGE, Engine
from lab.backends.systemd import ROOT, SUBNET
from lab.features import releases
from lab.features.application import Application
from lab.features.examples import examples
from lab.processes import wait_for
from lab.sql import query

pytestmark = pytest.mark.needs("podman", "podman-compose", "dnsmasq", "catatonit")
NAMES = ("pg1", "pg2", "pg3")
CONFIG = "/var/lib/pgquorum/config"
SECRET = "0123456789abcdef0123456789abcdef"


class Project:
    def __init__(self, machine):
        self.machine, self.files = machine, ROOT / "deploy/compose"

    def podman(self, *words, **options):
        return self.machine.run("podman", *words, **options)

    def compose(self, *words):
        return self.machine.run("podman-compose", "-f", self.files / "compose.yml", *words)

    def psql(self, statement, *options):
        return self.compose("exec", "-T", "pg1", "psql", *options, "-Atc", statement)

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

    def application(self, port=5432, **login):
        file = "/var/lib/pgquorum-secrets/password"
        password = wait_for(lambda: self.answer("pg1", "cat", file), "the password").strip()
        assert password in self.compose("exec", "pg1", "cat", file)
        return Application(lambda: "127.0.0.1", password, port=port, **login)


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


def api(method, path, body=None, tls=None, **headers):
    """Through the published port. Returns the status and the text."""
    connection = (http.client.HTTPSConnection("localhost", 8008, timeout=30, context=tls) if tls
                  else http.client.HTTPConnection("127.0.0.1", 8008, timeout=30))
    with contextlib.closing(connection):
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_variables_psql_and_dashboard(image):
    password, database = "it's a \"pass\" $word \\ #1", "the shop's"
    with project(image, POSTGRES_PASSWORD=password, POSTGRES_DB=database) as p:
        p.compose("up", "-d")
        p.wait_settled()
        assert p.execute("pg1", "cat", "/var/lib/pgquorum-secrets/password") == password
        with Application(lambda: "127.0.0.1", password, dbname=database) as app:
            with pytest.raises(psycopg2.OperationalError, match="no encryption"):
                query(app.dsn(), "select 1", sslmode="disable")
            assert f"app|{database}" in p.psql("select user, current_database() where user = 'app'")
            assert f"app|{database}" in p.psql("select user, current_database()", "-v", "user=bob")
            assert "app|postgres" in p.psql("select user, current_database()", "-d", "postgresql:///postgres")
            app.sql("create database app")
            wait_for(lambda: "in app" in p.psql("select 'in ' || current_database()", "-U", "app"), "the user's own")

            wait_for(lambda: "<html" in api("GET", "/dashboard")[1], "the dashboard")
            tls = ssl.create_default_context(cadata=p.execute("pg1", "cat", f"{CONFIG}/postgresql-ca.crt"))
            login = yaml.safe_load(p.execute("pg1", "cat", f"{CONFIG}/pgquorum.yml"))["restapi"]["authentication"]
            basic = "Basic " + base64.b64encode("{username}:{password}".format(**login).encode()).decode()
            button = ("PATCH", "/config", '{"pause": true}', tls)
            assert api(*button, Origin="https://localhost:8008")[0] == 401
            assert api(*button, Origin="https://localhost:8008", Authorization=basic)[0] == 200
            assert json.loads(api("GET", "/config")[1])["pause"]
            p.execute("pg1", "pgquorum", "resume", "--wait")
        assert p.podman("port", p.container("db"), "8008/tcp") == "127.0.0.1:8008"

        p.podman("stop", p.container("pg1"), p.container("pg2"))
        wait_for(lambda: json.loads(api("GET", "/patroni")[1])["patroni"]["name"] == "pg3", "the last member's API")
        assert api("GET", "/dashboard")[0] == 200


def start_released(p, release):
    """With that release's files, and its program in the image localhost/released. Then the files are this tree's."""
    program = releases.build(release)
    source = releases.source(release) / "deploy"
    p.podman("create", "--name=released", IMAGE)
    p.podman("cp", program, "released:/usr/bin/pgquorum")
    p.podman("cp", source / "image/pgquorum-with-secrets", "released:/usr/local/bin/")
    p.podman("commit", "--format=docker", "released", "localhost/released")
    p.files = shutil.copytree(source / "compose", p.machine.directory / "compose")
    p.compose("up", "-d")
    p.wait_settled()
    assert release in p.execute("pg1", "pgquorum", "--version")
    shutil.copytree(ROOT / "deploy/compose", p.files, dirs_exist_ok=True)


def test_older_release_is_upgraded_all_at_once(image):
    with project(image, PGQUORUM_IMAGE="localhost/released") as p:
        start_released(p, releases.TOO_OLD)
        del p.machine.variables["PGQUORUM_IMAGE"]
        with p.application() as app:
            others = [p.inspect(name)["Id"] for name in ("pg2", "pg3")]
            result = p.machine.run("env", "PGQUORUM_UPDATE_TIMEOUT=20", p.files / "update", check=False)
            assert result.returncode == 1 and [p.inspect(name)["Id"] for name in ("pg2", "pg3")] == others
            app.check()

            p.compose("down")
            p.compose("up", "-d")
            p.wait_settled()
            assert [p.inspect(name)["ImageName"] for name in NAMES] == [IMAGE] * 3


def test_update_of_a_released_project(image):
    """The two variables are set only after the first start, so the password stays."""
    with project(image, PGQUORUM_IMAGE="localhost/released") as p:
        start_released(p, releases.LAST)
        p.machine.variables.update(POSTGRES_PASSWORD="ignored", POSTGRES_DB="shop")
        with p.application() as app:
            first = p.inspect("pg1")["Id"]
            result = p.machine.run("env", "PGQUORUM_IMAGE=localhost/typo", p.files / "update", check=False)
            assert "'localhost/typo' is missing" in result.stderr and p.inspect("pg1")["Id"] == first

            # An image that does not start costs one member.
            others = [p.inspect(name)["Id"] for name in ("pg2", "pg3", "db")]
            p.podman("commit", "--format=docker", '--change=ENTRYPOINT ["false"]', "released", "localhost/broken")
            p.machine.variables["PGQUORUM_IMAGE"] = "localhost/broken"
            result = p.machine.run("env", "PGQUORUM_UPDATE_TIMEOUT=20", p.files / "update", check=False)
            assert result.returncode == 1 and "up -d --force-recreate pg1" in result.stderr
            assert p.inspect("pg1")["ImageName"] == "localhost/broken:latest"
            assert [p.inspect(name)["Id"] for name in ("pg2", "pg3", "db")] == others
            app.check()

            del p.machine.variables["PGQUORUM_IMAGE"]
            p.compose("up", "-d", "--force-recreate", "pg1")
            p.machine.run(p.files / "update")
            app.check()
            assert [p.inspect(name)["ImageName"] for name in (*NAMES, "db")] == [IMAGE] * 4
            assert p.application().dsn() == app.dsn()
            with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
                query(app.dsn(), "select 1", password="ignored")
            assert "POSTGRES_PASSWORD counts only" in p.podman("logs", p.container("pg1"), check=False).stderr
            assert "app|app" in p.psql("select user, current_database()", "-d", "app")
            wait_for(lambda: api("GET", "/dashboard")[0] == 200, "the dashboard")


def test_faults(image):
    with project(image, POSTGRES_PASSWORD="", POSTGRES_DB="") as p:
        p.compose("up", "-d")
        with p.application() as app:
            primary = p.wait_settled()
            assert app.sql("select ssl from pg_stat_ssl where pid = pg_backend_pid()") == [(True,)]
            assert len(app.parameters["password"]) == 48
            assert "app|app" in p.psql("select user, current_database()")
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


def test_lost_secret_and_forgotten_variables(image):
    (commands,) = [each.commands for each in examples("layouts/containers.md") if "new-secret" in each.commands]
    with project(image, POSTGRES_USER="seller", POSTGRES_DB="the shop's") as p:
        p.compose("up", "-d")
        with p.application(user="seller", dbname="the shop's") as app:
            p.wait_settled()
            app.sql("create database later")
            p.compose("down")
            p.podman("volume", "rm", "compose_secrets")
            del p.machine.variables["POSTGRES_USER"], p.machine.variables["POSTGRES_DB"]
            p.compose("up", "-d")

            def logs():
                return [p.podman("logs", p.container(name), check=False).stderr for name in NAMES]

            wait_for(lambda: all("`pgquorum container new-secret`" in log for log in logs()), "the refusals")
            assert any("a new secret is generated" in log for log in logs())
            p.machine.run("sh", "-ec", f'cd "$0"; {commands}', ROOT)
            p.wait_settled()
            app.check()
        who = "select user, current_database()"
        assert "seller|the shop's" in p.psql(who) and "seller|later" in p.psql(who, "-d", "later")
        assert p.execute("pg1", "env", "POSTGRES_USER=seller", "psql", "-Atc", who) == "seller|the shop's"
        assert "does not exist" in p.execute("pg1", "env", "PGDATABASE=typo", "psql", "-c", who, check=False).stderr

        generated = p.application(user="seller", dbname="later")
        p.podman("exec", "-i", p.container("pg1"), "pgquorum", "psql", "-c", "\\password",
                 input=f"{generated.parameters['password']}\n" * 2)
        assert generated.sql("select user") == [("seller",)]


def test_a_misplaced_volume(image):
    member = ("--hostname=pg1", "--memory=512m", "--env=PGQUORUM_MEMBERS=pg1", "--env=POSTGRES_PASSWORD=secret",
              f"--env=PGQUORUM_SECRET={SECRET}", IMAGE)
    with project(image) as p:
        for more in ([], ["--env=PGQUORUM_VOLUME=/var/lib/postgresql"]):
            result = p.podman("run", "--rm", "--volume=data:/var/lib/postgresql/18/docker", *more, *member, check=False)
            assert result.returncode == 2 and "/var/lib/postgresql/18/docker would not be used" in result.stderr

        # Neither a file nor a read-only directory was meant for the data.
        key = p.machine.write(p.machine.directory / "keys/server.key", "")
        p.podman("run", "-d", "--name", p.container("pg1"), f"--volume={key}:/var/lib/postgresql/server.key",
                 f"--volume={key.parent}:/var/lib/postgresql/keys:ro", *member)
        assert wait_for(lambda: p.answer("pg1", "psql", "-Atc", "select current_database()"), "psql") == "postgres\n"


def backup_labels(p):
    return set(p.execute("pg3", "find", "/var/lib/pgbackrest/backup", "-maxdepth", "2", "-name", "2*F").split())


def test_backup_upgrade_and_restore(image):
    with project(image, PG_MAJOR="15") as p:
        p.compose("up", "-d")
        version = "select current_setting('server_version_num')::int / 10000"
        with p.application() as app:
            assert app.sql(version) == [(15,)]
            p.wait_settled()
            p.execute("pg1", "pgquorum", "backup", "setup", "--repository", "member:pg3")
            p.wait_settled()
            p.execute("pg1", "pgquorum", "upgrade", "--to", "17", "--force")
            app.check()
            p.execute("pg1", "pgquorum", "upgrade", "finish", "--force")
            labels = backup_labels(p)
            p.compose("down")
            p.compose("up", "-d")
            app.check()
            assert app.sql(version) == [(17,)]
            p.wait_settled()
            assert labels and labels <= backup_labels(p)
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
    (command,) = [each.commands for each in examples("layouts/containers.md") if "--network host" in each.commands]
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
            assert p.execute("pg1", "psql", "-Atc", "select user, current_database()") == "app|app"
            assert p.execute("pg1", "pg_isready", "-U", "app").startswith("/var/run/postgresql:5432 - accepting")
