"""The real Debezium on a host of its own, set up as docs/logical/debezium.md says, and the judge of its output."""

import contextlib
import json
import os
import re
import subprocess
import threading
from pathlib import Path
from typing import NamedTuple

import pytest

from lab.backends.namespaces import command
from lab.backends.vip import CabledHost, Machine, VipCluster
from lab.cluster import ROOT
from lab.features.haproxy import PRIMARY_PORT, haproxy
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import environment, wait_for
from lab.sql import query
from lab.writer import CREATE, Writers

JARS = os.environ.get("PGQUORUM_TEST_DEBEZIUM")  # scripts/dev/debezium fills it
needs_debezium = pytest.mark.skipif(not JARS or os.geteuid() != 0, reason="needs root and PGQUORUM_TEST_DEBEZIUM")
SHIPPED = Path(ROOT, "conf", "debezium.properties")
JAVA = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx256m")
PASSWORD = "secret-of-debezium"
SLOT_IS_GONE = "this is no longer available on the server"


class Change(NamedTuple):
    operation: str  # "r" in a snapshot, "c" for an insert
    id: int
    lsn: int


def in_app(cluster, *statements):
    return query(cluster.wait_primary().dsn(dbname="app"), *statements)


def declare(cluster, *slots):
    for slot in slots:
        cluster.cli("edit-config", "--force", "-s", f"slots.{slot}={{type: logical, database: app, plugin: pgoutput}}")
    wait_for(lambda: all(generation(cluster, slot) for slot in slots), "the slots")


def has_slot(cluster, slot):
    return bool(cluster.wait_primary().sql("select 1 from pg_replication_slots where slot_name = %s", slot))


def undeclare(cluster, slot):
    cluster.cli("edit-config", "--force", "-s", f"slots.{slot}=null")
    wait_for(lambda: not has_slot(cluster, slot), "the slot to be dropped")


def generation(cluster, slot="cdc"):
    return cluster.wait_primary().rest("/slots")[1]["slots"][slot].get("generation")


def wait_slots(cluster):
    """Returns the primary once a failover would keep every declared slot."""
    cluster.cli("slots", "wait", "--timeout=150", node=cluster.wait_primary(), limit=200)
    return cluster.settle()


@contextlib.contextmanager
def debezium_cluster(major, *options, size=3):
    """Hosts with `init`'s defaults and a virtual IP, the table `events`, its publication and Debezium's role."""
    with VipCluster(size=0) as cluster:
        init_cluster(lambda **_: cluster, size, options=["--vip", cluster.vip, "--database", "app", *options],
                     host_type=CabledHost, bin_dir=programs_of(major))
        cluster.cli("edit-config", "--force", "-p", "wal_level=logical")
        wait_for(lambda: all(member.get("pending_restart") for member in cluster.members().values()), "the setting")
        cluster.cli("restart", "--rolling" if size > 1 else "main", "--pending", "--force", limit=180)
        cluster.settle()
        in_app(cluster, CREATE.format(table="events"), "create publication app for all tables",
               f"create role debezium login replication password '{PASSWORD}' in role pg_read_all_data")
        command(f"{JARS}/bin/javac", *(f"-J{option}" for option in JAVA), "-cp", f"{JARS}/*", "-d", cluster.directory,
                Path(__file__).with_name("writers") / "Changes.java")
        try:
            yield cluster
        except BaseException:
            print(cluster.report())
            raise
        assert not cluster.crashes()


def application(cluster, interval=0.05):
    """Three sessions, so that transactions overlap in the WAL."""
    return Writers([cluster.multi_dsn(dbname="app")] * 3, "events", interval=interval, stays=False)


class Debezium:
    """As a context it runs. `decides` is "offset" or "slot", and `via` is "vip" or "haproxy". The shipped file gets
    this cluster's address, password and slot, and a file for the offsets. `settings` replace others."""

    def __init__(self, cluster, slot="cdc", decides="offset", via="vip", settings=None):
        self.cluster, self.slot, self.decides, self.via = cluster, slot, decides, via
        self.settings = settings or {}
        self.changes = []
        self.config, self.offsets, self.log = (
            Path(cluster.directory, f"{slot}.{suffix}") for suffix in ("properties", "offsets", "log"))
        self.process = self.reader = None
        self.exits = 0  # by itself

    def __repr__(self):
        return f"Debezium on {self.slot} ({self.decides}, {self.via})"

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            self.machine = stack.enter_context(contextlib.closing(Machine(self.cluster.network)))
            if self.via == "haproxy":
                stack.enter_context(haproxy(self.cluster, self.machine))
            self.start()
            self.stack = stack.pop_all()
        return self

    def __exit__(self, kind, *_):
        self.kill()
        self.stack.close()
        if kind:
            lines = [line[:300] for line in self.log.read_text().splitlines() if not line.startswith(("\t", " "))]
            print(f"---- {self}", *lines[-80:], sep="\n")

    def properties(self):
        text = SHIPPED.read_text()
        if self.decides == "slot":
            text = re.sub(r"^#(?=\w)", "", text, flags=re.MULTILINE)  # the later line counts
        host, port = {"haproxy": ("127.0.0.1", PRIMARY_PORT),
                      "vip": (self.cluster.host, self.cluster.nodes[0].pg_port)}[self.via]
        own = {"database.hostname": host, "database.port": port, "database.password": PASSWORD, "slot.name": self.slot,
               "offset.storage.file.filename": self.offsets, **self.settings}
        return text + "".join(f"{key}={value}\n" for key, value in own.items())

    def start(self):
        self.config.write_text(self.properties())
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(
                [*self.machine.enter, f"{JARS}/bin/java", *JAVA, "-Dorg.slf4j.simpleLogger.showDateTime=true",
                 "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS", "-cp", f"{JARS}/*:{self.cluster.directory}",
                 "Changes", self.config],
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, env=environment(), text=True)
        self.reader = threading.Thread(target=self.read)
        self.reader.start()

    def read(self):
        with self.process.stdout as lines:
            for operation, number, lsn in map(str.split, lines):
                self.changes.append(Change(operation, int(number), int(lsn)))

    def wait_exit(self):
        wait_for(lambda: self.process.poll() is not None, f"{self} to end")
        self.reader.join()

    def stop(self):
        self.process.terminate()
        self.wait_exit()

    def kill(self):
        self.process.kill()
        self.wait_exit()

    def start_over(self):
        """With empty tables and no offset, and so with a snapshot."""
        self.changes.clear()
        self.offsets.unlink()
        self.log.write_text("")
        self.start()

    def wait_refusal(self):
        """Until it stops because its slot is younger than its offset."""
        def refused():
            return SLOT_IS_GONE in self.log.read_text() or self.supervise()

        wait_for(refused, f"{self} to refuse its slot", 120)
        self.wait_exit()

    def supervise(self):
        """Debezium gives up if it loses the server while it connects. The manual asks for a restart."""
        if self.process.poll() is not None:
            assert SLOT_IS_GONE not in self.log.read_text(), f"{self} refuses its slot"
            self.exits += 1
            self.reader.join()
            self.start()

    def ids(self):
        return {change.id for change in list(self.changes)}

    def wait_for(self, ids):
        ids = set(ids)

        def delivered():
            self.supervise()
            if absent := ids - self.ids():
                raise ValueError(f"{len(absent)} are missing, first {sorted(absent)[:5]}")
            return True

        wait_for(delivered, f"{self} to deliver", 120)

    def wait_streaming(self):
        wait_for(lambda: self.supervise() or "Processing messages" in self.log.read_text(), f"{self} to stream", 120)

    def offset(self):
        """The file is a serialized Java map, whose one value is JSON."""
        found = re.search(rb'\{[^{}]*"lsn"[^{}]*\}', self.offsets.read_bytes())
        if not found:
            raise ValueError("no offset is stored")
        return json.loads(found[0])

    def position(self):
        """The stored offset, converted by the manual's command."""
        offset = self.offset()
        assert offset["messageType"] == "COMMIT", offset
        conversion, = re.findall(r"^printf .*", Path(ROOT, "docs/logical/debezium.md").read_text(), re.MULTILINE)
        return command("bash", "-c", f"n={offset['lsn_commit']}; {conversion}").strip()

    def wait_stored(self):
        """Returns the number of changes so far, once the offset is past their commits."""
        count = len(self.changes)
        wait_for(lambda: self.supervise() or len(self.changes) > count, f"another change from {self}")
        last = max(change.lsn for change in self.changes[:count + 1])
        wait_for(lambda: self.supervise() or self.offset()["lsn_commit"] > last, f"{self} to store its offset")
        return count


def missing(debezium, writers):
    return sorted({op.id for op in writers.ok()} - debezium.ids())


def out_of_order(debezium, writers):
    """Rows that first arrived after a row whose insert began only when theirs was acknowledged."""
    acknowledged = {op.id: op for op in writers.ok()}
    late, newest_begun = [], 0
    for number in dict.fromkeys(change.id for change in debezium.changes if change.operation == "c"):
        if op := acknowledged.get(number):
            if op.ended < newest_begun:
                late.append(number)
            newest_begun = max(newest_begun, op.begun)
    return late


def repeated(debezium, stored):
    """Rows that came again although they were among the first `stored` changes. A snapshot's may come again."""
    earlier = {change.id for change in debezium.changes[:stored] if change.operation == "c"}
    return [change.id for change in debezium.changes[stored:] if change.id in earlier]
