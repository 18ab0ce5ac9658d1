"""Every endpoint and every verb answers. What they say in detail is tested with the modules."""

import contextlib
import datetime
import json
import socket

import yaml

from lab.cluster import PASSWORD
from lab.processes import environment, run, wait_for


def test_unknown_methods_and_bodies(shared):
    node = shared.wait_primary()
    assert node.rest("/nothing", "POST", {})[0] == 501
    assert node.rest("/config", "PATCH", [])[0] == 400
    assert node.rest("/switchover", "POST", {})[0] == 400
    assert node.rest("/switchover", "DELETE") == (404, "no switchover is scheduled")
    assert node.rest("/restart", "DELETE") == (404, "no restarts are scheduled")
    assert node.rest("/sigterm", "POST", {}) == (202, "shutdown scheduled")


def test_pending_restart_ends_when_the_parameter_is_removed(shared):
    node = shared.standbys()[0]
    shared.patch({"postgresql": {"parameters": {"max_files_per_process": "900"}}})  # no file has another value
    wait_for(lambda: node.rest("/patroni")[1].get("pending_restart_reason"), "a reason", limit=20)
    shared.patch({"postgresql": {"parameters": {"max_files_per_process": None}}})
    wait_for(lambda: "pending_restart" not in node.rest("/patroni")[1], "the request for a restart to go")


def test_hostile_connections(shared):
    """Garbage, halves of requests, silence and refusals, 10,000 times, while the lease goes on."""
    leader = shared.wait_healthy()
    epoch, pid = leader.epoch(), leader.postmaster()
    words = [b"\x16\x03\x01\x02\x00garbage\r\n\r\n", b"GET /primary HTTP/1.1\r\nHost:", b"", b"GET /" + b"x" * 20000]
    words += [b"POST /config HTTP/1.1\r\nContent-Length: 99999999\r\n\r\n", b"GET / HTTP/1.1\r\nX: " + b"y" * 20000]
    held = []
    for number in range(10000):
        client = socket.create_connection(("127.0.0.1", leader.rest_port), timeout=30)
        with contextlib.suppress(OSError):  # the server may have closed already
            client.sendall(words[number % len(words)])
        held.append(client)
        if len(held) == 600:  # more than it serves at once
            for client in held:
                client.close()
            held.clear()
    for client in held:
        client.close()
    assert leader.status("/primary") == 200
    assert (leader.epoch(), leader.postmaster()) == (epoch, pid)


def later(seconds):
    moment = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=seconds)
    return moment.isoformat()


def test_scheduled_restart(shared):
    """Where its conditions hold when its time has come; elsewhere it is dropped."""
    leader = shared.wait_healthy()
    standby = shared.standbys()[0]
    pids = leader.postmaster(), standby.postmaster()
    for node in (leader, standby):
        order = {"schedule": later(2), "role": "replica"}
        assert node.rest("/restart", "POST", order) == (202, "Restart scheduled")
        assert node.rest("/restart", "POST", order)[0] == 409
        assert node.rest("/patroni")[1]["scheduled_restart"]["role"] == "replica"
    wait_for(lambda: standby.postmaster() not in (None, pids[1]), "the scheduled restart")
    wait_for(lambda: "scheduled_restart" not in leader.rest("/patroni")[1], "the leader to drop its own")
    assert leader.postmaster() == pids[0]
    assert "its conditions are not satisfied" in leader.log()
    shared.wait_healthy()
    shared.cli("restart", shared.scope, standby.name, "--scheduled", later(3600), "--force")
    wait_for(lambda: "scheduled_restart" in shared.members()[standby.name], "the others to know of it")
    text = shared.cli("flush", shared.scope, standby.name, "restart", "--force").stdout
    assert f"Success: flush scheduled restart for member {standby.name}" in text


def test_cli_formats(shared):
    """What is asked for by a program says the same in every format."""
    shared.wait_healthy()
    select = "select 1 as one, null as nothing, 'no' as word, 'x: y' as pair, '1.50' as text, true as yes"
    verbs = [["list", "-e"], ["history"], ["show-config", "--versions"], ["slots"], ["explain"], ["doctor"]]
    for verb in [*verbs, ["query", "-U", "postgres", "-c", select]]:

        def answer(form, verb=verb):
            result = shared.cli(*verb, "--format", form, check=False, env=environment(PGPASSWORD=PASSWORD))
            assert result.returncode == 0 or verb == ["doctor"], result.stderr
            return result.stdout

        rows = json.loads(answer("json"))
        assert answer("json").count("\n") == 1, "one line"
        assert len(answer("tsv").splitlines()) == 1 + len(rows)
        for form in ("yaml", "yml"):
            same = yaml.safe_load(answer(form))
            assert [list(row) for row in same] == [sorted(row) for row in rows], verb
            if verb[0] in ("history", "show-config", "query"):  # the others change by themselves
                assert same == rows
        assert answer("pretty")


def test_cli_usage_errors(shared):
    for arguments in (["no-such-verb"], ["list", "--no-such-option"]):
        assert run([shared.binary, *arguments], check=False, cwd=shared.directory).returncode == 2
    assert "switchover" in run([shared.binary, "--help"], cwd=shared.directory).stdout


def test_cli_without_a_running_node(make_cluster):
    cluster = make_cluster(size=1)
    result = cluster.cli("list", check=False)
    assert result.returncode == 1 and str(cluster.nodes[0].rest_port) in result.stderr
