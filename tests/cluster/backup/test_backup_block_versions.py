"""Block-level backups beside Debian 12's pgBackRest, which cannot read them, and beside earlier releases."""

import os
import shutil

import pytest

from lab.features import stored
from lab.features.backups import INIT, UNSCHEDULED, archive, backup, backup_json, new_directory
from lab.features.blocks import SYSTEM_PATH, fill, kinds, knows_blocks
from lab.features.chains import contents, restored
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.restore import refused
from lab.host import CHECK_FAILED, Host, init_cluster
from lab.processes import environment, wait_for
from lab.story import step

pytestmark = pytest.mark.usefixtures("with_blocks")
TOO_OLD = "pgBackRest 2.45 is too old for block-level backups, which need 2.55 or later"


def set_up(cluster, *options, check=True):
    result = backup(cluster, "setup", *options, check=check)
    assert check or result.returncode == 1, result
    return result.stdout + result.stderr


def change(cluster):
    cluster.primary().sql("UPDATE large SET words = random()::text WHERE n % 5000 = 0")
    backup(cluster, "now")


def test_hosts_with_an_old_pgbackrest(make_cluster, monkeypatch):
    if knows_blocks(env=environment(PATH=SYSTEM_PATH)):
        pytest.skip("this machine's pgBackRest is not old")
    old, new = (shutil.which("pgbackrest", path=path) for path in (SYSTEM_PATH, environment()["PATH"]))
    cluster = make_cluster(size=0)
    link = new_directory(cluster, "programs") / "pgbackrest"
    monkeypatch.setenv("PGQUORUM_TEST_PATH", str(link.parent))

    def install_everywhere(program):
        link.with_suffix(".new").symlink_to(program)
        os.rename(link.with_suffix(".new"), link)

    install_everywhere(old)
    init_cluster(lambda size: cluster, size=1, options=["--ttl", "30"])
    primary, cluster.repository = cluster.primary(), new_directory(cluster)
    fill(primary, "large", 20000)

    with step("a request is refused, and the default says why it stores whole files"):
        assert TOO_OLD in set_up(cluster, "--repository", str(cluster.repository), "--blocks", check=False)
        assert not list(cluster.repository.glob("*/main")), "no stanza is created"
        assert f"whole, because {TOO_OLD}" in set_up(cluster, "--repository", str(cluster.repository), *UNSCHEDULED)

    with step("an existing repository changes only on request"):
        # While the last check knows of no backup, each setup takes one more.
        wait_for(lambda: "restorable_from" in backup_json(cluster, "list"), "a check that has seen the first backup")
        install_everywhere(new)
        set_up(cluster, "--repository", str(cluster.repository))
        change(cluster)
        assert "only changed blocks" in set_up(cluster, "--blocks")
        change(cluster)
        assert kinds(cluster) == [("full", False), ("incr", False), ("incr", True)]
        assert backup_json(cluster, "list")["blocks"]

    with step("join and init refuse an old host, and leave nothing on it"):
        archive(cluster)
        joined = (host := Host(cluster, "n2")).setup("join", cluster.token, env=environment(PATH=SYSTEM_PATH))
        assert joined["code"] == CHECK_FAILED and TOO_OLD in joined["error"] and not host.files()
        created = host.setup(*INIT, cluster.repository, env=environment(PATH=SYSTEM_PATH))
        assert TOO_OLD in created["error"] and not created["changed"] and not host.files()

    with step("after a downgrade a restore is refused, and backups go on with a full one"):
        install_everywhere(old)
        postmaster = primary.postmaster()
        assert TOO_OLD in refused(cluster, "--to=latest", "--in-place", "--force")
        assert primary.postmaster() == postmaster
        seen_everywhere(primary, "pgbackrest_outdated", "risk", primary, TOO_OLD)
        change(cluster)
        assert kinds(cluster)[3:] == [("full", False)]

    with step("the way back takes a full backup, which an old host restores"):
        install_everywhere(new)
        change(cluster)
        assert "A full backup ends" in set_up(cluster, "--no-blocks")
        change(cluster)
        assert kinds(cluster)[4:] == [("incr", True), ("full", False), ("incr", False)]
        archive(cluster)
        install_everywhere(old)
        assert restored(make_cluster, cluster)[0] == contents(primary)
        gone_everywhere(primary, "pgbackrest_outdated")


@pytest.mark.postgresql("stored_clusters")
def test_a_chain_of_the_first_release_with_blocks(make_cluster):
    cluster = stored.resumed(make_cluster, "0.6.0-block-chain")
    primary = cluster.primary()
    change(cluster)
    assert kinds(cluster) == [("full", True), ("incr", True), ("incr", True)]
    archive(cluster)
    assert restored(make_cluster, cluster)[0] == contents(primary)
