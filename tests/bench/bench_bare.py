"""The yardstick of a failover: plain PostgreSQL, and a script that knows at once what has happened."""

import contextlib
import os
import shutil
import signal
import time
from pathlib import Path

from lab import processes
from lab.backends.namespaces import as_owner
from lab.plain_postgres import PlainPostgres, temporary_directory
from lab.ports import free_ports
from lab.processes import wait_for
from lab.sql import query
from lab.writer import CREATE

# Without the short retry interval a promotion sometimes waits for 5 s. The kept WAL stands for replication slots.
SETTINGS = {"wal_retrieve_retry_interval": 100, "wal_keep_size": "1GB"}
POSITION = "select pg_last_wal_receive_lsn() - '0/0', (select status from pg_stat_wal_receiver) = 'streaming'"


class SecuredPostgres(PlainPostgres):
    """A login costs what it costs after `init`: TLS with the same kind of key, and SCRAM. A clone inherits that."""

    def dsn(self, **more):
        return super().dsn(password="secret", **more)

    def create(self):
        super().create()
        processes.run(["openssl", "req", "-x509", "-subj", "/CN=limit", "-nodes", "-newkey", "ec", "-pkeyopt",
                       "ec_paramgen_curve:prime256v1", "-out", "server.crt", "-keyout", "server.key"], cwd=self.data)
        processes.run([f"{self.programs}/postgres", "--single", "-D", self.data, "-c",
                       "password_encryption=scram-sha-256", "postgres"], input="alter role postgres password 'secret'")
        with open(os.path.join(self.data, "postgresql.conf"), "a", encoding="utf-8") as file:
            file.write("ssl = on\n")
        Path(self.data, "pg_hba.conf").write_text("hostssl all,replication all all scram-sha-256\n")


def final_position(cursor):
    """Of a standby whose primary has ended. Until its receiver has noticed that, it may overtake the other standby."""
    deadline = time.monotonic() + 60
    while True:
        cursor.execute(POSITION)
        position, streams = cursor.fetchone()
        if not streams:
            return position
        assert time.monotonic() < deadline, "the standby still streams"
        time.sleep(0.002)


class Bare:
    """A primary and two standbys, on three `machines`. A commit waits for one standby, also on a new primary."""

    def __init__(self, machines, settings):
        self.directory, self.tables = temporary_directory(), 0
        self.servers = [SecuredPostgres(os.path.join(self.directory, str(port)), port) for port in free_ports(3)]
        for server, machine in zip(self.servers, machines):
            server.address, server.launcher = machine.address, [*machine.enter, *as_owner()]
        settings = {**SETTINGS, "synchronous_standby_names": "ANY 1 (*)", **settings}
        self.settings = [f"{name}={value}" for name, value in settings.items()]
        self.primary, self.cursors = self.servers[0], {}  # the script's session on each standby

    def __enter__(self):
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.primary.create()
            self.primary.start(*self.settings)
            self.renew_standbys()
            on_failure.pop_all()
        return self

    def __exit__(self, *_):
        for server in self.servers:
            server.close()
        shutil.rmtree(self.directory, ignore_errors=True)

    def multi_dsn(self):
        return self.primary.dsn(host=",".join(server.address for server in self.servers),
                                port=",".join(str(server.port) for server in self.servers),
                                target_session_attrs="read-write")

    def new_table(self):
        self.tables += 1
        query(self.primary.dsn(), CREATE.format(table=f"writes_{self.tables}"))
        return f"writes_{self.tables}"

    def renew_standbys(self):
        """Each server that neither leads nor follows gets a base backup."""
        for server in self.servers:
            if server is not self.primary and server not in self.cursors:
                server.close()
                shutil.rmtree(server.data, ignore_errors=True)
                server.clone(self.primary)
                server.start(*self.settings)
                self.cursors[server] = server.connect().cursor()
        self.wait_caught_up()

    def wait_caught_up(self):
        ((position,),) = query(self.primary.dsn(), "select pg_current_wal_flush_lsn()")
        replayed = f"select count(*) from pg_stat_replication where state = 'streaming' and replay_lsn >= '{position}'"
        wait_for(lambda: query(self.primary.dsn(), replayed) == [(2,)], "both standbys", limit=300)

    def replace_primary(self, crash):
        """Promotes the standby with the most WAL, and has the other one follow it. Not with pg_promote(): its statement
        holds a snapshot, which conflicts with the WAL that is left to replay."""
        if crash:
            self.primary.process.kill()
        else:
            query(self.primary.dsn(), "checkpoint")
            self.primary.stop()
        follower, self.primary = sorted(self.cursors, key=lambda server: final_position(self.cursors[server]))
        Path(self.primary.data, "promote").touch()
        self.primary.process.send_signal(signal.SIGUSR1)
        self.cursors[follower].execute("alter system set primary_conninfo = %s", [self.primary.dsn()])
        follower.process.send_signal(signal.SIGHUP)
        self.cursors.pop(self.primary).connection.close()
