"""Hosts with real PostgreSQL on which the jobs of an upgrade run without agents (upgrade_driver.c)."""

import json
import os
import re
import select
import shutil
import subprocess
from pathlib import Path

from lab.cluster import BINARY
from lab.plain_postgres import temporary_directory
from lab.ports import free_ports
from lab.postgres_versions import programs_of
from lab.processes import PATIENCE, environment, kill, own_shared_memory, popen_user, run, wait_for, working_in
from lab.sql import query

DRIVER = Path(BINARY).parents[1] / "tests" / "cluster" / "upgrade_driver"
SETTINGS = "shared_buffers=16MB\nfsync=off\nwal_level=logical\nwal_keep_size=64MB\nlisten_addresses=''\n"


def write(path, text, append=False):
    run(["tee", *(["-a"] if append else []), path], input=text)


class Job:
    def __init__(self, host, kind, arguments, password):
        site, self.host, self.output = host.site, host, b""
        write(host.root / f"postgresql-{site.new}-programs", f"{site.bin[site.old]}\n{site.bin[site.new]}\n")
        given = {
            "name": host.name,
            "scope": "test",
            "state_dir": str(host.root),
            "data_dir": str(host.data),
            "config_dir": str(host.config.parent),
            "config_file": str(host.config),
            "bin_dir": site.bin[site.old],
            "configured_bin_dir": site.bin[site.old],
            "major": site.old,
            "raft": {"password": password},
            "members": [{"name": other.name, "address": other.address} for other in site.hosts],
            "arguments": {"to": site.new, "bin_dir": site.bin[site.new], **site.stop, **arguments},
        }
        self.process = subprocess.Popen(
            [site.driver, "job", kind, host.address, password],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=host.root,
            env=environment(),
            **popen_user(),
        )
        self.process.stdin.write(json.dumps(given).encode())
        self.process.stdin.close()
        self.process.stdin = None

    def wait_progress(self, text):
        """Also returns if the job ends without reporting it."""
        pipe = self.process.stdout.fileno()

        def reported_or_ended():
            if not select.select([pipe], [], [], 0)[0]:
                return False
            self.output += (chunk := os.read(pipe, 4096))
            return not chunk or text.encode() in self.output

        wait_for(reported_or_ended, text, limit=120)
        return self

    def wait(self):
        self.output += self.process.communicate(timeout=120 * PATIENCE)[0]

    def cancel(self):
        kill(self.host.pids)
        self.wait()

    def outcome(self):
        self.wait()
        return json.loads(self.output.splitlines()[-1])

    def result(self):
        outcome = self.outcome()
        assert "result" in outcome, outcome
        return outcome["result"]


class Host:
    def __init__(self, site, name):
        self.site, self.name, self.root = site, name, site.root / name
        self.port, self.address = site.ports.pop(), f"127.0.0.1:{site.ports.pop()}"
        self.data, self.work, self.space = self.root / "data", self.root / "data.upgrade", self.root / "space"
        self.config = self.data / "postgresql.conf"
        run(["mkdir", "-p", self.space])
        site.hosts.append(self)

    @property
    def major(self):
        return int((self.data / "PG_VERSION").read_text())

    def tool(self, name, *arguments, **more):
        return run([f"{self.site.bin[self.major]}/{name}", *arguments], cwd=self.root, **more)

    @property
    def login(self):
        return ["-h", self.root, "-p", self.port, "-U", "postgres"]

    def initdb(self, major, data, *options):
        checksums = [] if major >= 18 else ["-k"]
        run([f"{self.site.bin[major]}/initdb", "-N", "-D", data, "-U", "postgres", "-A", "trust", *checksums, *options])
        write(data / "postgresql.conf", SETTINGS)

    def follow(self, primary, *options):
        program = f"{self.site.bin[primary.major]}/pg_basebackup"
        mapping = f"-T{primary.space}={self.space}"
        run([program, *primary.login, "-D", self.data, "-NR", "-c", "fast", mapping, *options])
        return self.start()

    def start(self):
        options = f"-p {self.port} -k {self.root} -c config_file={self.config}"
        self.tool("pg_ctl", "start", "-D", self.data, "-l", self.root / "log", "-o", options)
        return self

    def stop(self):
        self.tool("pg_ctl", "stop", "-D", self.data)

    def sql(self, *statements):
        """Returns the first column of the last one."""
        return [row[0] for row in query(f"host={self.root} port={self.port} user=postgres", *statements)]

    def control(self, label):
        return re.search(f"{label}: *(.*)", self.tool("pg_controldata", self.data).stdout)[1]

    def job(self, kind, password="secret", **arguments):
        return Job(self, f"upgrade_{kind}", arguments, password)

    def convert(self, *receivers, **arguments):
        return self.job("convert", user="postgres", receivers=[host.name for host in receivers], **arguments)

    def receive(self, **arguments):
        """Call it before `convert`: the primary leaves out a receiver that is late."""
        return self.job("receive", sender="primary", **arguments).wait_progress("waiting for the bundle")

    def conclude(self, system_id):
        """What the agent does once the log has the outcome."""
        run([self.site.driver, "resolve", self.data, system_id], cwd="/")
        run([self.site.driver, "discard", self.data], cwd="/")
        assert not self.work.exists()
        assert {path.name.split("_")[1] for path in self.space.glob("PG_*")} == {str(self.major)}
        return self

    def cancel(self):
        assert self.conclude(self.site.stop["system_id"]).major == self.site.old
        return self

    def pids(self):
        return [pid for path in (self.root, self.data, self.work, self.work / "data") for pid in working_in(str(path))]


class Site:
    def __init__(self, old, new, *initdb_options):
        own_shared_memory()
        self.old, self.new, self.bin = old, new, {major: programs_of(major) for major in (old, new)}
        self.root, self.hosts, self.ports = Path(temporary_directory()), [], list(free_ports(12))
        self.driver, self.stop = shutil.copy(DRIVER, self.root), {}
        self.primary = Host(self, "primary")
        self.primary.initdb(old, self.primary.data, *(option.format(self.primary.root) for option in initdb_options))
        self.primary.start().sql(
            f"CREATE TABLESPACE space LOCATION '{self.primary.space}'",
            "CREATE TABLE t (n int PRIMARY KEY, v text) TABLESPACE space",
            "INSERT INTO t SELECT g, md5(g::text) FROM generate_series(1, 1000) g",
            "CREATE UNLOGGED TABLE unlogged (n serial PRIMARY KEY) TABLESPACE space",
            "INSERT INTO unlogged SELECT generate_series(1, 10)",
        )

    def standby(self, name, *options):
        host = Host(self, name)
        return host.follow(self.primary, *(option.format(host.root) for option in options))

    def rehearse(self):
        run(["mkdir", "-m", "700", self.primary.work])
        self.primary.initdb(self.new, self.primary.work / "data")
        socket = f"unix_socket_directories='{self.primary.work}'\n"
        write(self.primary.work / "data/postgresql.conf", socket, append=True)

    def note_stop(self):
        high, low = self.primary.control("Latest checkpoint location").split("/")
        system_id = self.primary.control("Database system identifier")
        self.stop = {"system_id": system_id, "stop_lsn": int(high, 16) << 32 | int(low, 16)}

    def pause(self, *standbys):
        """Stops the primary, and the standbys once they have replayed its last checkpoint."""
        self.rehearse()
        streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
        wait_for(lambda: self.primary.sql(streaming)[0] >= len(standbys), "the standbys to stream")
        self.primary.stop()
        self.note_stop()
        replayed = f"SELECT pg_last_wal_replay_lsn() - '0/0' > {self.stop['stop_lsn']}"
        for standby in standbys:
            wait_for(lambda host=standby: host.sql(replayed)[0], "the shutdown checkpoint")
            standby.stop()

    def intercept(self, program, script):
        """The new version's `program` first runs these shell commands, unless it is only asked for its version."""
        real, directory = programs_of(self.new), self.root / "bin"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        for name in set(os.listdir(real)) - {program}:
            (directory / name).symlink_to(f"{real}/{name}")
        text = f'#!/bin/sh\nif [ "$1" != -V ]; then\n{script}\nfi\nexec {real}/{program} "$@"\n'
        (directory / program).write_text(text)
        (directory / program).chmod(0o755)
        self.bin[self.new] = str(directory)

    def close(self):
        kill(lambda: [pid for host in self.hosts for pid in host.pids()])
        shutil.rmtree(self.root)
