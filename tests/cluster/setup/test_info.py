"""`pgquorum info`: what a stranger needs to take a cluster over."""

import json
import re
import shlex
from datetime import UTC, datetime, timedelta
from pathlib import Path

from lab.features.backups import backup, new_directory, printed_restore
from lab.host import init_cluster
from lab.processes import run, wait_for
from lab.story import step


def sections(cluster, node):
    """The text of each label."""
    done = cluster.cli("info", node=node)
    return {label: " ".join(text.split()) for label, text in re.findall(r"^(\w+) +(.*\n(?: .*\n)*)", done.stdout, re.M)}


def info(cluster, node):
    return json.loads(cluster.cli("info", "--format=json", node=node).stdout)


def test_a_new_host(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    shown = sections(cluster, node)
    assert shown["Hosts"] == f"n1 {node.address} primary, votes"
    assert shown["Replication"].startswith("none") and shown["Backups"].startswith("none")
    assert shown["Maintenance"].startswith("no window") and shown["Notified"].startswith("nobody")
    assert "Disaster" not in shown and "backups" not in info(cluster, node)
    assert info(cluster, node)["maintenance_reboot"] == "off"
    cluster.cli("edit-config", "--force", "-s", "maintenance_window=Sun 03:00-05:00", "-s", "maintenance_reboot=on")
    assert "hosts reboot then" in sections(cluster, node)["Maintenance"]


def test_a_cluster_in_use_and_in_trouble(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True, options=("--database", "shop"))
    set_up = backup(cluster, "setup", "--repository", str(new_directory(cluster)), "--encrypt", "--keep=9d")
    passphrase = re.search(r"passphrase +(\w+)", set_up.stderr)[1]
    cluster.cli("edit-config", "--force", "-s", "maintenance_window=Sun 03:00-05:00")
    cluster.cli("notify", "command", "/bin/true hidden-token")
    primary = cluster.settle()
    (standby,) = set(cluster.databases()) - {primary}
    wait_for(lambda: "last_test" in info(cluster, standby)["backups"], "the first restore test", limit=180)

    with step("one screen has it all"):
        shown, result = sections(cluster, standby), info(cluster, standby)
        assert f"PostgreSQL {primary.value('SHOW server_version').split()[0]}, pgquorum " in shown["Cluster"]
        assert {each["name"]: each["purpose"] for each in result["members"]} == {
            primary.name: "primary", standby.name: "standby", "w1": "witness"}
        assert re.search(r"shop [\d.]+ MB owned by shop", shown["Databases"])
        assert f"{primary.address}:{primary.pg_port}" in shown["Clients"] and "with TLS" in shown["Clients"]
        assert result["replication"]["synchronous_standbys"] == [standby.name]
        assert "encrypted, kept for 9 days full every 7 days, incremental every day" in shown["Backups"]
        tested = datetime.fromisoformat(result["backups"]["last_test"])
        assert f"last restore test: passed at {tested:%a %F %R} UTC" in shown["Backups"]
        due = datetime.fromisoformat(result["backups"]["next_backup"])
        assert timedelta(minutes=-1) < due - datetime.now(UTC) <= timedelta(days=1) and f"{due:%H:%M}" == "02:00"
        assert shlex.split(result["backups"]["rebuild_command"])[2:] == printed_restore(set_up.stdout)
        assert shown["Maintenance"].startswith("Sun 03:00-05:00 UTC") and shown["Notified"] == "command /bin/true ..."
        ends = min(each["expires"] for each in result["certificates"])
        assert f"for clients: they never end CAs and others: the first ends on {ends[:10]}" in shown["Certificates"]
        assert result["manual"].endswith("/docs/") and result["manual"] in shown["Manual"]

    with step("it shows no secret, but how to read the passphrase"):
        secrets = passphrase, "hidden-token", standby.password(), standby.file()["raft"]["password"]
        assert [secret for secret in secrets if secret in f"{shown} {result}"] == []
        assert run(shlex.split(result["backups"]["passphrase_command"])[1:]).stdout == f"{passphrase}\n"

    with step("a wrong passphrase is called that"):
        wrong = Path(cluster.directory, "wrong")
        wrong.write_text("not the passphrase\n")
        refused = backup(cluster, "setup", f"--passphrase-file={wrong}", check=False)
        said = refused.stdout + refused.stderr
        assert refused.returncode == 1 and "passphrase is wrong" in said and "info file '" not in said, said
        assert "--repository" not in said

    with step("a witness has no passwords, and shows the rest"):
        shown = sections(cluster, cluster.node("w1"))
        assert shown["Databases"].startswith("unknown: run this") and "--from-backup" in shown["Disaster"]

    with step("so does the first host while its agent is down"):
        first = cluster.node("n1")
        assert first.stop() == 0
        assert "--from-backup" in sections(cluster, first)["Disaster"]
        first.start()
        primary = cluster.settle()
        (standby,) = set(cluster.databases()) - {primary}

    with step("so does a standby without a primary and a majority"):
        cluster.node("w1").kill_all()
        primary.kill_all()
        wait_for(lambda: not info(cluster, standby)["quorum"], "the loss of the majority")
        shown = sections(cluster, standby)
        assert "(unreachable)" in shown["Hosts"] and "shop" in shown["Databases"] and "Passphrase" in shown
        assert "--from-backup" in shown["Disaster"]
