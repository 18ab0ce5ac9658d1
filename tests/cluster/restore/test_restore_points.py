"""`--to-point` means the newest point of that name, also if the archive has only an older one."""

import re
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from lab.features.backups import archive, backed_up_cluster, rows
from lab.features.restore import assert_everywhere, beside, insert, refused, restore
from lab.processes import wait_for
from lab.story import step

POINT = "--to-point=before_deploy"


def deploy(node):
    """Returns the times before and after its point, and the point's segment."""
    return node.sql("select clock_timestamp(), pg_walfile_name(pg_create_restore_point('before_deploy')), "
                    "clock_timestamp()")[0]


def named_lsn(said, point):
    """Checks that the text names the time of that point."""
    time, lsn = re.search(r"of (20\S+ [^ ,]+\d)[.,] .*--to (\w+/\w+)", said).groups()
    assert point[0] <= datetime.fromisoformat(time) <= point[2]
    return lsn


@contextmanager
def archive_taking_no_files(cluster):
    modes = {path: path.stat().st_mode for path in cluster.repository.glob("archive/*/*/0*/")}
    for path in modes:
        path.chmod(0o550)
    yield
    for path, mode in modes.items():
        path.chmod(mode)


def test_an_older_point_is_not_taken_for_the_newest(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    insert(cluster, 1)
    older = deploy(node)
    insert(cluster, 2)
    archive(cluster)

    with step("archiving fails"), archive_taking_no_files(cluster):
        newer = deploy(node)
        insert(cluster, 3)
        said = refused(cluster, POINT, "--switch", "--force")
        assert "newest WAL is not archived" in said and rows(node) == [1, 2, 3] and not beside(node)
        restore(cluster, "--to", named_lsn(said, older), "--force")
        assert restore(cluster, "psql", "--", "-Atc", "select sum(n) from t").stdout == "1\n"
        restore(cluster, "cancel")

    with step("the segment of the newest point is missing"):
        archive(cluster)
        (path,) = cluster.repository.glob(f"archive/*/*/*/{newer[1]}-*")
        aside = path.rename(cluster.repository / "aside")
        for words in (["--switch"], ["table", "t", "--dbname=postgres"]):
            said = refused(cluster, *words, POINT, "--force")
            assert f"{newer[1]} is missing" in said and named_lsn(said, older)
        aside.rename(path)

    with step("a copy of an earlier point gives no table for that name"):
        assert named_lsn(restore(cluster, POINT, "--force").stdout, newer)
        deploy(node)
        insert(cluster, 4)
        said = refused(cluster, "table", "t", "--dbname=postgres", POINT, "--force")
        assert "another target" in said and named_lsn(said, newer)
        restore(cluster, "cancel")

    with step("a sound archive"):
        restore(cluster, POINT, "--switch", "--force")
        assert_everywhere(cluster, [1, 2, 3])


def test_a_point_that_was_never_archived(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    insert(cluster, 1)
    older = deploy(node)
    insert(cluster, 2)
    archive(cluster)
    deploy(node)
    insert(cluster, 99)
    node.kill_all()
    Path(node.data, "global/pg_filenode.map").unlink()
    node.start()
    wait_for(lambda: restore(cluster, "status", check=False).returncode == 0, "the agent")

    with step("there is no primary"):
        said = refused(cluster, POINT, "--switch", "--force")
        assert "newest WAL is not archived" in said and not beside(node)
        assert named_lsn(said, older)

    with step("a restore has given up that WAL"):
        restore(cluster, "--to", "latest", "--switch", "--force")
        restore(cluster, "finish", "--force")
        said = refused(cluster, POINT, "--switch", "--force")
        assert "has given up WAL" in said
        restore(cluster, "--to", named_lsn(said, older), "--force")
        assert restore(cluster, "psql", "--", "-Atc", "select sum(n) from t").stdout == "1\n"
        restore(cluster, "cancel")

    with step("a later point counts, also after a restore that has overwritten the only member"):
        insert(cluster, 3)
        deploy(node)
        for _ in range(2):
            insert(cluster, 99)
            restore(cluster, POINT, "--in-place", "--switch", "--force")
            assert_everywhere(cluster, [1, 2, 3])
            restore(cluster, "finish", "--force")


def test_a_point_that_a_restore_has_left_behind(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    insert(cluster, 1)
    deploy(node)
    insert(cluster, 2)
    between = node.value("select pg_current_wal_insert_lsn()::text")
    insert(cluster, 3)
    newer = deploy(node)

    for attempt in (98, 99):
        with step(f"the deployment fails, with the row {attempt}"):
            insert(cluster, attempt)
            newer_lsn = named_lsn(restore(cluster, POINT, "--switch", "--force").stdout, newer)
            assert_everywhere(cluster, [1, 2, 3])
            restore(cluster, "finish", "--force")

    with step("a newer point lies on a timeline that is no ancestor"):
        insert(cluster, 4)
        deploy(node)
        archive(cluster)
        restore(cluster, "--to", newer_lsn, "--switch", "--force")
        restore(cluster, "finish", "--force")
        assert "follows commits that a restore" in refused(cluster, POINT, "--switch", "--force")

    with step("a commit before the point is given up too"):
        restore(cluster, "--to", between, "--switch", "--force")
        restore(cluster, "finish", "--force")
        assert "follows commits that a restore" in refused(cluster, POINT, "--switch", "--force")
        assert_everywhere(cluster, [1, 2])


def test_every_former_timeline_is_read_whole(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    insert(cluster, 1)
    older = deploy(node)
    insert(cluster, 2)
    newer = deploy(node)
    archive(cluster)
    insert(cluster, 98)
    late = node.value("select clock_timestamp()::text")
    insert(cluster, 99)
    restore(cluster, POINT, "--switch", "--force")
    restore(cluster, "finish", "--force")

    with step("the former timeline lacks the segment with the point"):
        (segment,) = cluster.repository.glob(f"archive/*/*/0*/{newer[1]}-*")
        aside = segment.rename(segment.parents[4] / "aside")
        said = refused(cluster, POINT, "--switch", "--force")
        assert f"{newer[1]} is missing" in said
        named_lsn(said, older)
        aside.rename(segment)

    with step("the newest point is on a branch that has forked earlier"):
        insert(cluster, 3)
        deploy(node)
        archive(cluster)
        restore(cluster, "--to", late, "--switch", "--force")
        restore(cluster, "finish", "--force")
        assert "follows commits that a restore" in refused(cluster, POINT, "--switch", "--force")
        assert_everywhere(cluster, [1, 2, 98])
