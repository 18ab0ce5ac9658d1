"""Every version opens the Raft directories and the backup that a release wrote. The nodes get no PostgreSQL data, so
no primary overwrites the stored state."""

import json
import shutil
import tarfile
from pathlib import Path

import pytest

from lab.host import token
from lab.processes import wait_for
from stored_release import SITES, STORED, StoredCluster, place_in_sites, replicated_state

pytestmark = pytest.mark.gate

COMMITS = {"0.1.0": "03f9f78", "0.2.0": "c9458f8", "0.3.0": "3b46ea49", "0.4.0": "0c106702", "0.5.0": "4e13a12f",
           "0.6.0": "f9aa6b70", "0.7.0": "ff35119b", "0.8.0": "0df7862d", "0.9.0": "46d88cfe"}


def since(release):
    """The archives of this release and of the later ones."""
    return list(COMMITS.values())[list(COMMITS).index(release):]


@pytest.fixture(params=COMMITS.values())
def cluster(request):
    with StoredCluster() as made, tarfile.open(STORED / f"{request.param}.tar.xz") as archive:
        archive.extractall(made.directory, filter="fully_trusted")  # the default drops the modes of directories
        for name in archive.getnames():
            made.give(Path(made.directory, name))
        yield made
        assert not made.crashes()


def stored_state(cluster):
    return json.loads(Path(cluster.directory, "state.json").read_text())


def current_state(node, stored):
    wait_for(lambda: node.status("/state") == 200, f"{node} to answer")
    wait_for(lambda: node.rest("/state")[1]["cluster"]["index"] >= stored["cluster"]["index"], f"{node} to replay")
    return replicated_state(node)


def assert_contains(found, stored, keys):
    """A later version may add fields."""
    for key in keys:
        if isinstance(stored[key], dict):
            assert_contains(found[key], stored[key], stored[key])
        else:
            assert found[key] == stored[key], key


def test_raft_directories(cluster):
    stored = stored_state(cluster)
    if not stored["status"].get("retain_slots"):  # 03f9f78 stored these, but did not show healthy members
        stored["status"]["retain_slots"] = ["n1", "n2", "n3"]
    assert all(Path(node.raft, "snapshot").exists() for node in cluster.nodes)
    cluster.start()
    for node in cluster.nodes:
        found = current_state(node, stored)
        assert_contains(found, stored, stored.keys() - {"cluster", "lock", "leader"})
        assert_contains(found["cluster"], stored["cluster"], ["id", "generation", "config_version"])
        assert_contains(found["lock"], stored["lock"], ["epoch", "timeline", "timeline_top"])
    cluster.patch({"maximum_lag_on_failover": 4711})


@pytest.mark.parametrize("cluster", since("0.2.0"), indirect=True)
def test_join_tokens(cluster):
    def lasting(tokens):
        """Whether a token has expired depends on today's date."""
        return [{**row, "state": row["state"] == "revoked"} for row in tokens]

    stored = lasting(json.loads(Path(cluster.directory, "tokens.json").read_text()))
    assert [(row["state"], row["used"]) for row in stored] == [(True, 0), (False, 1)] * 2  # snapshot, then log
    cluster.start()
    for node in cluster.nodes:
        assert current_state(node, stored_state(cluster))["cluster"]["format"] >= 2
        for found, row in zip(lasting(token(node, "list")), stored, strict=True):
            assert_contains(found, row, row)


@pytest.mark.parametrize("cluster", since("0.3.0"), indirect=True)
def test_procedures(cluster):
    stored = json.loads(Path(cluster.directory, "procedures.json").read_text())["procedures"]
    assert {row["state"] for row in stored} == {"succeeded"}
    assert [row["kind"] for row in stored].count("rolling_restart") == 2  # snapshot, then log
    cluster.start()
    for node in cluster.nodes:
        assert current_state(node, stored_state(cluster))["cluster"]["format"] >= 3
        for found, row in zip(node.rest("/procedures")[1]["procedures"], stored, strict=True):
            assert_contains(found, row, row)


@pytest.mark.parametrize("cluster", since("0.8.0"), indirect=True)
def test_automatic_slots(cluster):
    stored = stored_state(cluster)
    assert {name for name, slot in stored["slots"].items() if slot.get("automatic")} == {"in_snapshot", "in_log"}
    cluster.start()
    for node in cluster.nodes:
        found = current_state(node, stored)
        assert found["cluster"]["format"] >= 4
        assert_contains(found["slots"], stored["slots"], ["in_snapshot", "in_log"])


@pytest.mark.parametrize("cluster", since("0.9.0"), indirect=True)
def test_safe_defaults_and_members_that_count(cluster):
    stored = stored_state(cluster)
    assert stored["cluster"]["safe_defaults"] and all(stored[f"members/{node}"]["counts"] for node in cluster.nodes)
    cluster.start()
    for node in cluster.nodes:
        found = current_state(node, stored)
        assert found["cluster"]["format"] >= 5 and found["cluster"]["safe_defaults"]
        assert all(found[f"members/{each}"]["counts"] for each in cluster.nodes)


@pytest.mark.parametrize("cluster", [f"{commit}-incidents" for commit in since("0.4.0")], indirect=True)
def test_sites_takeover_scrub_and_damage(cluster):
    stored = stored_state(cluster)
    (scrub,) = json.loads(Path(cluster.directory, "procedures.json").read_text())["procedures"]
    damage = json.loads(Path(cluster.directory, "members.json").read_text())["n3"]["damaged_pages"]
    n1, n2, n3 = cluster.nodes
    place_in_sites(cluster)
    n2.start()
    n3.start()
    current_state(n2, stored)
    assert {name: member["site"] for name, member in cluster.members(n2).items()} == SITES  # n1's is from the log
    n1.start()
    for node in cluster.nodes:
        found = current_state(node, stored)
        assert_contains(found, stored, ["initialize", "config", "history"])
        assert_contains(found["cluster"], stored["cluster"], ["id", "generation"])
        assert_contains(node.rest("/procedures")[1]["procedures"][0], scrub, scrub)
    wait_for(lambda: cluster.members(n2)["n3"].get("damaged_pages") == damage, "the damage of n3")


def test_backup(cluster):
    stored = stored_state(cluster)
    node = cluster.node(stored["leader"])
    shutil.rmtree(node.raft)
    cluster.cli("raft", "restore", Path(cluster.directory, "backup"), node=node, input="restore demo\n")
    node.start()
    found = current_state(node, stored)
    assert_contains(found, stored, ["initialize", "config", "history"])
    assert stored["slots"] and found["slots"].keys() == stored["slots"].keys()
    for name, slot in stored["slots"].items():  # like every recovery, this one ends their generations
        assert_contains(found["slots"][name], {**slot, "lsn": 0}, ["generation", "gaps", "time", "lsn"])
    assert found["cluster"]["id"] == stored["cluster"]["id"]
    assert found["lock"]["epoch"] > stored["lock"]["epoch"]
    cluster.patch({"maximum_lag_on_failover": 4711})
