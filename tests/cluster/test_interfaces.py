"""Every endpoint and every verb answers. What they say in detail is tested with the modules."""

import contextlib
import datetime
import json
import os
import socket

import pytest
import yaml

from lab.cluster import PASSWORD
from lab.processes import environment, run, wait_for


def test_get(shared):
    leader = shared.wait_primary()
    standby = shared.standbys()[0]
    for path, on_primary, on_standby in [
        ("/", 200, 503),
        ("/primary", 200, 503),
        ("/master", 200, 503),
        ("/read-write", 200, 503),
        ("/leader", 200, 503),
        ("/standby-leader", 503, 503),
        ("/replica", 503, 200),
        ("/replica?lag=100MB", 503, 200),
        ("/read-only", 200, 200),
        ("/health", 200, 200),
        ("/liveness", 200, 200),
        ("/readiness", 200, 200),
        ("/sync", 503, 503),
        ("/async", 503, 200),
        ("/no-such-path", 503, 503),
        ("/patroni", 200, 200),
        ("/cluster", 200, 200),
        ("/config", 200, 200),
        ("/history", 200, 200),
        ("/state", 200, 200),
        ("/metrics", 200, 200),
        ("/raft", 200, 200),
        ("/explain", 200, 200),
        ("/dashboard", 200, 200),
        ("/failsafe", 502, 502),
    ]:
        assert leader.rest(path)[0] == on_primary, path
        wait_for(lambda: standby.rest(path)[0] == on_standby, f"{on_standby} at {path} of a standby")


@pytest.mark.parametrize("method", ["HEAD", "OPTIONS"])
def test_checks_without_a_body(shared, method):
    leader = shared.wait_primary()
    standby = shared.standbys()[0]
    assert leader.rest("/primary", method) == (200, "")
    assert leader.rest("/replica", method) == (503, "")
    assert standby.rest("/primary", method) == (503, "")
    assert standby.rest("/replica", method) == (200, "")


def test_status_document(shared):
    leader = shared.wait_primary()
    for node in shared.nodes:
        document = node.rest("/patroni")[1]
        assert document["state"] == "running"
        assert document["role"] == ("primary" if node is leader else "replica")
        assert document["patroni"]["scope"] == shared.scope and document["patroni"]["name"] == node.name
        assert document["server_version"] == int(node.value("show server_version_num"))
        assert document["database_system_identifier"] == leader.system_id()
    standbys = {node.name for node in shared.standbys()}
    wait_for(
        lambda: {row["application_name"] for row in leader.rest("/patroni")[1].get("replication", [])} == standbys,
        "the primary's next status query",
    )


def test_metrics(shared):
    leader = shared.wait_primary()
    for node in shared.nodes:
        text = node.rest("/metrics")[1]
        labels = f'{{scope="{shared.scope}",name="{node.name}"}}'
        assert f"patroni_primary{labels} {int(node is leader)}" in text
        assert f"patroni_postgres_running{labels} 1" in text


def test_unknown_methods_and_bodies(shared):
    node = shared.wait_primary()
    assert node.rest("/nothing", "POST", {})[0] == 501
    assert node.rest("/config", "PATCH", [])[0] == 400
    assert node.rest("/switchover", "POST", {})[0] == 400
    assert node.rest("/switchover", "DELETE") == (404, "no switchover is scheduled")
    assert node.rest("/restart", "DELETE") == (404, "no restarts are scheduled")
    assert node.rest("/sigterm", "POST", {}) == (202, "shutdown scheduled")


def test_configuration_by_rest(shared):
    shared.patch({"test_key": {"a": 1, "b": "two"}}, node=shared.standbys()[0])
    for node in shared.nodes:
        assert node.rest("/config")[1]["test_key"] == {"a": 1, "b": "two"}
    shared.patch({"test_key": None})
    for node in shared.nodes:
        wait_for(lambda: "test_key" not in node.rest("/config")[1], "the key to go")
    status, _ = shared.nodes[0].rest("/config", "PATCH", {"ttl": "soon"})
    assert status == 400
    assert shared.nodes[0].rest("/config")[1]["ttl"] == shared.ttl


def test_parameter_reaches_every_server(shared):
    shared.set_parameter("work_mem", "5MB")
    for node in shared.nodes:
        wait_for(lambda: node.value("show work_mem") == "5MB", f"work_mem on {node}")
    shared.set_parameter("max_connections", "100")
    shared.patch({"postgresql": {"parameters": {"work_mem": None}}})


def test_pending_restart_says_why(shared):
    node = shared.standbys()[0]
    shared.patch({"postgresql": {"parameters": {"max_worker_processes": "9"}}})
    try:
        reason = wait_for(lambda: node.rest("/patroni")[1].get("pending_restart_reason"), "a reason", limit=20)
        assert reason == {"max_worker_processes": {"old_value": "8", "new_value": "9"}}
    finally:
        shared.patch({"postgresql": {"parameters": {"max_worker_processes": None}}})
    wait_for(lambda: "pending_restart" not in node.rest("/patroni")[1], "the request for a restart to go")
    shared.patch({"postgresql": {"parameters": {"max_files_per_process": "900"}}})  # no file has another value
    wait_for(lambda: node.rest("/patroni")[1].get("pending_restart_reason"), "a reason", limit=20)
    shared.patch({"postgresql": {"parameters": {"max_files_per_process": None}}})
    wait_for(lambda: "pending_restart" not in node.rest("/patroni")[1], "the request for a restart to go")


def test_failsafe_members_are_shown_where_it_is_not_needed(shared):
    node = shared.standbys()[0]
    assert node.status("/failsafe") == 502
    shared.patch({"failsafe_mode": True})
    try:
        wait_for(lambda: node.status("/failsafe") == 200, "the members")
        assert set(node.rest("/failsafe")[1]) == {each.name for each in shared.nodes}
        assert "patroni_failsafe_member{" in node.rest("/metrics")[1]
    finally:
        shared.patch({"failsafe_mode": None})
    wait_for(lambda: node.status("/failsafe") == 502, "the mode to end")


def test_restart_and_reload_by_rest(shared):
    standby = shared.standbys()[0]
    pid = standby.postmaster()
    assert standby.rest("/reload", "POST", {}) == (202, "reload scheduled")
    assert standby.rest("/restart", "POST", {}, timeout=60) == (200, "restarted successfully")
    assert standby.postmaster() != pid
    shared.wait_healthy()


def test_reinitialize_by_rest(shared):
    leader = shared.wait_primary()
    standby = shared.standbys()[0]
    assert leader.rest("/reinitialize", "POST", {}) == (503, "I am the leader, can not reinitialize")
    pid = standby.postmaster()
    assert standby.rest("/reinitialize", "POST", {}, timeout=60) == (200, "reinitialize started")
    wait_for(lambda: standby.postmaster() not in (None, pid), "the new clone to run")
    assert shared.wait_healthy() is leader


def test_cli_list(shared):
    leader = shared.wait_primary()
    for node in shared.nodes:
        text = shared.cli("list", node=node).stdout
        voters, table = text.split("\n", 1)
        assert set(voters.removeprefix("voters: ").split(", ")) == {node.name for node in shared.nodes}
        assert table.startswith(f"+ Cluster: {shared.scope} ({leader.system_id()}) ")
        assert "| Member | Host" in text
    rows = json.loads(shared.cli("list", "-f", "json").stdout)
    assert {row["Member"]: row["Role"] for row in rows} == {
        node.name: "Leader" if node is leader else "Replica" for node in shared.nodes
    }
    assert len(shared.cli("list", "-f", "tsv").stdout.splitlines()) == 4
    assert len(yaml.safe_load(shared.cli("list", "-f", "yaml").stdout)) == 3


def test_cli_list_by_address_only(shared):
    """Without a configuration file: the nodes are named."""
    node = shared.nodes[0]
    text = run([shared.binary, "-d", f"127.0.0.1:{node.rest_port}", "list"], cwd=shared.directory).stdout
    assert "Leader" in text


def test_cli_configuration(shared):
    shown = yaml.safe_load(shared.cli("show-config").stdout)
    assert shown["ttl"] == shared.ttl
    text = shared.cli("edit-config", "-s", "test_key=5", "--force").stdout
    assert "Configuration changed" in text and "+test_key: 5" in text
    assert yaml.safe_load(shared.cli("show-config").stdout)["test_key"] == 5
    assert "Not changed" in shared.cli("edit-config", "-s", "test_key=5", "--force").stdout
    shared.cli("edit-config", "-s", "test_key=null", "--force")
    assert "test_key" not in yaml.safe_load(shared.cli("show-config").stdout)


def test_cli_history_and_state(shared):
    leader = shared.wait_primary()
    target = shared.standbys()[0]
    shared.cli("switchover", "--candidate", target.name, "--force")
    shared.wait_healthy()
    wait_for(lambda: json.loads(shared.cli("history", "-f", "json").stdout), "a line of history")
    last = json.loads(shared.cli("history", "-f", "json").stdout)[-1]
    assert last["New Leader"] == target.name
    state = json.loads(shared.cli("state").stdout)
    assert state["leader"] == target.name and state["initialize"] == leader.system_id()
    assert target.name in shared.cli("state", "leader").stdout


def test_cli_members(shared):
    leader = shared.wait_primary()
    standby = shared.standbys()[0]
    tree = shared.cli("topology").stdout.splitlines()
    assert f"| {leader.name} " in tree[4] and any(f"+ {standby.name}" in line for line in tree)
    assert shared.cli("dsn").stdout.strip() == f"host=127.0.0.1 port={leader.pg_port}"
    assert str(standby.pg_port) in shared.cli("dsn", "-m", standby.name).stdout

    answer = shared.cli("reload", shared.scope, standby.name, "--force").stdout
    assert f"Reload request received for member {standby.name}" in answer
    pid = standby.postmaster()
    answer = shared.cli("restart", shared.scope, standby.name, "--force").stdout
    assert f"Success: restart on member {standby.name}" in answer
    assert standby.postmaster() not in (None, pid)
    shared.wait_healthy()
    pid = standby.postmaster()
    answer = shared.cli("reinit", shared.scope, standby.name, "--force").stdout
    assert f"Success: reinitialize for member {standby.name}" in answer
    wait_for(lambda: standby.postmaster() not in (None, pid), "the new clone to run")
    assert shared.wait_healthy() is leader
    assert "No pending scheduled switchover" in shared.cli("flush", shared.scope, "switchover", "--force").stdout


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


def test_scheduled_switchover(shared):
    leader = shared.wait_healthy()
    target = shared.standbys()[0]
    shared.cli("switchover", "--candidate", target.name, "--scheduled", later(3600), "--force")
    assert "Switchover scheduled at: " in shared.cli("list").stdout
    assert "Success: scheduled switchover deleted" in shared.cli("flush", shared.scope, "switchover").stdout
    shared.cli("switchover", "--candidate", target.name, "--scheduled", later(2), "--force")
    assert shared.wait_primary(other_than=leader) is target
    shared.wait_healthy()


def test_cli_explain_doctor_query(shared):
    leader = shared.wait_healthy()
    standby = shared.standbys()[0]
    wanted = f"{shared.scope}: {leader.name} is the leader\n3 of 3 voters answer, 2 are needed\n"
    # On a busy machine a node can be without contact for a moment, and says so.
    text = wait_for(lambda: [said for said in [shared.cli("explain").stdout] if said.startswith(wanted)], "the leader")[0]
    assert "takes over in about 4 s" in text
    wait_for(lambda: shared.cli("doctor", check=False).returncode == 0, "the doctor to be content")
    dsn = shared.cli("dsn", "-f", "uri", "--username", "postgres").stdout.strip()
    assert dsn.count(":") == 4 and "target_session_attrs=read-write" in dsn
    words = ["query", "-U", "postgres", "-c", "select pg_is_in_recovery() as standby, null as nothing"]
    secret = environment(PGPASSWORD=PASSWORD)
    assert shared.cli(*words, env=secret).stdout == "standby\tnothing\nFalse\tNone\n"
    assert shared.cli(*words, "-m", standby.name, env=secret).stdout == "standby\tnothing\nTrue\tNone\n"
    typed = shared.cli(*words, "--format", "json", env=secret).stdout
    assert json.loads(typed) == [{"standby": False, "nothing": None}]
    wrong = shared.cli("query", "-U", "postgres", "-c", "select nothing", env=secret, check=False)
    assert wrong.returncode == 1 and "ERROR, SQLSTATE: 42703" in wrong.stdout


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


def test_generated_configuration(shared):
    """What generate-config writes about a running server is a configuration of it."""
    leader = shared.wait_primary()
    text = shared.cli("generate-config", "--dsn", leader.dsn()).stdout
    config = yaml.safe_load(text)
    assert config["scope"] == shared.scope
    assert config["postgresql"]["data_dir"] == leader.data
    assert config["postgresql"]["pg_hba"] == leader.config()["postgresql"]["pg_hba"]
    assert config["bootstrap"]["dcs"]["postgresql"]["parameters"]["shared_buffers"] == "16MB"
    password = leader.config()["postgresql"]["authentication"]["superuser"]["password"]
    dsn = f"host={leader.address} port={leader.pg_port} user=postgres dbname=postgres"
    asked = shared.cli("generate-config", "--dsn", dsn, input=f"{password}\n")
    assert yaml.safe_load(asked.stdout)["scope"] == shared.scope and "Password: " in asked.stderr


def test_patroni_by_name(shared):
    """Links with the names of Patroni's programs take their arguments."""
    for name in ("patroni", "patronictl"):
        if not os.path.exists(os.path.join(shared.directory, name)):
            os.symlink(shared.binary, os.path.join(shared.directory, name))
    node = shared.nodes[0]
    patroni, patronictl = (os.path.join(shared.directory, name) for name in ("patroni", "patronictl"))
    assert run([patroni, "--version"]).stdout.startswith("patroni 4.")
    assert run([patroni, "--validate-config", node.config_path]).returncode == 0
    assert run([patroni, "-i", node.config_path, "--validate-config"]).returncode == 0
    assert yaml.safe_load(run([patroni, "--generate-sample-config"]).stdout)["bootstrap"]["dcs"]["ttl"]
    assert run([patronictl, "-c", node.config_path, "list", "-f", "json"]).stdout.startswith("[{")
    with open(node.config_path, encoding="utf-8") as file:  # without an argument the environment is the configuration
        same = run([patroni], env=environment(PATRONI_CONFIGURATION=file.read()), check=False)
    assert same.returncode == 1 and f"{node.raft}" in same.stdout + same.stderr
    assert "Config is empty." in run([patroni], check=False).stderr


def test_cli_validate_and_version(shared):
    node = shared.nodes[0]
    assert run([shared.binary, "validate-config", node.config_path], cwd=shared.directory).returncode == 0
    assert "pgquorum" in shared.cli("version").stdout


def test_cli_usage_errors(shared):
    for arguments in (["no-such-verb"], ["list", "--no-such-option"]):
        assert run([shared.binary, *arguments], check=False, cwd=shared.directory).returncode == 2
    assert "switchover" in run([shared.binary, "--help"], cwd=shared.directory).stdout


def test_cli_without_a_running_node(make_cluster):
    cluster = make_cluster(size=1)
    result = cluster.cli("list", check=False)
    assert result.returncode == 1 and str(cluster.nodes[0].rest_port) in result.stderr
