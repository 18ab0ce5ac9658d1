"""Runs the examples of docs/move/leaving.md."""

import re
import shutil
from pathlib import Path

import pytest

from lab.backends.debian import FILE, sh
from lab.features.examples import examples
from lab.features.reset import stop_agent

CERTIFICATE = "select pg_read_file(current_setting('ssl_cert_file'))"


@pytest.mark.parametrize("rotated", [False, True])
def test_plain_postgresql_serves_the_same_clients(host, rotated):
    """A rotation puts the certificate into the Raft directory."""
    repository = host.directory / "repository"
    sh("install", "-d", "-o", "postgres", repository)
    host.init("--name", "db1", "--ignore-callers", "--ttl=20")
    host.psql("create role app login password 'app'; create table kept as select 42 as answer")
    if rotated:
        sh(host.binary, "rotate", "--force", "--now")
    else:
        sh(host.binary, "backup", "setup", "--repository", repository, "--force")
    sh(host.binary, "edit-config", "--force", "-p", "work_mem=7MB", "-s", "synchronous_mode_strict=true")
    certificate = host.psql(CERTIFICATE)
    stop_agent(host)

    dissolve, start = (example.commands.replace("sudo ", "") for example in examples("move/leaving.md"))
    code, screen = host.on_terminal(*dissolve.split()[1:], answers={"Reset db1?": "y"})
    assert code == 0 and "arning" not in screen, screen
    for moved in (*FILE.parent.glob("reset-*"), *Path("/var/lib/pgquorum").iterdir()):
        shutil.rmtree(moved)
    directory = re.search(r"The database is stopped, in (\S+)\. ", screen)[1]
    sh("sh", "-ec", start.replace("15", str(host.major)).replace("DIRECTORY", directory))

    settings = "work_mem", "archive_mode", "synchronous_standby_names", "restart_after_crash"
    assert [host.psql(f"show {name}") for name in settings] == ["7MB", "off", "", "on"]
    assert host.psql("insert into kept values (1); select sum(answer) from kept") == "43"
    assert host.login(user="app", password="app", sslmode="require") is None
    assert host.psql(CERTIFICATE) == certificate
