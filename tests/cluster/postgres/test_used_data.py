"""A data directory with somebody's data founds a cluster; its patroni.dynamic.json, and a password that is wrong."""

import json
import os
import shutil
import stat

import psycopg2
import pytest

from lab.cluster import BOOTSTRAP_ADDS, PASSWORD
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.processes import environment, run, wait_for


def used_node(make_cluster, password=PASSWORD, **options):
    """A cluster of one node, not started, whose data directory is a plain PostgreSQL's."""
    cluster = make_cluster(size=1, **options)
    node = cluster.nodes[0]
    plain = PlainPostgres(node.directory, node.pg_port)
    plain.create()
    assert plain.data == node.data
    plain.start()
    try:
        connection = plain.connect()
        with connection.cursor() as cursor:
            cursor.execute("create table precious (a int)")
            if password:
                cursor.execute("alter role postgres password %s", (password,))
        connection.close()
    finally:
        plain.stop()
    return cluster, node


def path_of(node):
    return os.path.join(node.data, "patroni.dynamic.json")


def leave(node, text):
    with open(path_of(node), "w", encoding="utf-8") as file:
        file.write(text)
    node.cluster.give(path_of(node))


def holds(node, wanted):
    """The file is whole, private, and shows `wanted`."""

    def condition():
        with open(path_of(node), encoding="utf-8") as file:
            return json.load(file) == wanted and stat.S_IMODE(os.stat(path_of(node)).st_mode) == 0o600

    wait_for(condition, f"patroni.dynamic.json of {node} to be {wanted}")


def test_restored_and_not_recovered(make_cluster):
    """Somebody has put a backup here for a recovery up to some moment: opened at once it would end elsewhere."""
    _, node = used_node(make_cluster)
    signal_file = os.path.join(node.data, "recovery.signal")
    with open(signal_file, "w", encoding="ascii"):
        pass
    node.cluster.give(signal_file)
    node.start()
    wait_for(lambda: "the data directory has recovery.signal" in node.log(), "what is wrong")
    assert node.status("/primary") == 503 and node.postmaster() is None and os.path.exists(signal_file)


def test_restored_as_a_standby(make_cluster):
    """The same where the cluster exists already: it follows."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    node = cluster.standbys()[0]
    assert node.stop() == 0
    shutil.rmtree(node.data)
    dsn = f"host=127.0.0.1 port={leader.pg_port} user=replicator"
    run([f"{bin_dir()}/pg_basebackup", "--no-sync", "-c", "fast", "-X", "none", "-D", node.data, "-d", dsn],
        env=environment(PGPASSWORD="replication " + PASSWORD))
    run(["touch", os.path.join(node.data, "recovery.signal")])
    node.start()
    assert cluster.wait_healthy() is leader


def test_dynamic_json_founds_the_cluster(make_cluster):
    cluster, node = used_node(make_cluster)
    found = {"ttl": 5, "loop_wait": 2, "postgresql": {"parameters": {"max_connections": 77, "work_mem": "5MB"}}, "mine": [True]}
    leave(node, json.dumps(found | {"pause": True}))  # which was the way out of the cluster before
    cluster.start()
    leader = cluster.wait_healthy()
    assert leader.rest("/config")[1] == BOOTSTRAP_ADDS | found
    # Started with them at once: nothing waits for a restart.
    assert leader.value("show max_connections") == "77" and leader.value("show work_mem") == "5MB"
    assert "pending_restart" not in leader.rest("/patroni")[1]
    assert leader.value("select count(*) from precious") == 0
    holds(node, BOOTSTRAP_ADDS | found | {"synchronous_mode": "quorum"})


def test_an_invalid_value_in_dynamic_json_costs_only_its_key(make_cluster):
    cluster, node = used_node(make_cluster)
    found = {"loop_wait": 2, "postgresql": {"parameters": {"max_connections": 77}}}
    leave(node, json.dumps(found | {"ttl": "soon"}))
    cluster.start()
    assert cluster.wait_healthy().value("show max_connections") == "77"
    assert node.rest("/config")[1] == BOOTSTRAP_ADDS | found | {"ttl": 30}
    assert len([line for line in node.complaints() if "ttl: expected seconds" in line]) == 1
    holds(node, BOOTSTRAP_ADDS | found | {"ttl": 30, "synchronous_mode": "quorum"})


@pytest.mark.parametrize("text, words", [("{", "JSON"), ("x" * 70000, "bytes")], ids=["syntax", "size"])
def test_useless_dynamic_json(make_cluster, text, words):
    cluster, node = used_node(make_cluster)
    leave(node, text)
    cluster.start()
    cluster.wait_healthy()
    assert node.rest("/config")[1] == BOOTSTRAP_ADDS | cluster.dcs
    said = [line for line in node.complaints() if "patroni.dynamic.json" in line]
    assert len(said) == 1 and words in said[0] and "bootstrap.dcs" in said[0]
    holds(node, BOOTSTRAP_ADDS | cluster.dcs)


def test_dynamic_json_that_cannot_be_written(make_cluster):
    """One warning, the cluster goes on, and it is made up for."""
    cluster, node = used_node(make_cluster)
    os.mkdir(path_of(node))
    open(os.path.join(path_of(node), "in the way"), "w", encoding="utf-8").close()
    cluster.start()
    cluster.wait_healthy()

    def warnings():
        return [line for line in node.complaints() if "patroni.dynamic.json in the data directory is out of date" in line]

    wait_for(warnings, "a warning that the file cannot be written")
    cluster.patch({"maximum_lag_on_failover": 4711})
    os.unlink(os.path.join(path_of(node), "in the way"))
    os.rmdir(path_of(node))
    holds(node, node.rest("/config")[1])
    assert len(warnings()) == 1, "the same failure is said once"


def test_wrong_superuser_password(make_cluster):
    """The words name the key, once in the log, and where an operator looks; it heals by itself."""
    cluster, node = used_node(make_cluster, password="not " + PASSWORD)
    key = "postgresql.authentication.superuser.password"
    cluster.start()
    wait_for(lambda: key in node.rest("/patroni")[1]["pgquorum"]["reason"], "the reason in the node's status")
    wait_for(lambda: key in cluster.cli("list", check=False).stdout, "the reason below the table")
    inside = psycopg2.connect(f"host={node.directory} port={node.pg_port} user=postgres dbname=postgres")
    inside.autocommit = True
    with inside.cursor() as cursor:
        cursor.execute("alter role postgres password %s", (PASSWORD,))
    inside.close()
    cluster.wait_healthy()
    assert len([line for line in node.complaints() if key in line]) == 1
    assert key not in node.rest("/patroni")[1]["pgquorum"]["reason"] and key not in cluster.cli("list").stdout
