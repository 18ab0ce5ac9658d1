"""The lines of docs/connect/drivers.md for Django and SQLAlchemy, with the strings that pgquorum prints."""

import contextlib
import os
import re
import subprocess
from pathlib import Path

import pytest

from lab import isolation
from lab.features.drivers import DRIVERS, PYPI, WRITERS, application_cluster, printed

pytestmark = [pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces"),
              pytest.mark.skipif(not DRIVERS, reason="needs PGQUORUM_TEST_DRIVERS")]

PAGE = (Path(__file__).parents[3] / "docs/connect/drivers.md").read_text()
SECTION = PAGE.partition("## Django and SQLAlchemy")[2].partition("\n## ")[0]
LINES = {name: (form, line) for name, form, line in re.findall(r"^\| (.+) \| `(\w+)` \| `(.+)` \|$", SECTION, re.M)}
WRITE = "insert into writes default values returning host(inet_server_addr())"

# Each makes a request for each line of its input, and prints the server that took the write.
PROGRAMS = {
    "Django": """
import sys, django, dj_database_url
from django.conf import settings
{line}
settings.configure(DATABASES=DATABASES)
django.setup()
from django.db import close_old_connections, connection
for _ in sys.stdin:
    close_old_connections()
    with connection.cursor() as cursor:
        cursor.execute("{write}")
        print(cursor.fetchone()[0], flush=True)
""",
    "SQLAlchemy": """
import os, sys
from sqlalchemy import create_engine, text
{line}
for _ in sys.stdin:
    with engine.begin() as connection:
        server = connection.scalar(text("{write}"))
    print(server, flush=True)
""",
    "SQLAlchemy with asyncpg": """
import asyncio, os, sys
from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine
{line}
async def serve():
    for _ in sys.stdin:
        async with engine.begin() as connection:
            server = await connection.scalar(text("{write}"))
        print(server, flush=True)
asyncio.run(serve())
""",
}


def application(cluster, name):
    form, line = LINES[name]
    url = printed(cluster, "-f", form).replace("app@", f"app:{cluster.password}@")
    return subprocess.Popen([*PYPI, "-c", PROGRAMS[name].format(line=line, write=WRITE)], text=True,
                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={**os.environ, "DATABASE_URL": url})


def request(program):
    print(file=program.stdin, flush=True)
    return program.stdout.readline().strip()


def test_the_page_names_the_versions_that_run():
    assert LINES.keys() == PROGRAMS.keys()
    versions = re.findall(r"([\w-]+) (\d+\.\d+\.\d+)", SECTION)
    pinned = (WRITERS / "requirements.txt").read_text()
    assert versions and all(f"{name.lower()}=={version} " in pinned for name, version in versions)


def test_they_follow_the_primary_without_an_error():
    with application_cluster(pgbouncer=False, with_vip=False) as cluster, contextlib.ExitStack() as stack:
        first = cluster.settle()
        url = printed(cluster, "-f", "framework")
        assert f"frameworks  {url}\n" in cluster.cli("database", "create", "app", node=first).stdout
        without_hosts = r":PASSWORD|(?<=host=)[^&]+|(?<=port=)[^&]+"
        assert re.sub(without_hosts, "", url) in re.sub(without_hosts, "", SECTION)

        programs = [stack.enter_context(application(cluster, name)) for name in PROGRAMS]
        assert [request(program) for program in programs] == 3 * [first.address]
        cluster.switchover()
        second = cluster.settle()
        assert second is not first and [request(program) for program in programs] == 3 * [second.address]
