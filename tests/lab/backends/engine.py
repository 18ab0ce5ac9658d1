"""A machine for container engines: namespaces and cgroups of its own (`sandbox`), and a network that leads nowhere."""

import os
import subprocess
from pathlib import Path

import pytest

from lab.backends import cgroups
from lab.backends.namespaces import inside
from lab.backends.systemd import ENVIRONMENT, HERE, ROOT, SUBNET, Site, build_deb
from lab.processes import children, run

ADDRESS = f"{SUBNET}.254"
IMAGE = "localhost/pgquorum:latest"


class Engine(Site):
    def __init__(self, release="base"):
        super().__init__(release)
        self.variables = {**ENVIRONMENT, "PATH": f"{ENVIRONMENT['PATH']}:{os.environ['PATH']}"}

    def __enter__(self):
        super().__enter__()
        try:
            self.boot()
        except BaseException:
            self.close()
            raise
        return self

    def boot(self):
        self.directory.chmod(0o755)
        self.variables.update(HOME=str(self.directory), TMPDIR=str(self.directory))
        self.cgroups = [parent / self.directory.name for parent in cgroups.own()]
        for cgroup in self.cgroups:
            try:
                cgroup.mkdir()
            except OSError as error:
                pytest.skip(f"this machine refuses containers: {error}")
            self.callback(cgroups.remove, cgroup)
            for name in ("cpuset.cpus", "cpuset.mems"):
                if (cgroup / name).exists() and (cgroup.parent / name).exists():
                    (cgroup / name).write_text((cgroup.parent / name).read_text())
        command = ["setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--pid", "--cgroup", "--ipc", "--uts", "--fork",
                   "--mount-proc", "--kill-child", HERE / "sandbox", self.directory]
        first = self.enter_context(subprocess.Popen([*cgroups.joining(*self.cgroups), *command], env=self.variables,
                                                    text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT))
        self.callback(first.kill)
        if (said := first.stdout.readline()) != "ready\n":
            pytest.skip(f"this machine refuses containers: {said}")
        (self.pid,) = children(first.pid)
        self.start("dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
                   "--local=/#/", "--bind-interfaces", f"--listen-address={ADDRESS}")

    def inside(self, words):
        leaves = [path / "init" if (path / "cgroup.subtree_control").exists() else path for path in self.cgroups]
        return [*cgroups.joining(*leaves), *inside(self.pid, "all", f"wdns={self.directory}"), "setpriv",
                "--bounding-set=-sys_module,-sys_time,-sys_rawio", *map(str, words)]

    def run(self, *words, check=True, limit=600, **options):
        """Returns the output, or with check=False the result."""
        result = run(self.inside(words), check, limit, self.variables, as_root=True, **options)
        return result.stdout.strip() if check else result

    def start(self, *words):
        """A server, which ends with the machine."""
        with open(self.directory / f"{words[0]}.log", "a") as log:
            process = subprocess.Popen(self.inside(words), env=self.variables, stdin=subprocess.DEVNULL, stdout=log,
                                       stderr=log)
        self.callback(process.wait)
        self.callback(self.power_off)

    def power_off(self):
        if self.pid is not None:
            os.kill(self.pid, 9)
            self.pid = None

    def write(self, path, text):
        self.run("sh", "-ec", 'mkdir -p "${0%/*}"; cat >"$0"', path, input=text)
        return path

    def configure_podman(self):
        """It adds no public resolver, because the machine's own is not on loopback."""
        self.write("/etc/containers/containers.conf", """
            [containers]
            default_ulimits = []
            oom_score_adj = 0
            [engine]
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            runtime = "runc"
            [network]
            network_backend = "netavark"
            """)
        self.write("/etc/containers/storage.conf", """
            [storage]
            driver = "overlay"
            graphroot = "/var/lib/containers/storage"
            runroot = "/run/containers/storage"
            """)


def build_image(directory):
    """deploy/Containerfile as shipped, with PostgreSQL 15 and 17. Returns the image's archive."""
    if "PGQUORUM_IMAGE_ARCHIVE" in os.environ:
        return Path(os.environ["PGQUORUM_IMAGE_ARCHIVE"]).resolve()
    deb, archive = build_deb(directory), directory / "pgquorum.tar"
    with Engine() as machine:
        machine.configure_podman()
        machine.run("cp", "-r", ROOT / "deploy", "context")
        machine.run("sh", "-ec", 'rm -f context/image/*.deb; cp "$0" context/image/', deb)
        machine.run("sh", "-ec", 'tar -C "$0" -c . | podman import - localhost/base', machine.image)
        machine.run("podman", "build", "--pull-never", "--isolation=chroot", "--format=docker", "--layers=false",
                    "--build-arg=BASE=localhost/base", "--build-arg=VERSIONS=15 17", "-t", "pgquorum", "context")
        machine.run("podman", "save", "--output", archive, IMAGE)
    return archive
