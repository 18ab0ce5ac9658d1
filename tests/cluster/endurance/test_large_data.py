"""The life of a data directory that plain PostgreSQL has made: adopted, copied, switched over, diverged and rewound, diverged
and copied anew. More data: PGQUORUM_DATA_MB=1024 pytest -s tests/cluster/endurance/test_large_data.py"""

import os
import time

from lab import processes
from lab.cluster import PASSWORD
from lab.features.scripts import sql
from lab.plain_postgres import PlainPostgres
from lab.processes import wait_for

MB = int(os.environ.get("PGQUORUM_DATA_MB", "100"))
LIMIT = 600


def content(node):
    """Number of rows and a sum over all of them."""
    connection = node.connect()
    with connection.cursor() as cursor:
        cursor.execute("select count(*), sum(hashtextextended(words, id)) from precious")
        row = cursor.fetchone()
    connection.close()
    return row


def diverge(cluster, leader, writers):
    """A tenth of the rows is changed on the leader where nobody hears of it, then its host is lost for a while."""
    writers.pause()
    cluster.wait_caught_up(LIMIT)
    processes.freeze(lambda: leader.backends("walsender"))
    leader.sql("update precious set words = 'nobody has heard of this' where id % 10 = 0")
    leader.kill_all()
    new = cluster.wait_primary(other_than=leader)
    writers.resume()
    writers.wait_writes()
    leader.start()
    return new


def test_large_data(make_cluster):
    cluster = make_cluster(dcs={"maximum_lag_on_failover": 1 << 40})  # what diverges is more than usual
    first = cluster.nodes[0]
    plain = PlainPostgres(first.directory, first.pg_port)
    plain.create()
    plain.start("max_wal_size=4GB")
    sql(
        plain,
        "create table precious (id bigint primary key, words text)",
        f"alter role postgres password '{PASSWORD}'",
        f"create role replicator replication login password 'replication {PASSWORD}'",
        f"create role rewind_user superuser login password 'rewind {PASSWORD}'",
    )
    sql(plain, f"insert into precious select i, repeat(md5(i::text), 30) from generate_series(1, {MB} * 1000) i")
    with plain.connect() as connection, connection.cursor() as cursor:
        cursor.execute("select pg_size_pretty(pg_database_size('postgres')), system_identifier::text from pg_control_system()")
        size, system_id = cursor.fetchone()
    wanted = content(plain)
    plain.stop()
    begun = time.monotonic()

    def step(name):
        assert [content(node) for node in cluster.nodes] == [wanted] * 3
        print(f"{time.monotonic() - begun:6.1f} s: {size} are the same on every node after: {name}")

    cluster.start()
    assert cluster.wait_healthy(limit=LIMIT) is first and first.system_id() == system_id
    cluster.wait_caught_up(LIMIT)
    step("adopted and copied")
    with cluster.writers() as writers:
        writers.wait_writes()
        cluster.cli("switchover", "--force")
        leader = cluster.wait_primary(other_than=first)
        cluster.wait_healthy(limit=LIMIT)
        step("switched over")

        same_data = leader.watch_data()
        diverge(cluster, leader, writers)
        new = cluster.wait_healthy(limit=LIMIT)
        cluster.wait_caught_up(LIMIT)
        assert "pg_rewind" in leader.log() and same_data()
        step("diverged and rewound")

        # Without pg_rewind nothing is removed unless it is allowed.
        for node in cluster.nodes:
            node.extra = {"postgresql": {"use_pg_rewind": False}}
            node.write_config()
            assert node.rest("/reload", "POST", {})[0] == 202
        cluster.patch({"postgresql": {"use_pg_rewind": False}})
        diverge(cluster, new, writers)
        allow = "remove_data_directory_on_diverged_timelines"
        wait_for(lambda: allow in new.rest("/patroni")[1]["pgquorum"]["reason"], "the node to say what would allow a copy", LIMIT)
        assert os.path.exists(os.path.join(new.data, "PG_VERSION"))
        new.extra["postgresql"][allow] = True
        new.write_config()
        assert new.rest("/reload", "POST", {})[0] == 202
        cluster.wait_healthy(limit=LIMIT)
        cluster.wait_caught_up(LIMIT)
        step("diverged and copied anew")
    cluster.verify(writers)
