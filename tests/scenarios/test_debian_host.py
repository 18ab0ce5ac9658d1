"""`pgquorum init` as root, with the default paths, on a Debian host whose package has started a server."""

import json
import os
import pwd
import re

from lab.backends.debian import ADDRESS, FILE, files_below, sh
from lab.processes import wait_for

LOGINS = "select rolname, rolpassword from pg_authid where rolname in ('postgres', 'app') order by 1"
SETTINGS = ("work_mem", "max_connections", "max_locks_per_transaction", "app.secret", "log_line_prefix")


def is_safe(host):
    """The mode is synchronous, and the server has the commit module."""
    return host.psql("select current_setting('pgquorum.manages_synchronous_set', true) = 'on'"
                     " and current_setting('pgquorum.commit_module', true) ^@ 'loaded'") == "t"


def test_new_cluster_beside_debians_main(host):
    data, etc = host.create_main()
    host.psql("create table kept as select 42 as answer")
    init_names_the_ways_around_the_running_server(host, data)
    result = init_stops_it_and_creates_a_cluster(host, etc)
    the_secrets_are_private(host, result)
    only_the_subnet_may_log_in_and_only_with_tls(host, result)
    the_former_server_runs_on_another_port(host)


def init_names_the_ways_around_the_running_server(host, data):
    before = files_below("/etc/postgresql")
    refused = host.command("init", code=3)
    for words in (f"{host.major}/main is running on port 5432", "--stop-existing", f"--adopt {data}", "--port"):
        assert words in refused["error"]
    assert not refused["changed"] and not FILE.exists() and files_below("/etc/postgresql") == before


def init_stops_it_and_creates_a_cluster(host, etc):
    result = host.init("--stop-existing", "--ttl", 30)
    assert (result["address"], result["members"]) == (ADDRESS, 1)
    assert (etc / "start.conf").read_text().split()[-1] == "manual"
    host.psql("create table written ()")
    settings = ("data_checksums", "ssl", "password_encryption", "wal_log_hints", "data_directory")
    assert [host.psql(f"show {name}") for name in settings] == [
        "on", "on", "scram-sha-256", "on", f"/var/lib/postgresql/{host.major}/pgquorum"]
    assert host.psql("show max_slot_wal_keep_size").endswith("GB")
    shown = sh(host.binary, "show-config").stdout
    assert "use_pg_rewind: true" in shown and is_safe(host)
    assert "max_wal_size: " in shown and 1 <= int(host.psql("show max_parallel_workers")) <= os.cpu_count()
    return result


def the_secrets_are_private(host, result):
    shown = sh(host.binary, "show-config").stdout
    secrets = re.findall(r"password: '?(\w+)", FILE.read_text())
    assert len(set(secrets)) == 5 and all(len(secret) >= 32 for secret in secrets)
    assert not any(secret in json.dumps(result) + shown + host.logs() for secret in secrets)
    for path in (FILE, *FILE.parent.glob("*.key")):
        assert (path.stat().st_uid, path.stat().st_mode & 0o777) == (pwd.getpwnam("postgres").pw_uid, 0o600)
    checked = sh("runuser", "-u", "postgres", "--", host.binary, "validate-config")
    assert "0 errors, 0 warnings" in checked.stdout, checked.stderr


def only_the_subnet_may_log_in_and_only_with_tls(host, result):
    assert host.psql("select rolname from pg_roles where rolsuper order by oid").split() == ["postgres", "pgquorum"]
    assert f"of postgres: under `bootstrap` in {FILE}" in sh(host.binary, "init").stdout
    superuser = host.config()["bootstrap"]["superuser"]
    login = {"user": "postgres", "password": superuser["password"]}
    assert host.login(**login, sslmode="verify-full", sslrootcert=result["ca_file"]) is None
    assert "no pg_hba.conf entry" in host.login(**login, sslmode="disable")
    for address, admitted in (("10.7.0.9", True), ("10.9.0.1", False)):  # a local client's source is its destination
        sh("ip", "address", "add", f"{address}/32", "dev", "lo")
        assert (host.login(**login, host=address) is None) == admitted


def the_former_server_runs_on_another_port(host):
    sh("pg_conftool", host.major, "main", "set", "port", 5440)
    sh("pg_ctlcluster", host.major, "main", "start")
    assert host.psql("select answer from kept", "-p", 5440) == "42"


def test_debians_main_is_adopted(host):
    data, etc = customise_main(host)
    result = init_keeps_data_logins_and_settings(host, data, etc)
    a_host_in_another_subnet_joins(host, result)
    it_takes_over_and_hands_back(host, result)
    its_rules_go_when_it_is_removed(host, etc)


def customise_main(host):
    data, etc = host.create_main()
    host.psql("create table kept as select 42 as answer; alter role postgres password 'old superuser';"
              "create role app login password 'old app'; create role barred login password 'old app'")
    host.psql("alter system set max_locks_per_transaction = 99")
    (etc / "conf.d/own.conf").write_text("work_mem = 7MB\nmax_connections = 57\napp.secret = 'it''s hidden'\n")
    (etc / "admitted").write_text("app # and nobody else\n")
    sh("tee", "-a", etc / "pg_hba.conf", input="host all @admitted 10.0.0.0/8 \\\n  scram-sha-256\n")
    sh("tee", "-a", etc / "pg_ident.conf", input="staff root app\n")
    sh("pg_ctlcluster", host.major, "main", "restart")
    return data, etc


def init_keeps_data_logins_and_settings(host, data, etc):
    logins, settings = host.psql(LOGINS), [host.psql(f"show {name}") for name in SETTINGS]
    originals = files_below(etc)
    assert "needs one restart" in host.command("init", "--adopt", data, code=3)["error"]
    assert files_below(etc) == originals and not FILE.exists()

    result = host.init("--adopt", data, "--stop-existing", "--name", "first")
    assert result["warnings"] == []
    assert host.psql("insert into kept values (1); select sum(answer) from kept") == "43"
    assert (host.psql(LOGINS), [host.psql(f"show {name}") for name in SETTINGS]) == (logins, settings)
    assert host.login(user="app", password="old app", sslmode="disable") is None
    assert host.login(user="app", password="old app", sslmode="verify-full", sslrootcert=result["ca_file"]) is None
    assert "no pg_hba.conf entry" in host.login(user="barred", password="old app")
    assert host.login(user="postgres", password="old superuser", host="127.0.0.1") is None
    assert "staff root app" in (etc / "pg_ident.conf").read_text()
    assert (etc / "postgresql.base.conf").read_bytes() == originals[etc / "postgresql.conf"]
    assert (etc / "pg_hba.conf.before-pgquorum").read_bytes() == originals[etc / "pg_hba.conf"]
    assert (etc / "start.conf").read_text().split()[-1] == "disabled"
    shown = sh(host.binary, "show-config").stdout
    assert "work_mem: 7MB" in shown and "hidden" not in shown
    wait_for(lambda: is_safe(host), "the default mode")
    assert "*" not in sh(host.binary, "list").stdout  # no restart is pending
    return result


def a_host_in_another_subnet_joins(host, result):
    settings = [host.psql(f"show {name}") for name in SETTINGS]
    sh(host.binary, "edit-config", "--force", "-s", "ttl=30")
    remote = host.add_remote("10.8.0.2")
    join = ("-c", "/etc/second/pgquorum.yml", "join", result["token"], "--name", "second", "--port", 5433)
    host.start(host.command(*join, before=remote)["start_command"], "10.8.0.2:8008", remote)
    host.command(*join, before=remote)
    wait_for(lambda: host.psql("select client_addr, sync_state, ssl from pg_stat_replication join pg_stat_ssl "
                               "using (pid)") == "10.8.0.2|quorum|t", "a quorum standby over TLS")
    assert [host.psql(f"show {name}", "-p", 5433) for name in SETTINGS] == settings


def it_takes_over_and_hands_back(host, result):
    def switch_to(name, port):
        wait_for(lambda: "Quorum Standby" in sh(host.binary, "list").stdout, "a quorum standby")
        sh(host.binary, "switchover", "--force", "--candidate", name)
        wait_for(lambda: host.psql("select state from pg_stat_replication", "-p", port) == "streaming", "streaming")

    switch_to("second", 5433)
    second = {"host": "10.8.0.2", "port": 5433, "password": "old app"}
    assert host.login(**second, user="app", sslmode="verify-full", sslrootcert=result["ca_file"]) is None
    assert "no pg_hba.conf entry" in host.login(**second, user="barred")
    switch_to("first", 5432)
    assert host.psql("select sum(answer) from kept") == "43"


def its_rules_go_when_it_is_removed(host, etc):
    host.agents[1].terminate()
    host.agents[1].wait()
    assert "10.8.0.2/32" in (etc / "pg_hba.conf").read_text()
    sh(host.binary, "remove", "second", "--force")
    wait_for(lambda: "10.8.0.2" not in (etc / "pg_hba.conf").read_text(), "the removed member's rules to go")
