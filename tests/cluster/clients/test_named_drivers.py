"""Every driver in the table of docs/connect/drivers.md runs with what `pgquorum dsn` prints, and verifies the
server. The options that an application must add are read from that page."""

import contextlib
import json
import os
import re
import shutil
from pathlib import Path

import pytest

from lab import isolation
from lab.backends.vip import Machine
from lab.features.certificates import Authority
from lab.features.drivers import (HAS_JDBC, MODES, NODE_MODULES, WRITER_OF, WRITERS, Client, application_cluster,
                                  printed, pull_cable, write_through)
from lab.processes import on_terminal, popen_user, wait_for
from lab.story import step

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "secure/certificates.md").read_text() + (DOCS / "connect/drivers.md").read_text()
PINS = ("go/go.mod", "requirements.txt", "hikari/SHA256SUMS", "postgres.js/package.json", "node-postgres/package.json")
# The page's name of each driver, and the lab's names of its versions.
VERSIONS = {"libpq": ["libpq"], "psycopg 3": ["psycopg 3"], "pgJDBC": ["jdbc"], "HikariCP": ["HikariCP"],
            "pgx": ["pgx"], "lib/pq": ["lib/pq"], "asyncpg": ["asyncpg", "Debian's asyncpg"],
            "postgres.js": ["postgres.js", "postgres.js 3"], "node-postgres": ["npm", "debian"]}
WITH_LISTS = [driver for driver in WRITER_OF if driver not in ("Debian's asyncpg", "npm", "debian")]


def on_page(pattern):
    (found,) = set(re.findall(pattern, PAGE))
    return found


def table(heading):
    """The rows by the driver's name, each with its other cells."""
    lines = PAGE[PAGE.index(heading):].partition("\n\n")[0].splitlines()[2:]
    rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    return {name.partition(",")[0]: cells for name, *cells in rows}


TESTED = table("| Driver | Tested |")


class VerifyingClient(Client):
    def __init__(self, driver, *options, modes=("busy",), **more):
        super().__init__(driver, *options, modes=modes, **more)

    def string(self, cluster, form):
        text = super().string(cluster, form)
        if form == "node":
            return json.dumps({**json.loads(text), "ssl": {"ca": Path(cluster.directory, "ca.crt").read_text()}})
        verifying = on_page(r"replace the `sslmode` option by `(\S+)`")
        if self.driver == "postgres.js 3":
            verifying = verifying.partition("&")[0]
        assert "sslmode=require" in text
        return text.replace("sslmode=require", verifying)

    def command(self, cluster):
        variable = ["env", on_page(r"start Node.js with `(\S+)`")] if self.driver == "postgres.js 3" else []
        return [*variable, *super().command(cluster)]


def pooled(driver):
    _, advice = table("| Driver | With a list of hosts |").get(driver, ("", ""))
    return VerifyingClient(driver, "--via=pgbouncer", arguments=re.findall("Pass `(.*)`", advice))


def first_errors(cluster, clients):
    with contextlib.closing(Machine(cluster.network, 99)) as machine:
        for client in clients:
            with client.running(cluster, machine):
                yield wait_for(lambda refused=client: refused.errors("busy"), f"{client} to be refused")[0]


def notes(cluster, *options):
    code, screen = on_terminal([cluster.binary, "-c", cluster.nodes[0].config_path, "dsn", *options], {}, cwd="/",
                               **popen_user())
    assert code == 0, screen
    return screen


def test_the_page_names_the_drivers_and_versions_that_run():
    assert TESTED.keys() == VERSIONS.keys()
    assert sorted(driver for drivers in VERSIONS.values() for driver in drivers) == sorted(WRITER_OF)
    pinned = re.findall(r"\d+\.\d+\.\d+", " ".join((WRITERS / name).read_text() for name in PINS))
    for name, (versions, form, _) in TESTED.items():
        assert set(re.findall(r"\d+\.\d+\.\d+", versions)) <= set(pinned), name
        assert {f"`{WRITER_OF[driver][0]}`" for driver in VERSIONS[name]} == {form}


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
@pytest.mark.skipif(not (HAS_JDBC and NODE_MODULES),
                    reason="needs PGQUORUM_TEST_DRIVERS, PGQUORUM_TEST_NODE_MODULES and pgJDBC")
def test_every_driver_follows_the_primary():
    with application_cluster() as cluster:
        first, ca = cluster.settle(), Path(cluster.directory, "ca.crt")
        vip = cluster.vip.partition("/")[0]
        hikari_option = on_page(r"also set `(validationTimeout=\d+)`")

        with step("dsn prints what the page shows, and names what no string can say"):
            outputs = {form: output for _, form, output in TESTED.values() if output != "The same"}
            for form, output in outputs.items():
                expected = output.replace("10.0.0.100", vip).replace("5432", str(first.pg_port))
                assert printed(cluster, "--via=vip", "-f", form.strip("`")) == expected.strip("`")
            assert hikari_option in notes(cluster, "-f", "jdbc")
            assert "HikariCP" not in notes(cluster, "-f", "jdbc", "--via=vip")
            assert "prepared statements" in notes(cluster, "-f", "uri", "--via=pgbouncer")
            assert "-f pgx" in notes(cluster, "-f", "go", "--via=pgbouncer")

        with step("each refuses a server of another authority"):
            shutil.copy(Authority(cluster, "other").issue("other")["cafile"], ca)
            for error in first_errors(cluster, [VerifyingClient(driver, "--via=vip") for driver in WRITER_OF]):
                assert re.search("certif", error, re.IGNORECASE), error
            shutil.copy(Path(first.raft, "secrets/clients-ca.crt"), ca)

        with step("a list for readers leads to a standby"):
            for error in first_errors(cluster, [VerifyingClient(driver, "--role=replica") for driver in WITH_LISTS]):
                assert "read-only transaction" in error

        with step("a switchover, with a list of hosts and by the virtual IP"):
            clients = [VerifyingClient(driver, "--via=members" if driver in WITH_LISTS else "--via=vip")
                       for driver in WRITER_OF]
            write_through(cluster, clients, cluster.settle(), cluster.switchover)

        with step("a switchover through PgBouncer causes no error"):
            clients = [pooled(driver) for driver in WITH_LISTS]
            write_through(cluster, clients, cluster.settle(), cluster.switchover)
            assert not {client: errors for client in clients if (errors := client.errors("busy"))}

        with step("a lost host"):
            clients = [VerifyingClient(driver, "--via=vip", modes=MODES) for driver in WRITER_OF]
            hikari = VerifyingClient("HikariCP", "--answer-timeout=2", modes=("idle",), arguments=[hikari_option])
            pull_cable(cluster, [*clients, VerifyingClient("psycopg 3", modes=MODES), hikari], idle_seconds=1)
            assert not [error for error in hikari.errors("idle") if "Connection is not available" in error]
        assert not cluster.crashes()
