"""A bad setting is reported, and neither weakens a server nor keeps it from starting."""

import os
import shutil
from pathlib import Path

import pytest

from lab.features.configuration import cli, edit, set_in_auto_conf, start_again, started, store
from lab.features.replicas import wait_listed
from lab.processes import run, wait_for

NO_MASK = "host all app 192.0.2.7 scram-sha-256"


def test_refused_values_keep_the_previous_ones(make_cluster):
    good = {"timezone": "CET-1", "synchronous_commit": "remote_apply", "archive_mode": "on",
            "archive_command": "true", "wal_level": "logical", "max_connections": "120", "max_wal_senders": "12",
            "recovery_min_apply_delay": "1ms", "session_preload_libraries": "auto_explain"}
    bad = {"timezone": "Europe/Nowhere", "synchronous_commit": "remote_aply", "archive_mode": "onn",
           "wal_level": "logicl", "max_connections": "200x", "max_wal_senders": "99999999",
           "recovery_min_apply_delay": "soon", "default_with_oids": "on", "synchronous_standby_names": "ANY (",
           "ssl": "on", "session_preload_libraries": "auto_explian"}
    cluster, node = started(make_cluster, **good)
    hba = node.rest("/config")[1]["postgresql"]["pg_hba"]
    store(cluster, parameters={**bad, "work_mem": "7MB"}, pg_hba=hba + [NO_MASK], pg_ident=["map root"])
    for _ in ("after a reload", "after a start"):
        wait_for(lambda: node.value("show work_mem") == "7MB", "the valid change")
        assert {name: node.value(f"show {name}") for name in good} == good
        wait_for(lambda: set(node.rest("/config-status")[1]["refused"]) == {*bad, "pg_hba", "pg_ident"}, "the report")
        wait_listed(cluster, "n1 refuses ")
        status, text = cli(cluster, "doctor")
        assert status == 1 and "pg_hba" in text
        (advice,) = [row["advice"] for row in node.rest("/findings")[1]["findings"] if row["code"] == "config_refused"]
        assert any(advice.endswith(f"to remove it: pgquorum edit-config -p {name}=") for name in bad)
        assert node.metric("config_refused") == 1
        assert NO_MASK not in Path(node.data, "pg_hba.conf").read_text()
        start_again(cluster, node)
    store(cluster, parameters={**dict.fromkeys(bad), **good}, pg_hba=hba, pg_ident=None)
    wait_for(lambda: node.metric("config_refused") == 0, "the report to end")


def test_typos_in_the_members_own_files_are_reported(make_cluster):
    cluster, node = started(make_cluster)
    store(cluster, pg_hba=None)
    with open(Path(node.data, "pg_hba.conf"), "a") as file:
        file.write(NO_MASK + "\n")
    node.extra["postgresql"]["parameters"] = {"log_directory": os.path.join(node.directory, "no", "parent")}
    node.write_config()
    cluster.cli("reload", cluster.scope, "--force")
    wait_listed(cluster, "n1 refuses log_directory, pg_hba: cannot write")
    assert node.rest("/config-status")[1]["refused"]["pg_hba"].startswith("line 8")
    assert node.value("show log_directory") == os.path.join(node.directory, "pglog")


def test_tls_is_never_switched_off(make_cluster):
    cluster, node = started(make_cluster)
    run(["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-subj",
         "/CN=test", "-keyout", "server.key", "-out", "server.crt"], cwd=node.data)
    assert edit(cluster, parameters={"ssl": "on"})[0] == 0
    status, text = edit(cluster, parameters={"ssl_cert_file": "sever.crt"})
    assert status == 1 and "could not load server certificate file" in text
    edit(cluster, "--no-check", parameters={"ssl_cert_file": "sever.crt", "shared_preload_libraries": "missing"})
    start_again(cluster, node)
    node.connect(sslmode="require").close()

    node.stop()
    Path(node.data, "server.crt").unlink()
    node.start()
    wait_listed(cluster, "did not start")
    wait_for(lambda: "could not load server certificate file" in cli(cluster, "list")[1], "the cause")
    assert node.status("/health") == 503


def test_start_falls_back_to_the_last_working_configuration(make_cluster):
    cluster, node = started(make_cluster, archive_mode="on", archive_command="true", wal_level="logical")
    fatal = 'FATAL: could not access file "pg_stat_statement"'
    edit(cluster, parameters={"shared_preload_libraries": "pg_stat_statement", "archive_mode": "off",
                              "wal_level": "replica", "max_connections": 50, "work_mem": "7MB"})
    status, text = cli(cluster, "restart", cluster.scope, "--force")
    assert status == 1 and fatal in text, text
    names = ("archive_mode", "wal_level", "max_connections", "work_mem")
    assert [node.value(f"show {name}") for name in names] == ["on", "logical", "100", "7MB"]

    postmaster = node.postmaster()
    node.kill_agent()
    node.start()
    wait_listed(cluster, f"n1 runs with the last working configuration: {fatal}")
    assert node.postmaster() == postmaster
    status, text = cli(cluster, "doctor")
    assert status == 1 and fatal in text
    assert node.metric("config_fallback") == 1

    edit(cluster, parameters={"shared_preload_libraries": None, "archive_mode": "on", "wal_level": "logical",
                              "max_connections": None})
    wait_for(lambda: node.metric("config_fallback") == 0, "the report to end")
    assert "pending_restart" not in node.rest("/patroni")[1]


@pytest.mark.parametrize(
    "name, value", [("shared_preload_libraries", "missing"), ("superuser_reserved_connections", 500)]
)
def test_fallback_covers_alter_system(make_cluster, name, value):
    cluster, node = started(make_cluster)
    wait_for(Path(node.raft, "postgresql-in-effect.json").exists, "the record")
    wait_for(lambda: node.rest("/config-status")[1]["loaded"], "the first report")
    set_in_auto_conf(node, name, value)
    start_again(cluster, node)
    wait_listed(cluster, f"previous value kept for {name}")


def test_no_fallback_for_other_errors_or_changes_that_took_effect(make_cluster):
    cluster, node = started(make_cluster)
    libraries = node.value("select setting from pg_config where name = 'PKGLIBDIR'")
    library = Path(shutil.copy(Path(libraries, "auto_explain.so"), node.directory))
    edit(cluster, parameters={"shared_preload_libraries": str(library)})
    node.stop()
    obstacle = Path(node.data, "recovery.conf")
    obstacle.touch()
    node.start()
    wait_listed(cluster, "recovery.conf")
    obstacle.unlink()
    cluster.wait_healthy()
    assert node.value("show shared_preload_libraries") == str(library)

    node.stop()
    library.unlink()
    node.start()
    wait_listed(cluster, "did not start: FATAL: could not access file")
    assert node.status("/health") == 503 and "last working" not in node.whole_log()
