"""`join` makes the members' own checks, on what the databases need at that moment."""

import base64
import contextlib
import http.client
import json
import os
import ssl
from pathlib import Path

from lab.features.backups import backed_up_cluster, new_directory
from lab.features.findings import seen_everywhere
from lab.features.locales import HostWithLocale
from lab.host import CHECK_FAILED, Host, init_cluster, token
from lab.processes import wait_for
from lab.sql import query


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
