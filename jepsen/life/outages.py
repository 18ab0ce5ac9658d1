"""Outages in which every host runs, so that no failover helps the application."""

import os
from contextlib import suppress

import psycopg2
from jepsen.faults.disk import DiskFull
from jepsen.life.faults import Mishap
from jepsen.life.forward import run_advised
from jepsen.life.lab import TABLE
from jepsen.life.owner import Violation
from lab import processes
from lab.sql import connect


class BadClient(Mishap):
    """Another program with the application's role. It goes on until the owner has been told, or should have been."""

    lasts = False

    def begin(self):
        self.connections = []
        try:
            with self.owner.application.held():
                self.misbehave()
            self.owner.monitoring.wait_verdict()
        except psycopg2.Error as error:
            return f"nothing: {error}".strip()
        finally:
            for connection in self.connections:
                connection.close()
        return f"with {len(self.connections)} connections"

    def connect(self):
        application = self.owner.application
        self.connections.append(connect(application.dsn(), host=application.host.address,
                                        port=application.host.pg_port, connect_timeout=20))
        return self.connections[-1]

    def misbehave(self):
        raise NotImplementedError


class ForgottenTransaction(BadClient):
    """Each attempt that the application gives up leaves another session in the queue."""

    def misbehave(self):
        self.connect().cursor().execute(f"begin; set local lock_timeout = '20s'; lock {TABLE} in exclusive mode")


class LeakedConnections(BadClient):
    """The application restarts, and finds its connections taken."""

    def misbehave(self):
        for session in self.owner.application.sessions:
            session.close()
        with suppress(psycopg2.OperationalError):
            while True:
                self.connect()


class AllDisksFull(Mishap):
    """If nothing else is wrong, the owner follows docs/runbooks/disk-full.md. The filler stands for the table."""

    def begin(self):
        for path in self.fillers():
            with suppress(OSError):  # it is full already
                DiskFull.fill(path)
        self.owner.archive(limit=0)  # needs another WAL segment
        return "all data disks"

    def fillers(self):
        return [node.inside(f"{node.disks['data']}/filler") for node in self.lab.running()]

    def heal(self):
        owner = self.owner
        only_trouble = not (owner.faults or owner.chores or owner.paused or owner.running())
        releases = only_trouble and owner.run("reserve")
        if releases and run_advised(owner, "", ("reserve", "release", "--force")):
            try:
                processes.wait_for(self.owner_commits, "a commit of the owner's after `reserve release`", 120)
            except processes.Timeout as error:
                raise Violation("way-forward", str(error)) from error
        for path in self.fillers():
            with suppress(FileNotFoundError):  # a boot removes it
                os.unlink(path)
        if releases and not self.admit():
            owner.chores["admit the applications"] = self.admit

    def owner_commits(self):
        return self.lab.primaries() and self.owner.run("psql", "-c", "truncate probes")

    def admit(self):
        return self.owner.run("reserve", "admit")
