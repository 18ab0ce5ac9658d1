"""The workload of the init profile that asks every host which database it serves."""

import database
from history import Op
from sessions import Session
from workloads import Workload

QUERY = "select system_identifier::text, to_regclass('jepsen_database') is not null from pg_control_system()"


class Database(Workload):
    """Logs in as the superuser of the hosts' files, since a second `initdb` would create no other role."""

    name = "database"
    tables = ("create table jepsen_database ()",)
    interval = 0.2
    enough = 20

    def prepare(self):
        self.lab.wait_caught_up()
        self.identifier = self.lab.wait_primary().system_id()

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
