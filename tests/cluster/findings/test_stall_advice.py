"""What we print while commits wait for a standby offers no termination, and the runbook's way out works."""

from concurrent.futures import ThreadPoolExecutor

import psycopg2
import pytest

from lab.features.canceled_commits import begin_commit
from lab.features.configuration import configure
from lab.features.held import make_strict, stall
from lab.host import init_cluster
from lab.processes import wait_for
from lab.story import step

RUNBOOK = "clients-wait.md#commits-wait-for-a-standby"


def advice(node, code):
    return [row["advice"] for row in node.rest("/findings")[1]["findings"] if row["code"] == code]


def test_a_stall_in_strict_mode(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    node = make_strict(cluster)
    node.sql("set synchronous_commit = local; alter role shop connection limit 2")
    with stall(node) as held:
        with step("the findings"):
            for code in ("connections_full", "sessions_blocked"):
                texts = wait_for(lambda code=code: advice(node, code), code)
                assert all(RUNBOOK in text and "pg_terminate_backend" not in text for text in texts)

        with step("activity"):
            shown = cluster.cli("activity").stdout
            assert RUNBOOK in shown and "pg_terminate_backend" not in shown

        with step("a termination is postponed"):
            ended = node.sql("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'shop'")
            assert ended == [(True,), (True,)] and held.is_held()

        with step("strict mode is turned off"):
            configure(cluster, "-s", "synchronous_mode_strict=false")
            held.consumer.wait_for([1])
            wait_for(lambda: all(commit.done() for commit in held.commits), "the commits to end")
            assert [commit.exception() for commit in held.commits] == [None, None]
            for session in held.sessions:  # it has answered first, and the termination takes effect now
                with pytest.raises(psycopg2.OperationalError):
                    session.cursor().execute("select")
            assert node.value("select count(*) from events") == 2


def test_drop_database_fails_until_commits_go_on(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    node = cluster.primary()
    if int(node.value("show server_version_num")) < 130000:
        pytest.skip("PostgreSQL 12 lacks FORCE")
    node.sql("create database shop")
    make_strict(cluster)
    drop = ("psql", "-c", "DROP DATABASE shop WITH (FORCE)")
    with ThreadPoolExecutor() as pool:
        try:
            begin_commit(pool, node, node.connect(dbname="shop"), "create table orders ()")
            assert "is being accessed by other users" in cluster.cli(*drop, check=False).stderr
        finally:
            configure(cluster, "-s", "synchronous_mode_strict=false")
    cluster.cli(*drop)
