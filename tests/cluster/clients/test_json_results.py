"""`--format json` of the everyday commands: one object on standard output, whose `changed` is true to the effect."""

import json
import os
from functools import partial

import pytest

from lab import isolation
from lab.backends.vip import IPV4, CabledHost, VipCluster
from lab.cluster import BINARY
from lab.features.certificates import SHARED, Company
from lab.features.notifications import TOKEN, Receiver
from lab.features.sites import site_cluster
from lab.host import init_cluster
from lab.processes import on_terminal, popen_user, run, wait_for

CALM = ("--ttl", 20)
USAGE, UNDECIDED = 2, 3
COMMANDS = ["status", "switchover", "failover", "restart", "edit-config", "vip", "certificate", "notify", "version"]


def parsed(done, code, changed):
    result = json.loads(done.stdout)
    assert (done.returncode, result["ok"], result["changed"]) == (code, code == 0, changed), done.stdout + done.stderr
    assert bool(result.get("error")) == (code != 0) and isinstance(result["warnings"], list)
    assert result.get("error") != "see the messages on standard error", done.stderr
    return result


def result_of(cluster, *arguments, code=0, changed=False, secret=None, **more):
    """The standard input says yes to any question, unless the caller has something else for it."""
    done = cluster.cli(*arguments, "--format", "json", check=False, **{"input": "y\n" * 5, **more})
    assert secret is None or secret not in done.stdout + done.stderr
    return parsed(done, code, changed)


def starts(cluster):
    return {node.name: node.value("select pg_postmaster_start_time()") for node in cluster.databases()}


def on_screen(cluster, *arguments):
    """The exit code and the screen of a command on a terminal, at which nobody types."""
    command = [cluster.binary, "-c", cluster.nodes[0].config_path, *arguments, "-f", "json"]
    return on_terminal(command, {}, **popen_user())


@pytest.mark.parametrize("command", [*COMMANDS, "init", "join", "database"])
def test_usage_errors(command):
    for arguments in (["--bogus", "--format", "json"], ["-fjson", "--bogus"], ["--format=json", "-c"]):
        done = run([BINARY, command, *arguments], check=False, as_root=True)
        assert parsed(done, USAGE, False)["error"] in done.stderr
    done = run([BINARY, command, "--format", "xml"], check=False, as_root=True)
    assert (done.returncode, done.stdout) == (USAGE, "")


def test_without_a_cluster(tmp_path):
    for command in COMMANDS:
        more = {"edit-config": ["-s", "ttl=9"], "version": ["main"]}.get(command, [])
        done = run([BINARY, "-c", tmp_path / "none.yml", command, *more, "-f", "json"], check=False, as_root=True)
        assert "none.yml" in parsed(done, 1, False)["error"]


def test_status_and_version(make_cluster):
    cluster = init_cluster(make_cluster, options=CALM)
    ask = partial(result_of, cluster)
    primary, _, lost = cluster.nodes
    status = ask("status")
    assert (status["scope"], status["leader"]) == ("main", primary.name)
    ports = {row["name"]: row["port"] for row in status["members"]}
    assert ports == {node.name: node.pg_port for node in cluster.nodes}
    assert status["addresses"] in cluster.cli("status").stdout and len(status["disks"]) == 3
    assert status["warnings"] == [finding["what"] for finding in status["findings"] if finding["level"] == "risk"]

    version = ask("version")["version"]
    assert cluster.cli("version").stdout == f"pgquorum version {version}\n"
    postgres = primary.value("show server_version").split()[0]
    assert ask("version", "main", primary.name)["members"] == [
        {"name": primary.name, "version": version, "postgresql": postgres}]

    lost.kill_all()
    wait_for(lambda: cluster.cli("status", check=False).returncode == 1, "the alarm")
    status = ask("status", code=1)
    assert status["health"] == "wrong" and lost.name in status["error"]
    assert lost.name in ask("version", "main")["warnings"][0]


def test_switchover_and_failover(make_cluster):
    cluster = init_cluster(make_cluster, options=CALM)
    ask = partial(result_of, cluster)
    first, second, third = cluster.nodes
    first.sql("create unlogged table sessions as select 1")
    before = starts(cluster)
    asked = ask("switchover", code=UNDECIDED)
    assert "--force" in asked["error"] and "public.sessions" in asked["warnings"][0]
    ask("failover", "--candidate", second.name, code=UNDECIDED)
    assert "already the leader" in ask("switchover", "--candidate", first.name, "--force", code=1)["error"]
    scheduled = ask("switchover", "--scheduled", "2099-01-01T03:00+00:00", "--force", changed=True)
    assert scheduled["scheduled_at"].startswith("2099-01-01T03:00") and scheduled["leader"] == first.name
    cluster.cli("flush", "switchover", "--force")
    assert "past" in ask("switchover", "--scheduled", "2001-01-01T03:00", "--force", code=1)["error"]
    assert starts(cluster) == before

    moved = ask("switchover", "--candidate", second.name, "--force", changed=True)
    assert (moved["former_leader"], moved["leader"], moved["restarted"]) == (first.name, second.name, [first.name])
    assert cluster.settle() is second
    ask("failover", "--candidate", third.name, "--force", changed=True)
    assert cluster.settle() is third


def test_switchover_to_a_site(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 2, "west": 1}, mode="standby", options=CALM)
    ask = partial(result_of, cluster, "switchover", "--site")
    ask("west", code=UNDECIDED)
    ask("north", "--force", code=1)
    moved = ask("west", "--force", changed=True)
    assert moved["leader"] == cluster.primary().name == "west1" and "site west" in moved["log"][-1]


def test_restart(make_cluster):
    cluster = init_cluster(make_cluster, options=CALM)
    ask = partial(result_of, cluster, "restart")
    standby = cluster.standbys()[0]
    before = starts(cluster)
    for mode in ([], ["--rolling"], ["--scheduled", "in 2 hours"]):
        ask(*mode, code=UNDECIDED)
    ask("--rolling", "--any", code=USAGE)
    assert ask("--pending", "--force")["restarted"] == []
    assert ask("--rolling", "--pending", "--force")["restarted"] == []
    assert standby.name in ask(standby.name, "--pg-version", "9.5", "--force", code=1)["error"]
    assert ask(standby.name, "--scheduled", "in 2 hours", "--force", changed=True)["scheduled"] == [standby.name]
    cluster.cli("flush", standby.name, "restart", "--force")
    assert starts(cluster) == before

    assert ask(standby.name, "--force", changed=True)["restarted"] == [standby.name]
    cluster.settle()
    assert sorted(ask("--rolling", "--force", changed=True)["restarted"]) == sorted(before)
    cluster.settle()
    broken = cluster.standbys()[0]
    broken.prevent_start()
    failed = ask(broken.name, "--rolling", "--timeout", "5", "--force", code=1, changed=True)
    assert failed["restarted"] == [broken.name] and failed["log"][-1].startswith("Failed")


def test_edit_config(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=CALM)
    ask = partial(result_of, cluster, "edit-config")
    primary = cluster.primary()
    before = primary.rest("/config")[1]
    ask(code=USAGE)
    ask("-p", "work_mem=9MB", code=UNDECIDED)
    ask("--apply", "-", input="ttl: 21\n", code=UNDECIDED)
    tried = ask("-p", "work_mem=9MB", "--dry-run", changed=True)
    assert tried["dry_run"] and [row["result"] for row in tried["settings"]] == ["would be applied"]
    for mode in ("--force", "--dry-run"):
        refused = ask("-p", "work_mem=much", mode, code=1)
        assert "work_mem" in refused["error"] and refused["settings"][0]["members"] == ["n1", "n2"]
    ask("-s", "ttl=soon", "--force", code=1)
    ask("-p", "archive_command=[hunter2", "--force", code=1, secret="hunter2")
    ask(*["-p", "work_mem=9MB"] * 70, code=USAGE)
    assert primary.rest("/config")[1] == before

    stored = ask("-p", "work_mem=9MB", "-p", "archive_cleanup_command=true hunter2", "--force", changed=True,
                 secret="hunter2")
    assert [row["result"] for row in stored["settings"]] == ["applied"] * 2 and not stored["restart_needed"]
    assert [node.value("show work_mem") for node in cluster.nodes] == ["9MB"] * 2
    assert ask("-p", "work_mem=9MB", "--force")["settings"] == []
    later = ask("-p", "shared_buffers=20MB", "-p", "wrok_mem=1MB", "--force", changed=True)
    assert later["restart_needed"] and later["version"] > stored["version"] and "wrok_mem" in later["warnings"][0]
    assert "work_mem" in ask("-p", "work_mem=much", "--no-check", "--force", changed=True)["warnings"][0]


def test_certificate(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=CALM)
    ask = partial(result_of, cluster, "certificate")
    files = Company(cluster, "company").issue(SHARED)
    install = ("install", "--name", SHARED, *files)
    own = ask()["servers"]
    assert [row["member"] for row in own] == ["n1", "n2"]
    ask("remove")
    ask("install", code=USAGE)
    ask("install", *files, code=1)
    code, screen = on_screen(cluster, "certificate", *install)
    assert code == UNDECIDED and "[y/N]" not in screen and ask()["servers"] == own

    installed = ask(*install, changed=True, secret=files[1].read_text().splitlines()[5])
    assert {row["issuer"] for row in installed["servers"]} == {"CN=company"} and "locks out" in installed["warnings"][0]
    assert os.path.exists(installed["ca_file"]) and os.path.exists(installed["both_ca_file"])
    ask(*install)
    assert ask("remove", changed=True)["servers"] == own


def test_notify(make_cluster):
    cluster = init_cluster(make_cluster, size=1, options=CALM)
    ask = partial(result_of, cluster, "notify", secret=TOKEN)
    assert not any(channel["on"] for channel in ask()["channels"])
    ask("test", code=1)
    ask("pigeon", code=USAGE)
    code, screen = on_screen(cluster, "notify", "url")
    assert code == USAGE and "URL: " not in screen
    with Receiver() as receiver, Receiver() as refusing:
        refusing.code = 500
        assert ask("url", input=receiver.url, changed=True)["delivered"] == ["url"]
        ask("url", input=receiver.url)
        ask("url", input=refusing.url, code=1)
        ask("heartbeat", input=receiver.url, changed=True)
        assert sorted(ask("test")["delivered"]) == ["heartbeat", "url"]
        assert {"name": "url", "on": True, "target": receiver.url.replace(TOKEN, "...")} in ask()["channels"]
        ask("off", "url", changed=True)
        ask("off", "url")
        ask("url", input=refusing.url, code=1, changed=True)  # a first set-up is stored although its test fails


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_vip(make_cluster):
    cluster = init_cluster(partial(make_cluster, VipCluster), size=2, options=CALM, host_type=CabledHost)
    ask = partial(result_of, cluster, "vip")
    ask("set", "192.0.2.100", code=USAGE)
    assert "no interface has an address in its subnet" in ask("set", "198.51.100.9/24", code=1)["error"]
    members = ask("set", IPV4, changed=True)["members"]
    assert [(row["address"], row["held"]) for row in members] == [(IPV4, True), (IPV4, False)]
    assert ask("set", IPV4)["members"] == members
    wait_for(lambda: ask()["members"] == members, "every member to publish it")
    assert "will lose their connections" in ask("remove", code=UNDECIDED)["warnings"][0]
    assert cluster.holders() == [cluster.primary()]
    ask("remove", "--force", changed=True)
    wait_for(lambda: cluster.holders() == [], "the removal")
    ask("remove", "--force")
