"""A test start of PostgreSQL judges its subject, whatever else the data directory holds."""

import subprocess
from pathlib import Path

import pytest

from lab.features.canceled_commits import has_module
from lab.features.configuration import configure, set_in_auto_conf, store
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import wait_for


@pytest.mark.parametrize(("major", "megabytes"), [(13, 64), (18, 1024)])
def test_large_wal_segments(make_cluster, major, megabytes):
    """PostgreSQL's defaults of min_wal_size and max_wal_size are too low for them."""
    cluster = make_cluster(size=1, ttl=20, dcs={"hold_commit_cancel": True})
    (node,) = cluster.nodes
    rules = cluster.dcs.setdefault("postgresql", {})["pg_hba"] = node.config()["postgresql"]["pg_hba"]
    node.extra = {
        "bootstrap": {"initdb": [{"wal-segsize": str(megabytes)}, {"auth-host": "scram-sha-256"}]},
        "postgresql": {"bin_dir": programs_of(major), "pg_hba": None,
                       "parameters": {"min_wal_size": "2GB", "max_wal_size": "2GB"}},
        "restapi": {"authentication": {"username": "admin", "password": "admin"}},
    }
    node.write_config()
    cluster.start().wait_healthy()
    assert node.value("show server_version_num").startswith(str(major)) and has_module(node)

    store(cluster, pg_hba=[*rules, "host all all 127.0.0.1 no-such-method"])
    wait_for(lambda: "pg_hba" in node.rest("/config-status")[1]["refused"], "the refusal of a bad rule")
    assert "no-such-method" not in Path(node.data, "pg_hba.conf").read_text()


def test_alter_system_that_needs_the_other_files(make_cluster):
    """With PostgreSQL's default of max_connections, this value would refuse a start."""
    cluster = init_cluster(make_cluster, size=1)
    node = cluster.primary()
    configure(cluster, "-p", "max_connections=200")
    set_in_auto_conf(node, "superuser_reserved_connections", "120")
    cluster.cli("restart", node.name, "--force")
    cluster.settle()
    assert node.value("show superuser_reserved_connections") == "120" and has_module(node)


def test_one_value_needs_few_runs_of_the_server_program(make_cluster, tmp_path):
    """The owner waits for each. The candidate is read and tried for each role, and then the stored file."""
    cluster = init_cluster(make_cluster, size=1, options=("--ttl", 20))
    node = cluster.primary()
    configure(cluster, "-p", "work_mem=8MB")
    trace, threads = tmp_path / "trace", Path(f"/proc/{node.process.pid}/task")
    with subprocess.Popen(["strace", "-fqq", "-e", "trace=execve", "-o", trace, "-p", str(node.process.pid)]) as tracer:
        try:
            wait_for(lambda: all("TracerPid:\t0\n" not in path.read_text() for path in threads.glob("*/status")),
                     "strace")
            said = cluster.cli("edit-config", "--force", "-p", "work_mem=9MB").stdout
        finally:
            tracer.terminate()
    assert "applied: postgresql.parameters.work_mem" in said and node.value("show work_mem") == "9MB"
    assert 2 <= sum('/postgres", [' in line for line in trace.read_text().splitlines()) <= 8
