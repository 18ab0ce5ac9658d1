"""The host that `pgquorum init` or `join` sets up, without systemd: the lab starts its agent."""

import json
import os
import re
import signal
from pathlib import Path

import yaml

from lab import plain_postgres, saved
from lab.cluster import Node, merge
from lab.ports import free_ports
from lab.processes import run, wait_for

REFUSED, CHECK_FAILED = 5, 6


class Host(Node):
    """It has no configuration file until `init` or `join` writes one, with generated passwords."""

    disk_reserve = "1MB"  # many hosts share this machine's memory; None leaves what `init` chooses

    def __init__(self, cluster, label, name=None, like=None):
        super().__init__(cluster, label, *((like.pg_port, like.rest_port, like.peer_port) if like else free_ports(3)))
        self.name = name or label

    def setup(self, *arguments, before=(), **more):
        """Runs init or join; returns the JSON output, with the exit code. Many hosts share this machine's memory."""
        small = ["--memory=512MB"] if "--memory" in run([self.binary, "help", "init"], check=False).stdout else []
        result = self.run_setup([*before, self.binary, "-c", self.config_path, arguments[0], "--format=json",
                                 "--no-start", "--name", self.name, "--port", self.pg_port,
                                 "--api-port", self.rest_port, "--raft-port", self.peer_port,
                                 "--bin-dir", self.cluster.bin_dir or plain_postgres.bin_dir(),
                                 "--data-dir", self.data, "--raft-data-dir", self.raft, *small, *arguments[1:]], **more)
        answer = {**json.loads(result.stdout), "code": result.returncode, "stderr": result.stderr}
        if arguments[0] == "init" and answer["code"] == 0 and answer["changed"] and self.disk_reserve:
            path = Path(self.config_path)
            path.write_text(re.sub(r"disk_reserve: \S+", f"disk_reserve: {self.disk_reserve}", path.read_text()))
            with path.open("rb") as file:
                os.fsync(file.fileno())
        return answer

    def run_setup(self, words, **more):
        return run(words, check=False, limit=180, **more)

    def complete(self, *arguments, changed=True):
        """Runs the command, starts the agent as it says, and repeats it."""
        first = self.setup(*arguments)
        assert (first["code"], first["changed"]) == (0, changed), first
        self.verb = first["start_command"].split()[-2]
        self.cluster.nodes.append(self)
        self.start()
        wait_for(lambda: self.status("/raft") == 200, f"the agent of {self}")
        second = self.setup(*arguments)
        assert second["code"] == 0, second
        return second

    def join(self, token, *options):
        return self.complete("join", token, *options)

    def files(self):
        return os.listdir(self.directory)

    def file(self):
        return yaml.load(Path(self.config_path).read_text(), yaml.CSafeLoader)

    def settings(self):
        """The file, with what `rotate` has replaced."""
        if not Path(self.raft, "secrets", "managed.json").exists():
            return self.file()
        options = ["--witness"] if self.verb == "witness" else []
        printed = self.cluster.cli("validate-config", "--print", *options, node=self, check=False).stdout
        return yaml.load(printed, yaml.CSafeLoader)

    def superuser(self):
        return self.settings()["postgresql"]["authentication"]["superuser"]

    def password(self):
        return self.superuser()["password"]

    def dsn(self, **more):
        role = self.superuser()
        return super().dsn(**{"user": role["username"], "password": f"'{role['password']}'", **more})

    def edit(self, change, reload=True):
        """Merges `change` into the file. Returns a function that puts the former file back."""
        path = Path(self.config_path)

        def write(text):
            path.write_text(text)
            if reload and self.running():
                self.process.send_signal(signal.SIGHUP)

        before = path.read_text()
        write(yaml.safe_dump(merge(self.file(), change)))
        return lambda: write(before)


def token(node, *arguments):
    return json.loads(node.cluster.cli("token", *arguments, "--format=json", node=node).stdout)


def voters(node):
    return node.rest("/cluster")[1]["voters"]


def init_cluster(make_cluster, size=3, witness=False, options=(), host_type=Host, bin_dir=None):
    """The settled database hosts n1, n2 ..., and perhaps the witness w1. `options` are those of `init`."""
    if saved.may_serve(make_cluster) and host_type is Host and not (options or bin_dir):
        return saved.cluster_from(make_cluster, init_cluster, size=size, witness=witness)
    cluster = make_cluster(size=0)
    cluster.bin_dir = bin_dir
    first, *others = (host_type(cluster, f"n{number + 1}") for number in range(size))
    cluster.created = first.complete("init", "--address", first.address, "--ignore-callers", *options)
    cluster.token = cluster.created["token"]
    for number, host in enumerate(others):  # the first token is for two hosts
        host.join(cluster.token if number < 2 else token(first, "create")["token"])
    if witness:
        host_type(cluster, "w1").join(token(first, "create", "--witness")["token"])
    cluster.settle()
    return cluster
