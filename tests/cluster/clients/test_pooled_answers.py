"""Concurrent sessions of every driver ask for sums through each PgBouncer, with the string that `pgquorum dsn` prints.
Transaction pooling gives each transaction any server connection, in which other sessions have prepared statements."""

import contextlib
import os
import re
import shutil
import subprocess
import threading
from collections import Counter
from pathlib import Path

import pytest

from lab import isolation
from lab.features.drivers import HAS_JDBC, NODE_MODULES, STATEMENTS, WRITER_OF, Client, LoopbackPooledHost
from lab.features.pgbouncers import DEBIAN_13, PROGRAM
from lab.host import init_cluster
from lab.processes import environment, run, wait_for
from lab.story import step

pytestmark = pytest.mark.skipif(not (HAS_JDBC and NODE_MODULES),
                                reason="needs PGQUORUM_TEST_DRIVERS, PGQUORUM_TEST_NODE_MODULES and pgJDBC")

ADDENDS, SUMS = ("+1000000", "+2000000", "+3000000", "+4000000"), 100
# What the manual asks for before PgBouncer 1.22, since no string can say it.
UNPREPARED = {"psycopg 3": "prepare_threshold=None", "asyncpg": "statement_cache_size=0",
              "Debian's asyncpg": "statement_cache_size=0"}
needs_debian13 = pytest.mark.skipif(not DEBIAN_13, reason="needs PGQUORUM_TEST_PGBOUNCER13")


def pooled_cluster(make_cluster, program):
    cluster = init_cluster(make_cluster, size=1, host_type=LoopbackPooledHost,
                           options=["--pgbouncer", "--pool-mode=transaction", "--database", "app"])
    cluster.password = Path(cluster.created["password_file"]).read_text().strip()
    cluster.nodes[0].start_pooler(program)
    return cluster


def is_before_1_22(program):
    return int(re.match(r"PgBouncer 1\.(\d+)", run([program, "--version"]).stdout)[1]) < 22


def outcomes(cluster, client):
    """Counts "right", "wrong" and each error, among the first answers of four sessions that run together."""
    variables = environment(PGPASSWORD=cluster.password, MODES=" ".join(ADDENDS), **STATEMENTS)
    counted, answers = Counter(), dict.fromkeys(ADDENDS, 0)

    def read(lines):
        for line in lines:
            addend, number, answer = line.strip().split(" ", 2)
            if not answer.isdigit():
                counted[answer] += 1
            else:
                counted["right" if int(answer) == int(addend) + int(number) else "wrong"] += 1
            answers[addend] += 1

    with subprocess.Popen(client.command(cluster), env=variables, cwd=cluster.directory, text=True,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process, contextlib.ExitStack() as stack:
        reader = threading.Thread(target=read, args=(process.stdout,))
        reader.start()
        stack.callback(reader.join)
        stack.callback(process.kill)
        wait_for(lambda: min(answers.values()) >= SUMS, f"the answers of {client}")
    return counted


class ClientOfForm(Client):
    """Has the string of another driver."""

    def __init__(self, driver, form):
        super().__init__(driver, "--via=pgbouncer")
        self.form = form

    def string(self, cluster, form):
        return super().string(cluster, self.form)


def assert_only_errors(counted, error):
    """Beside right answers."""
    others = counted.keys() - {"right"}
    assert others and all(re.search(error, other) for other in others), counted


def check_every_driver(cluster, program):
    for driver in WRITER_OF:
        with step(driver):
            client = Client(driver, "--via=pgbouncer")
            if driver in UNPREPARED and is_before_1_22(program):
                assert_only_errors(outcomes(cluster, client), "prepared statement .* does not exist")
                client.arguments = [UNPREPARED[driver]]
            counted = outcomes(cluster, client)
            assert counted.keys() == {"right"}, counted
    for driver, form in (("pgx", "go"), ("lib/pq", "pgx")):
        with step(f"{driver} with the other Go driver's string"):
            counted = outcomes(cluster, ClientOfForm(driver, form))
            assert_only_errors(counted, "unsupported startup parameter")
            assert "right" not in counted


def test_the_installed_pgbouncer(make_cluster):
    check_every_driver(pooled_cluster(make_cluster, PROGRAM), PROGRAM)


@needs_debian13
@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_debian_13s_pgbouncer(make_cluster):
    installed = shutil.which("pgbouncer", path="/usr/sbin:/usr/bin")
    subprocess.run(["mount", "--bind", DEBIAN_13, installed], check=True)  # `init` asks it for its version
    try:
        cluster = pooled_cluster(make_cluster, installed)
        ini = Path(cluster.nodes[0].directory, "pgbouncer.ini").read_text()
        check_every_driver(cluster, installed)
        assert "\nmax_prepared_statements = 200\n" in ini and "server_reset_query" not in ini
    finally:
        subprocess.run(["umount", "--lazy", installed], check=True)


@needs_debian13
def test_a_pgbouncer_that_was_upgraded_after_its_setup(make_cluster):
    check_every_driver(pooled_cluster(make_cluster, DEBIAN_13), DEBIAN_13)
