"""What people type and see around backups: times, secrets' files, progress and the names of stanzas."""

import random
import re
from datetime import datetime, timezone
from pathlib import Path

import pytest

from lab.features import s3, stored
from lab.features.backups import INIT, UNSCHEDULED, archive, assert_restorable, backup, rows
from lab.features.stored import PHRASE, open_repository
from lab.host import Host, init_cluster
from lab.processes import environment, kill, run, wait_for


def saved(cluster, name, text, encoding="utf-8"):
    path = Path(cluster.directory, name)
    path.write_bytes(text.encode(encoding))
    return path


def echoed(host, text, zone):
    """The command ends after the echo, because it cannot read a member's repository."""
    command = [host.binary, "-c", host.config_path, *INIT, "member:other", f"--to={text}"]
    result = run(command, check=False, env=environment(TZ=zone))
    assert "The target is " in result.stdout, result
    return datetime.strptime(result.stdout.split("The target is ")[1].strip(), "%Y-%m-%d %H:%M:%S.%f%z.")


def test_times_of_postgresql_and_date(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    host, chance = Host(make_cluster(size=0), "m1"), random.Random(1)
    cursor = node.connect().cursor()
    run(["localedef", "-i", "en_US", "-f", "UTF-8", f"{cluster.directory}/en_US.UTF-8"])
    for zone in ("UTC", "Europe/Berlin", "America/Chicago", "Asia/Kathmandu", "America/St_Johns"):
        cursor.execute("SET timezone = %s", [zone])
        for style in ("ISO", "Postgres, MDY", "Postgres, DMY"):
            moment = datetime.fromtimestamp(chance.randrange(1500000000, 2000000000) + 0.125, timezone.utc)
            cursor.execute("SET datestyle = %s; SELECT %s::text, to_char(%s, 'YYYY-MM-DD HH24:MI:SS.MS TZ [1] LOG:')",
                           [style, moment, moment])
            assert [echoed(host, text, zone) for text in cursor.fetchone()] == [moment, moment]
        american = environment(TZ=zone, LOCPATH=cluster.directory, LC_ALL="en_US.UTF-8")
        text = run(["date", f"--date=@{moment.timestamp()}"], env=american).stdout
        assert re.search(" [AP]M ", text) and echoed(host, text, zone) == moment.replace(microsecond=0)

    result = cluster.cli("restart", "--force", "--scheduled", "in 2 hours")
    assert "The time of the restart is 20" in result.stderr and "restart scheduled" in result.stdout
    result = cluster.cli("restore", "--to", "03/04/2020", check=False)
    assert "write 2020-04-03T00:00:00+00:00 or 2020-03-04T00:00:00+00:00" in result.stderr


def test_a_target_without_a_zone_is_shown_in_the_databases_zones(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    (node,) = cluster.nodes

    def shown(time, zone="Europe/Berlin"):
        return cluster.cli("restore", "--to", time, check=False, env=environment(TZ=zone)).stdout

    cluster.cli("edit-config", "--force", "-p", "timezone=Asia/Tokyo", "-p", "log_timezone=Asia/Tokyo")
    tokyo = "In the database's time zone, Asia/Tokyo, that is 2020-01-01 18:00:00.000000+0900."
    assert tokyo in shown("2020-01-01 10:00")
    assert "zone" not in shown("2020-01-01 10:00+01") + shown("2020-01-01 10:00", "Asia/Tokyo")
    node.sql("create database shop")
    node.sql("alter database shop set timezone = 'america/chicago'")
    assert "America/Chicago, that is 2020-01-01 03:00:00" in shown("2020-01-01 10:00")
    cluster.cli("pause", "--wait")
    kill(node.postgres_pids)
    assert tokyo in shown("2020-01-01 10:00")


@pytest.mark.parametrize("kind", ["directory", "s3"])
def test_a_new_repository(make_cluster, kind):
    cluster = init_cluster(make_cluster, size=1)
    cluster.nodes[0].sql("CREATE TABLE t AS SELECT 1 AS n")
    repository, options = open_repository(cluster, kind)
    setup = ("setup", "--repository", repository, "--stanza=shop", *UNSCHEDULED)
    host = Host(make_cluster(size=0), "m1")
    assert "It has no stanzas" in host.setup(*INIT, repository, *options)["error"]

    for flaw, encoding in (("a byte order mark", "utf-8-sig"), ("UTF-16", "utf-16-le")):
        path = saved(cluster, "flawed", PHRASE, encoding)
        assert flaw in backup(cluster, *setup, *options, f"--passphrase-file={path}", check=False).stderr
    if kind == "s3":
        result = backup(cluster, *setup, *options[:2], input=f"{s3.KEY}\nshort\rened\n", check=False)
        assert "Error: the answer has a carriage return" in result.stderr
    assert "backup" not in cluster.nodes[0].rest("/config")[1]

    windows = saved(cluster, "windows", PHRASE + "\r\n")
    assert "Warning" not in backup(cluster, *setup, *options, f"--passphrase-file={windows}").stderr
    options.append(f"--passphrase-file={saved(cluster, 'notepad', PHRASE, 'utf-8-sig')}")
    assert host.setup(*INIT, repository, *options)["error"].endswith("Choose one of its stanzas with --stanza: shop")
    result = host.setup(*INIT, repository, *options, "--stanza=shop")
    assert result["ok"] and "has a byte order mark" in result["stderr"], result
    assert_restorable(make_cluster, cluster, repository, *options, "--stanza=shop")


@pytest.mark.parametrize("kind", ["directory", "s3"])
@pytest.mark.postgresql("stored_clusters")
def test_what_0_3_0_has_encrypted_with_a_byte_order_mark(make_cluster, kind):
    """The last host restores it from its directory, or from a copy in a bucket."""
    cluster = stored.resumed(make_cluster, "0.3.0-byte-order-mark")
    (node,) = cluster.nodes
    file = f"--passphrase-file={saved(cluster, 'notepad', PHRASE, 'utf-8-sig')}"
    assert "has a byte order mark" in backup(cluster, "setup", file, "--keep=30d").stderr
    assert_restorable(make_cluster, cluster, cluster.repository, file)
    node.sql("INSERT INTO t VALUES (2)")
    archive(cluster)
    node.kill_all()

    repository, options = open_repository(cluster, kind)
    if kind == "s3":
        cluster.bucket.upload(cluster.repository)
    successor = make_cluster(size=0)
    host = Host(successor, "m1")
    result = host.setup(*INIT, repository, *options, f"--passphrase-file={saved(cluster, 'typed', PHRASE)}")
    assert result["ok"] and "begins with a byte order mark" in str(result["warnings"]), result
    host.complete(*INIT, repository, changed=False)
    assert rows(host) == [1, 2]
    history = wait_for(lambda: host.rest("/history")[1], "the history")
    assert history[-1][2] == "restore by pgquorum, replacing timeline 0"
