"""A value from a local file reaches no answer that needs no credentials, and still reaches the operator."""

import contextlib
import json
import re
from pathlib import Path

import pytest

from lab.cluster import ROOT
from lab.features.pgbouncers import PgBouncer, configure, running
from lab.processes import wait_for

LOGIN = {"Authorization": "Basic YWRtaW46YWRtaW4="}
ROUTES = re.findall(r'HTTP_METHOD_GET, "([a-z-]+)"', Path(ROOT, "src/http/router.c").read_text())


def open_answers(cluster):
    answers = {}
    for node in cluster.nodes:
        for route in (*ROUTES, "primary", "readiness?strict=true"):
            if route != "events":
                answers[f"{node} /{route}"] = json.dumps(node.rest(f"/{route}")[1])
        with contextlib.closing(node.connection(10)) as connection:
            connection.request("GET", "/events")
            stream = connection.getresponse()
            answers[f"{node} /events"] = (stream.readline() + stream.readline()).decode()
    return answers


def expect_concealed(node, marker, login):
    """Asks the other member too, which has the text from the first one's status."""
    cluster = node.cluster
    for asked in cluster.nodes:
        wait_for(lambda: marker in cluster.cli("list", "-e", "-f", "json", node=asked).stdout
                 + cluster.cli("list", node=asked).stdout + cluster.cli("doctor", node=asked, check=False).stdout,
                 f"{marker} in the commands on {asked}", 20)
    assert not login or marker in json.dumps(node.rest("/cluster", headers=LOGIN)[1])
    assert {route: text for route, text in open_answers(cluster).items() if "marker" in text.lower()} == {}


def change(node, **postgresql):
    node.extra = {**node.extra, "postgresql": postgresql}
    node.write_config()
    node.cluster.cli("reload", node.name, "--force", node=node)


def append(path, line):
    before = path.read_text()
    path.write_text(f"{before}{line}\n")
    return lambda: path.write_text(before)


@pytest.mark.parametrize("login", [False, True])
def test_markers_in_every_file(make_cluster, login):
    cluster = make_cluster(size=2, ttl=20)
    for node in cluster.nodes:
        node.extra = {"restapi": {"authentication": {"username": "admin", "password": "admin"}}} if login else {}
        node.write_config()
    cluster.start().wait_healthy()
    (node,) = cluster.standbys()
    hba = node.config()["postgresql"]["pg_hba"]

    change(node, parameters={"timezone": "Marker/Zone"})
    expect_concealed(node, "Marker/Zone", login)
    url = node.rest("/cluster")[1]["members"][0]["api_url"].removesuffix("/patroni")
    assert "Marker/Zone" in cluster.cli("-d", url, "list", node=node).stdout
    assert node.rest("/config-status")[1]["refused"]["timezone"].endswith('"TimeZone": [hidden]')
    change(node, pg_hba=[*hba, "host all all all markermethod"])
    expect_concealed(node, "markermethod", login)
    change(node, pg_hba=None)
    wait_for(lambda: not node.rest("/config-status")[1]["refused"], "the report to end")
    undo = append(Path(node.data, "pg_hba.conf"), "host all all 10.0.0.0/markermask trust")
    change(node, pg_hba=None, parameters={"work_mem": "5MB"})
    expect_concealed(node, "line 8 of the file", login)  # only PostgreSQL's log has the text
    undo()
    change(node, parameters={"bonjour_name": "markername"})
    expect_concealed(node, "markername", login)

    pooler = PgBouncer(cluster, node.name)
    foreign = pooler.directory / "marker.ini"
    pooler.write(foreign, "app = password=markerpassword\n")
    configure(node, **{**pooler.section(), "include_file": str(foreign)})
    with running([pooler]):
        change(node)
        expect_concealed(node, "marker.ini", login)
    del node.extra["pgbouncer"]
    node.write_config()

    node.stop()
    undo = append(Path(node.data, "postgresql.base.conf"), "shared_preload_libraries = 'markerlibrary'")
    node.start()
    expect_concealed(node, "markerlibrary", login)
    undo()

    node.stop()
    node.environ = {"PATRONI_SUPERUSER_USERNAME": "markeruser"}
    node.start()
    wait_for(lambda: "markeruser" in node.log(), "the refusal", 20)
    assert not [route for route, text in open_answers(cluster).items() if "marker" in text]
