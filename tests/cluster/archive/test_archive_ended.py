"""A former primary's unarchived WAL, when archiving ends or only pauses."""

import glob

from lab.features.archive import Archive
from lab.features.backups import backed_up_cluster
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.processes import wait_for


def kept(node):
    return glob.glob(f"{node.data}.unarchived-*/0*")


def test_nothing_is_kept_after_backups_have_ended(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=2)
    old = cluster.primary()
    configure(cluster, "-s", "backup=null")
    old.sql("create table t ()")
    cluster.cli("restart", "--rolling", "--force")
    new = cluster.settle()
    assert new is not old and old.value("show archive_mode") == "off"
    wait_for(lambda: not kept(old), "the removal of the kept WAL")
    assert "discarding the unarchived file" in old.log()
    gone_everywhere(new, "archiving_fails")
    gone_everywhere(new, "unarchived_wal_kept")


def test_wal_is_kept_while_only_the_command_or_the_mode_is_missing(make_cluster):
    archive = Archive(make_cluster)
    old = archive.first
    parameters = old.extra["postgresql"]["parameters"]

    def restart_with(values):
        old.stop()
        old.extra["postgresql"]["parameters"] = values
        old.write_config()
        old.start()
        archive.cluster.wait_healthy()

    archive.close()
    archive.write(old, 3)
    new = archive.switch_over()
    restart_with({"archive_mode": "on"})
    seen_everywhere(new, "archiving_fails", "wrong", old, "archive_command is not set")
    restart_with(parameters | {"archive_mode": "off"})
    seen_everywhere(new, "archiving_fails", "wrong", old, "archive_mode is off")
    archive.open()
    restart_with(parameters)
    archive.wait_complete()
