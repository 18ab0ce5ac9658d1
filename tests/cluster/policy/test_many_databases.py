"""A planned restart or change of the primary does not log in to each database."""

import re
from pathlib import Path

from lab.features.configuration import configure
from lab.host import init_cluster
from lab.sql import query

BACKGROUND = ("pgquorum trial", "pgquorum compare")  # the regular checks of each database, for which no move waits
TABLES = {
    "none": "create table t as select 1",
    "empty": "create unlogged table t (n serial primary key, v text)",  # its indexes have pages
    "rows": "create unlogged table t as select 1",
    "moved": "create unlogged table t tablespace space as select 1",
}


def entered(cluster):
    """The databases of TABLES with a login that is neither this test's nor from the background."""
    logs = [node.whole_log() for node in cluster.nodes]
    logs += [path.read_text() for node in cluster.nodes for path in Path(node.data).glob("log/*")]
    logins = re.findall(r"connection authorized: .*database=db_(\w+) application_name=(.*)", "\n".join(logs))
    return {name for name, application in logins if not application.startswith(("test", *BACKGROUND))}


def test_only_databases_with_unlogged_rows_are_entered(make_cluster):
    cluster = init_cluster(make_cluster, options=("--ttl", 20))
    primary = cluster.primary()
    configure(cluster, "-p", "log_connections=on", "-p", "allow_in_place_tablespaces=on", "-s", "warm_standbys=false")
    primary.sql("create tablespace space location ''")
    for name, statement in TABLES.items():
        primary.sql(f"create database db_{name}")
        query(primary.dsn(dbname=f"db_{name}", application_name="test"), statement)
    cluster.settle()

    warned = cluster.cli("switchover", "--force").stderr
    assert re.findall(r"empties 1 unlogged table in database db_(\w+): public.t\n", warned) == ["rows", "moved"]
    assert "Not every database" not in warned
    cluster.settle()
    assert "unlogged" not in cluster.cli("restart", "--rolling", "--force").stderr
    assert cluster.settle().stop() == 0
    cluster.wait_primary()
    assert entered(cluster) == {"rows", "moved"}
