"""`pgquorum health`, and the API on loopback."""

import contextlib
import socket
import subprocess

import pytest

from lab import isolation, processes
from lab.backends.debian import ADDRESS, FILE, sh
from lab.cluster import Node
from lab.processes import environment, run, wait_for


def health(node, *words):
    result = node.cluster.cli("health", *words, node=node, check=False)
    assert result.stdout.count("\n") == 1 and result.returncode == result.stdout.startswith("no: "), result
    return result.stdout.strip()


def says(node, check, words):
    wait_for(lambda: words in health(node, check), f"{words!r} from {node}")


def test_one_node(make_cluster):
    cluster = make_cluster(size=1, ttl=20)
    (node,) = cluster.nodes
    assert "the agent does not answer" in health(node, "alive")
    cluster.start()
    says(node, "ready", "yes")
    node.sql("create table written ()")
    assert [health(node, check)[:3] for check in ("alive", "primary")] == ["yes", "yes"]
    says(node, "may-stop", "0 of 1 voters would be left")
    assert node.status("/may-stop") == 503
    assert cluster.cli("health", "well", check=False).returncode == 2
    for variables in ({"PGQUORUM_RAFT_DATA_DIR": node.raft}, {"PATRONI_RESTAPI_LISTEN": f"127.0.0.1:{node.rest_port}"}):
        assert run([cluster.binary, "health", "primary"], env=environment(**variables)).stderr == ""
    frozen = node.freeze_agent()
    assert "the agent does not answer" in health(node, "alive", "--timeout", "1")
    processes.thaw(frozen)


@pytest.mark.parametrize("mode", ["off", "on", "quorum"])
def test_any_member_may_stop_as_soon_as_it_says_so(make_cluster, mode):
    """Each loss follows the first yes after the previous member has returned."""
    cluster = make_cluster(dcs={"synchronous_mode": mode, "synchronous_mode_strict": mode != "off"}).start()
    cluster.wait_healthy()
    asked = cluster.nodes[0]
    with cluster.writers(each=False) as writers:
        for leader, stop in ((False, Node.kill_all), (True, Node.kill_all), (True, Node.stop), (False, Node.stop),
                             (True, Node.kill_all)):
            wait_for(lambda: asked.status("/may-stop") == 200, f"the yes of {asked}", 120)
            victim = next(node for node in cluster.nodes if (node is cluster.primary()) == leader)
            stop(victim)
            writers.wait_writes(limit=30)
            for node in cluster.nodes:
                assert health(node, "may-stop").startswith("no: ")
            victim.start()
            asked = victim
        cluster.wait_healthy()
        cluster.verify(writers, lost_is_allowed=mode == "off")


def test_rolling_stop_of_a_cluster_made_by_init(cluster):
    asked = cluster.nodes[0]
    for victim in cluster.nodes * 2:
        says(asked, "may-stop", "yes")
        victim.kill_all()
        others = [node for node in cluster.nodes if node is not victim]
        primary = wait_for(lambda: next((node for node in others if health(node, "primary").startswith("yes")), None),
                           "a primary", 30)
        assert health(primary, "ready").startswith("yes")
        victim.start()
        asked = victim


def test_broken_link_between_the_standbys(make_cluster):
    """The leader reaches both, so only their reports show that its loss would leave no majority."""
    if isolation.obstacle():
        pytest.skip("needs namespaces")
    cluster = make_cluster(ttl=20).start()
    primary = cluster.wait_healthy()
    says(primary, "may-stop", "yes")
    standby = cluster.standbys()[0]
    assert "its role is replica" in health(standby, "primary")
    one, other = cluster.standbys()
    pids = {f"pid={one.process.pid},", f"pid={other.process.pid},"}
    ports = [line.split()[2].rsplit(":", 1)[1] for line in sh("ss", "-Htnp", "state", "established").stdout.splitlines()
             if any(pid in line for pid in pids) and line.split()[3] in (one.peer_address, other.peer_address)]
    rules = f"tcp sport {{ {', '.join(ports)} }} reject with tcp reset; " \
            f"tcp dport {{ {one.peer_port}, {other.peer_port} }} tcp flags syn reject with tcp reset;"
    sh("nft", "-f", "-", input=f"table ip cut {{ chain input {{ type filter hook input priority 0; {rules} }}; }}")
    try:
        says(primary, "may-stop", "has no connection to")
    finally:
        subprocess.run(["nft", "delete", "table", "ip", "cut"], check=True)
    says(primary, "may-stop", "yes")
    cluster.cli("pause")
    says(primary, "may-stop", "maintenance mode")


def test_api_of_an_init_cluster_is_on_loopback(host):
    def curl(*words):
        return sh("curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", *words, check=False).stdout

    with contextlib.closing(socket.create_server(("127.0.0.1", 8008))):
        assert any("localhost:8008" in warning for warning in host.init("--ignore-callers")["warnings"])
        assert "cannot listen on localhost:8008: address already in use" in host.logs()
        assert sh(host.binary, "health", "primary").stdout.startswith("yes")
    sh(host.binary, "reload", "--force")
    wait_for(lambda: curl("localhost:8008") == curl("127.0.0.1:8008") == "200", "the API on loopback")
    assert curl("-X", "POST", "localhost:8008/reload") == "403"
    assert curl("-X", "POST", "--cacert", FILE.parent / "postgresql-ca.crt", "https://localhost:8008/reload") == "401"
    for user in ("postgres", "nobody"):
        assert sh("runuser", "-u", user, "--", host.binary, "health").stdout.startswith("yes")

    FILE.write_text(FILE.read_text().replace("  listen_loopback: true\n", ""))
    sh(host.binary, "reload", "--force")
    wait_for(lambda: curl("localhost:8008") == "000", "the listener to close")
    assert curl(f"{ADDRESS}:8008") == "200"
