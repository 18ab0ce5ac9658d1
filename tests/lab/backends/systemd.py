"""Debian hosts with real systemd, each in its own namespaces, on a bridge that reaches nothing else. Needs root."""

import contextlib
import ctypes
import functools
import json
import os
import shutil
import subprocess
import tempfile
import time
import uuid
from pathlib import Path

from lab import processes
from lab.processes import PATIENCE, children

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


def wait_for(condition, what, limit=60.0):
    """Polls less often than the cluster tests do, because most conditions here start several programs."""
    return processes.wait_for(lambda: time.sleep(0.2) or condition(), what, limit)


def output(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout.strip()


@functools.cache
def image(release):
    if release == "upgrade":
        return output(ROOT / "scripts/dev/debian-upgrade-root")
    if release in ("ansible", "base"):
        return output(ROOT / "scripts/dev/debian-deploy-root", release)
    return output(ROOT / "scripts/dev/debian-root", release)


def own_cgroup():
    mount = output("findmnt", "-n", "-o", "TARGET", "-t", "cgroup2").splitlines()[0]
    (path,) = [line[3:] for line in Path("/proc/self/cgroup").read_text().splitlines() if line.startswith("0::")]
    return Path(mount + path)


class Host:
    def __init__(self, site, number):
        self.name, self.address = f"{site.prefix}{number}", f"{site.subnet}.{number}"
        self.image, self.directory = site.image, site.directory / self.name
        self.cgroup = own_cgroup() / f"{site.directory.name}-{self.name}"
        self.mac, self.unshare, self.pid = f"02:77:00:00:00:{number:02x}", None, None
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
            ["sh", "-c", 'echo $$ >"$0" && exec "$@"', self.cgroup / "cgroup.procs", "setpriv", "--pdeathsig=KILL",
             "unshare", "--mount", "--pid", "--cgroup", "--ipc", "--uts", "--net", "--fork", "--kill-child",
             HERE / "boot", self.image, self.directory],
            stdin=subprocess.PIPE, env=ENVIRONMENT, start_new_session=True)
        (self.pid,) = wait_for(lambda: children(self.unshare.pid), f"process 1 of {self}")
        link = f"v{self.pid}"
        output("ip", "link", "add", link, "type", "veth", "peer", "eth0", "address", self.mac, "netns", str(self.pid))
        output("ip", "link", "set", link, "master", "bridge0", "up")
        with self.unshare.stdin as pipe:
            pipe.write(f"{self.address}/24\n".encode())

    def wait_booted(self):
        wait_for(lambda: Path(f"/proc/{self.pid}/comm").read_text() == "systemd\n", f"systemd on {self}")
        wait_for(lambda: self.succeeds("systemctl is-active multi-user.target"), f"{self} to boot")

    def power_off(self):
        """Every process ends at once. Unlike in a real power cut, what they wrote survives without a sync."""
        if self.unshare is not None:
            self.unshare.kill()
            self.wait_off()

    def wait_off(self):
        self.unshare.wait(360 * PATIENCE)
        self.unshare = None

        def removed():
            for directory, _, _ in os.walk(self.cgroup, topdown=False):
                os.rmdir(directory)
            return True

        wait_for(removed, f"the processes of {self} to end")

    def shell(self, command):
        return ["nsenter", f"--target={self.pid}", "--all", "--root", "sh", "-ec", f"cd /root; {command}"]

    def run(self, command, check=True):
        """Runs a shell command as root, in /root, without a terminal. Standard error is part of the output."""
        result = subprocess.run(
            self.shell(command), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            env=ENVIRONMENT, start_new_session=True, timeout=300 * PATIENCE)
        assert not check or result.returncode == 0, f"{self}: {command}: exit {result.returncode}\n{result.stdout}"
        return result

    def text(self, command):
        return self.run(command).stdout.strip()

    def succeeds(self, command):
        return self.run(command, check=False).returncode == 0

    def path(self, path):
        """For regular files: an absolute symbolic link would lead out of the host."""
        return Path(f"/proc/{self.pid}/root{path}")

    def put(self, *files):
        for file in files:
            shutil.copy(file, self.path("/root"))

    def sql(self, statement):
        self.path("/tmp/statement.sql").write_text(statement)
        return self.text("cd /; sudo -u postgres psql -X -A -t -q -v ON_ERROR_STOP=1 -f /tmp/statement.sql")

    def unit(self, name):
        return self.text(f"systemctl show -P {name} pgquorum")

    def members(self):
        """{name: row of `pgquorum list`}; raises ValueError while no agent answers."""
        rows = json.loads(self.run("pgquorum list -f json 2>/dev/null", check=False).stdout)
        return {row["Member"]: row for row in rows}


class Site(contextlib.ExitStack):
    """While it is open, this process is on the hosts' network, so that it can be their client."""

    def __init__(self, release, prefix="host", subnet=SUBNET):
        super().__init__()
        self.image, self.hosts, self.prefix, self.subnet = image(release), [], prefix, subnet

    def __enter__(self):
        libc = ctypes.CDLL(None)
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="pgquorum-", dir="/var/tmp")))
        outside = self.enter_context(open("/proc/thread-self/ns/net"))
        assert libc.unshare(CLONE_NEWNET) == 0, "cannot create a network namespace"
        self.callback(libc.setns, outside.fileno(), CLONE_NEWNET)
        output("ip", "link", "set", "lo", "up")
        output("ip", "link", "add", "bridge0", "address", "02:77:00:00:00:fe", "up", "type", "bridge")
        output("ip", "address", "add", f"{self.subnet}.254/24", "dev", "bridge0")
        return self

    def add(self, count):
        new = [Host(self, len(self.hosts) + number + 1) for number in range(count)]
        self.hosts += new
        for host in new:
            self.callback(host.power_off)
        boot(new)
        return new

    def journals(self):
        running = [host for host in self.hosts if host.unshare is not None]
        return {host.name: host.run("journalctl --no-pager -n 120 -u pgquorum", check=False).stdout for host in running}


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
