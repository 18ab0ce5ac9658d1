"""Turns to reboot, the maintenance window, and `restart-agent` beside a voter that is down."""

import time
from concurrent.futures import ThreadPoolExecutor

from lab.features.backups import UNSCHEDULED, backed_up_cluster, backup
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.procedures import application, assert_rows, everywhere, procedures, restart_agent
from lab.features.reboot import calls, stand_in
from lab.host import init_cluster
from lab.processes import environment, wait_for


def reboot(node, *options, exit_code=0, **more):
    return node.cluster.cli("reboot", *options, node=node, check=False, env=environment(PATH=stand_in(node, exit_code)),
                            **more)


def wait_may_stop(node):
    wait_for(lambda: node.status("/may-stop") == 200, f"the yes of {node}")


def wrong(node):
    return {key: what for key, what in in_api(node).items() if key[1] == "wrong"}


def test_two_hosts_and_a_witness_take_turns(make_cluster):
    cluster = init_cluster(make_cluster, 2, witness=True)
    with application(cluster) as writers, ThreadPoolExecutor() as pool:
        commands = {node: pool.submit(reboot, node) for node in cluster.nodes}
        while commands:
            (node,) = wait_for(lambda: [node for node, command in commands.items() if command.done()], "a turn")
            result = commands.pop(node).result()
            assert (result.returncode, calls(node)) == (0, ["reboot"]), result
            assert node.status("/primary") != 200
            others = [other for other in cluster.nodes if other is not node]
            assert f"{node} has the turn to reboot" in others[0].rest("/may-stop")[1]
            node.stop()
            seen_everywhere(others[0], "member_unreachable", "risk", node)
            writers.wait_writes(70)  # longer than a member may be unreachable without a turn
            assert [wrong(other) for other in others] == [{}, {}]
            assert not any(map(calls, commands))
            node.start()
        wait_may_stop(node)
    assert_rows(cluster.databases(), writers)
    assert [row["state"] for row in procedures(node)] == ["succeeded"] * 3


def test_a_host_that_does_not_return(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    primary, (lost, other) = cluster.settle(), cluster.standbys()

    assert "reboot --cancel" in reboot(other, exit_code=1).stderr
    assert "has the turn already" in reboot(other).stderr and calls(other) == ["reboot"]
    assert reboot(primary, "--cancel").returncode == 0

    assert reboot(lost).returncode == 0
    lost.stop()
    seen_everywhere(primary, "reboot_unfinished", "note", lost)
    assert f"{lost} has the turn to reboot" in reboot(primary, "--timeout=1").stderr and not calls(primary)
    assert "has the turn to reboot" in cluster.cli("restart", "--rolling", "--force", node=other, check=False).stderr
    cluster.cli("backup", "now", node=primary)
    result = restart_agent(cluster, other)
    assert result.returncode == 0 and "for another voter, which is down" in result.stdout, result

    assert reboot(other, "--cancel").returncode == 0
    gone_everywhere(primary, "reboot_unfinished")
    assert f"missing: {lost}" in reboot(primary, "--timeout=1").stderr and not calls(primary)


def test_the_host_with_the_backups_reboots_without_an_alarm(make_cluster):
    cluster = init_cluster(make_cluster)
    holder = cluster.nodes[-1]
    backup(cluster, "setup", f"--repository=member:{holder}{holder.directory}/backups", *UNSCHEDULED)
    assert reboot(holder).returncode == 0
    primary = cluster.settle()
    holder.stop()
    primary.sql("create table t (); select pg_switch_wal()")
    wait_for(lambda: any(code == "archiving_fails" for code, _, _ in in_api(primary)), "a failed archive_command", 120)
    assert wrong(primary) == {}


def test_a_single_host_asks_and_uses_its_window(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    (node,) = cluster.nodes
    result = reboot(node, input="n\n")
    assert result.returncode == 1 and "0 of 1 voters would be left" in result.stdout and not calls(node), result
    assert reboot(node, input="y\n").returncode == 0 and calls(node) == ["reboot"]
    node.stop()
    node.start()
    cluster.settle()
    wait_for(lambda: procedures(node)[-1]["state"] == "succeeded", "the end of the turn")

    assert "such as" in cluster.cli("edit-config", "--force", "-s", "maintenance_window=Sun", check=False).stderr
    apply_in_the_window(cluster)


def test_the_window_applies_a_pending_restart(cluster):
    with application(cluster) as writers:
        apply_in_the_window(cluster)
    assert_rows(cluster.nodes, writers)


def apply_in_the_window(cluster):
    window = time.strftime("%a %H:%M-", time.gmtime()) + time.strftime("%H:%M", time.gmtime(time.time() + 3600))
    configure(cluster, "-s", f"maintenance_window={window}", "-p", "max_connections=123")
    wait_for(lambda: [row["state"] for row in procedures(cluster.nodes[0]) if row["author"] == "maintenance_window"]
             == ["succeeded"], "a rolling restart", 120)
    assert everywhere(cluster, "max_connections") == {"123"}
