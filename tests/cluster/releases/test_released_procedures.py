"""A restore or major upgrade that a release has parked goes on. The last release parks it here, and is then upgraded
as a package. The clusters of earlier releases are stored, and boot with this one."""

import json

import pytest

import released_procedures
from lab.features import major_upgrade, stored
from lab.features.major_upgrade import assert_version, contents, fill, old_cluster, to, upgrade
from lab.features.releases import LAST, install
from lab.features.restore import assert_everywhere, insert, prepare, record, restore, wait_record, with_an_accident
from lab.processes import wait_for

STORED = ["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"]
RELEASES = [*(pytest.param(release, marks=pytest.mark.postgresql("stored_clusters")) for release in STORED), LAST]


def with_the_last_release(make_cluster):
    """Its agents and commands are those of that release, until upgrade_package()."""

    def make(**options):
        cluster = make_cluster(**options)
        cluster.current, cluster.binary = cluster.binary, install(cluster, LAST)
        return cluster

    return make


def upgrade_package(cluster, record):
    cluster.binary = cluster.current
    for node in cluster.nodes:
        node.kill_agent()
        node.binary = cluster.binary
        node.start()
        wait_for(lambda: node.rest("/cluster")[1]["quorum"] and record(cluster, node), f"the new agent of {node}")


def parked_restore(make_cluster, release, step):
    """The cluster, which now runs this program, its first primary, the target, and the release's record."""
    if release in STORED:
        cluster = stored.unpacked(make_cluster, f"{release}-restore-{step}").start()
        return cluster, cluster.node(cluster.facts["keeper"]), cluster.facts["target"], cluster.facts["record"]
    cluster, target = with_an_accident(with_the_last_release(make_cluster))
    keeper = cluster.primary()
    prepare(cluster, target, *(["--switch"] if step == "trial" else []))
    wait_record(cluster, "parked", step)
    released = record(cluster)
    upgrade_package(cluster, record)
    return cluster, keeper, target, released


def upgrade_on_trial(make_cluster, release):
    """Likewise the cluster, its contents, and the record."""
    if release in STORED:
        cluster = stored.unpacked(make_cluster, f"{release}-upgrade-trial")
        stored.programs(18)
        return cluster.start(), cluster.facts["contents"], cluster.facts["record"]
    cluster = old_cluster(with_the_last_release(make_cluster), 15)
    expected = fill(cluster)
    upgrade(cluster, *to(18), "--yes")
    wait_for(lambda: major_upgrade.record(cluster).get("step") == "trial", "the trial")
    released = major_upgrade.record(cluster)
    upgrade_package(cluster, major_upgrade.record)
    return cluster, expected, released


def assert_taken_over(cluster, record, released):
    """Also checks that stored/procedures.txt has the names in the parked record."""
    names = {("step", released["step"]), *(("argument", key) for key in released["arguments"])}
    names |= {("data", key) for key in released["data"]} | {("plan", key) for key in released["data"].get("plan", ())}
    listed = {(role, name) for kind, role, name in released_procedures.released() if kind in (released["kind"], "any")}
    assert (released["state"], names - listed) == ("parked", set())
    cluster.wait_primary()
    cluster.wait_applied()
    assert record(cluster)["data"] == released["data"]


def as_json(value):
    return json.loads(json.dumps(value))


def assert_same_keys(released, row):
    """A script may index any key that the release has shown at that step, also one with an empty value."""
    assert row["id"] != released["id"] and row["step"] == released["step"]
    for part in "arguments", "data":
        assert released[part].keys() - row[part].keys() == set(), part


@pytest.mark.parametrize("step", ["ready", "trial"])
@pytest.mark.parametrize("release", RELEASES)
def test_parked_restore(make_cluster, release, step):
    cluster, keeper, target, released = parked_restore(make_cluster, release, step)
    assert_taken_over(cluster, record, released)
    if step == "ready":
        keeper = cluster.primary()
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
@pytest.mark.parametrize("release", RELEASES)
def test_upgrade_on_trial(make_cluster, release, ending, major):
    cluster, expected, released = upgrade_on_trial(make_cluster, release)
    assert_taken_over(cluster, major_upgrade.record, released)
    upgrade(cluster, ending, "--yes")
    assert_version(cluster, major)
    assert as_json([contents(node) for node in cluster.nodes]) == as_json([expected] * 3)
    if ending == "rollback":
        wait_for(lambda: major_upgrade.record(cluster)["state"] not in ("running", "parked"), "the rollback's end")
        upgrade(cluster, *to(18), "--yes")
        wait_for(lambda: major_upgrade.record(cluster).get("step") == "trial", "the second trial")
        assert_same_keys(released, major_upgrade.record(cluster))
