"""The workload of the init profile that asks every host which database it serves."""

import database
from history import Op
from jepsen.workloads.plain import Workload
from jepsen.workloads.sessions import Session

QUERY = "select system_identifier::text, to_regclass('jepsen_database') is not null from pg_control_system()"


class Database(Workload):
    """Logs in as the superuser of the hosts' files, since a second `initdb` would create no other role."""

    name = "database"
    tables = ("create table jepsen_database ()",)
    interval = 0.2
    enough = 20

    def prepare(self):
        primary = self.lab.wait_primary()
        self.identifier = primary.system_id()
        primary.sql("checkpoint")
        self.lab.wait_caught_up()
        for node in self.lab.nodes:  # after a crash, a standby can open as early as at its last restartpoint
            node.sql("checkpoint")

    def start(self, watch, seed):
        for node in self.lab.nodes:
            session = Session(watch, self.lab.nodes, pinned=node, login=self.lab.superuser)
            self.start_client(session, f"{seed} database {node}")

    def make(self, _rng, _session):
        return Op(None, "identify")

    def perform(self, cursor, _op, _commits):
        cursor.execute(QUERY)
        return list(cursor.fetchone())

    def problems(self):
        return database.violations(self.acknowledged(), self.identifier) if self.ops else []

    def coverage(self):
        servers = [op.server for op in self.acknowledged()]
        return {f"answers of {host}": servers.count(host.name) for host in self.lab.hosts if host.verb == "run"}
