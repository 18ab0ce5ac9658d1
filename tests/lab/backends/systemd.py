"""Debian hosts with real systemd, each in its own namespaces, on a bridge that reaches nothing else. Needs root."""

import contextlib
import ctypes
import functools
import json
import os
import shutil
import subprocess
import tempfile
import uuid
from pathlib import Path

import pytest

from lab.backends import cgroups
from lab.backends.namespaces import Network, inside
from lab.processes import PATIENCE, children, run, wait_for

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CLONE_NEWNET = 0x40000000
SUBNET = "10.77.0"
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": "/root",
    "LANG": "C.UTF-8",
    "DEBIAN_FRONTEND": "noninteractive",
}


def output(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout.strip()


@functools.cache
def image(release):
    if release == "arm64-machine":
        return output(ROOT / "scripts/dev/debian-arm64-machine")
    if release in ("upgrade", "dnf"):
        return output(ROOT / f"scripts/dev/debian-{release}-root")
    if release in ("ansible", "base", "builder"):
        return output(ROOT / "scripts/dev/debian-deploy-root", release)
    return output(ROOT / "scripts/dev/debian-root", release)


def build_packages(directory, *arguments):
    """Returns the directory with this tree's packages."""
    if "PGQUORUM_PACKAGES" in os.environ:
        return Path(os.environ["PGQUORUM_PACKAGES"]).resolve()
    output(ROOT / "scripts/package", "--output", directory, *arguments)
    return directory


def build_deb(directory):
    (path,) = build_packages(directory, "deb").glob("*_amd64.deb")
    return path


class Commands:
    """For any kind of host that has `execute(command)`."""

    def run(self, command, check=True):
        """Runs a shell command as root, in /root, without a terminal. Standard error is part of the output."""
        result = self.execute(command)
        assert not check or result.returncode == 0, f"{self}: {command}: exit {result.returncode}\n{result.stdout}"
        return result

    def text(self, command):
        return self.run(command).stdout.strip()

    def succeeds(self, command):
        return self.run(command, check=False).returncode == 0

    def unit(self, name):
        return self.text(f"systemctl show -P {name} pgquorum")

    def members(self):
        """{name: row of `pgquorum list`}; raises ValueError while no agent answers."""
        rows = json.loads(self.run("pgquorum list -f json 2>/dev/null", check=False).stdout)
        return {row["Member"]: row for row in rows}


class Host(Commands):
    def __init__(self, site, number):
        self.name, self.address = f"{site.prefix}{number}", f"{site.subnet}.{number}"
        self.site, self.directory = site, site.directory / self.name
        self.cgroup = next(cgroups.own("cgroup2")) / f"{site.directory.name}-{self.name}"
        self.image, self.limits = site.image, []  # further control groups
        self.unshare = self.pid = None
        for name in ("upper/etc", "work", "root"):
            (self.directory / name).mkdir(parents=True)
        etc = self.directory / "upper/etc"
        (etc / "hostname").write_text(f"{self.name}\n")
        (etc / "hosts").write_text(f"127.0.0.1 localhost\n127.0.1.1 {self.name}\n")
        (etc / "resolv.conf").write_text("")
        (etc / "machine-id").write_text(f"{uuid.uuid4().hex}\n")

    def __repr__(self):
        return self.name

    def power_on(self):
        self.cgroup.mkdir()
        self.unshare = subprocess.Popen(
            [*cgroups.joining(self.cgroup, *self.limits), "setpriv", "--pdeathsig=KILL",
             "unshare", "--mount", "--pid", "--cgroup", "--ipc", "--uts", "--net", "--fork", "--kill-child",
             HERE / "boot", self.image, self.directory],
            stdin=subprocess.PIPE, env=ENVIRONMENT, start_new_session=True)
        (self.pid,) = wait_for(lambda: children(self.unshare.pid), f"process 1 of {self}")
        self.site.network.connect(self.pid, self.address)
        with self.unshare.stdin as pipe:
            pipe.write(b"\n")

    def running(self):
        return self.unshare is not None

    def wait_booted(self):
        wait_for(lambda: Path(f"/proc/{self.pid}/comm").read_text() == "systemd\n", f"systemd on {self}")
        wait_for(lambda: self.succeeds("systemctl is-active multi-user.target"), f"{self} to boot")

    def power_off(self):
        """Every process ends at once. Unlike in a real power cut, what they wrote survives without a sync."""
        if self.running():
            self.unshare.kill()
            self.wait_off()

    def wait_off(self):
        self.unshare.wait(360 * PATIENCE)
        self.unshare = None
        cgroups.remove(self.cgroup)

    def shell(self, command):
        return [*inside(self.pid, "all", "root"), "sh", "-ec", f"cd /root; {command}"]

    def execute(self, command):
        return run(self.shell(command), False, 300, ENVIRONMENT, as_root=True, stderr=subprocess.STDOUT)

    def path(self, path):
        """For regular files: an absolute symbolic link would lead out of the host."""
        return Path(f"/proc/{self.pid}/root{path}")

    def put(self, *files):
        for file in files:
            shutil.copy(file, self.path("/root"))

    def sql(self, statement):
        self.path("/tmp/statement.sql").write_text(statement)
        return self.text("cd /; sudo -u postgres psql -X -A -t -q -v ON_ERROR_STOP=1 -f /tmp/statement.sql")


class Site(contextlib.ExitStack):
    """While it is open, this process is on the hosts' network, so that it can be their client."""

    def __init__(self, release, prefix="host", subnet=SUBNET, host_type=Host):
        super().__init__()
        if os.geteuid() != 0:
            pytest.skip("hosts in namespaces need root")
        self.image, self.hosts, self.prefix, self.subnet = image(release), [], prefix, subnet
        self.host_type = host_type

    def __enter__(self):
        libc = ctypes.CDLL(None)
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="pgquorum-", dir="/var/tmp")))
        outside = self.enter_context(open("/proc/thread-self/ns/net"))
        assert libc.unshare(CLONE_NEWNET) == 0, "cannot create a network namespace"
        self.callback(libc.setns, outside.fileno(), CLONE_NEWNET)
        output("ip", "link", "set", "lo", "up")
        self.network = Network(f"{self.subnet}.")
        return self

    def add(self, count):
        new = [self.host_type(self, len(self.hosts) + number + 1) for number in range(count)]
        self.hosts += new
        for host in new:
            self.callback(host.power_off)
        boot(new)
        return new

    def running(self):
        return [host for host in self.hosts if host.running()]

    def journals(self):
        return {host.name: host.run("journalctl -n 120 -u pgquorum", check=False).stdout for host in self.running()}


def boot(hosts):
    for host in hosts:
        host.power_on()
    for host in hosts:
        host.wait_booted()


def reboot(hosts):
    for host in hosts:
        host.run("systemctl reboot --no-block", check=False)
    for host in hosts:
        host.wait_off()
    boot(hosts)


def wait_streaming(databases, witnesses=()):
    """Waits until exactly these are the members, with one primary and all other databases streaming from it."""
    def primary():
        members = databases[0].members()
        states = sorted(members[host.name]["State"] for host in databases)
        if len(members) != len(databases) + len(witnesses) or states != ["running"] + ["streaming"] * (len(states) - 1):
            raise ValueError(members)
        if any(members[host.name]["State"] != "running" for host in witnesses):
            raise ValueError(members)
        return [host for host in databases if members[host.name]["Role"] == "Leader"]

    return wait_for(primary, "a streaming cluster")[0]
