"""A day of an owner's commands on a healthy cluster."""

import datetime
import json
import re
from pathlib import Path

import psycopg2
import pytest
import yaml

from lab.features.certificates import SHARED, Authority
from lab.features.configuration import cli, configure, edit, set_in_auto_conf
from lab.features.damaged_pages import CONTENTS, damage, fill, kept_data, scrub
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.procedures import everywhere, refusal, restart_agent
from lab.features.warm import loaded
from lab.processes import environment, wait_for
from lab.sql import query
from lab.story import quiesce, taken_over, under_load, unnoticed, with_long_lease

CALLBACKS = ("on_start", "on_stop", "on_restart", "on_reload", "on_role_change")
HEALTH_CHECKS = {  # the answers of the primary and of a quorum standby
    (200, 503): "/ /primary /master /read-write /leader",
    (503, 200): "/replica /replica?lag=100MB /quorum",
    (503, 503): "/standby-leader /sync /async /no-such-path",
    (200, 200): "/read-only /read-only-quorum /health /liveness /readiness /may-stop /patroni /cluster /config /history"
                " /state /metrics /raft /explain /dashboard /verdict /docs/runbooks/no-primary.md",
    (502, 502): "/failsafe",
    (403, 403): "/logs",
}


def test_operation(cluster):
    under_load(
        with_long_lease(cluster),
        the_owner_inspects_the_cluster,
        monitoring_asks_every_member,
        edit_config_reports_each_setting,
        a_bad_local_file_is_not_loaded,
        another_program_overwrites_the_files,
        a_standby_lacks_a_library,
        a_damaged_standby_is_healed,
        the_standbys_stay_warm,
        callbacks_are_installed,
        a_switchover_is_scheduled,
        a_standby_is_restarted,
        the_primarys_agent_is_replaced,
        requests_work_in_pause,
        a_crash_in_pause_is_left_alone,
        a_database_is_created,
        a_network_is_allowed,
        a_certificate_is_installed,
    )


def the_owner_inspects_the_cluster(cluster, leader, writers):
    standby, other = cluster.standbys()
    voters, table = cluster.cli("list", node=standby).stdout.split("\n", 1)
    assert voters == "voters: n1, n2, n3" and table.startswith(f"+ Cluster: main ({leader.system_id()}) ")
    rows = json.loads(cluster.cli("list", "-f", "json").stdout)
    assert {row["Member"]: row["Role"] for row in rows} == {
        leader.name: "Leader", standby.name: "Quorum Standby", other.name: "Quorum Standby"}
    assert len(cluster.cli("list", "-f", "tsv").stdout.splitlines()) == 4
    assert len(yaml.safe_load(cluster.cli("list", "-f", "yaml").stdout)) == 3
    tree = cluster.cli("topology").stdout.splitlines()
    assert f"| {leader} " in tree[4] and any(f"+ {standby}" in line for line in tree)
    state = json.loads(cluster.cli("state").stdout)
    assert (state["leader"], state["initialize"]) == (leader.name, leader.system_id())
    assert "pgquorum" in cluster.cli("version").stdout

    explained = cluster.cli("explain").stdout
    assert explained.startswith(f"main: {leader} is the leader\n3 of 3 voters answer, 2 are needed\n")
    assert f"takes over in about {state['config']['ttl'] + 1} s" in explained
    wait_for(lambda: cli(cluster, "doctor")[0] == 0, "doctor to find nothing wrong")
    tried = r"has checked logins, .*replication, pg_rewind"
    wait_for(lambda: len(re.findall(tried, cli(cluster, "doctor")[1])) == 3, "doctor to list each member's trials")
    assert set(re.findall(r"^\w+", cli(cluster, "doctor", "--quiet")[1], re.M)) == {"risk"}, "the long lease is one"
    cluster.cli("doctor", "--bundle", "bundle.txt")
    bundle = Path(cluster.directory, "bundle.txt").read_text()
    assert all(f"node {node} of cluster main" in bundle for node in cluster.nodes) and leader.password() not in bundle
    assert [cli(cluster, "health", check)[0] for check in ("alive", "ready", "primary", "well")] == [0, 0, 0, 2]

    assert f"port={leader.pg_port}" in cluster.cli("dsn").stdout
    assert f"port={standby.pg_port}" in cluster.cli("dsn", "-m", standby.name).stdout
    uri = cluster.cli("dsn", "-f", "uri").stdout
    assert all(f":{node.pg_port}" in uri for node in cluster.nodes) and "target_session_attrs=read-write" in uri

    def query(sql, *options):
        return cluster.cli("query", "-U", leader.superuser()["username"], "--dbname=postgres", "-c", sql, *options,
                           env=environment(PGPASSWORD=leader.password()), check=False)

    select = "select pg_is_in_recovery() as standby, null as nothing"
    assert query(select, "-m", standby.name).stdout == "standby\tnothing\nTrue\tNone\n"
    assert json.loads(query(select, "--format", "json").stdout) == [{"standby": False, "nothing": None}]
    wrong = query("select nothing")
    assert wrong.returncode == 1 and "ERROR, SQLSTATE: 42703" in wrong.stdout


def monitoring_asks_every_member(cluster, leader, writers):
    standby = cluster.standbys()[0]
    for codes, paths in HEALTH_CHECKS.items():
        for path in paths.split():
            wait_for(lambda: (leader.status(path), standby.status(path)) == codes, f"{codes} at {path}")
    for method in ("HEAD", "OPTIONS"):
        answers = [node.rest(path, method) for node in (leader, standby) for path in ("/primary", "/replica")]
        assert answers == [(200, ""), (503, ""), (503, ""), (200, "")]
    assert leader.rest("/verdict", "HEAD") == (200, "")
    assert leader.rest("/config", "PATCH", {"pause": True})[0] == 403, "a change needs TLS and the password"

    for node in cluster.nodes:
        document, metrics = node.rest("/patroni")[1], node.rest("/metrics")[1]
        assert (document["state"], document["role"]) == ("running", "primary" if node is leader else "replica")
        assert (document["patroni"]["scope"], document["patroni"]["name"]) == ("main", node.name)
        assert document["server_version"] == int(node.value("show server_version_num"))
        assert document["database_system_identifier"] == leader.system_id()
        labels = f'{{scope="main",name="{node}"}}'
        assert f"patroni_primary{labels} {int(node is leader)}" in metrics
        assert f"patroni_postgres_running{labels} 1" in metrics
    wait_for(lambda: len(leader.rest("/patroni")[1]["replication"]) == 2, "the standbys in the primary's status")


def edit_config_reports_each_setting(cluster, leader, writers):
    before = cluster.cli("show-config").stdout
    set_in_auto_conf(leader, "cpu_tuple_cost", "0.02")
    change = ["-s", "synchronus_mode=on", "-s", "work_mem=16MB", "-p", "wrok_mem=1MB", "-p", "temp_buffers=9MB",
              "-p", "max_connections=120", "-s", "promotion_timeout=20", "-p", "cpu_tuple_cost=0.03",
              "-p", "unix_socket_directories=/tmp"]
    report = [
        "unknown: synchronus_mode: it has no effect; did you mean -s synchronous_mode?",
        "unknown: work_mem: it has no effect; did you mean -p work_mem?",
        "unknown: postgresql.parameters.wrok_mem: it has no effect; did you mean -p work_mem?",
        "applied: postgresql.parameters.temp_buffers",
        "applied: promotion_timeout",
        "needs a restart: postgresql.parameters.max_connections",
        "no effect: postgresql.parameters.unix_socket_directories on n1, n2, n3: overridden by the local file",
    ]
    status, text = cli(cluster, "edit-config", "--dry-run", *change)
    assert status == 0 and [line for line in report if line not in text] == [], text

    status, text = cli(cluster, "edit-config", "--force", "-p", "work_mem=16M", "-p", "max_wal_senders=x", *change)
    assert status == 1 and re.search(r"refused: postgresql.parameters.work_mem.*: invalid value", text), text
    assert "Valid units" in text and re.search("max_wal_senders.*: expected an integer", text)
    assert cli(cluster, "edit-config", "--dry-run", "-s", "ttl=soon")[0] == 1
    for key, lines, error in (("pg_hba", ["host all app 192.0.2.7 scram-sha-256"], "entry 1: invalid IP mask"),
                              ("pg_hba_replica", ["host all all all scram"], "entry 1: invalid authentication method"),
                              ("pg_ident", ["map root postgres", "map root"], "entry 2: missing entry")):
        status, text = edit(cluster, **{key: lines})
        assert status == 1 and re.search(f"refused: postgresql.{key} .*: {error}", text), text
    status, text = edit(cluster, pg_hba=["host all all all scram-sha-256"], agent_rules=False)
    assert status == 1 and "would refuse the login for replication" in text, text
    assert cluster.cli("show-config").stdout == before

    status, text = cli(cluster, "edit-config", "--force", *change)
    assert status == 0 and [line for line in report if line not in text] == [] and "would" not in text, text
    assert f"no effect: postgresql.parameters.cpu_tuple_cost on {leader}: overridden by ALTER SYSTEM" in text, text
    assert everywhere(cluster, "temp_buffers") == {"9MB"}
    pending = {"max_connections": {"old_value": "100", "new_value": "120"}}
    for node in cluster.nodes:
        wait_for(lambda: node.rest("/patroni")[1]["pending_restart_reason"] == pending, f"a pending restart of {node}")
    assert "Not changed" in cli(cluster, "edit-config", "--force", *change)[1]

    versions = json.loads(cluster.cli("show-config", "--versions", "-f", "json").stdout)
    configure(cluster, "--restore", sorted(row["Version"] for row in versions)[-2])
    assert yaml.safe_load(cluster.cli("show-config").stdout) == yaml.safe_load(before)
    wait_for(lambda: not any(row.get("pending_restart") for row in cluster.members().values()), "no pending restart")


def a_bad_local_file_is_not_loaded(cluster, leader, writers):
    standby, other = cluster.standbys()
    assert "valid (0 errors" in cluster.cli("validate-config", "-i", node=standby).stdout
    undo = standby.edit({"log": {"level": "LOUD"}}, reload=False)
    assert "not valid (1 error" in cluster.cli("validate-config", "-i", node=standby, check=False).stdout
    assert f"Reload request received for member {standby}" in cli(cluster, "reload", standby.name, "--force")[1]
    seen_everywhere(other, "reload_failed", "risk", standby)
    undo()
    standby.edit({"tags": {"rack": "two"}}, reload=False)
    cluster.cli("reload", standby.name, "--force")
    gone_everywhere(other, "reload_failed")
    assert standby.status("/replica?tag_rack=two") == 200


def calls(node):
    return Path(node.cluster.directory, f"calls-{node}")


def called(node, *expected):
    """Exactly these callbacks and hooks have run on the node since the last check, apart from on_reload."""
    def lines():
        return [line for line in calls(node).read_text().splitlines() if not line.startswith("on_reload")]

    wait_for(lambda: lines()[-1] == expected[-1], f"{expected} on {node}")
    assert tuple(lines()) == expected
    calls(node).unlink()


def another_program_overwrites_the_files(cluster, leader, writers):
    conf = Path(leader.data, "postgresql.conf")
    conf.write_text(foreign := conf.read_text() + "geqo = off\n")
    leader.sql("select pg_reload_conf()")
    seen_everywhere(leader, "config_overwritten", "note", leader, "postgresql.conf")
    wait_for(lambda: leader.value("show geqo") == "on", "the agent's settings")
    assert Path(leader.raft, "foreign-postgresql.conf").read_text() == foreign


def a_standby_lacks_a_library(cluster, leader, writers):
    standby = cluster.standbys()[0]
    leader.sql("create function handler() returns language_handler language c as 'plpgsql', 'plpgsql_call_handler'")
    wait_for(lambda: standby.value("select to_regproc('handler')"), "the function on the standby")
    installed = standby.value("select setting from pg_config where name = 'PKGLIBDIR'")
    Path(standby.directory, "pg_stat_statements.so").symlink_to(Path(installed, "pg_stat_statements.so"))  # preloaded
    undo = standby.edit({"postgresql": {"parameters": {"dynamic_library_path": str(standby.directory)}}})
    seen_everywhere(leader, "cannot_serve", "risk", standby, "the library plpgsql is missing")
    undo()
    gone_everywhere(leader, "cannot_serve")


def a_damaged_standby_is_healed(cluster, leader, writers):
    contents, standby = fill(cluster), cluster.standbys()[0]
    damage(standby)
    said = scrub(cluster)
    assert f"Member {standby} has damaged pages: 1 in table public.cold in database postgres" in said, said
    assert standby.value(CONTENTS) == contents and not kept_data(standby).exists()


def the_standbys_stay_warm(cluster, leader, writers):
    leader.sql("create table hot (); insert into hot select from generate_series(1, 450000)")
    blocks = leader.value("select pg_relation_size('hot') / 8192")
    cluster.cli("reload", "--force")  # before PostgreSQL 15, the primary then reads its statistics
    wait_for(lambda: all(loaded(node) >= blocks for node in cluster.standbys()), "the standbys to load the table")
    leader.sql("drop table hot")


def callbacks_are_installed(cluster, leader, writers):
    for node in cluster.nodes:
        command = f"""sh -c 'echo $0 $* >> {calls(node)}'"""
        node.edit({"postgresql": {"callbacks": dict.fromkeys(CALLBACKS, command),
                                  **{hook: f"{command} {hook}" for hook in ("before_stop", "pre_promote")}}})
    configure(cluster, "-p", "work_mem=5MB")
    for node in cluster.nodes:
        line = f"on_reload {'primary' if node is leader else 'replica'} main"
        wait_for(lambda: line in calls(node).read_text(), f"{line} on {node}")


def later(seconds):
    return (datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=seconds)).isoformat()


def a_switchover_is_scheduled(cluster, leader, writers):
    candidate, timeline = cluster.standbys()[0], leader.timeline()
    cluster.cli("switchover", "--candidate", candidate.name, "--scheduled", later(3600), "--force")
    assert "Switchover scheduled at: " in cluster.cli("list").stdout
    assert "Success: scheduled switchover deleted" in cluster.cli("flush", "switchover", "--force").stdout
    cluster.cli("switchover", "--candidate", candidate.name, "--scheduled", later(4), "--force")
    assert taken_over(leader, writers, "switchover") is candidate
    called(leader, "before_stop", "on_stop primary main", "on_role_change replica main")
    called(candidate, "pre_promote", "on_role_change primary main")
    (row,) = wait_for(lambda: json.loads(cluster.cli("history", "-f", "json").stdout)[-1:], "a line of history")
    assert (row["TL"], row["New Leader"]) == (timeline, candidate.name)


def a_standby_is_restarted(cluster, leader, writers):
    standby = cluster.standbys()[0]
    before = standby.postmaster()
    with unnoticed(leader, writers):
        assert f"Success: restart on member {standby}" in cluster.cli("restart", standby.name, "--force").stdout
    assert standby.postmaster() != before
    called(standby, "before_stop", "on_restart replica main")


def the_primarys_agent_is_replaced(cluster, leader, writers):
    """The test is the supervisor."""
    assert re.search("not a systemd service|cannot be inspected", refusal(cluster, leader))
    undo = leader.edit({"postgresql": {"bin_dir": "/nowhere/bin"}}, reload=False)
    assert re.search("(?s)/nowhere/.*would not start", refusal(cluster, leader, "--supervised"))
    undo()
    with unnoticed(leader, writers):
        answer = restart_agent(cluster, leader)
    assert (answer.returncode, answer.stdout.splitlines()[-1]) == (0, "PostgreSQL kept running."), answer
    called(leader, "on_start primary main")


def requests_work_in_pause(cluster, leader, writers):
    """A standby is recreated and started, and a switchover needs a candidate."""
    standby = cluster.standbys()[0]
    same_data = standby.watch_data()
    cluster.cli("pause", "--wait")
    wait_for(lambda: "maintenance mode" in cli(cluster, "health", "may-stop")[1], "may-stop to name the pause")
    cluster.cli("reinit", standby.name, "--force", "--wait")
    called(standby, "before_stop", "on_stop replica main", "on_start replica main")
    assert not same_data() and cluster.wait_healthy() is leader
    cluster.wait_quorum()
    status, text = cli(cluster, "switchover", "--force")
    assert status == 1 and "candidate" in text, text
    cluster.cli("switchover", "--candidate", standby.name, "--force")
    assert taken_over(leader, writers, "switchover") is standby
    cluster.cli("resume", "--wait")


def a_crash_in_pause_is_left_alone(cluster, leader, writers):
    others = cluster.standbys()
    cluster.cli("pause", "--wait")
    quiesce(cluster, writers)
    leader.kill_postmaster()
    for node in others:
        wait_for(lambda: node.rest("/state")[1]["lock"]["phase"] == "free", "the release of the lock")
        wait_for(lambda: "automatic failover is off" in node.log(), "the reason in the log")
    assert cluster.primary() is None and leader.postmaster() is None
    cluster.cli("resume", "--wait")


def a_database_is_created(cluster, leader, writers):
    options = ("--read-only-user=reader", "--locale=C", "--encoding=LATIN1", "--format=json")
    made = json.loads(cluster.cli("database", "create", "shop", *options).stdout)

    def ask(who, statement):
        return query(made[f"{who}uri"], statement, password=Path(made[f"{who}password_file"]).read_text().strip())

    ask("", "create table orders as select 7")
    assert ask("read_only_", "table orders") == [(7,)]
    assert ask("", "show server_encoding") + ask("", "show tcp_keepalives_idle") == [("LATIN1",), ("30",)]
    wait_for(lambda: leader.value("select bool_and(xmin is not null) from pg_replication_slots where active"),
             "the standbys' feedback")
    with pytest.raises(psycopg2.Error, match="permission denied|read-only"):
        ask("read_only_", "delete from orders")


def a_network_is_allowed(cluster, leader, writers):
    def rules():
        statement = "select type, netmask, auth_method from pg_hba_file_rules where address = '10.1.0.0'"
        return [node.sql(statement) for node in cluster.nodes]

    cluster.cli("allow", "10.1.0.0/16")
    assert rules() == [[("hostssl", "255.255.0.0", "scram-sha-256")]] * 3
    cluster.cli("allow", "--remove", "10.1.0.0/16")
    assert rules() == [[]] * 3


def a_certificate_is_installed(cluster, leader, writers):
    files = Authority(cluster, "company", days=90).issue(SHARED, leader.address)
    with unnoticed(leader, writers):
        said = cluster.cli("certificate", "install", "--name", SHARED, *files.values()).stderr
    assert "locks out clients" in said and f"//{SHARED}:" in cluster.cli("dsn", "-f", "uri").stdout
    assert Path(files["cafile"]).read_text() in Path(leader.raft, "secrets", "clients-ca.crt").read_text()
    for node in cluster.nodes:
        node.connect(host=SHARED, hostaddr=node.address, sslmode="verify-full", sslrootcert=files["cafile"]).close()
