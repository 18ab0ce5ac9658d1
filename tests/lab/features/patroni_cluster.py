"""Patroni and etcd, run as programs on the directories and ports of a Cluster whose agents are not started."""

import os
import re
import shutil
import subprocess
import urllib.request
from pathlib import Path

import pytest
import yaml

from lab import processes
from lab.ports import free_ports
from lab.processes import environment, popen_user, run, wait_for


class ServerLog:
    """PostgreSQL logs every parameter that a reload changes, however briefly."""

    def __init__(self, node):
        self.path = Path(node.directory, "pglog", "postgresql.log")
        self.start = self.path.stat().st_size

    def text(self):
        return self.path.read_bytes()[self.start:].decode()

    def changed(self):
        return set(re.findall(r'parameter "(.*?)" (?:changed|removed|cannot be changed)', self.text()))


def programs_of(release):
    """The directory with that major release of Patroni. Skips the test without it."""
    variable = f"PGQUORUM_TEST_PATRONI{release}"
    return os.environ.get(variable) or pytest.skip(f"needs {variable}: scripts/dev/patroni{release}")


class Patroni:
    def __init__(self, cluster, dcs, etcd_address="127.0.0.1", release=None):
        """`release` is 4 or 5, or None for Debian's."""
        if not all(shutil.which(program, path=environment()["PATH"]) for program in ("patroni", "etcd")):
            pytest.skip("needs Patroni and etcd: scripts/install-dependencies --tests")
        self.cluster, self.etcd_address = cluster, etcd_address
        self.programs = programs_of(release) if release else ""
        self.etcd_port, self.etcd_peer_port, self.raft_port = free_ports(3)
        self.processes = {}
        for node in cluster.nodes:
            config = node.config()
            del config["raft"], config["log"], config["postgresql"]["pgpass"]
            config["etcd3"] = {"host": f"{etcd_address}:{self.etcd_port}"}
            config["bootstrap"]["dcs"] = dcs
            with open(self.file(node), "w", encoding="utf-8") as file:
                yaml.safe_dump(config, file)
            cluster.give(self.file(node))
            os.unlink(node.config_path)

    def __enter__(self):
        client, peer = (f"http://{self.etcd_address}:{port}" for port in (self.etcd_port, self.etcd_peer_port))
        command = ["etcd", "--data-dir", "etcd", "--listen-client-urls", client, "--advertise-client-urls", client,
                   "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                   "--initial-cluster", f"default={peer}"]
        self._spawn("etcd", command, self.cluster.directory, environment())
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        wait_for(lambda: b"true" in opener.open(f"{client}/health", timeout=5).read(), "etcd")
        return self

    def __exit__(self, failure, *_):
        for process in self.processes.values():
            process.kill()
            process.wait()
        for node in self.cluster.nodes:
            if failure and node.name in self.processes:
                with open(os.path.join(node.directory, f"{node.name}.out"), encoding="utf-8") as file:
                    print(f"---- Patroni on {node}\n" + "".join(file.readlines()[-40:]))

    def _spawn(self, name, command, directory, env, launcher=()):
        """A launcher also changes the user."""
        with open(os.path.join(directory, f"{name}.out"), "ab") as log:
            self.processes[name] = subprocess.Popen([*launcher, *command], cwd=directory, env=env,
                                                    stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                                    start_new_session=True, **({} if launcher else popen_user()))

    @staticmethod
    def file(node):
        return os.path.join(node.directory, "patroni.yml")

    def start(self, node):
        env = environment(HOME=node.directory, **{processes.MARK: node.mark})
        program = os.path.join(self.programs, "patroni")
        self._spawn(node.name, [program, self.file(node)], node.directory, env, node.launcher)

    def stop(self, node):
        process = self.processes[node.name]
        process.terminate()
        wait_for(lambda: process.poll() is not None, f"the end of Patroni on {node}")

    def ctl(self, *arguments, **more):
        command = [os.path.join(self.programs, "patronictl"), "-c", self.file(self.cluster.nodes[0]), *arguments]
        return run(command, env=environment(HOME=self.cluster.directory), cwd=self.cluster.directory, **more)

    def bootstrap(self, health_check="/primary"):
        """The first node leads, and the others stream from it."""
        leader, *standbys = self.cluster.nodes
        self.start(leader)
        wait_for(lambda: leader.status(health_check) == 200, "Patroni's leader")
        for node in standbys:
            self.start(node)
        self.wait_members(leader)
        return leader

    def wait_members(self, leader):
        def condition():
            members = leader.rest("/cluster")[1]["members"]
            running = [member for member in members if member["state"] in ("running", "streaming")]
            streaming = leader.value("select count(*) from pg_stat_replication where state = 'streaming' "
                                     "and application_name = any(%s)", [node.name for node in self.cluster.nodes])
            return len(running) == streaming + 1 == len(self.cluster.nodes) and leader.status("/leader") == 200

        wait_for(condition, "all of Patroni's members")

    def migrate(self, node, *options, check=True):
        command = [*node.launcher, self.cluster.binary, "migrate", self.file(node), "--output", node.config_path,
                   "--raft-port", self.raft_port, "--raft-data-dir", node.raft, *options]
        # As the user of the tests, like `sudo pgquorum migrate` if that is root.
        result = subprocess.run([str(word) for word in command], cwd=self.cluster.directory, env=environment(),
                                capture_output=True, text=True, timeout=120 * processes.PATIENCE)
        assert result.returncode == 0 or not check, result
        return result
