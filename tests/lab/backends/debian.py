"""A Debian host without systemd, inside the namespaces of one test. /etc and /var/lib are overlays, so the commands run
as root with their default paths and change nothing on the machine."""

import json
import os
import shlex
import subprocess
from pathlib import Path

import psycopg2
import pytest
import yaml

from lab import isolation
from lab.cluster import BAD_WORDS, BINARY
from lab.plain_postgres import temporary_directory
from lab.processes import environment, on_terminal, run, wait_for

ADDRESS = "10.7.0.1"
FILE = Path("/etc/pgquorum/pgquorum.yml")
EMPTIED = ("/etc/postgresql", "/var/lib/postgresql", "/etc/pgquorum", "/var/lib/pgquorum", "/var/log", "/run")


def sh(*command, check=True, **more):
    result = run(command, check, 180, environment(PATH="/usr/sbin:/usr/bin:/sbin:/bin"), as_root=True, cwd="/", **more)
    assert not any(word in result.stderr for word in BAD_WORDS), result.stderr
    return result


def files_below(*directories):
    return {path: path.read_bytes() for directory in directories for path in Path(directory).rglob("*")
            if path.is_file()}


class DebianHost:
    def __init__(self):
        if os.geteuid() != 0 or isolation.obstacle():
            pytest.skip("needs root and namespaces")
        assert os.getppid() == 1, "not in the test's own namespaces"
        self.directory = Path(temporary_directory())
        self.agents = []
        sh("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", self.directory)
        for number, lower in enumerate(("/etc", "/var/lib")):
            upper, work = self.directory / f"upper{number}", self.directory / f"work{number}"
            upper.mkdir()
            work.mkdir()
            sh("mount", "-t", "overlay", "-o", f"lowerdir={lower},upperdir={upper},workdir={work}", "overlay", lower)
        for path in filter(os.path.isdir, EMPTIED):
            sh("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", path)
        sh("install", "-d", "-o", "postgres", "-g", "postgres",
           "/etc/postgresql", "/var/lib/postgresql", "/run/postgresql", "/var/log/postgresql")
        self.binary = self.directory / "pgquorum"
        sh("install", BINARY, self.binary)
        self.major = max(int(path.parts[-3]) for path in Path("/usr/lib/postgresql").glob("*/bin/postgres"))
        self.add_interface("eth0", f"{ADDRESS}/24")

    def close(self):
        for agent in self.agents:
            agent.kill()
            agent.wait()
        logs = self.logs()
        print(logs)
        sh("umount", "--lazy", self.directory)
        self.directory.rmdir()
        assert not any(word in logs for word in BAD_WORDS)

    def logs(self):
        return "".join(path.read_text(errors="replace") for path in sorted(self.directory.glob("agent*.log")))

    @staticmethod
    def add_interface(name, address):
        sh("ip", "link", "add", "name", name, "type", "veth", "peer", "name", f"{name}-peer")
        sh("ip", "address", "add", address, "dev", name)
        for end in (name, f"{name}-peer"):
            sh("ip", "link", "set", end, "up")
        wait_for(lambda: "state UP" in sh("ip", "link", "show", name).stdout, f"the carrier of {name}")

    def add_remote(self, address):
        """A network namespace in another subnet, behind eth0. Returns the words that run a command there."""
        sh("ip", "netns", "add", "remote")
        sh("ip", "link", "set", "eth0-peer", "netns", "remote")
        sh("ip", "-n", "remote", "-batch", "-", input=f"link set lo up\nlink set eth0-peer up\n"
           f"address add {address}/24 dev eth0-peer\nroute add default dev eth0-peer\n")
        sh("ip", "route", "add", address, "dev", "eth0")
        wait_for(lambda: "state UP" in sh("ip", "link", "show", "eth0").stdout, "the carrier of eth0")
        return "nsenter", "--net=/run/netns/remote"

    def create_main(self, *options):
        """The cluster that Debian's package starts."""
        sh("pg_createcluster", self.major, "main", "--start", *options, "--", "--no-sync")
        return Path(f"/var/lib/postgresql/{self.major}/main"), Path(f"/etc/postgresql/{self.major}/main")

    def command(self, *arguments, code=0, before=()):
        """The JSON output of init or join."""
        result = sh(*before, self.binary, *arguments, "--format=json", check=False)
        assert result.returncode == code, result.stdout + result.stderr
        answer = json.loads(result.stdout)
        assert answer["ok"] == (code == 0)
        return answer

    def on_terminal(self, *arguments, answers):
        return on_terminal([self.binary, *arguments], answers)

    def start(self, command, api=f"{ADDRESS}:8008", before=()):
        """Runs the command that init or join printed."""
        with open(self.directory / f"agent{len(self.agents)}.log", "w") as log:
            self.agents.append(subprocess.Popen([*before, *shlex.split(command)], stdin=subprocess.DEVNULL, stdout=log,
                                                stderr=log, env=environment(PATH="/usr/sbin:/usr/bin"), cwd="/"))
        wait_for(lambda: f"REST API on {api}" in Path(log.name).read_text(), "the agent's start")

    def init(self, *arguments):
        """The three steps without systemd: init, the printed command, init again."""
        first = self.command("init", *arguments)
        assert first["changed"] and not first["running"]
        self.start(first["start_command"])
        second = self.command("init", *arguments)
        assert second["running"] and not second["changed"]
        return {**second, "warnings": first["warnings"]}

    @staticmethod
    def config():
        return yaml.safe_load(FILE.read_text())

    @staticmethod
    def psql(sql, *options):
        return sh("runuser", "-u", "postgres", "--", "psql", "-XAtq", *options, "-c", sql).stdout.strip()

    @staticmethod
    def login(**parameters):
        """None if it succeeds, or the error."""
        try:
            psycopg2.connect(**{"host": ADDRESS, "dbname": "postgres", "connect_timeout": 20, **parameters}).close()
        except psycopg2.OperationalError as error:
            return str(error)
        return None


@pytest.fixture(name="host")
def host_fixture():
    host = DebianHost()
    yield host
    host.close()
