"""What the owner types and sees of sites: `join --site`, `list`, `explain`, the findings and the virtual IP."""

import functools
import json
import os
import re

import pytest

from lab import isolation
from lab.backends.vip import IPV4, CabledHost, VipCluster
from lab.features.blows import power_cut
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.sites import hosts_in, join_site, site_cluster
from lab.host import Host, init_cluster, token, voters
from lab.processes import run, wait_for
from lab.sql import query

USAGE, UNDECIDED = 2, 3
USUAL = {"no_backups", "no_notifications"}


def sites(node):
    return {site["name"]: site for site in node.rest("/cluster")[1]["sites"]}


def wait_losses(cluster, **expected):
    for node in cluster.nodes:
        wait_for(lambda: {name: site.get("if_lost_code") for name, site in sites(node).items()} == expected,
                 f"{expected} on {node}")


def refused(cluster, code, *options):
    host = Host(cluster, "stranger")
    result = host.setup("join", token(cluster.nodes[0], "create")["token"], *options)
    assert (result["code"], result["changed"], host.files()) == (code, False, []), result
    return result["error"]


def site_mode(cluster):
    return cluster.nodes[0].rest("/config")[1].get("site_mode")


def wait_clean(node, usual=USUAL):
    def clean():
        if found := {key: what for key, what in in_api(node).items() if key[0] not in usual}:
            raise ValueError(found)
        return True

    wait_for(clean, f"no finding on {node}")


def findings_since(node, offset):
    return set(re.findall(r"finding (\w+) began", node.log()[offset:]))


def test_a_cluster_without_sites_gets_a_standby_site(make_cluster, page):
    cluster = init_cluster(make_cluster, options=("--ttl", "10"))
    east, leader = list(cluster.nodes), cluster.primary()
    assert "Site" not in cluster.cli("list", "-e").stdout and "sites" not in leader.rest("/cluster")[1]
    assert "--site: expected 1 to 63 bytes" in refused(cluster, USAGE, "--site", "a/b")
    assert "expected standby, synchronous or labels" in refused(cluster, USAGE, "--site=west", "--site-mode=both")
    assert "have no site: n1, n2, n3" in refused(cluster, UNDECIDED, "--site", "west")
    for node in east:
        node.edit({"site": "east"})
    wait_for(lambda: all(row.get("site") for row in cluster.members().values()), "the sites in the records")
    assert site_mode(cluster) is None

    first, second = (join_site(cluster, f"west{number}", "west") for number in (1, 2))
    assert site_mode(cluster) == "standby" and voters(leader) == ["n1", "n2", "n3"]
    assert (second.joined["voter"], second.joined["failures_tolerated"]) == (False, 1)
    assert "Site east (primary): if lost, writes stop until `pgquorum takeover`" in second.joined["stderr"]
    assert not re.search(r"giving west|synchronous.*west\d", "".join(node.log() for node in east))
    assert "--site NAME" in refused(cluster, UNDECIDED)
    assert "has another" in refused(cluster, USAGE, "--site=west", "--site-mode=synchronous")
    assert "already set up with --site west" in first.setup("join", cluster.token, "--site", "north")["error"]

    cluster.settle()
    wait_losses(cluster, east="takeover_with_loss", west="writes_go_on")
    for node in cluster.nodes:
        wait_clean(node)
    assert " Site west (standby), 0 s behind: if lost, writes go on\n" in cluster.cli("list").stdout
    assert " Site west (standby)" in cluster.cli("explain").stdout
    for verb in ("list", "explain"):
        rows = json.loads(cluster.cli(verb, "-f", "json").stdout)
        assert [row["Site"] for row in rows] == 3 * ["east"] + 2 * ["west"]
    wait_for(lambda: "|   + west2" in cluster.cli("topology").stdout, "the cascade in the topology")
    page.open(first)
    page.shows("#facts", "standby, 0 s behind")
    page.shows("#picture", "site west")

    power_cut([first, second])
    leader.sql("create table behind ()")
    wait_for(lambda: sites(leader)["west"]["lag_seconds"] >= 5, "a growing lag")
    assert re.search(r'^pgquorum_site_lag_seconds\{.*site="west"\} [1-9]', leader.rest("/metrics")[1], re.M)
    assert "the site west is unreachable" in cluster.cli("rotate", "--force", check=False).stderr
    assert "the site west is unreachable" in cluster.cli("upgrade", "--to", "15", "--check", check=False).stdout
    first.start()
    wait_for(lambda: sites(leader)["west"]["lag_seconds"] == 0, "the site to catch up")

    power_cut(east)
    wait_for(lambda: "    pgquorum takeover\n" in cluster.cli("explain", node=first).stdout, "the way out")


def test_a_site_switchover_raises_no_finding(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 2, "west": 2}, witness="", options=("--ttl", "10"))
    for node in cluster.nodes:
        wait_clean(node)
    offsets = {node: len(node.log()) for node in cluster.nodes}
    for site, other in (("west", "east"), ("east", "west")):
        cluster.cli("switchover", "--site", site, "--force")
        cluster.settle()
        wait_losses(cluster, **{site: "takeover_with_loss", other: "writes_go_on"})
    for node, offset in offsets.items():
        assert "(wrong)" not in node.log()[offset:]
        assert not {code for code in findings_since(node, offset) if code.startswith("site") or "voter" in code}
        wait_clean(node, USUAL | {"autovacuum_reset"})  # a note that follows every promotion


def test_the_forecast_for_two_and_two_comes_true(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 2, "west": 2}, "labels")
    leader = cluster.primary()
    cluster.cli("edit-config", "--force", "--set", "site_mode=null")
    wait_losses(cluster, east="takeover_with_loss", west="writes_stop")
    wait_for(lambda: "witness in a third place" in cluster.doctor(), "the host to add")
    assert "from west1, west2. Nothing was changed" in refused(cluster, UNDECIDED, "--site", "west")

    join_site(cluster, "w1", "north", witness=True)
    assert site_mode(cluster) is None
    wait_losses(cluster, east="manual_failover", west="writes_go_on", north="writes_go_on")
    seen_everywhere(leader, "site_no_failover", "risk", words="if the site east is lost")

    cluster.cli("edit-config", "--force", "--set", "site_mode=synchronous")
    wait_losses(cluster, east="failover", west="one_site", north="writes_go_on")
    gone_everywhere(leader, "site_no_failover")
    power_cut(hosts_in(cluster, "east"))
    successor = cluster.wait_primary(other_than=leader)
    seen_everywhere(successor, "sites_lapsed", "wrong", words="only in the site west")
    leader.start()
    gone_everywhere(successor, "sites_lapsed")


def test_join_asks_on_a_terminal(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 1, "west": 1}, "labels")
    cluster.cli("edit-config", "--force", "--set", "site_mode=null")
    host = Host(cluster, "west2")
    words = [cluster.binary, "-c", host.config_path, "join", token(cluster.nodes[0], "create")["token"], "--site=west",
             "--name=west2", "--no-start", "--memory=512MB", "--port", host.pg_port, "--api-port", host.rest_port,
             "--raft-port", host.peer_port, "--data-dir", host.data, "--raft-data-dir", host.raft]
    command = " ".join(map(str, words))
    said = run(["script", "--quiet", "--return", "--command", command, "/dev/null"], input="synchronous\n").stdout
    assert "synchronous state from west1" in said and site_mode(cluster) == "synchronous", said


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_each_site_has_its_virtual_ip(make_cluster):
    west_vip = "192.0.2.200/24"
    cluster = site_cluster(functools.partial(make_cluster, VipCluster), {"east": 2}, options=("--vip", IPV4),
                           host_type=CabledHost)
    first = join_site(cluster, "west1", "west", host_type=CabledHost)
    assert "vip" not in first.file() and f"192.0.2.100:5440,{first.address}:5440/" in first.joined["uri"]
    second = join_site(cluster, "west2", "west", "--vip", west_vip, host_type=CabledHost)
    seen_everywhere(first, "vip_differs", "risk", first, words=f"instead of {west_vip}")
    first.edit({"vip": {"address": west_vip}})
    gone_everywhere(first, "vip_differs")
    assert join_site(cluster, "west3", "west", host_type=CabledHost).file()["vip"] == second.file()["vip"]

    uri = cluster.cli("dsn", "-f", "uri", "--via", "vip").stdout.strip()
    assert "//192.0.2.100:5440,192.0.2.200:5440/" in uri
    cluster.cli("switchover", "--site", "west", "--force")
    login = f"{uri}&user={first.superuser()['username']}&password={first.password()}"
    assert wait_for(lambda: query(login, "select host(inet_server_addr())"), "a session") == [("192.0.2.200",)]
    assert cluster.holders() == []
