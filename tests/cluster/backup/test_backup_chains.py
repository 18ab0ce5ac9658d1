"""Every backup of a chain restores every row, also where an earlier release has spoiled the chain."""

import os
import re
import shutil
from pathlib import Path

import pytest
import yaml

from lab.cluster import ROOT
from lab.features.backups import INIT, archive, backup, new_directory
from lab.features.chains import WARNING, contents, ddl_chain, listed, restore_each, restored, spoiled_cluster
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.restore import restore
from lab.host import Host
from lab.processes import environment, wait_for


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_ddl_during_a_chain_from_a_standby(make_cluster):
    restore_each(make_cluster, *ddl_chain(make_cluster, "--no-blocks"))


@pytest.mark.postgresql("stored_clusters")
def test_a_spoiled_chain_is_restored_whole(make_cluster):
    cluster = spoiled_cluster(make_cluster)
    expected = contents(cluster.primary())
    full, _, spoiled = (row["label"] for row in listed(cluster))
    archive(cluster)

    found, warnings = restored(make_cluster, cluster, f"--backup={spoiled}")
    assert found["postgres", "t"][0] == 0 and WARNING in warnings
    found, warnings = restored(make_cluster, cluster)
    assert found == expected and WARNING not in warnings
    said = backup(cluster, "verify").stdout
    assert full in said and spoiled not in said and WARNING not in said

    assert WARNING in restore(cluster, "--to=latest", f"--backup={spoiled}", "--force").stdout
    restore(cluster, "cancel")
    assert WARNING not in restore(cluster, "--to=latest", "--switch", "--force").stdout
    assert contents(cluster.wait_primary()) == expected


@pytest.mark.postgresql("stored_clusters")
def test_the_manuals_replica_method_avoids_a_spoiled_chain(make_cluster):
    cluster = spoiled_cluster(make_cluster)
    (standby,) = cluster.standbys()
    blocks = re.findall(r"```yaml\n(.*?)```", Path(ROOT, "docs/backup/own-tools.md").read_text(), re.DOTALL)
    (method,) = (yaml.safe_load(block) for block in blocks if "create_replica_methods" in block)
    programs = new_directory(cluster, "programs")
    config = Path(standby.raft, "backup/pgbackrest.conf")
    (programs / "pgbackrest").write_text(f'#!/bin/sh\necho "$@" >>{programs}/calls\n'
                                         f'PGBACKREST_CONFIG={config} exec {shutil.which("pgbackrest")} "$@"\n')
    (programs / "pgbackrest").chmod(0o755)
    standby.stop()
    standby.environ = {"PATH": f"{programs}:{environment()['PATH']}"}
    method["postgresql"]["create_replica_methods"] = ["pgbackrest"]
    standby.edit(method)
    standby.start()
    cluster.settle()
    cluster.cli("reinit", "main", standby.name, "--force", "--wait", limit=300)
    cluster.settle()
    assert "restore" in (programs / "calls").read_text()
    assert contents(standby) == contents(cluster.primary())


@pytest.mark.postgresql("stored_clusters")
def test_a_spoiled_chain_is_a_last_resort_and_is_not_extended(make_cluster):
    cluster = spoiled_cluster(make_cluster)
    primary = cluster.primary()
    _, second, spoiled = listed(cluster)
    seen_everywhere(primary, "backup_doubtful", "risk", words=spoiled["label"])
    (segment,) = cluster.repository.rglob(f"{second['wal_start']}-*")
    segment = segment.rename(f"{segment}.zst")  # the stored repository is not compressed, so pgBackRest would read it
    segment.write_bytes(b"damaged")
    refusal = Host(make_cluster(size=0), "spare").setup(*INIT, cluster.repository)["error"]
    assert f"--backup {spoiled['label']}" in refusal and WARNING in refusal
    segment.unlink()
    assert WARNING in restored(make_cluster, cluster)[1]

    for _ in range(2):
        backup(cluster, "now")
    gone_everywhere(primary, "backup_doubtful")
    wait_for(lambda: len(listed(cluster)) == 5, "the last backup in the list")
    assert [row["type"] for row in listed(cluster)[3:]] == ["full", "incr"]
    found, warnings = restored(make_cluster, cluster)
    assert found == contents(primary) and WARNING not in warnings
