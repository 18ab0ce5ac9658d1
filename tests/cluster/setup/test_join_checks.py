"""`join` makes the members' own checks, on what the databases need at that moment."""

import base64
import contextlib
import http.client
import json
import os
import re
import shutil
import ssl
from pathlib import Path

import pytest

from lab import isolation
from lab.features import s3
from lab.features.backups import UNSCHEDULED, archive, backed_up_cluster, backup, new_directory
from lab.features.findings import seen_everywhere
from lab.features.locales import HostWithLocale
from lab.host import CHECK_FAILED, Host, init_cluster, token
from lab.processes import run, wait_for
from lab.sql import query

needs_root = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")


def refusal(host, **more):
    result = host.setup("join", host.cluster.token, **more)
    assert (result["code"], result["changed"]) == (CHECK_FAILED, False), result
    return result["error"]


def check_needs(node, needs):
    """The names of those that it lacks, or the status of a refusal."""
    login = "{username}:{password}".format(**node.file()["restapi"]["authentication"])
    headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
    context = ssl.create_default_context(cafile=node.file()["restapi"]["cafile"])
    with contextlib.closing(http.client.HTTPSConnection(node.address, node.rest_port, context=context)) as connection:
        connection.request("POST", "/check-needs", json.dumps(needs), headers)
        answer = connection.getresponse()
        return [row["name"] for row in json.load(answer)["unmet"]] if answer.status == 200 else answer.status


def test_a_host_without_the_locale(make_cluster):
    cluster = init_cluster(make_cluster, size=1, host_type=HostWithLocale)
    first, second = cluster.nodes[0], Host(cluster, "n2")
    first.sql("create database shop template template0 lc_collate 'xx_XX.utf8'")
    assert "the locale of database shop is missing: xx_XX.utf8" in refusal(second)

    second.join(cluster.token, "--ignore-programs")
    seen_everywhere(first, "session_refused", "wrong", second, "locale is incompatible")
    assert "clients with a list of hosts" in str(first.rest("/findings"))

    needs = {"locales": {"xx_XX.utf8": "database shop"}, "extensions": {"plpgsql": 1, "absent": 1}}
    assert check_needs(first, needs) == ["absent"]
    assert check_needs(second, needs) == ["xx_XX.utf8", "absent"]
    assert check_needs(first, {"libdir": {}}) == 400


def test_an_extension_in_the_last_of_many_databases(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    first, = cluster.nodes
    for number in range(22):
        first.sql(f"create database customer{number}")
    wait_for(lambda: "in all 23 databases" in str(first.rest("/findings")), "the new databases to be noticed")

    query(first.dsn(dbname="customer21"),
          "create function f() returns language_handler language c as 'plpgsql', 'plpgsql_call_handler';"
          "update pg_proc set probin = '$libdir/phonetic' where proname = 'f'")
    result = Host(cluster, "n2").setup("join", cluster.token)
    assert "phonetic is missing" in str(result["warnings"]), result
    seen_everywhere(first, "cannot_serve", "wrong", first, "phonetic is missing")

    first.sql("alter database customer3 set session_preload_libraries = 'audit'")
    assert "the library audit is missing" in refusal(Host(cluster, "n3"))


def seeing(own, directory):
    """The first words of a command that has `own` in place of that directory, as on another host."""
    return ["unshare", "--mount", "sh", "-c", f'mount --bind {own} {directory} && exec "$@"', "-",
            "setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"]


@needs_root
def test_one_command_for_all_missing_extensions(make_cluster):
    """The member's dpkg has a database of its own, in which two packages have three libraries. A fourth has none."""
    cluster = init_cluster(make_cluster, size=1)
    first, = cluster.nodes
    libraries, dpkg = new_directory(cluster, "lib"), new_directory(cluster, "dpkg")
    libdir = first.value("select setting from pg_config where name = 'PKGLIBDIR'")
    owners = {"shapes": "pg-gis-3", "rasters": "pg-gis-3", "vector": "pg-pgvector", "by_hand": None}
    (dpkg / "info").mkdir()
    for name in owners:
        shutil.copy(f"{libdir}/autoinc.so", libraries / f"{name}.so")
        first.sql(f"create function {name}() returns trigger language c as '{libraries}/{name}', 'autoinc'")
    for package in filter(None, set(owners.values())):
        with (dpkg / "status").open("a") as status:
            status.write(f"Package: {package}\nStatus: install ok installed\nVersion: 1\nArchitecture: all\n\n")
        files = (f"{libraries}/{name}.so\n" for name in owners if owners[name] == package)
        (dpkg / "info" / f"{package}.list").write_text("".join(files))

    def join(name):
        host, empty = Host(cluster, name), new_directory(cluster, f"lib-of-{name}")
        result = host.setup("join", cluster.token, before=seeing(empty, libraries), as_root=True)
        assert all(f"{library} is missing" in result["stderr"] for library in owners), result
        (command,) = re.findall(r"^ +sudo apt install (.*)", result["stderr"], re.M)
        assert sorted(command.split()) == ["pg-gis-3", "pg-pgvector"]
        return result["code"]

    run(["mount", "--bind", dpkg, "/var/lib/dpkg"], as_root=True)  # in the test's own mount namespace
    try:
        assert join("n2") == 0
        first.sql("create database shop")
        first.sql(f"alter database shop set session_preload_libraries = '{libraries}/vector'")
        assert join("n3") == CHECK_FAILED
    finally:
        run(["umount", "/var/lib/dpkg"], as_root=True)


@needs_root
@pytest.mark.parametrize("name", ["bucket.crt", "profile.sh"])
def test_a_join_brings_the_authority_of_the_bucket(make_cluster, name):
    """The first host's file has a key too. The hosts share this machine, so the new one runs where it is hidden."""
    cluster = init_cluster(make_cluster, size=1)
    bucket = s3.Bucket(cluster)
    etc = new_directory(cluster, "etc")
    ca_file = new_directory(cluster, "etc/s3") / name
    ca_file.write_text(bucket.ca_file.read_text() + (bucket.home / "private.key").read_text())
    keys = {"s3-key-file": s3.KEY, "s3-secret-file": s3.SECRET}
    for option, text in keys.items():
        Path(cluster.directory, option).write_text(text)
    backup(cluster, "setup", *bucket.options[:2], f"--s3-ca-file={ca_file}", *UNSCHEDULED,
           *(f"--{option}={cluster.directory}/{option}" for option in keys))

    second, own_etc = Host(cluster, "n2"), new_directory(cluster, "etc-of-n2")
    result = second.setup("join", cluster.token, before=seeing(own_etc, etc), as_root=True)
    brought = own_etc / "s3" / name
    if name == "profile.sh":
        assert result["code"] == 0 and f"without {ca_file}" in str(result["warnings"]) and not brought.exists()
        return
    assert brought.read_text() == bucket.ca_file.read_text() and result["warnings"] == []

    shutil.copy(brought, ca_file)  # from here on both agents have only what was brought
    second.complete("join", cluster.token, changed=False)
    cluster.settle()
    assert cluster.switchover() is second
    archive(cluster)
    backup(cluster, "verify", node=second)


def test_a_host_that_could_not_archive(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    cluster.token = token(cluster.nodes[0], "create")["token"]
    second = Host(cluster, "n2")
    old = new_directory(cluster, "old") / "pgbackrest"
    old.write_text("#!/bin/sh\necho pgBackRest 2.33\n")
    old.chmod(0o755)
    assert "2.33 is too old" in refusal(second, before=["env", f"PATH={old.parent}:{os.environ['PATH']}"])

    mounted = cluster.repository.rename(Path(cluster.directory, "elsewhere"))
    said = refusal(second)
    assert "cannot write to the backup repository" in said and "same user ID" in said
    new_directory(cluster)
    assert "is not the repository that was set up" in refusal(second)
    mounted.rename(cluster.repository)
    assert second.setup("join", cluster.token)["code"] == 0
