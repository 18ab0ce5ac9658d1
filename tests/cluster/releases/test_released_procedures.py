"""A restore or major upgrade that a release has parked goes on after a package upgrade."""

import pytest

import released_procedures
from lab.features import major_upgrade
from lab.features.major_upgrade import assert_version, contents, fill, old_cluster, to, upgrade
from lab.features.releases import LAST, install
from lab.features.restore import assert_everywhere, insert, prepare, record, restore, wait_record, with_an_accident
from lab.processes import wait_for


@pytest.fixture(params=["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", LAST])
def make_released(make_cluster, request):
    """Its agents and commands are those of a release, until upgrade_package()."""

    def make(**options):
        cluster = make_cluster(**options)
        cluster.current, cluster.binary = cluster.binary, install(cluster, request.param)
        return cluster

    return make


def upgrade_package(cluster, record):
    """Also checks that stored/procedures.txt has the names in the parked record."""
    row = record(cluster)
    names = {("step", row["step"]), *(("argument", key) for key in row["arguments"])}
    names |= {("data", key) for key in row["data"]} | {("plan", key) for key in row["data"].get("plan", ())}
    listed = {(role, name) for kind, role, name in released_procedures.released() if kind in (row["kind"], "any")}
    assert (row["state"], names - listed) == ("parked", set())

    cluster.binary = cluster.current
    for node in cluster.nodes:
        node.kill_agent()
        node.binary = cluster.binary
        node.start()
        wait_for(lambda: node.rest("/cluster")[1]["quorum"] and record(cluster, node), f"the new agent of {node}")
    cluster.wait_primary()
    assert record(cluster)["data"] == row["data"]
    return row


def assert_same_keys(released, row):
    """A script may index any key that the release has shown at that step, also one with an empty value."""
    assert row["id"] != released["id"] and row["step"] == released["step"]
    for part in "arguments", "data":
        assert released[part].keys() - row[part].keys() == set(), part


@pytest.mark.parametrize("step", ["ready", "trial"])
def test_parked_restore(make_released, step):
    cluster, target = with_an_accident(make_released)
    keeper = cluster.primary()
    prepare(cluster, target, *(["--switch"] if step == "trial" else []))
    wait_record(cluster, "parked", step)
    released = upgrade_package(cluster, record)
    if step == "ready":
        restore(cluster, "switch", "--force")
    insert(cluster, 4)
    assert_everywhere(cluster, [1, 2, 4], but=keeper)
    restore(cluster, "undo", "--force")
    assert_everywhere(cluster, [1, 2, 3])
    if step == "ready":
        prepare(cluster, target)
        wait_record(cluster, "parked", step)
        assert_same_keys(released, record(cluster))


@pytest.mark.parametrize("ending, major", [("finish", 18), ("rollback", 15)])
def test_upgrade_on_trial(make_released, ending, major):
    cluster = old_cluster(make_released, 15)
    expected = fill(cluster)
    upgrade(cluster, *to(18), "--yes")
    wait_for(lambda: major_upgrade.record(cluster).get("step") == "trial", "the trial")
    released = upgrade_package(cluster, major_upgrade.record)
    upgrade(cluster, ending, "--yes")
    assert_version(cluster, major)
    assert [contents(node) for node in cluster.nodes] == [expected] * 3
    if ending == "rollback":
        wait_for(lambda: major_upgrade.record(cluster)["state"] not in ("running", "parked"), "the rollback's end")
        upgrade(cluster, *to(18), "--yes")
        wait_for(lambda: major_upgrade.record(cluster).get("step") == "trial", "the second trial")
        assert_same_keys(released, major_upgrade.record(cluster))
