"""`pgquorum init` as root on a Debian host without systemd."""

import contextlib
import json
import os
import pwd
import re
import signal
from pathlib import Path

import psycopg2

from lab.backends.debian import ADDRESS, FILE, files_below, sh
from lab.cluster import ROOT
from lab.processes import wait_for


def test_an_applications_database_and_the_memory(host):
    name = 'my "shop"; é'
    small = Path(host.directory, "meminfo")
    small.write_text("MemTotal: 8388608 kB\nMemAvailable: 2200000 kB\n")
    sh("mount", "--bind", small, "/proc/meminfo")
    host.init("--ignore-callers")
    assert [host.psql(f"show {key}") for key in ("shared_buffers", "effective_cache_size", "maintenance_work_mem")] == [
        "512MB", "1536MB", "128MB"]

    result = host.command("init", "--database", name)
    file = Path(result["password_file"])
    password = file.read_text().strip()
    assert result["changed"] and file.stat().st_mode & 0o777 == 0o600
    assert password not in json.dumps(result) + host.logs()
    assert not host.command("init", "--database", name)["changed"]
    with contextlib.closing(psycopg2.connect(result["uri"], password=password)) as connection:
        cursor = connection.cursor()
        cursor.execute("create table t (); select current_database(), current_user, current_setting('is_superuser')")
        assert cursor.fetchone() == (name, name, "off") and connection.info.ssl_in_use
    host.psql("create database other")
    assert "left as it is" in host.command("init", "--database", "other", code=1)["error"]


def test_questions_on_a_terminal(host):
    host.create_main()
    host.add_interface("eth1", "192.168.7.1/24")
    error = host.command("init", code=3)["error"]
    assert f"{ADDRESS} (eth0)" in error and "192.168.7.1 (eth1)" in error and "--address" in error

    code, screen = host.on_terminal("init", answers={"reach it?": "192.168.7.1", "[y/N]": "n"})
    assert code == 3 and "--adopt" in screen and not FILE.exists()
    assert host.psql("select 1") == "1"
    code, screen = host.on_terminal("init", answers={"reach it?": "192.168.7.1", "[y/N]": "y"})
    assert code == 0 and f"runuser -u postgres -- {host.binary} run {FILE}" in screen
    assert host.config()["raft"]["self_addr"] == "192.168.7.1:7008"
    assert " down " in sh("pg_lsclusters").stdout


def test_refusals_change_nothing(host):
    used = Path("/var/lib/postgresql/used")
    used.mkdir()
    (used / "notes").write_text("mine")
    for arguments, code, words in (
        (("--address", "10.7.0.2"), 1, "not an address of this host"),
        (("--address", "db 1"), 2, "--address"),
        (("--address", "localhost"), 1, "loopback does not count"),
        (("--port", "70000"), 2, "--port"),
        (("--port", "7008"), 2, "must differ"),
        (("--name", "a/b"), 2, "--name"),
        (("--scope", ""), 2, "--scope"),
        (("--allow", "10.0.0.0/8 trust #"), 2, "--allow"),
        (("--vip", "10.7.0.100"), 2, "--vip"),
        (("--vip", f"{ADDRESS}/24"), 2, "own address"),
        (("--database", "pg_x"), 2, "reserved"),
        (("--database", "../x"), 2, "--database"),
        (("--memory", "much"), 2, "--memory"),
        (("--locale", "xx_XX.UTF-8"), 2, "--locale"),
        (("--bin-dir", "/etc"), 1, "does not hold PostgreSQL"),
        (("--data-dir", used), 1, "not an empty directory"),
        (("--raft-data-dir", used), 1, "not empty"),
        (("--adopt", used), 1, "not a PostgreSQL data directory"),
    ):
        result = host.command("init", *arguments, code=code)
        assert words in result["error"] and not result["changed"], arguments
        assert files_below(FILE.parent, used) == {used / "notes": b"mine"}
    assert "as root" in host.command("init", code=1, before=("runuser", "-u", "nobody", "--"))["error"]

    FILE.parent.mkdir(exist_ok=True)
    FILE.write_text("scope: mine\n")
    assert "did not write it" in host.command("init", code=1)["error"]
    assert FILE.read_text() == "scope: mine\n"


def test_an_unknown_major_version_is_named(host):
    programs = Path(host.directory, "bin")
    programs.mkdir(mode=0o755)
    for name in ("postgres", "initdb", "pg_controldata", "pg_basebackup", "pg_rewind"):
        (programs / name).write_text("#!/bin/sh\necho 'postgres (PostgreSQL) 99.0'\n")
        (programs / name).chmod(0o755)
    result = host.command("init", "--bin-dir", programs, "--data-dir", "/etc", code=1)
    assert "does not know PostgreSQL 99" in str(result["warnings"])


def test_repeated_after_a_kill_at_each_file(host):
    """The command is killed at its first rename, then at its second, and so on until one run gets through."""
    options = ("--name", "db 1", "--scope", "no", "--port", 5500, "--allow", "10.1.0.0/16", "--vip", "10.7.0.100/24",
               "--ignore-callers")
    renames = "?rename,?renameat,?renameat2"
    kills = 0
    while not FILE.exists():
        kills += 1
        assert kills < 12
        sh("strace", "-e", f"trace={renames}", "-e", f"inject={renames}:signal=KILL:when={kills}",
           "-E", "ASAN_OPTIONS=detect_leaks=0", host.binary, "init", *options, check=False)
    assert kills > 5
    written = files_below(FILE.parent)
    assert sorted(path.name for path in written) == [
        "api.crt", "api.key", "pgquorum.yml", "postgresql-ca.crt", "postgresql-ca.key", "postgresql.crt",
        "postgresql.key"]

    assert "already set up with --port 5500" in host.command("init", "--port", 5432, code=1)["error"]
    assert "already set up with --scope no" in host.command("init", "--scope", "other", code=1)["error"]
    host.start(host.command("init", *options)["start_command"])
    result = host.command("init")
    assert (result["name"], result["scope"], result["changed"]) == ("db 1", "no", False)
    assert result["uri"].startswith("postgresql://10.7.0.100:5500/")
    assert files_below(FILE.parent) == written
    assert host.config()["vip"] == {"address": "10.7.0.100/24"}
    wait_for(lambda: host.login(host="10.7.0.100", port=5500, user="postgres", password=host.config()["bootstrap"][
        "superuser"]["password"]) is None, "a login at the virtual IP")
    assert host.psql("select count(*) from pg_hba_file_rules where address = '10.1.0.0'", "-p", 5500) == "1"
    certificate = sh("openssl", "x509", "-noout", "-text", "-in", FILE.parent / "postgresql.crt").stdout
    assert "IP Address:10.7.0.100" in certificate


def test_timeout_when_the_database_cannot_be_created(host):
    first = host.command("init")
    (Path(first["data_dir"]) / "lost+found").mkdir()
    host.start(first["start_command"])
    assert "no progress for 1 s" in host.command("init", "--timeout", 1, code=4)["error"]


def test_the_sample_runs_only_with_passwords_of_the_operator(host):
    """A file that was made from the sample of 0.1.0 still has its passwords, and stays valid."""
    def validate():
        return sh("runuser", "-u", "postgres", "--", host.binary, "validate-config", check=False)

    sample = Path(ROOT, "conf/pgquorum.yml").read_text()
    sample = re.sub("# bin_dir: .*", f"bin_dir: /usr/lib/postgresql/{host.major}/bin", sample)
    sample = sample.replace("10.0.0.1", ADDRESS).replace("10.0.0.", "127.0.0.")
    FILE.parent.mkdir(exist_ok=True)
    FILE.write_text(sample)
    refused = sh("runuser", "-u", "postgres", "--", host.binary, "run", FILE, check=False)
    assert refused.returncode != 0 and refused.stderr.count(".password: No such file") == 4

    for name in re.findall(r"(?m)^ +password_file: (\S+)", sample):
        Path(name).write_text(f"a secret of the operator for {name}\n")
    assert validate().returncode == 0
    FILE.write_text(re.sub(r"password_file: \S+", "password: change-me-long-random", sample))
    assert validate().returncode == 0


def test_a_second_cluster_leaves_the_certificates_of_the_first(host):
    host.command("init")
    written = files_below(FILE.parent)
    second = ("init", "--scope=second", "--port=5433", "--raft-port=7009", "--api-port=8009", "--data-dir=/var/lib/two")
    result = host.command("-c", FILE.parent / "second.yml", *second, code=1)
    assert "directory of its own" in result["error"] and not result["changed"]
    assert files_below(FILE.parent) == written
    host.command("-c", FILE.parent / "second/pgquorum.yml", *second)


def link(path, target, owner):
    Path(path).symlink_to(target)
    sh("chown", "-h", owner, path)


def test_root_does_not_follow_a_link_of_postgres(host):
    closed = Path("/etc/only-for-root")
    (closed / "empty").mkdir(parents=True)
    link("/var/lib/postgresql/link", closed, "postgres")
    link("/var/lib/to-link", "postgresql/link", "root")
    for arguments in (("init", "--data-dir=/var/lib/postgresql/link/new"),
                      ("init", "--data-dir=/var/lib/postgresql/link/empty"),
                      ("init", "--raft-data-dir=/var/lib/to-link/new"),
                      ("-c", "/var/lib/postgresql/link/pgquorum.yml", "init")):
        assert "symbolic link that root does not own" in host.command(*arguments, code=1)["error"]
        assert [(path.name, path.owner()) for path in closed.rglob("*")] == [("empty", "root")]


def test_directories_behind_the_operators_links(host):
    """Root's link leads to a disk of root, and a link of postgres to a directory of postgres."""
    Path("/var/lib/disk").mkdir()
    sh("install", "-d", "-o", "postgres", "/var/lib/own")
    link(f"/var/lib/postgresql/{host.major}", "../disk", "root")
    link("/var/lib/postgresql/own", "/var/lib/own", "postgres")
    host.init("--raft-data-dir=/var/lib/postgresql/own/raft")
    assert Path("/var/lib/disk/pgquorum/PG_VERSION").exists() and Path("/var/lib/own/raft/lock").exists()


def test_a_password_file_is_read_as_the_owner_of_the_configuration(host):
    host.command("init")
    secret = Path("/etc/only-for-root")
    secret.write_text("a long secret that only root may read\n")
    secret.chmod(0o600)
    FILE.write_text(re.sub(r"password: \S+", f"password_file: {secret}", FILE.read_text(), count=1))
    refused = sh(host.binary, "init", check=False)
    assert refused.returncode == 1 and "Permission denied" in refused.stderr
    sh("chown", "postgres", secret)
    host.command("init")


def test_other_commands_use_the_permissions_of_the_owner_too(host):
    def run(*arguments, before=()):
        result = sh(*before, host.binary, *arguments, check=False)
        return result.stdout + result.stderr

    host.init()
    assert "Leader" in run("list") and "Error" not in run("token", "create")
    original, secret, key = FILE.read_text(), Path("/etc/only-for-root"), Path("/etc/only-for-root.key")
    secret.write_text("a long secret that only root may read\n")
    secret.chmod(0o600)
    sh("install", "-m", "600", FILE.parent / "postgresql.key", key)
    as_sudo = ("env", f"SUDO_UID={pwd.getpwnam('postgres').pw_uid}")
    for ctl in (f"authentication: {{username: me, password_file: {secret}}}",
                f"certfile: {FILE.parent}/postgresql.crt, keyfile: {key}"):
        FILE.write_text(f"{original}ctl: {{{ctl}}}\n")
        for arguments in (("list",), ("-c", FILE.parent, "list"), ("token", "list")):
            output = run(*arguments)
            assert "Permission denied" in output and "belongs to postgres" in output, arguments
        assert "that only root" not in run("validate-config", "--print")
        assert "Leader" in run("list", before=as_sudo)
        sh("chown", "4242", FILE)
        assert "belongs to another user" in run("list")
        sh("chown", "root", FILE)
        assert "Leader" in run("list")
        link(FILE.parent / "link", FILE, "postgres")
        assert "Permission denied" in run("-c", FILE.parent / "link", "list")
        (FILE.parent / "link").unlink()
        sh("chown", "postgres", FILE)

    home = Path("/var/lib/postgresql")
    (home / "postgres").write_text(f"#!/bin/sh\nid -un > {home}/ran-as\n")
    (home / "postgres").chmod(0o755)
    FILE.write_text(re.sub(r"bin_dir: \S+", f"bin_dir: {home}", original))
    run("validate-config")
    assert (home / "ran-as").read_text() == "postgres\n"

    closed = Path("/var/lib/closed")
    closed.mkdir()
    FILE.write_text(json.dumps({**host.config(), "raft": {**host.config()["raft"], "data_dir": str(closed)}}))
    assert "belongs to root" in run("raft", "reseed", "--force") and not list(closed.iterdir())


def test_root_works_on_the_raft_directory_as_its_owner(host):
    host.init("--ignore-callers")
    home, raft = Path("/var/lib/postgresql"), next(Path("/var/lib/pgquorum").iterdir())
    closed = Path("/var/lib/closed")
    closed.mkdir(mode=0o700)
    said = sh(host.binary, "readdress")
    assert "The cluster knows" in said.stdout and "are now outdated" in said.stderr
    sh(host.binary, "raft", "inspect")
    link(home / "saved.tmp", closed / "target", "postgres")
    link(home / "link", closed, "postgres")
    for path, owner in ((closed / "saved", "root"), (home / "saved", "postgres")):
        sh(host.binary, "raft", "backup", path)
        assert path.owner() == owner
    assert "Permission denied" in sh(host.binary, "raft", "backup", home / "link/other", check=False).stderr

    os.kill(int(sh("pgrep", "-P", host.agents[0].pid).stdout), signal.SIGTERM)  # the child of runuser
    host.agents[0].wait(60)
    (home / "pg_controldata").write_text(f"#!/bin/sh\necho $(id -ur) $(id -G) > {home}/ran-as\n")
    (home / "pg_controldata").chmod(0o755)
    FILE.write_text(re.sub(r"bin_dir: \S+", f"bin_dir: {home}", FILE.read_text()))
    as_postgres = sh("runuser", "-u", "postgres", "--", "sh", "-c", "echo $(id -ur) $(id -G)").stdout
    for owner in ("postgres", "root"):
        sh("chown", owner, FILE)
        assert "1 of 1 voters answer" in sh(host.binary, "recover", check=False).stderr
        assert (home / "ran-as").read_text() == as_postgres
        (home / "ran-as").unlink()
    sh(host.binary, "raft", "reseed", "--force")
    sh(host.binary, "raft", "restore", closed / "saved", "--force")
    assert {path.owner() for path in raft.rglob("*")} == {"postgres"}

    raft.rename(raft.with_name("moved"))
    link(raft, closed, "postgres")
    assert sh(host.binary, "raft", "reseed", "--force", check=False).returncode == 1
    assert [path.name for path in closed.iterdir()] == ["saved"]


def test_the_operators_certificate_is_not_replaced(host):
    FILE.parent.mkdir(exist_ok=True)
    for name in ("postgresql.crt", "postgresql.key", "postgresql-ca.crt", "postgresql-ca.key", "api.crt", "api.key"):
        own = FILE.parent / name
        own.write_text("mine")
        result = host.command("init", code=1)
        assert f"{own} exists and pgquorum did not write it" in result["error"] and not result["changed"]
        assert files_below(FILE.parent) == {own: b"mine"}
        own.unlink()
