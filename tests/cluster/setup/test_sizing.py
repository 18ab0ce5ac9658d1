"""`init` sizes PostgreSQL for its host, and `join` tells whether another host fits (docs/reference/postgresql.md).

The disks are file systems in memory, whose size costs nothing until it is used."""

import os
import re
from pathlib import Path

import pytest

from lab import isolation
from lab.features.backups import INIT, backed_up_cluster, backup
from lab.features.configuration import configure
from lab.features.small_disk import mount_disk
from lab.host import CHECK_FAILED, Host
from lab.plain_postgres import bin_dir, major
from lab.postgres_versions import programs_of
from lab.processes import run, wait_for

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")

NEW = ("init", "--address", "127.0.0.1", "--ignore-callers")


def host_with_disk(cluster, name, gigabytes):
    host = Host(cluster, name)
    mount_disk(cluster, f"{host.directory}/disk", round(gigabytes * 1024))
    host.data = f"{host.directory}/disk/data"
    return host


def has_lz4(programs):
    return "--with-lz4" in run([f"{programs}/pg_config", "--configure"]).stdout


def test_a_large_host_and_a_small_one(make_cluster):
    cluster = make_cluster(size=0)
    large, small = host_with_disk(cluster, "n1", 1000), host_with_disk(cluster, "n2", 3)
    one_core = ["taskset", "--cpu-list", min(os.sched_getaffinity(0))]
    result = large.setup(*NEW, before=one_core)
    expected = {"max_wal_size": "8GB", "random_page_cost": "1.1", "effective_io_concurrency": "16",
                "max_worker_processes": "9", "max_parallel_workers": "1", "max_parallel_workers_per_gather": "0",
                "max_parallel_maintenance_workers": "0"}
    expected |= {"max_slot_wal_keep_size": "100GB"} if major() >= 13 else {}
    expected |= {"wal_compression": "lz4"} if has_lz4(bin_dir()) else {}
    assert result["sizing"] == expected
    for words in ("For 1000.0 GB of free disk", "For 1 core:", *(f"{key} = {expected[key]}" for key in expected)):
        assert words in result["stderr"]
    cluster.token = large.complete(*NEW, changed=False)["token"]
    assert {name: large.value(f"show {name}") for name in expected} == expected

    (warning,) = [text for text in small.setup("join", cluster.token)["warnings"] if "max_wal_size" in text]
    small.complete("join", cluster.token, changed=False)
    cluster.settle()
    cluster.cli(*re.search("sudo pgquorum (.*)", warning).group(1).split(), "--force")
    wait_for(lambda: small.value("show max_wal_size") == "256MB", "the smaller WAL")
    result = host_with_disk(cluster, "n3", 3).setup("join", cluster.token)
    assert result["code"] == 0 and "max_wal_size" not in result["stderr"]


def build_without_lz4():
    programs = programs_of(major())
    if not has_lz4(bin_dir()) or has_lz4(programs):
        pytest.skip("needs one version of PostgreSQL with lz4 and without, such as Debian's 15 and conda-forge's")
    return programs


def test_a_build_without_lz4(make_cluster):
    programs = build_without_lz4()
    result = Host(make_cluster(size=0), "m1").setup(*NEW, "--bin-dir", programs)
    assert "wal_compression" not in result["sizing"] and "wal_compression stays off" in result["stderr"]

    cluster = make_cluster(size=0)
    first, second = Host(cluster, "n1"), Host(cluster, "n2")
    join = ("join", first.complete(*NEW)["token"], "--bin-dir", programs, "--ignore-collation")
    result = second.setup(*join)
    assert result["code"] == CHECK_FAILED and "needs a build of PostgreSQL with lz4" in result["error"], result
    configure(cluster, "-p", "wal_compression=off")
    second.complete(*join)
    cluster.wait_caught_up()


def test_a_restore_is_warned_of_a_build_without_lz4(make_cluster):
    programs = build_without_lz4()
    original = backed_up_cluster(make_cluster, size=1)
    said = Host(make_cluster(size=0), "m1").setup(*INIT, original.repository, "--bin-dir", programs)["stderr"]
    assert "built without lz4" in said.partition("Restoring the backup")[0], said


def test_a_backup_keeps_its_settings_on_a_small_disk(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    configure(original, "-p", "max_wal_size=7GB", "-p", "random_page_cost=2")
    wait_for(lambda: "7GB" in Path(original.nodes[0].data, "patroni.dynamic.json").read_text(), "the copy")
    backup(original, "now")
    host = host_with_disk(make_cluster(size=0), "m1", 3)
    result = host.setup(*INIT, original.repository)
    assert "edit-config -p max_wal_size=256MB" in " ".join(result["warnings"]) and "sizing" not in result
    parameters = host.file()["bootstrap"]["dcs"]["postgresql"]["parameters"]
    assert (parameters["max_wal_size"], str(parameters["random_page_cost"])) == ("7GB", "2")


def test_a_tiny_disk_keeps_less_wal(make_cluster):
    cluster = make_cluster(size=0)
    assert host_with_disk(cluster, "n1", 0.75).setup(*NEW)["sizing"]["wal_keep_size"] == "32MB"
    assert "wal_keep_size" not in host_with_disk(cluster, "n2", 3).setup(*NEW)["sizing"]
