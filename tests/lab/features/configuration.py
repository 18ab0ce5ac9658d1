"""Changes of the dynamic configuration, and the waits for their effect."""

import json
from pathlib import Path

import yaml

from lab.processes import run, wait_for


def started(make_cluster, size=1, **parameters):
    """Its pg_hba is in the dynamic configuration."""
    cluster = make_cluster(size=size, ttl=20, dcs={"postgresql": {"parameters": parameters}})
    cluster.dcs["postgresql"]["pg_hba"] = cluster.nodes[0].config()["postgresql"]["pg_hba"]
    for node in cluster.nodes:
        node.extra = {"postgresql": {"pg_hba": None},
                      "restapi": {"authentication": {"username": "admin", "password": "admin"}}}
        node.write_config()
    return cluster, cluster.start().wait_healthy()


def cli(cluster, *words):
    answer = cluster.cli(*words, check=False)
    return answer.returncode, answer.stdout + answer.stderr


def edit(cluster, *options, **postgresql):
    path = Path(cluster.directory, "change.yml")
    path.write_text(yaml.safe_dump({"postgresql": postgresql}))
    return cli(cluster, "edit-config", "--force", "--apply", str(path), *options)


def store(cluster, **postgresql):
    """Like PATCH /config, without the checks of edit-config."""
    node = cluster.nodes[0]
    headers = {"Authorization": "Basic YWRtaW46YWRtaW4="}
    assert node.rest("/config", "PATCH", {"postgresql": postgresql}, headers=headers)[0] == 200


def send(node, method, document):
    """With TLS and credentials, as `init` requires them for a change."""
    api = node.file()["restapi"]
    login = "{username}:{password}".format(**api["authentication"])
    answer = run(["curl", "-s", "--noproxy", "*", "--cacert", api["cafile"], "-u", login, "-X", method,
                  "-w", "\n%{http_code}", "-d", json.dumps(document),
                  f"https://{node.address}:{node.rest_port}/config"]).stdout
    return int(answer[-3:]), answer[:-3]


def start_again(cluster, node):
    node.stop()
    node.start()
    cluster.wait_healthy()


def state(node):
    return node.rest("/state")[1]


def wait_ttl(nodes, seconds):
    wait_for(lambda: all(state(node)["lock"]["ttl_ms"] == 1000 * seconds for node in nodes), f"ttl {seconds}")


def configure(cluster, *words):
    cluster.cli("edit-config", "--force", *words, node=next(node for node in cluster.nodes if node.running()))
    cluster.wait_applied()


def set_in_auto_conf(node, name, value):
    """Does what ALTER SYSTEM SET would, which the commit module refuses. It does not reload."""
    with open(Path(node.data, "postgresql.auto.conf"), "a", encoding="utf-8") as file:
        file.write(f"{name} = '{value}'\n")


def add_tablespace(cluster, name):
    """Members on one host can have only an in-place tablespace, which pg_rewind handles from PostgreSQL 17."""
    configure(cluster, "-p", "allow_in_place_tablespaces=on")
    servers = [node for node in cluster.nodes if node.verb == "run"]
    wait_for(lambda: all(n.value("show allow_in_place_tablespaces") == "on" for n in servers), "reloads")
    cluster.primary().sql(f"create tablespace {name} location ''")
