"""Temporary files that fill the primary's disk cost only their statement (S301). Other files move the primary."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2.errors
import pytest

from lab import isolation
from lab.features.findings import in_api
from lab.features.small_disk import SmallHost
from lab.host import init_cluster
from lab.processes import wait_for
from lab.story import step

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
REPORT = ("select pg_sleep(600), line from"  # it sorts 80 MB
          " (select repeat(md5(n::text), 30) from generate_series(1, 85000) n order by 1) as sorted(line)")


def begin_report(pool, node, *settings):
    """Returns once it has written all its files."""
    session = node.connect()
    for setting in settings:
        session.cursor().execute(setting)
    report = pool.submit(session.cursor().execute, REPORT)
    sleeps = "select 1 from pg_stat_activity where wait_event = 'PgSleep'"
    wait_for(lambda: report.done() or node.sql(sleeps), "its files")
    assert not report.done(), report.exception()
    return report


def test_only_the_statement_fails(make_cluster):
    cluster = init_cluster(make_cluster, 3, options=["--ttl=10"], host_type=SmallHost)
    primary, pool = cluster.settle(), ThreadPoolExecutor()
    forced = "force_parallel_mode" if int(primary.value("show server_version_num")) < 160000 else "debug_parallel_query"

    for name, settings in (("a report", ()), ("its next run, in a worker", (f"set {forced} = on",))):
        with step(name):
            primary.leave_free(200)
            report = begin_report(pool, primary, *settings)
            workers = primary.sql("select 1 from pg_stat_activity where backend_type = 'parallel worker'")
            assert len(workers) == len(settings)
            primary.leave_free(20)
            assert isinstance(report.exception(60), psycopg2.errors.QueryCanceled)
            wait_for(lambda n=len(settings) + 1: primary.log().count("of temporary files have filled") == n, "the log")
            primary.leave_free(200)
            wait_for(lambda: ("disk_low", "risk", primary.name) not in in_api(primary), "the room")
            assert cluster.settle() is primary and primary.timeline() == 1

    with step("a disk that other files have filled"):
        primary.leave_free(20)
        wait_for(lambda: "switchover: its disk was full" in cluster.cli("history", check=False).stdout, "the cause", 90)


def test_the_warning_names_them(make_cluster):
    cluster = init_cluster(make_cluster, 1, options=["--ttl=10"], host_type=SmallHost)
    node, = cluster.nodes
    directory = Path(node.data, "base/pgsql_tmp")
    cluster.make_directory(str(directory))
    began = time.monotonic()

    def grows():
        with open(directory / "pgsql_tmp1.0", "ab") as file:
            file.write(bytes(int((time.monotonic() - began) * 1e6) - file.tell()))  # 1 MB a second
        return "temporary files have grown most" in in_api(node).get(("disk_filling", "risk", node.name), "")

    wait_for(grows, "a warning with the cause", 150)
