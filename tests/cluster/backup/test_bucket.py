"""A repository that can be read, but refuses other requests, loses old files, or belongs to another cluster."""

import re
import shutil
from contextlib import contextmanager
from pathlib import Path

from lab.features import s3
from lab.features.backups import UNSCHEDULED, backed_up_cluster, backup, backup_json, new_directory
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.host import init_cluster


@contextmanager
def gateway_for(cluster):
    with s3.Gateway(s3.Bucket(cluster)) as gateway:
        for name, text in (("key", s3.KEY), ("secret", s3.SECRET)):
            (path := Path(cluster.directory, name)).write_text(text)
            gateway.options.append(f"--s3-{name}-file={path}")
        yield gateway


def failure(cluster, *words):
    result = backup(cluster, *words, check=False)
    assert result.returncode == 1, result
    return result.stdout + result.stderr


def codes(node):
    return {code for code, _, _ in in_api(node)}


def test_setup_tries_the_key_and_a_quota_is_explained(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    (node,) = cluster.nodes
    with gateway_for(cluster) as gateway:
        setup = ("setup", *gateway.options, *UNSCHEDULED, "--encrypt")
        for method, action in (("PUT", "write"), ("GET", "read"), ("DELETE", "delete")):
            gateway.refused = {method: "AccessDenied"}
            said = failure(cluster, *setup)
            assert re.search(f"cannot {action} an object.*AccessDenied: The test says no", said), said
            assert "passphrase" not in said and node.value("SHOW archive_mode") == "off"
        gateway.refused = {}
        assert "Warning" not in backup(cluster, *setup).stdout
        assert not list(gateway.bucket.data.rglob("pgquorum-probe-*"))
        configure(cluster, "-s", "backup.check_every=2s")

        gateway.refused = {"PUT": "QuotaExceeded"}
        node.sql("CREATE TABLE t (); SELECT pg_switch_wal()")
        seen_everywhere(node, "bucket_refuses", "wrong", node, "QuotaExceeded")
        assert "cannot write an object" in failure(cluster, "setup", *gateway.options[-2:])  # as with new keys
        assert "Warning: the bucket refuses" in backup(cluster, "setup", "--keep=7d").stdout
        said = failure(cluster, "now")
        assert re.search("repository error: .*cannot expire.*raise its quota.*expire: .*QuotaExceeded", said), said
        gateway.refused = {}
        gone_everywhere(node, "bucket_refuses")


def test_refused_deletes_are_reported_and_nothing_is_uploaded_twice(make_cluster):
    cluster = init_cluster(make_cluster, 2)
    with gateway_for(cluster) as gateway:
        backup(cluster, "setup", *gateway.options, *UNSCHEDULED)
        primary = cluster.settle()
        (standby,) = cluster.standbys()
        gateway.refused = {"DELETE": "AccessDenied"}
        said = failure(cluster, "now")
        assert said.count("Taking") == 1 and "AccessDenied" in said, said
        seen_everywhere(primary, "bucket_refuses", "wrong", standby, "cannot delete an object")
        assert "backup_failing" not in codes(primary)
        failure(cluster, "now")
        seen_everywhere(primary, "backup_failing", "wrong")
        gateway.refused = {"GET": "AccessDenied"}  # that may be a rule about the standby's address
        assert "from the primary" in failure(cluster, "now")

        gateway.refused = {}
        backup(cluster, "now")
        gone_everywhere(primary, "backup_failing")
        gone_everywhere(primary, "bucket_refuses")


def test_no_passphrase_is_printed_for_the_stanza_of_another_cluster(make_cluster):
    first = backed_up_cluster(make_cluster, "--encrypt", size=1)
    second = init_cluster(make_cluster, 1)
    setup = ("setup", f"--repository={first.repository}", *UNSCHEDULED)
    for options in (["--encrypt"], []):
        said = failure(second, *setup, *options)
        assert "already exists" in said and "--stanza" in said and "Keep this" not in said, said
    assert "Keep this" in backup(second, *setup, "--encrypt", "--stanza=second").stderr
    assert not list(first.repository.glob(".pgquorum-*"))


def test_a_window_that_shrinks_without_an_expiry_is_reported(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=2)
    configure(cluster, "-s", "backup.check_every=2s")
    backup(cluster, "now", "--full")
    oldest = backup_json(cluster, "list")["backups"][0]
    assert "backup_window_shrunk" not in codes(cluster.primary())
    shutil.rmtree(cluster.repository / "backup/main" / oldest["label"])
    seen_everywhere(cluster.primary(), "backup_window_shrunk", "risk")

    backup(cluster, "now")  # pgBackRest now forgets that backup
    primary = cluster.switchover()
    assert oldest not in backup_json(cluster, "list")["backups"]
    seen_everywhere(primary, "backup_window_shrunk", "risk")
    backup(cluster, "setup", f"--repository={new_directory(cluster, 'second')}")
    assert "Restorable from" in backup(cluster, "list").stdout
    gone_everywhere(primary, "backup_window_shrunk")


def test_versions_of_pgbackrest_that_can_hang_are_reported(make_cluster, monkeypatch):
    cluster = make_cluster(size=0)
    programs = new_directory(cluster, "programs")
    script = f'#!/bin/sh\ntest "$1" = version && exec cat {programs}/version\nexec {shutil.which("pgbackrest")} "$@"\n'
    (programs / "pgbackrest").write_text(script)
    (programs / "pgbackrest").chmod(0o755)
    monkeypatch.setenv("PGQUORUM_TEST_PATH", str(programs))

    def pretend(version):
        (programs / "draft").write_text(f"pgBackRest {version}\n")
        (programs / "draft").rename(programs / "version")

    pretend("2.58.0")
    (node,) = init_cluster(lambda size: cluster, 1).nodes
    with gateway_for(cluster) as gateway:
        backup(cluster, "setup", *gateway.options, *UNSCHEDULED, "--no-blocks")
        configure(cluster, "-s", "backup.check_every=1s")
        seen_everywhere(node, "pgbackrest_can_hang", "risk", node, "pgBackRest 2.58,")
        pretend("2.59.1")
        gone_everywhere(node, "pgbackrest_can_hang")
        pretend("2.59.0")
        seen_everywhere(node, "pgbackrest_can_hang", "risk", node, "pgBackRest 2.59,")
        backup(cluster, "setup", "--repository", str(new_directory(cluster)))
        gone_everywhere(node, "pgbackrest_can_hang")
