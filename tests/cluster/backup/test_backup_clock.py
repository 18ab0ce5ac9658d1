"""A wrong clock neither expires backups nor ends them. libfaketime moves the wall clock of one member."""

import re
from pathlib import Path

import pytest

from lab.features import s3
from lab.features.backups import assert_restorable, backed_up_cluster, backup, backup_json, new_directory
from lab.features.clock import Clock
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.restore import insert
from lab.host import REFUSED, Host, init_cluster, token
from lab.processes import wait_for


def labels(cluster):
    return [row["label"] for row in backup_json(cluster, "list")["backups"]]


def scheduled(node):
    return [row for row in node.rest("/procedures")[1]["procedures"] if row["author"] == "schedule"]


def scheduled_backups(node):
    """Their states. A scrub falls due after a leap too, and may come first."""
    return [row["state"] for row in scheduled(node) if row["kind"] == "backup"]


@pytest.mark.parametrize("kind", ["directory", "s3"])
def test_a_leap_and_a_backup_from_the_future(make_cluster, kind):
    cluster = init_cluster(make_cluster, 1)
    (node,) = cluster.nodes
    clock = Clock(node, with_pgbackrest=kind == "directory")  # S3 refuses requests with a wrong time
    repository, options = f"--repository={new_directory(cluster)}", []
    if kind == "s3":
        repository, *options = s3.Bucket(cluster).options
        for name, text in (("key", s3.KEY), ("secret", s3.SECRET)):
            Path(cluster.directory, name).write_text(text)
            options.append(f"--s3-{name}-file={cluster.directory}/{name}")
    backup(cluster, "setup", repository, *options, "--verify-every=0", "--incremental-every=0", "--full-every=100d")
    insert(cluster, 1)
    backup(cluster, "now", "--full")
    before = labels(cluster)

    clock.set("+400d")
    seen_everywhere(node, "clock_doubted", "risk", node, "has jumped")
    assert "Nothing expires" in backup(cluster, "now", "--full").stdout
    assert labels(cluster)[:-1] == before and not scheduled(node)

    clock.set("+0")
    seen_everywhere(node, "backup_in_future", "wrong")
    assert backup(cluster, "now", "--full", check=False).returncode == 1
    words = re.search(r"`pgquorum (backup setup --stanza \S+)`", cluster.cli("doctor", check=False).stdout)[1].split()
    cluster.cli(*words, limit=300)
    gone_everywhere(node, "backup_in_future")
    insert(cluster, 2)
    backup(cluster, "setup", "--incremental-every=1s")
    wait_for(lambda: "succeeded" in scheduled_backups(node), "a scheduled backup", 60)
    backup(cluster, "setup", "--incremental-every=0")
    assert_restorable(make_cluster, cluster, repository, *options, "--stanza", words[-1])


def test_backup_now_follows_an_incremental_backup_from_the_future(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    clock = Clock(cluster.nodes[0], "+400d", with_pgbackrest=True)
    backup(cluster, "now")
    clock.set("+0")
    insert(cluster, 1)
    backup(cluster, "now")
    assert [label[-1] for label in labels(cluster)] == ["F", "I", "F"]
    gone_everywhere(cluster.nodes[0], "backup_in_future")
    assert_restorable(make_cluster, cluster, cluster.repository)


def test_a_standby_that_starts_with_a_wrong_clock_is_not_used(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    wrong, right = cluster.standbys()
    insert(cluster, 1)
    Clock(wrong, "+400d")
    for node in (wrong, right):
        seen_everywhere(node, "clock_doubted", "wrong", wrong, "differs from most others")
    said = backup(cluster, "now", node=right).stdout
    assert f"from the standby {right.name}" in said and "Nothing expires" not in said
    assert_restorable(make_cluster, cluster, cluster.repository)


def test_one_boot_in_the_future_costs_no_backup_and_needs_no_command(make_cluster):
    cluster = backed_up_cluster(make_cluster, "--full-every=100d", size=1)
    (node,) = cluster.nodes
    backup(cluster, "now", "--full")
    before = labels(cluster)

    def taken(count):
        wait_for(lambda: scheduled_backups(node) == ["succeeded"] * count, "a scheduled backup")
        assert labels(cluster)[:len(before)] == before
        return labels(cluster)[-1][-1]

    clock = Clock(node, "+400d", with_pgbackrest=True)
    assert taken(1) == "I"
    node.stop()
    clock.set("+0")
    node.start()
    cluster.settle()
    insert(cluster, 1)
    assert taken(2) == "F"
    gone_everywhere(node, "backup_in_future")
    assert_restorable(make_cluster, cluster, cluster.repository)


def test_a_token_from_the_future_admits_nobody(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    (node,) = cluster.nodes
    clock = Clock(node, "+400d")
    made = token(node, "create")
    clock.set("+0")
    refused = Host(cluster, "n2").setup("join", made["token"])
    assert refused["code"] == REFUSED and "dated in the future" in str(refused)
