"""`pgquorum vip`: one command sets, changes and removes the virtual IP of a cluster made by `init` and `join`."""

import contextlib
import functools
import os
import shutil
from pathlib import Path

import pytest

from lab import isolation
from lab.backends.vip import CAPABILITIES, IPV4, CabledHost, Machine, VipCluster
from lab.features.rotation import presented
from lab.features.sites import join_site, site_cluster
from lab.host import init_cluster, token
from lab.processes import wait_for

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
OTHER = "192.0.2.200/24"


@pytest.fixture
def make(make_cluster):
    return functools.partial(make_cluster, VipCluster)


def addresses(node):
    return {name: row.get("vip", {}).get("address") for name, row in node.cluster.members(node).items()}


def refused(cluster, *arguments, **more):
    """The output of a command that fails, and leaves the setting as it was."""
    before = cluster.nodes[0].rest("/config")[1].get("virtual_ip")
    result = cluster.cli("vip", *arguments, check=False, **more)
    assert result.returncode != 0 and cluster.nodes[0].rest("/config")[1].get("virtual_ip") == before, result.stdout
    return result.stdout + result.stderr


def test_every_host_gets_the_address(make):
    """Also one that is down, and one that joins later. The command runs on a witness."""
    cluster = init_cluster(make, size=2, witness=True, options=("--ttl", 20), host_type=CabledHost)
    primary, down, witness = cluster.nodes
    assert down.stop() == 0
    said = cluster.cli("vip", "set", IPV4, node=witness).stdout
    assert f"n1 has {IPV4} on eth0" in said and "n2 has not confirmed" in said and cluster.holders() == [primary]
    down.start()
    late = CabledHost(cluster, "n3")
    said = late.join(token(primary, "create")["token"])["stderr"]
    assert "with the virtual IP stay valid" in said and "haproxy" not in said.lower(), said
    cluster.settle()
    wait_for(lambda: addresses(primary) == {"n1": IPV4, "n2": IPV4, "n3": IPV4, "w1": None}, "every host to know it")
    assert f"n3 is ready to take {IPV4} on eth0" in cluster.cli("vip").stdout
    for node in (primary, down, late):
        wait_for(lambda: presented(node, node.pg_port, f"{node.directory}/postgresql-ca.crt", cluster.host),
                 f"the address in the certificate of {node}")

    with primary.machine.watch(IPV4) as events:  # a new agent has to read the log before it knows the address
        primary.kill_agent()
        primary.start()
        assert cluster.settle() is primary
        assert set(events()) <= {"set"} and cluster.holders() == [primary]
    cluster.cli("switchover", "--candidate", down.name, "--force")
    wait_for(lambda: cluster.holders() == [down], "the address to move")


def test_the_command_overrides_the_files(make):
    cluster = init_cluster(make, size=2, options=("--vip", IPV4, "--ttl", 20), host_type=CabledHost)
    primary, _ = cluster.nodes
    assert "Clients of 192.0.2.100 will lose" in refused(cluster, "set", OTHER, input="n\n")
    assert "Aborted" in refused(cluster, "remove", input="")
    assert "will lose" not in cluster.cli("vip", "set", IPV4).stdout and cluster.holders() == [primary]
    cluster.cli("vip", "set", OTHER, input="y\n")
    assert primary.machine.has(OTHER) and cluster.holders() == []
    cluster.cli("vip", "remove", "--force")
    wait_for(lambda: not primary.machine.has(OTHER) and not any(addresses(primary).values()), "the removal")
    cluster.cli("edit-config", "--force", "-s", "virtual_ip=")
    wait_for(lambda: cluster.holders() == [primary], "the address of the files")


def test_an_address_that_would_not_work_is_not_kept(make):
    cluster = init_cluster(make, size=2, witness=True, options=("--ttl", 20), host_type=CabledHost)
    primary, standby, _ = cluster.nodes
    assert "prefix length" in refused(cluster, "set", "192.0.2.100")
    assert "is the address of n2" in refused(cluster, "set", f"{standby.address}/24")
    assert "no interface has an address in its subnet" in refused(cluster, "set", "198.51.100.9/24")
    with contextlib.closing(Machine(cluster.network)) as stranger:
        assert f"another machine ({stranger.mac}) has" in refused(cluster, "set", f"{stranger.address}/24")
        assert "the virtual IP is on" not in primary.log()

    undo = standby.edit({"postgresql": {"listen": f"{standby.address}:{standby.pg_port}"}})
    assert "n2 cannot use the virtual IP: PostgreSQL does not listen there" in refused(cluster, "set", IPV4)
    undo()
    for standby.capabilities in ((), CAPABILITIES):
        assert standby.stop() == 0
        standby.start()
        cluster.settle()
        if not standby.capabilities:
            assert "n2 cannot use the virtual IP: the agent needs the capabilities" in refused(cluster, "set", IPV4)
            wait_for(lambda: cluster.holders() == [], "the withdrawal")
    cluster.cli("vip", "set", IPV4)
    assert cluster.holders() == [primary]


def test_each_site_has_its_own(make):
    cluster = site_cluster(make, {"east": 2}, options=("--ttl", 20), host_type=CabledHost)
    primary = cluster.nodes[0]
    cluster.cli("vip", "set", IPV4)
    with contextlib.closing((early := CabledHost(cluster, "west9")).machine):
        result = early.setup("join", token(primary, "create")["token"], "--site", "west", "--vip", OTHER)
    assert not result["changed"] and f"pgquorum vip set {OTHER} --site west" in result["error"]
    assert "no database host yet" in cluster.cli("vip", "set", OTHER, "--site", "west").stdout
    join_site(cluster, "west1", "west", "--vip", OTHER, host_type=CabledHost)
    wait_for(lambda: addresses(primary) == {"east1": IPV4, "east2": IPV4, "west1": OTHER}, "an address for each site")
    assert "--site NAME" in refused(cluster, "set", IPV4)
    cluster.cli("vip", "remove", "--site", "west", "--force")
    wait_for(lambda: addresses(primary) == {"east1": IPV4, "east2": IPV4, "west1": None}, "the removal in one site")
    assert cluster.holders() == [primary]


def test_a_copy_of_the_data_does_not_bring_the_address(make):
    """Both found a cluster from patroni.dynamic.json: the member that has lost its Raft log, and a copy of its data."""
    cluster = init_cluster(make, size=1, options=("--ttl", 20), host_type=CabledHost)
    (node,) = cluster.nodes
    cluster.cli("vip", "set", IPV4)
    wait_for(lambda: IPV4 in Path(node.data, "patroni.dynamic.json").read_text(), "the copy of the settings")
    node.edit({"raft": {"initial_primary": node.name}}, reload=False)

    def found_again():
        for path in Path(node.raft).iterdir():
            if path.name != "secrets":
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        node.start()
        cluster.settle()
        return node.rest("/config")[1].get("virtual_ip")

    assert node.stop() == 0
    assert found_again() == {"address": IPV4}
    wait_for(lambda: cluster.holders() == [node], "the address")

    assert node.stop() == 0
    node.edit({"scope": "staging"}, reload=False)
    assert found_again() is None and cluster.holders() == []
    assert "`pgquorum vip set`" in node.log()
