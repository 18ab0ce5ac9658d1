"""S185: a release stores keys that it does not know, and a later one may refuse their values. 0.2.0 knows neither
virtual_ip nor backup."""

from pathlib import Path

import pytest

from lab.features import stored
from lab.features.backups import new_directory
from lab.features.configuration import cli, start_again
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.processes import wait_for

pytestmark = pytest.mark.postgresql("stored_clusters")


def upgraded(make_cluster, name):
    """stored_clusters.py has the values that 0.2.0 was given."""
    cluster = stored.resumed(make_cluster, f"0.2.0-{name}")
    return cluster, cluster.nodes[0]


def test_the_other_settings_stay(make_cluster):
    cluster, node = upgraded(make_cluster, "invalid-virtual-ip")
    start_again(cluster, node)
    assert node.value("show work_mem") == "7MB"
    wait_for(lambda: node.value("select count(*) from pg_replication_slots where slot_name = 'orders'"), "the slot")
    seen_everywhere(node, "stored_value_invalid", "wrong", words="virtual_ip: expected a map")
    assert cli(cluster, "status")[0] != 0

    cluster.cli("edit-config", "--force", "-p", "work_mem=8MB")
    wait_for(lambda: node.value("show work_mem") == "8MB", "a change of another key")
    assert "virtual_ip: 192.0.2.1" in cluster.cli("show-config").stdout
    assert node.rest("/config", "PATCH", {"virtual_ip": "192.0.2.2"})[0] == 400

    cluster.cli("edit-config", "--force", "-s", "virtual_ip=")
    gone_everywhere(node, "stored_value_invalid")


def test_wal_is_kept_while_the_repository_is_unknown(make_cluster):
    cluster, node = upgraded(make_cluster, "invalid-repository")
    start_again(cluster, node)
    seen_everywhere(node, "stored_value_invalid", "wrong", words="not archived is kept")
    segment = node.value("select pg_walfile_name(pg_switch_wal())")
    node.sql("checkpoint")
    assert node.value("show archive_command") == ""
    assert Path(node.data, "pg_wal/archive_status", f"{segment}.ready").exists()


def test_the_commands_use_the_values_that_the_agents_use(make_cluster):
    """Only the earlier version has a repository, so the command line cannot repair the stored one by itself."""
    cluster = stored.unpacked(make_cluster, "0.2.0-invalid-after-valid-repository")
    new_directory(cluster)
    (node,) = stored.resume(cluster).nodes
    seen_everywhere(node, "stored_value_invalid", "wrong", words="last valid value")

    assert "not set up" not in cluster.cli("restore", "find", check=False).stderr
    edited = cluster.cli("edit-config", "--force", "-p", "work_mem=8MB").stdout
    assert "applied: postgresql.parameters.work_mem" in edited and "not confirmed" not in edited
    assert "repository: nowhere" in cluster.cli("show-config").stdout
    assert node.rest("/config")[1]["backup"]["repository"] == "nowhere"
    assert node.rest("/state")[1]["config"]["backup"]["repository"] == "nowhere"
