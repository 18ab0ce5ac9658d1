"""A client for each database host, also a removed one, which tries to commit there all the time."""

import threading
import time

import psycopg2
from jepsen.life.application import LIMIT, ROLE
from lab.checkers import OK
from lab.writer import TIMEOUTS, Session, Watch
from service import Commit

INTERVAL = 0.25  # seconds
# A plain INSERT would fill each standby's log with errors.
SCHEMA = f"""
create table probes ();
grant insert on probes to {ROLE};
create function probe() returns text language plpgsql as $$
begin
  if pg_is_in_recovery() then
    return null;
  end if;
  insert into probes default values;
  return pg_postmaster_start_time();
end $$
"""


class Probes:
    def __init__(self, lab):
        self.lab, self.watch = lab, Watch()
        self.commits, self.exemptions, self.threads = [], [], {}
        self.timeout = None

    def __enter__(self):
        self.lab.wait_primary().sql(SCHEMA)
        self.timeout = min(TIMEOUTS) if self.lab.holds_cancels() else None
        self.watch.start()
        self.follow_members()
        return self

    def __exit__(self, *_):
        self.watch.stopping.set()
        for session in self.watch.sessions:
            session.cut_if_due(float("inf"))
        for thread in self.threads.values():
            thread.join(LIMIT)

    def follow_members(self):
        for node in set(self.lab.nodes) - set(self.threads):
            self.threads[node] = threading.Thread(target=self.run, args=[node], daemon=True)
            self.threads[node].start()

    def commit_on(self, node):
        """Whether that host's client works. If it did not, it would miss a second writer too."""
        return any(commit.host == node.name and time.monotonic() - commit.ended < LIMIT for commit in self.commits[-9:])

    def run(self, node):
        session = Session(node.dsn(user=ROLE), LIMIT)
        session.cancel_after = self.timeout
        self.watch.sessions.append(session)
        while not self.watch.stopping.wait(INTERVAL if session.connection else 4 * INTERVAL):
            if node.running():
                self.probe(node, session)
        session.close()

    def probe(self, node, session):
        try:
            session.open()
            begun = time.monotonic()
            (postmaster,) = session.row("select probe()", None)
        except (psycopg2.Error, OSError):
            session.close()
            return
        if session.conclude(True, "00000", stays=True) == OK and postmaster:
            self.commits.append(Commit(node.name, postmaster, begun, time.monotonic()))
