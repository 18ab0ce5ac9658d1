"""Restored copies (src/jobs/backup/copy.h), with real PostgreSQL and pgBackRest but without agents."""

import json
import os
import re
import shutil
from pathlib import Path

from lab.cluster import BINARY
from lab.plain_postgres import PlainPostgres, bin_dir, temporary_directory
from lab.ports import free_ports
from lab.processes import environment, run, wait_for

DRIVER = os.environ.get("PGQUORUM_COPY_DRIVER") or Path(BINARY).parents[1] / "tests" / "cluster" / "copy_driver"


class Server(PlainPostgres):
    def __init__(self, site, name):
        super().__init__(str(site.root / name), site.ports.pop())
        self.site = site
        self._prepare()
        site.servers.append(self)

    def serve(self, *settings):
        command = f"pgbackrest --config={self.site.config} --stanza=main --pg1-path={self.data}"
        archiving = [f"archive_command={command} archive-push %p", f"restore_command={command} archive-get %f %p"]
        self.start("archive_mode=on", "wal_level=logical", "autovacuum=off", *archiving, *settings)
        return self

    def sql(self, *statements, **more):
        """Returns the first column of the last one."""
        connection = self.connect(**more)
        with connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            rows = [row[0] for row in cursor] if cursor.description else None
        connection.close()
        return rows

    def insert(self, *numbers):
        """Returns a time after their commits."""
        inserts = (f"INSERT INTO t VALUES ({number})" for number in numbers)
        return self.sql(*inserts, "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::bigint")[0]

    def pgbackrest(self, *words):
        place = [f"--pg1-path={self.data}", f"--pg1-port={self.port}", f"--pg1-socket-path={self.directory}"]
        run(["pgbackrest", f"--config={self.site.config}", "--stanza=main", *place, "--pg1-user=postgres", *words])

    def archive(self):
        """Switches WAL without writing a record that has a time. Returns the segment."""
        (name,) = self.sql("CHECKPOINT", "SELECT pg_walfile_name(pg_switch_wal())")
        wait_for(lambda: self.site.archived(name), f"{name} in the archive")
        return name

    def promote(self):
        assert self.sql("SELECT pg_promote()") == [True]


class Copy(Server):
    """A data directory for the steps."""

    def __init__(self, site, name, beside=False):
        super().__init__(site, name)
        self.home, self.beside, self.planned = f"{self.directory}/home", beside, None
        self.progress = []
        if beside:
            self.data += ".restore-1"

    def wal_dir(self):
        return Path(self.data.removesuffix(".restore-1") + ".pgquorum-fetched")

    def step(self, step, /, again=False, **arguments):
        """Each plan is that of a new restore, unless it is tried `again`."""
        if step == "plan" and not again:
            shutil.rmtree(self.wal_dir(), ignore_errors=True)
        place = {"data_dir": self.data, "home": self.home, "bin_dir": bin_dir(), "config": str(self.site.config)}
        place["member_dir"] = self.data.removesuffix(".restore-1")
        place["wal_dir"] = str(self.wal_dir())
        given = {**place, "beside": self.beside, "plan": self.planned, **arguments}
        result = run([self.site.driver, step, json.dumps(given)], cwd="/", limit=180, env=self.site.environment)
        self.progress = result.stderr.splitlines()
        return json.loads(result.stdout)

    def do(self, step, /, **arguments):
        result = self.step(step, **arguments)
        assert "error" not in result, result["error"]
        return result

    def pause_at(self, caveat="", **target):
        self.planned = self.do("plan", **target)
        replayed = self.do("replay")
        assert replayed["user"] == "postgres" and re.fullmatch(caveat, replayed["caveat"])
        return self

    def inspect(self, *statements, **more):
        return self.sql(*statements, host=self.home, port=5432, options="-clock_timeout=5s", **more)

    def rows(self):
        assert self.inspect("SELECT pg_last_wal_replay_lsn() - '0/0'") == [self.planned["end_lsn"]]
        return self.inspect("SELECT n FROM t ORDER BY n")


class Site:
    def __init__(self):
        self.root, self.servers, self.ports = Path(temporary_directory()), [], list(free_ports(6))
        self.driver, self.config = shutil.copy(DRIVER, self.root), self.root / "pgbackrest.conf"
        self.config.write_text(
            f"[global]\nrepo1-path={self.root}/repository\nlock-path={self.root}/lock\nlog-level-file=off\n"
            f"spool-path={self.root}/spool\nlog-level-stderr=warn\n"
            "start-fast=y\ncompress-type=zst\nrepo1-retention-full=9\nrepo1-bundle=y\n"
        )
        self.primary, self.environment = Server(self, "primary"), environment()

    def begin(self, *settings, before=(), initdb=()):
        self.primary.create(*initdb)
        self.primary.serve(*settings).sql("CREATE TABLE t (n int)", *before)
        self.primary.pgbackrest("stanza-create")
        self.primary.pgbackrest("backup")
        return self.primary

    def archived(self, name):
        return next((self.root / "repository/archive").glob(f"*/*/*/{name}-*.zst"), None)

    def directory(self, name):
        run(["mkdir", self.root / name])
        return self.root / name

    def standby(self, name, source, *settings):
        standby = Server(self, name)
        standby.clone(source)
        return standby.serve(*settings)

    def close(self):
        for server in self.servers:
            server.close()
        shutil.rmtree(self.root)


class Fetches:
    """A pgbackrest in `path` that notes each WAL segment which it is asked for, and then runs the real one."""

    def __init__(self, directory):
        self.log, self.hook = Path(directory, "fetches"), Path(directory, "hook")
        self.path = f"{directory}:{environment()['PATH']}"
        self.log.touch()
        self.log.chmod(0o666)
        self.before("")
        program = Path(directory, "pgbackrest")
        program.write_text(f"""#!/bin/sh
name=$(echo "$*" | sed -nE 's/.*archive-get.* ([0-9A-F]{{24}}) .*/\\1/p')
if [ -n "$name" ]; then echo "$name" >>{self.log}; log={self.log}; . {self.hook}; fi
exec {shutil.which("pgbackrest", path=environment()["PATH"])} "$@"
""")
        program.chmod(0o755)

    def before(self, script):
        """It runs before each fetch, with the variables `name` and `log`."""
        self.hook.write_text(script)

    def take(self):
        """The segments since the last call."""
        names = self.log.read_text().split()
        self.log.write_text("")
        return names
