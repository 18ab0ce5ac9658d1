"""The virtual IP, on hosts with their own network namespaces."""

import contextlib
import os
import re
import resource
import shutil
import signal
from pathlib import Path

import pytest

from lab import isolation, processes
from lab.backends.vip import IPV4, IPV6, CabledHost, Machine, VipCluster, command, served_by
from lab.features.vip import always, closed_by_server, never_twice
from lab.processes import wait_for

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


@pytest.fixture
def make():
    with contextlib.ExitStack() as stack:
        made = []

        def make_one(**options):
            made.append(stack.enter_context(VipCluster(**options)))
            return made[-1]

        yield make_one
        assert not [line for cluster in made for line in cluster.crashes()]


def wait_renewals(cluster, node, number):
    with node.machine.watch(cluster.vip) as events:
        wait_for(lambda: events().count("set") >= number, f"{number} renewals")


@pytest.mark.parametrize("vip", [IPV4, IPV6])
def test_a_new_address_that_a_neighbour_has(make, vip):
    """Neither `init` nor a reload takes it."""
    cluster = make(size=1, vip=vip, ttl=20)
    node, = cluster.nodes
    node.extra = {"vip": None}
    node.write_config()
    cluster.start().wait_healthy()
    with contextlib.closing(Machine(cluster.network, 50)) as stranger:
        stranger.ip("address", "add", vip, "dev", "eth0", *(["nodad"] if vip == IPV6 else []))
        with contextlib.closing((founder := CabledHost(cluster, "n9")).machine):
            result = founder.setup("init", "--vip", vip)
        assert (result["code"], result["changed"]) == (1, False) and stranger.mac in result["error"]

        node.extra = {}
        node.write_config()
        node.process.send_signal(signal.SIGHUP)
        wait_for(lambda: f"another machine ({stranger.mac}) has" in cluster.doctor(), "the refusal")
        assert cluster.holders() == [] and "the virtual IP is on" not in node.log()
    wait_for(lambda: cluster.holders() == [node] and "error" not in node.vip(), "the address, once it is free")


def test_lost_lease(make):
    cluster = make().start()

    def takes_over(old):
        new = cluster.wait_primary(other_than=old)
        assert not old.machine.has(cluster.vip)
        served_by(cluster, new)
        return new

    old = cluster.wait_healthy()
    served_by(cluster, old)
    with never_twice(cluster):
        idle = old.connect(host=cluster.host)
        old.kill_postmaster()
        wait_for(lambda: closed_by_server(idle), "the client to see the crash")
        wait_for(cluster.primary, "a primary")
        old = cluster.wait_healthy()
        served_by(cluster, old)

        with old.machine.watch(cluster.vip) as events:
            old.kill_agent()
            takes_over(old)
            assert events()[-1] == "removed", "by the guard"
        old.start()

    old = cluster.wait_healthy()
    with old.machine.watch(cluster.vip) as events:
        old.freeze_all()
        wait_for(lambda: not old.machine.has(cluster.vip), "the end of its lifetime")
        wait_for(lambda: events()[-1] == "expired", "the kernel's notice")


def test_survives_the_agent(make, neighbour):
    """A restart, an upgrade, a frozen guard and a pause. One node: nothing else could have the address."""
    cluster = make(size=1, ttl=8)
    cluster.nodes[0].binary = shutil.copy(neighbour, os.path.join(cluster.directory, "pgquorum-released"))
    node = cluster.start().wait_healthy()
    served_by(cluster, node)

    def restart(binary):
        if node.running():
            node.kill_agent()
        node.binary = shutil.copy(binary, os.path.join(cluster.directory, f"pgquorum-{node.process.pid}"))
        node.start()
        cluster.wait_healthy()

    postmaster = node.postmaster()
    with always(cluster.holders, "the address was dropped"):
        restart(cluster.binary)
        guard = node.guard()
        restart(cluster.binary)
        assert node.guard() == guard
        restart(other_build(cluster))
        assert node.guard() != guard
        frozen = processes.freeze(lambda: [node.guard()])
        wait_renewals(cluster, node, 2)
        processes.thaw(frozen)

        cluster.cli("pause", "--wait")
        assert node.stop() == 0
        wait_renewals(cluster, node, 6)  # longer than one lifetime
        restart(cluster.binary)
        cluster.cli("resume", "--wait")

    served_by(cluster, node)
    assert node.postmaster() == postmaster

    cluster.cli("pause", "--wait")
    guard = node.guard()
    assert node.stop() == 0
    with node.machine.watch(cluster.vip) as events:
        os.kill(postmaster, signal.SIGINT)
        wait_for(lambda: not processes.alive(guard), "the guard to end with the postmaster")
        assert events()[-1] == "removed"


def other_build(cluster):
    """The program with another build ID, so that it replaces the guard."""
    program = Path(cluster.binary).read_bytes()
    at = re.search(b"\4\0\0\0[\10\24]\0\0\0\3\0\0\0GNU\0", program).end()  # lld writes 8 bytes, GNU ld 20
    path = Path(cluster.directory, "pgquorum-other")
    path.write_bytes(program[:at] + bytes(8) + program[at + 8:])
    path.chmod(0o755)
    return path


def test_paused_primary_without_the_lock(make):
    """The operator replaces a primary whose agent was stopped, although it still runs. Its guard hears the new one."""
    cluster = make().start()
    old = cluster.wait_healthy()
    served_by(cluster, old)
    cluster.cli("pause", "--wait")
    assert old.stop() == 0
    wait_renewals(cluster, old, 2)
    new = next(node for node in cluster.nodes if node is not old)
    cluster.cli("failover", "--candidate", new.name, "--unfenced", old.name, "--force", node=new)
    served_by(cluster, cluster.wait_primary(other_than=old))
    assert old.postmaster()


def test_failures_and_reload(make):
    cluster = make(size=2, ttl=5)
    incapable, capable = cluster.nodes
    incapable.capabilities = ()
    cluster.start()

    def lead(node):
        if cluster.wait_healthy() is not node:
            cluster.cli("switchover", "--force")
        assert cluster.wait_healthy() is node

    def reload(node, vip):
        node.extra = {"vip": vip}
        node.write_config()
        node.process.send_signal(signal.SIGHUP)

    lead(capable)
    wait_for(lambda: re.search(rf"risk .* on {incapable}: .*CAP_NET_ADMIN", cluster.doctor()), "an early warning")
    lead(incapable)
    assert re.search(rf"wrong .* on {incapable}: .*CAP_NET_ADMIN", cluster.doctor())
    assert incapable.metric("vip_failing") == 1 and not cluster.holders()

    # An address that it cannot remove delays the release, but not for ever.
    incapable.machine.ip("address", "add", f"{cluster.host}/32", "dev", "eth0", "noprefixroute",
                         "preferred_lft", "0", "valid_lft", "600")
    wait_for(lambda: incapable.vip()["held"], "the address to be seen")
    cluster.cli("switchover", "--force", check=False)  # it may stop waiting first
    cluster.wait_primary(other_than=incapable)
    assert cluster.wait_healthy() is capable
    assert '"phase":"sealed"' in Path(capable.directory, "trace").read_text(), "the lock had to expire"
    assert re.search(rf"wrong .* on {incapable}: cannot remove", cluster.doctor())
    incapable.machine.ip("address", "del", f"{cluster.host}/32", "dev", "eth0")

    capable.machine.ip("address", "del", f"{cluster.host}/32", "dev", "eth0")
    served_by(cluster, capable)
    reload(capable, {"interface": "eth7"})
    wait_for(lambda: capable.vip()["error"] == "the interface eth7 does not exist", "the error")
    capable.machine.ip("address", "add", "192.0.2.77/24", "dev", "eth0")
    reload(capable, {"address": "192.0.2.77/24"})
    wait_for(lambda: "something else has configured" in capable.vip()["error"], "the error")
    reload(capable, {"address": IPV6, "interface": "eth0"})
    wait_for(lambda: capable.machine.has(IPV6), "the new address")
    assert capable.machine.has("192.0.2.77") and not cluster.holders()
    wait_for(lambda: f"{incapable} has the virtual IP {IPV4} instead of {IPV6}" in cluster.doctor(), "the difference")
    reload(capable, None)
    wait_for(lambda: not capable.machine.has(IPV6), "the removal")


def test_guard_without_a_keeper(make):
    cluster = make(size=1, ttl=5)
    (node,) = cluster.nodes
    node.extra = {"vip": None}
    node.write_config()
    cluster.start().wait_healthy()

    def limit_threads(limit):
        processes.run(["prlimit", "--pid", node.guard(), f"--nproc={limit}:"])

    limit_threads(0)
    node.extra = {}
    node.write_config()
    node.process.send_signal(signal.SIGHUP)
    served_by(cluster, node)
    wait_for(lambda: "ERROR: virtual IP: the guard cannot start a thread" in node.log(), "the error in the log")
    wait_for(lambda: re.search(rf"wrong .* on {node}: the guard cannot start a thread", cluster.doctor()), "doctor")
    assert node.metric("vip_failing") == 1

    limit_threads(resource.getrlimit(resource.RLIMIT_NPROC)[0])
    wait_for(lambda: "error" not in node.vip(), "the guard to try again")
    assert len(os.listdir(f"/proc/{node.guard()}/task")) > 1


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL], ids=["agent", "guard"])
def test_exits_with_a_stuck_keeper(make, how):
    cluster = make(size=1)
    (node,) = cluster.nodes
    library, flag = Path(cluster.directory, "stuck_keeper.so"), Path(cluster.directory, "stuck")
    source = Path(__file__).with_name("stuck_keeper.c")
    command("cc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-o", str(library), str(source))
    library.chmod(0o755)
    node.environ = {"LD_PRELOAD": str(library), "STUCK_KEEPER": str(flag),
                    "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}
    served_by(cluster, cluster.start().wait_healthy())
    guard = node.guard()
    flag.touch()
    node.process.send_signal(how)
    code = node.wait_exit(20)
    if how == signal.SIGTERM:
        assert code == 0 and "about the virtual IP has not finished" in node.log()
    wait_for(lambda: not processes.alive(guard), "the guard to exit", 20)
    assert not node.postmaster()
    wait_for(lambda: not cluster.holders(), "the end of the address's lifetime")


def test_host_addresses_change(make):
    cluster = make(size=1, ttl=5).start()
    node = cluster.wait_healthy()
    served_by(cluster, node)
    ip = node.machine.ip

    ip("address", "add", "192.0.2.55/32", "dev", "lo")
    wait_renewals(cluster, node, 2)
    assert cluster.host in ip("address", "show", "dev", "eth0")
    ip("address", "del", "192.0.2.55/32", "dev", "lo")

    # As a DHCP client may do. The kernel takes an interface's first address as the source for such a route.
    ip("address", "del", f"{node.address}/24", "dev", "eth0")
    ip("address", "add", f"{node.address}/24", "dev", "eth0")
    ip("route", "add", "203.0.113.0/24", "dev", "eth0")
    wait_renewals(cluster, node, 2)
    assert f"src {node.address} " in ip("route", "get", "203.0.113.1")

    ip("address", "add", "192.0.2.56/24", "dev", "eth0")
    with node.machine.watch(cluster.vip) as events:
        ip("link", "set", "eth0", "down")
        wait_renewals(cluster, node, 2)
        ip("link", "set", "eth0", "up")
        served_by(cluster, node)
        assert "removed" not in events()


def test_standby_leader(make):
    cluster = make(size=2, ttl=5).start()
    cluster.wait_healthy()
    cluster.cli("edit-config", "--force", "-s", "standby_cluster.host=192.0.2.254", "-s", "standby_cluster.port=1")

    def leader():
        (node,) = [node for node in cluster.nodes if node.status("/standby_leader") == 200]
        return node

    first = wait_for(leader, "a standby leader")
    (second,) = [node for node in cluster.nodes if node is not first]
    served_by(cluster, first)
    wait_for(lambda: cluster.members()[second.name]["state"] == "streaming", f"{second} to follow")
    with never_twice(cluster):
        cluster.cli("switchover", "--force")
        served_by(cluster, second)
    with always(cluster.holders, "the address was dropped"):
        cluster.cli("pause", "--wait")
        assert second.stop() == 0
        wait_renewals(cluster, second, 6)
        second.start()
        wait_for(lambda: leader() is second, "the same leader")
        cluster.cli("resume", "--wait")
    served_by(cluster, second)
