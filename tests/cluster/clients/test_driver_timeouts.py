"""Real drivers time out while their commits wait for the standbys, and then the primary is lost."""

import contextlib
import signal
import subprocess
from pathlib import Path

import pytest

from lab import processes
from lab.features.canceled_commits import holds_a_cancel
from lab.features.configuration import configure
from lab.features.drivers import HAS_JDBC, Client
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import environment, wait_for
from lab.sql import query

CANCELING = ("libpq", "psycopg 3", "jdbc", "pgx", "lib/pq", "asyncpg")
EAGER = "postgres.js 3"  # 3.4.7 has no timeout, but takes a statement's result for its commit
NAMES = (*CANCELING, EAGER)
pytestmark = pytest.mark.skipif(not HAS_JDBC, reason="needs PGQUORUM_TEST_DRIVERS and pgJDBC")


class Impatient:
    """A client in the mode `impatient` of drivers.py."""

    def __init__(self, stack, cluster, driver, password):
        self.driver, self.output = driver, Path(cluster.directory, f"acknowledged-{NAMES.index(driver)}")
        variables = environment(PGPASSWORD=password, MODES="impatient",
                                INSERT=f"insert into orders values ('{driver}', %d) on conflict do nothing")
        with open(self.output, "w") as output:
            process = subprocess.Popen(Client(driver).command(cluster), env=variables, cwd=cluster.directory,
                                       stdin=subprocess.PIPE, stdout=output)
        stack.enter_context(process)
        stack.callback(process.kill)

    def acknowledged(self):
        return set(map(int, self.output.read_text().split()))

    def is_held(self, node):
        waiting = "select pid from pg_stat_activity where wait_event = 'SyncRep' and strpos(query, %s) > 0"
        return any(self.driver == EAGER or holds_a_cancel(pid) for pid, in node.sql(waiting, f"'{self.driver}'"))


def wait_for_rows(clients, what, unless=lambda client: False):
    """Two more of each, since one may be on its way."""
    wanted = {client: len(client.acknowledged()) + 2 for client in clients}
    wait_for(lambda: all(len(client.acknowledged()) >= wanted[client] or unless(client) for client in clients), what)


def lost_host(_cluster, _old):
    pass


def fencing(cluster, old):
    postmaster = old.postmaster()
    with processes.thawing([pid for node in cluster.standbys() for pid in node.freeze_agent()]):
        wait_for(lambda: not processes.alive(postmaster), "the fencing")
        old.kill_all()


def crashed_backend(_cluster, old):
    """The frozen agent hands no WAL over."""
    sessions = [pid for pid, in old.sql("select pid from pg_stat_activity where usename = 'app'")]
    with contextlib.closing(old.connect()) as victim:
        old.freeze_agent()
        processes.send([victim.get_backend_pid()], signal.SIGKILL)
        wait_for(lambda: not any(map(processes.alive, sessions)), "the sessions to end")


def drivers_that_lose_rows(cluster, fault):
    old = cluster.settle()
    password = Path(cluster.created["password_file"]).read_text().strip()
    query(old.dsn(dbname="app"), "create table orders (driver text, n int, primary key (driver, n));"
                                 "grant all on orders to app")
    with contextlib.ExitStack() as stack:
        clients = [Impatient(stack, cluster, driver, password) for driver in NAMES]
        wait_for_rows(clients, "the first rows")
        processes.freeze(lambda: old.backends("walsender"))
        wait_for_rows(clients, "each driver's timeout", unless=lambda client: client.is_held(old))
        fault(cluster, old)
        old.kill_all()
        new = cluster.wait_primary(other_than=old)
        wait_for_rows(clients, "rows on the new primary")
    present = set(query(new.dsn(dbname="app"), "select driver, n from orders"))
    return {client.driver for client in clients for n in client.acknowledged() if (client.driver, n) not in present}


def strict_cluster(make_cluster, major):
    """Otherwise a slow test would see the primary give up on its standbys."""
    return init_cluster(make_cluster, options=["--strict", "--database", "app"], bin_dir=programs_of(major))


@pytest.mark.parametrize("fault", [lost_host, fencing, crashed_backend], ids=lambda fault: fault.__name__)
@pytest.mark.parametrize("major", [13, 15, 18])
def test_no_driver_loses_a_row(make_cluster, major, fault):
    assert drivers_that_lose_rows(strict_cluster(make_cluster, major), fault) == set()


def test_every_driver_loses_rows_without_the_module(make_cluster):
    cluster = strict_cluster(make_cluster, 15)
    configure(cluster, "-s", "hold_commit_cancel=false")
    cluster.cli("restart", "--rolling", "--pending", "--force")
    assert drivers_that_lose_rows(cluster, crashed_backend) == set(NAMES)
