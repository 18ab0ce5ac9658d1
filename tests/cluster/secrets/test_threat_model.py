"""Promises of SECURITY.md that concern a whole cluster made by `init`. docs/internals/security.md lists all tests."""

import base64
import contextlib
import http.client
import os
import re
import ssl
import subprocess
from pathlib import Path

import psycopg2
import pytest

from lab import isolation
from lab.cluster import ROOT
from lab.features.packets import packets_with
from lab.features.rotation import secrets_of
from lab.host import Host, init_cluster
from lab.processes import all_pids
from lab.sql import query


def request(host, method, path, headers):
    context = ssl.create_default_context(cafile=host.file()["restapi"]["cafile"])
    with contextlib.closing(http.client.HTTPSConnection(host.address, host.rest_port, context=context)) as connection:
        connection.request(method, path, None if method == "GET" else "{}", headers)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def basic(username, password):
    return {"Authorization": b"Basic " + base64.b64encode(f"{username}:{password}".encode())}


def all_secrets(cluster):
    return [*secrets_of(cluster.nodes[0].file()), Path(cluster.created["password_file"]).read_text().strip(),
            cluster.token, "PRIVATE KEY"]


def test_callers_without_credentials_and_pages_of_other_sites(make_cluster):
    cluster = init_cluster(make_cluster, size=1, options=["--database", "app"])
    host, secrets = cluster.nodes[0], all_secrets(cluster)
    login = host.file()["restapi"]["authentication"]
    other_site = {**basic(**login), "Origin": "https://other.example"}
    # test_manual.py checks that this table has every route.
    routes = re.findall(r"^\| `([A-Z]+) (/\S*)`", Path(ROOT, "docs/reference/api.md").read_text(), re.M)
    assert len(routes) > 40
    for method, path in routes:
        if method not in ("GET", "HEAD"):
            for headers in ({}, basic(login["username"], "wrong"), other_site):
                assert request(host, method, path, headers)[0] in (401, 403), (method, path)
        elif path != "/events":  # an endless /cluster
            text = request(host, "GET", path, {})[1]
            assert not any(secret in text for secret in secrets), path
    assert request(host, "POST", "/reload", basic(**login))[0] == 202

    for role in ("postgres", "pgquorum", "app", "replicator replication=true"):
        for mode in ("disable", "require"):
            with pytest.raises(psycopg2.OperationalError, match=r"no password supplied|no pg_hba\.conf entry"):
                query(f"host={host.address} port={host.pg_port} dbname=app sslmode={mode} user={role}", "select 1")


def test_an_ordinary_account_reads_no_secret(make_cluster):
    if os.geteuid() != 0 or isolation.obstacle():
        pytest.skip("needs root, and a PID namespace that has only the test's processes")
    cluster = init_cluster(make_cluster, size=2, options=["--database", "app"])
    secrets = all_secrets(cluster)
    cluster.cli("rotate", "--force", "--now")
    secrets += secrets_of(cluster.nodes[0].settings())
    directories = [node.directory for node in cluster.nodes]
    for directory in (cluster.directory, *directories):  # the lab's own
        os.chmod(directory, 0o755)
    control = Path(directories[0], "readable")
    control.write_text(secrets[0])
    control.chmod(0o644)
    command_lines = [f"/proc/{pid}/cmdline" for pid in all_pids()]
    found = subprocess.run(["grep", "-rlsF", "-f", "-", *directories, *command_lines], input="\n".join(secrets),
                           text=True, capture_output=True, check=False, user="nobody", group="nogroup", extra_groups=[])
    assert found.stdout.split() == [str(control)]


def test_the_traffic_between_members_is_encrypted(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    first, second, marker = cluster.nodes[0], Host(cluster, "n2"), "a-text-that-only-members-may-read"
    first.sql("create table notes as select %s::text as note", marker)
    with packets_with(marker.encode()) as found:
        second.join(cluster.token)
        first.sql("insert into notes select * from notes")
        cluster.cli("edit-config", "--force", "-p", f"application_name={marker}")
        cluster.wait_caught_up()
        assert second.sql("table notes") == [(marker,)] * 2
    assert not found
    with packets_with(marker.encode()) as found:
        assert marker in str(second.rest("/config?consistent=true"))
    assert found, "the recording sees plain HTTP"
