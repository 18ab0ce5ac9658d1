"""Planned work leaves no commit in doubt and cuts no short transaction: behind a batch job, and with other drivers than
libpq (S300). test_drain.py has the mechanism."""

import contextlib
import os
import shutil
import time
from collections import Counter

import pytest

from lab import isolation
from lab.backends.vip import Machine
from lab.cluster import Cluster, Node
from lab.features import blows
from lab.features.configuration import configure
from lab.features.drivers import DRIVERS, JDBC, Client, application_cluster
from lab.features.reboot import stand_in
from lab.features.shops import Shop
from lab.processes import environment, wait_for
from lab.shape import KEEPALIVES, shaped_cluster, wait_lag_known
from lab.sql import query
from lab.story import step

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


def switchover(cluster: Cluster, primary: Node) -> None:
    cluster.cli("switchover", "--force", node=primary)


def rolling_restart(cluster: Cluster, primary: Node) -> None:
    cluster.cli("restart", "--rolling", "--force", node=primary, limit=300)


def reboot(cluster: Cluster, primary: Node) -> None:
    cluster.cli("reboot", node=primary, env=environment(PATH=stand_in(primary)), input="")
    blows.service_restarted(cluster, primary)


WORK = (switchover, rolling_restart, blows.service_restarted, reboot)


def at_rest(cluster: Cluster) -> Node:
    primary = cluster.settle()
    wait_for(lambda: cluster.cli("health", "may-stop", node=primary, check=False).returncode == 0, "a whole cluster")
    return primary


def test_behind_a_batch_job(make_cluster):
    """The job rests long enough for a switchover to begin. It may fail itself."""
    cluster = shaped_cluster(make_cluster, backups=False, options=["--ttl=10", "--vip=192.0.2.100/24"])
    routes = [cluster.multi_dsn(**KEEPALIVES), cluster.nodes[0].dsn(host=cluster.host, **KEEPALIVES)]
    cluster.batch.rest = 1
    for work in WORK:
        with step(work.__name__):
            primary = at_rest(cluster)
            with Shop(routes * 4, cluster.new_table(), interval=0.05) as shop:
                wait_for(lambda: all(session.connection for session in shop.sessions), "the logins")
                with cluster.batch:
                    wait_lag_known(primary)
                    began = time.monotonic()
                    work(cluster, primary)
                primary, ended = at_rest(cluster), time.monotonic()
                wait_for(lambda: len({op.client for op in shop.ok() if op.begun > ended}) == len(shop.sessions),
                         "an order of every session")
            cluster.verify(shop)
            present = {number for number, in primary.sql(f"select id from {shop.table}")}
            assert len({op.client for op in shop.failed(began, ended)}) == len(shop.sessions)
            assert (shop.in_doubt(present), shop.cut(present)) == ([], [])


class Orders(Client):
    """Eight sessions, of which half write in transactions. `outcomes` has each order, by its session and number."""

    def __init__(self, driver: str, via: str) -> None:
        modes = [f"{kind}-{via}-{number}" for kind in ("order", "transaction") for number in range(4)]
        super().__init__(driver, f"--via={via}", modes=modes)
        self.outcomes: dict[tuple[str, int], str] = {}

    def read(self) -> None:
        for line in self.process.stdout:
            mode, number, outcome = line.split()
            self.outcomes[mode, int(number)] = outcome

    def wait_all_write(self) -> None:
        """Two orders of each, since one may be on its way."""
        def counts() -> Counter[str]:
            return Counter(mode for (mode, _), outcome in self.outcomes.copy().items() if outcome == "ok")

        before = counts()
        wait_for(lambda: all(counts()[mode] >= before[mode] + 2 for mode in self.modes), f"the orders of {self}")


@pytest.mark.skipif(not (DRIVERS and os.path.exists(JDBC) and shutil.which("javac")),
                    reason="needs PGQUORUM_TEST_DRIVERS, pgJDBC and a JDK")
@pytest.mark.parametrize("driver", ["jdbc", "pgx"])
def test_with_a_driver(driver):
    with application_cluster(pgbouncer=False) as cluster, contextlib.ExitStack() as stack:
        configure(cluster, "-s", "ttl=10")
        query(cluster.created["uri"], "create table orders (session text, number int)", password=cluster.password)
        machine = stack.enter_context(contextlib.closing(Machine(cluster.network, 101)))
        clients = [Orders(driver, via) for via in ("members", "vip")]
        for client in clients:
            stack.enter_context(client.running(cluster, machine))
            client.wait_all_write()
        for work in WORK:
            with step(work.__name__):
                work(cluster, at_rest(cluster))
                primary = at_rest(cluster)
                for client in clients:
                    client.wait_all_write()
                outcomes = {order: outcome for client in clients for order, outcome in client.outcomes.copy().items()}
                copies = Counter(query(primary.dsn(dbname="app"), "table orders"))
                seen = Counter((outcome, copies[order]) for order, outcome in outcomes.items())
                assert seen.keys() == {("ok", 1), ("failed", 0)}, seen
        assert not cluster.crashes()
