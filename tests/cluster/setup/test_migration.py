"""docs/move/patroni.md, followed step by step on a running Patroni cluster."""

import os
import re
import shutil
import stat
from pathlib import Path

import pytest
import yaml

from lab import checkers
from lab.cluster import ROOT, merge
from lab.features.configuration import wait_ttl
from lab.features.patroni_cluster import Patroni, ServerLog
from lab.features.slot_consumer import Consumer
from lab.processes import wait_for

# The cluster's first settings, which patroni.yml still has long after they were changed.
FIRST = {
    "ttl": 20,
    "loop_wait": 1,
    "retry_timeout": 8,
    "postgresql": {
        "use_pg_rewind": True,
        "parameters": {"wal_level": "logical", "archive_mode": "on", "archive_command": "/bin/true"},
    },
}


def managed_parameters():
    """The documented list of what adoption may change."""
    text = Path(ROOT, "docs", "move", "patroni.md").read_text()
    return set(re.findall(r"`(.*?)`", text.split("Only these parameters can change")[1].split("\n\n")[0]))


def settings(node):
    return dict(node.sql("select name, setting from pg_settings"))


def wait_archived(primary, archive):
    """Ends the current segment, and returns its name once it is in the archive."""
    primary.sql("select pg_logical_emit_message(true, 'test', '')")
    name = primary.value("select pg_walfile_name(pg_switch_wal())")
    wait_for((archive / name).exists, f"{name} in the archive")
    return name


def wait_ready(patroni, node):
    """Patroni publishes a member's state a moment after the fact, also when it restarts one to copy a slot."""

    def condition():
        result = patroni.migrate(node, check=False)
        if "ready to migrate (0 errors, 0 warnings)" not in result.stdout:
            raise ValueError(result.stderr)
        return True

    wait_for(condition, f"{node} to be ready")


def prepare_patroni(patroni, archive):
    """Returns the primary. Its members' files are written before the settings that matter are made."""
    cluster = patroni.cluster
    primary = patroni.bootstrap()
    refused = patroni.migrate(cluster.nodes[1], check=False)
    assert refused.returncode == 1 and "on the leader, n1, first" in refused.stderr
    for node in cluster.nodes:
        if node is not primary:
            cluster.give(shutil.copy(Path(primary.directory, "raft.password"), node.directory))
        wait_ready(patroni, node)
    command = f"cp %p {archive}/%f.tmp && mv {archive}/%f.tmp {archive}/%f"
    change = {"synchronous_mode": True,
              "slots": {"cdc": {"type": "logical", "database": "postgres", "plugin": "test_decoding"}},
              "postgresql": {"parameters": {"archive_command": command, "work_mem": "7MB"}}}
    assert primary.rest("/config", "PATCH", change)[0] == 200
    for node in cluster.nodes:
        wait_for(lambda: node.value("select count(*) from pg_replication_slots where slot_name = 'cdc'"), "the slot")
        wait_for(lambda: node.value("show archive_command") == command, "archive_command")
    patroni.wait_members(primary)
    wait_for(lambda: any(node.status("/sync") == 200 for node in cluster.nodes), "a synchronous standby")
    for node in cluster.nodes:
        wait_ready(patroni, node)
    return primary


def move_to_pgquorum(patroni, primary, archive):
    """The synchronous standby's agent comes last, and until then the others must not touch their servers."""
    cluster = patroni.cluster
    synchronous = cluster.node(primary.value("show synchronous_standby_names"))
    order = [primary, next(node for node in cluster.nodes if node not in (primary, synchronous)), synchronous]
    patroni.ctl("pause", "--wait")
    for node in order:
        patroni.stop(node)
    for node in order:
        node.start()
        wait_for(lambda: "adopted the running PostgreSQL" in node.log(), f"adoption on {node}")
        wait_archived(primary, archive)
    assert cluster.wait_healthy() is primary
    wait_for(lambda: synchronous.status("/sync") == 200, "the same synchronous standby")


def move_back(patroni, primary):
    cluster = patroni.cluster
    standbys = [node for node in cluster.nodes if node is not primary]
    cluster.cli("pause", "--wait")
    patroni.ctl("edit-config", "--force", "--replace", "-", input=cluster.cli("show-config").stdout)
    patroni.ctl("edit-config", "--force", "-s", "ttl=30", "-s", "retry_timeout=10",
                "-s", "synchronous_mode_strict=true")
    for node in [primary, *standbys]:
        assert node.stop() == 0
    for node in standbys:
        patroni.start(node)
        wait_for(lambda: node.status("/health") == 200 and node.name in patroni.ctl("list").stdout, f"{node} listed")
    patroni.start(primary)
    patroni.wait_members(primary)
    patroni.ctl("resume", "--wait")
    wait_for(lambda: any(node.status("/sync") == 200 for node in standbys), "Patroni's synchronous standby")
    wait_for(lambda: primary.value("show synchronous_standby_names") in [node.name for node in standbys], "its name")
    patroni.ctl("edit-config", "--force", "-s", "synchronous_mode_strict=false")


def assert_no_client_error(writers):
    writers.wait_writes()
    writers.stop()
    assert [op.error for op in writers.history if op.outcome != checkers.OK] == []


def test_live_migration_failover_and_the_way_back(make_cluster):
    there_and_back(make_cluster(), release=None)


@pytest.mark.parametrize("release", [4, 5])
def test_the_same_with_a_later_patroni(make_cluster, release):
    there_and_back(make_cluster(), release)


def there_and_back(cluster, release):
    archive = Path(cluster.directory, "archive")
    cluster.make_directory(archive)
    with Patroni(cluster, FIRST, release=release) as patroni:
        primary = prepare_patroni(patroni, archive)
        pids = [node.postmaster() for node in cluster.nodes]
        before = {node: settings(node) for node in cluster.nodes}
        logs = {node: ServerLog(node) for node in cluster.nodes}
        senders = "select array_agg(pid order by pid) from pg_stat_replication where application_name like 'n_'"
        walsenders = primary.value(senders)
        first_segment = wait_archived(primary, archive)
        writers = cluster.writers(each=False, limit=60)
        consumer = Consumer(cluster.multi_dsn(), "cdc", writers.table)
        consumer.start()
        try:
            with writers:
                writers.wait_writes()
                move_to_pgquorum(patroni, primary, archive)
                cluster.cli("slots", "wait", "cdc", "--timeout", "100")
                assert_no_client_error(writers)
            consumer.wait_for([op.id for op in writers.ok()])
            assert consumer.errors == []
            assert [node.postmaster() for node in cluster.nodes] == pids
            # From 17 on, slot synchronization needs a dbname, which Patroni 3 does not write.
            if int(before[primary]["server_version_num"]) < 170000:
                assert primary.value(senders) == walsenders
            for node in cluster.nodes:
                changed = {name for name, value in settings(node).items() if before[node].get(name) != value}
                assert changed | logs[node].changed() <= managed_parameters(), node
                assert "restart_after_crash" in logs[node].changed(), "the log does not show changes"
                assert node is primary or "hot_standby_feedback" not in logs[node].changed()
                assert set(node.rest("/patroni")[1]["pending_restart_reason"]) == {"hold_commit_cancel"}
            assert not logs[primary].changed() & {"synchronous_standby_names", "archive_command"}
            last_segment = wait_archived(primary, archive)
            for number in range(int(first_segment, 16), int(last_segment, 16)):
                assert (archive / f"{number:024X}").exists()

            cluster.cli("edit-config", "--force", "-s", "ttl=3", "-s", "loop_wait=1", "-s", "retry_timeout=1")
            wait_ttl(cluster.nodes, 3)
            with cluster.writers(each=False) as writers:
                consumer.prefix = consumer.prefix.replace("writes_1", writers.table)
                consumer.seen.clear()
                writers.wait_writes()
                primary.kill_all()
                successor = cluster.wait_primary(other_than=primary)
                writers.wait_writes()
                primary.start()
                assert cluster.wait_healthy() is successor
            present = successor.value(f"select array_agg(id) from {writers.table}")
            assert checkers.lost_writes(writers.history, present) == []
            consumer.wait_for([op.id for op in writers.ok()])
            wait_archived(successor, archive)

            cluster.cli("slots", "wait", "cdc", "--timeout", "100")
            cluster.wait_sync_standby()
            pids = [node.postmaster() for node in cluster.nodes]
            log = ServerLog(successor)
            with cluster.writers(each=False, limit=60) as writers:
                move_back(patroni, successor)
                assert_no_client_error(writers)
            assert [node.postmaster() for node in cluster.nodes] == pids
            assert "archive_command" not in log.changed()
            assert not re.search(r'"synchronous_standby_names" (removed|changed to "")', log.text()), log.text()
            assert successor.value("select active from pg_replication_slots where slot_name = 'cdc'")
            wait_archived(successor, archive)
        finally:
            consumer.stop()


def test_migrate_checks(make_cluster):
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    node.extra = {"postgresql": {"use_unix_socket": True}}
    with Patroni(cluster, FIRST) as patroni:
        result = patroni.migrate(node, check=False)
        assert result.returncode == 1 and not os.path.exists(node.config_path)
        patroni.bootstrap()
        assert node.rest("/config", "PATCH", {"maximum_lag_on_failover": 4711})[0] == 200
        wait_for(lambda: "4711" in Path(node.data, "patroni.dynamic.json").read_text(), "Patroni's saved settings")
        log = ServerLog(node)

        result = patroni.migrate(node, "--witness", "127.0.0.9:7008")
        assert "two voters" in result.stderr and "pause --wait" in result.stdout
        assert "systemctl mask patroni" in result.stdout and "restart --rolling --pending" in result.stdout
        for text in (result.stdout, cluster.cli("validate-config", "--ignore-listen-port").stderr):
            assert all(words in text for words in ("wait for a standby", "/async", "`synchronous_mode: off`")), text
        assert "pgquorum migrate" in cluster.cli("validate-config", patroni.file(node), check=False).stderr
        written = yaml.safe_load(Path(node.config_path).read_text())
        assert "etcd3" not in written and written["raft"]["partner_addrs"] == ["127.0.0.9:7008"]
        assert written["bootstrap"]["dcs"] == merge(FIRST, {"maximum_lag_on_failover": 4711}) == node.rest("/config")[1]
        password = Path(written["raft"]["password_file"])
        secret = password.read_text().strip()
        assert len(secret) == 48 and secret not in result.stdout + result.stderr
        assert {stat.S_IMODE(os.stat(path).st_mode) for path in (password, node.config_path)} == {0o600}
        assert {os.stat(path).st_uid for path in (password, node.config_path)} == {os.stat(node.data).st_uid}
        assert "(0 errors, 0 warnings)" in patroni.migrate(node, "--force").stdout
        assert password.read_text().strip() == secret
        password.chmod(0o644)
        assert f"{password} holds a secret and is open to every user" in patroni.migrate(node).stderr
        password.chmod(0o600)
        umask = os.umask(0o077)
        try:
            patroni.migrate(node, "--output", Path(node.directory, "etc", "pgquorum.yml"))
        finally:
            os.umask(umask)

        def finding(path, edit, words):
            original = Path(path).read_text()
            Path(path).write_text(edit(original))
            result = patroni.migrate(node, check=False)
            Path(path).write_text(original)
            assert any(line.startswith(words[0]) and words[1] in line for line in result.stderr.splitlines()), result
            assert result.returncode == (words[0] == "error") and ("Remaining" in result.stdout) != result.returncode

        data = Path(node.data)
        finding(data / "pg_hba.conf", lambda text: text + "host app app ::1/128 md5\n", ("error", "overwritten"))
        finding(data / "patroni.dynamic.json", lambda text: text.replace("4711", "1"), ("error", "out of date"))
        finding(data / "postgresql.conf", lambda text: text + "work_mem = '9MB'\n", ("warning", "work_mem would be"))
        finding(node.config_path, lambda text: text.replace("16MB", "24MB"), ("warning", "shared_buffers would change"))
        finding(node.config_path, lambda text: text.replace("username: postgres", "username: x"), ("error", "log in"))
        finding(node.config_path, lambda text: text.replace(f":{patroni.raft_port}", f":{patroni.etcd_port}"),
                ("error", "already in use"))
        finding(patroni.file(node), lambda text: text.replace("scope: demo", "scope: other"), ("error", "'demo'"))
        assert node.rest("/config", "PATCH", {"slots": {"zero": 0}})[0] == 200
        wait_for(lambda: "{type: physical}" in patroni.migrate(node, check=False).stderr, "the slot to be reported")
        assert node.rest("/config", "PATCH", {"slots": None})[0] == 200
        wait_for(lambda: patroni.migrate(node, check=False).returncode == 0, "the error to end")
        assert "own file" in patroni.migrate(node, "--force", "--output", patroni.file(node), check=False).stderr
        assert "SIGHUP" not in log.text()
        patroni.stop(node)
        assert "Patroni does not answer" in patroni.migrate(node, check=False).stderr


def test_migrate_needs_a_named_mode_beside_synchronous_settings(make_cluster):
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    node.extra = {"postgresql": {"use_unix_socket": True}}
    with Patroni(cluster, FIRST) as patroni:
        patroni.bootstrap()

        def assert_stops(words):
            result = patroni.migrate(node, check=False)
            assert result.returncode == 1 and words in result.stderr and "you must choose one" in result.stderr, result
            assert not os.path.exists(node.config_path) and not Path(node.directory, "raft.password").exists()

        node.sql("create role reports; alter role reports set synchronous_commit = remote_apply")
        assert_stops("remote_apply")
        node.sql("drop role reports")
        assert node.rest("/config", "PATCH", {"synchronous_mode_strict": True})[0] == 200
        wait_for(lambda: "strict" in Path(node.data, "patroni.dynamic.json").read_text(), "Patroni's saved settings")
        assert_stops("synchronous_mode_strict")
        patroni.ctl("edit-config", "--force", "-s", "synchronous_mode=off")
        wait_for(lambda: patroni.migrate(node, check=False).returncode == 0, "the named mode to be accepted")
