"""A restore onto hosts in the same network as the original, whose agents may set addresses as the package's do."""

import json
import os
from pathlib import Path

import pytest

from lab import isolation
from lab.backends.vip import IPV4, CabledHost, VipCluster
from lab.features.backups import UNSCHEDULED, archive, backup, new_directory
from lab.features.certificates import Company
from lab.features.notifications import Receiver
from lab.features.scripts import script
from lab.features.slot_consumer import Consumer
from lab.features.slots import LOGICAL, wait_copied
from lab.host import init_cluster
from lab.processes import wait_for
from lab.writer import Writers

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
OTHER = "192.0.2.200/24"


class Chat(Receiver):
    def __init__(self):
        super().__init__("192.0.2.254")
        self.callers = set()

    def verify_request(self, _, address):
        self.callers.add(address[0])
        return True


@pytest.fixture
def spare(make_cluster):
    """Makes hosts for a second cluster in the network of the first."""
    cluster, hosts = make_cluster(size=0), []

    def make(original):
        cluster.network = original.network
        hosts.append(CabledHost(cluster, f"n{len(hosts) + 1}"))
        return hosts[-1]

    yield make
    for host in hosts:
        host.machine.close()


def with_an_address(make_cluster, size):
    cluster = init_cluster(lambda size: make_cluster(VipCluster, size=size), size, False, ("--ttl", 20), CabledHost)
    cluster.cli("vip", "set", IPV4)
    cluster.repository = new_directory(cluster)
    return cluster


def contents(repository):
    return {path: path.read_bytes() for path in repository.rglob("*") if path.is_file()}


def test_a_trial_changes_nothing_for_the_original(make_cluster, spare):
    original = with_an_address(make_cluster, size=2)
    calls = new_directory(original, "calls")
    hook = script(original, "hook", f"ip -brief -4 address show eth0 >>{calls}/log\n")
    hooks = {"pre_promote": hook, "before_stop": hook, "callbacks": {"on_start": hook, "on_role_change": hook}}
    with Chat() as chat:
        chat.subscribe(original).subscribe(original, "heartbeat")
        original.cli("edit-config", "--force", "--apply=-", input=json.dumps({"postgresql": hooks}))
        original.cli("edit-config", "--force", "--apply=-", input=json.dumps(LOGICAL))
        original.cli("certificate", "install", "--force", "--name=db.example.com",
                     *Company(original, "company").issue("db.example.com"))
        backup(original, "setup", "--repository", original.repository, *UNSCHEDULED)
        primary = original.settle()
        wait_copied(original)
        table, dsn = original.new_table(), primary.dsn(host=original.host)
        archive(original)
        before, timeline = contents(original.repository), primary.timeline()
        consumer = Consumer(dsn, "cdc", table)
        consumer.start()

        first, second = spare(original), spare(original)
        with first.machine.watch(IPV4) as taken, Writers([dsn], table, limit=60).undisturbed() as writers:
            second.join(first.complete("init", "--ignore-callers", "--from-backup", original.repository)["token"])
            first.cluster.settle().sql("CREATE TABLE only_in_the_copy AS SELECT pg_switch_wal() AS lsn")
            first.cluster.cli("restore", "allow-jobs", "--force", limit=300)
            first.cluster.settle()
            first.cluster.switchover()
            writers.wait_writes()
            assert not taken() and not second.machine.has(IPV4) and original.holders() == [primary]
        original.verify(writers)
        consumer.wait_for(primary.value(f"SELECT array_agg(id) FROM {table}"))
        consumer.stop()
        assert len(consumer.sessions) == 1 and not consumer.errors

        members = {node.address for node in original.nodes}
        assert chat.callers and chat.callers <= members
    logged = Path(calls, "log").read_text()
    assert logged and f"{first.address}/" not in logged and f"{second.address}/" not in logged
    after = contents(original.repository)
    assert {path: after.get(path) for path in before} == before
    assert all(path.name.startswith(f"{timeline:08X}0") for path in after.keys() - before.keys())
    assert "Restorable from" in backup(original, "list").stdout


def test_the_option_vip_wins_over_the_former_address(make_cluster, spare):
    original = with_an_address(make_cluster, size=1)
    backup(original, "setup", "--repository", original.repository, *UNSCHEDULED)
    original.nodes[0].stop()
    host = spare(original)
    with host.machine.watch(IPV4) as taken:
        result = host.complete("init", "--ignore-callers", "--from-backup", original.repository, "--original-gone",
                               "--vip", OTHER)
        wait_for(lambda: host.machine.has(OTHER), "the new address")
        assert not taken() and "address" not in {entry["subject"] for entry in result["not_back"]}
