"""`pgquorum init --adopt` as root on a Debian host without systemd."""

from pathlib import Path

import pytest

from lab.backends.debian import ADDRESS, FILE, files_below, sh
from lab.plain_postgres import bin_dir
from lab.processes import PATIENCE, wait_for

AS_POSTGRES = ("runuser", "-u", "postgres", "--")


def append(path, text):
    with open(path, "a") as file:
        file.write(text)


def test_a_failure_restarts_the_server_as_it_was(host):
    data, etc = host.create_main()
    host.psql("create role pgquorum_replicator password 'of a user'")
    roles, before = host.psql("table pg_authid"), files_below(etc)
    error = host.command("init", "--adopt", data, "--stop-existing", code=1)["error"]
    assert "the role pgquorum_replicator exists already" in error and "SCRAM" not in error
    assert (host.psql("table pg_authid"), files_below(etc), files_below(FILE.parent)) == (roles, before, {})


def test_plain_directory_with_command_line_options_and_an_interruption(host):
    data = Path("/var/lib/postgresql/my data")
    programs = Path(bin_dir())
    sh(*AS_POSTGRES, programs / "initdb", "-D", data, "--no-sync", "--auth=trust")
    append(data / "postgresql.conf", "wal_level = minimal\nmax_wal_senders = 0\ndefault_transaction_read_only = on\n")
    append(data / "pg_hba.conf", "host all all 0.0.0.0/0 trust\n")
    sh(*AS_POSTGRES, programs / "pg_ctl", "start", "-D", data, "-l", data / "log", "-o", "-p 5600 -k /tmp/none "
       "-k /run/postgresql -c work_mem=9MB")
    for marker, words in (("standby.signal", "only a primary"), ("patroni.dynamic.json", "pgquorum migrate"),
                          ("postgresql.base.conf", "rename it")):
        (data / marker).touch()
        assert words in host.command("init", "--adopt", data, "--stop-existing", code=1)["error"]
        (data / marker).unlink()

    renames = "?rename,?renameat,?renameat2"  # the third comes after the stop and the new roles
    sh("strace", "-e", f"trace={renames}", "-e", f"inject={renames}:signal=KILL:when=3", host.binary, "init",
       "--adopt", data, "--stop-existing", check=False)
    assert not FILE.exists() and not (data / "postmaster.pid").exists()
    warnings = "\n".join(host.init("--adopt", data)["warnings"])
    for words in ("wal_level changes from 'minimal' to 'replica'", "max_wal_senders changes", "0.0.0.0/0 trust"):
        assert words in warnings
    shown = [host.psql(f"show {name}", "-p", 5600) for name in ("work_mem", "default_transaction_read_only")]
    assert shown == ["9MB", "on"]
    assert host.config()["postgresql"]["listen"] == f"localhost,{ADDRESS}:5600"
    assert "already set up" in host.command("init", "--adopt", "/var/lib/postgresql", code=1)["error"]


def test_a_server_without_template1(host):
    data, _ = host.create_main()
    host.psql("alter database template1 rename to renamed")
    host.init("--adopt", data, "--stop-existing")
    assert host.config()["bootstrap"]["dcs"]["postgresql"]["parameters"]["lc_messages"] != "C"  # the search's own


def test_a_server_with_a_synchronous_standby_and_slots(host):
    """No standby can confirm a commit in single-user mode."""
    data, etc = host.create_main()
    host.psql("select pg_create_physical_replication_slot('standby1', true)")
    append(etc / "postgresql.conf", "synchronous_standby_names = 'standby1'\n")
    first = host.command("init", "--adopt", data, "--stop-existing", "--synchronous-mode", "off",
                         before=("timeout", 20 * PATIENCE))
    host.start(first["start_command"])
    repeated = host.command("init", "--adopt", data, "--synchronous-mode=quorum")
    assert "edit-config -s synchronous_mode=quorum" in repeated["warnings"][0]
    assert host.psql("show synchronous_standby_names") == "standby1"
    assert host.psql("select slot_name from pg_replication_slots") == "standby1"


def test_the_mode_is_decided_before_the_first_start(host):
    """So that strict mode, which can be set only afterwards, is not taken for a dormant setting."""
    data, etc = host.create_main()
    append(etc / "postgresql.conf", "include_if_exists = 'logged-as-missing.conf'\nsynchronous_commit = remote_write\n")
    host.command("init", "--adopt", data, "--stop-existing")
    assert host.config()["bootstrap"]["dcs"]["synchronous_mode"] == "quorum"


@pytest.mark.parametrize("sql, words", [
    ("alter system set synchronous_standby_names = 'barman'", "your synchronous_standby_names"),
    ("alter system set synchronous_commit = remote_apply", "remote_apply"),
    ("create role reports; alter role reports set synchronous_commit = remote_apply", "remote_apply"),
], ids=["names", "server", "role"])
def test_own_synchronous_settings_need_a_named_mode(host, sql, words):
    data, etc = host.create_main()
    host.psql(sql)
    before = host.psql("select pg_postmaster_start_time()"), files_below(etc)
    refused = host.command("init", "--adopt", data, "--stop-existing", code=3)
    assert words in refused["error"] and "--synchronous-mode" in refused["error"] and not refused["changed"]
    assert (host.psql("select pg_postmaster_start_time()"), files_below(etc)) == before and not FILE.parent.exists()


def test_remote_apply_behind_a_password_is_found_after_the_stop(host):
    data, etc = host.create_main()
    host.psql("create role reports; alter role reports set synchronous_commit = remote_apply")
    (etc / "pg_hba.conf").write_text("local template1 all peer\nlocal all all scram-sha-256\n")
    sh("pg_ctlcluster", host.major, "main", "restart")
    assert "remote_apply" in host.command("init", "--adopt", data, "--stop-existing", code=3)["error"]
    assert host.psql("select to_regrole('pgquorum')", "template1") == "" and not FILE.exists()


def test_a_named_mode_replaces_the_own_standby_names(host):
    data, etc = host.create_main()
    append(etc / "postgresql.conf", "synchronous_standby_names = 'barman'\n")
    assert "expected quorum" in host.command("init", "--adopt", data, "--synchronous-mode=yes", code=2)["error"]
    host.init("--adopt", data, "--stop-existing", "--synchronous-mode", "quorum")
    wait_for(lambda: host.psql("show synchronous_standby_names") == "", "commits to wait for no former standby")
    host.psql("create table written ()")


def test_facts_about_the_host_reach_no_other(host):
    """The files are in the data directory, so a base backup copies them."""
    data, programs = Path("/var/lib/postgresql/data"), Path(bin_dir())
    sh(*AS_POSTGRES, programs / "initdb", "-D", data, "--no-sync")
    append(data / "postgresql.conf", "full_page_writes = off\nunix_socket_group = postgres\nwork_mem = 7MB\n")
    append(data / "postgresql.auto.conf", "fsync = 'off'\nunix_socket_permissions = '0770'\n")
    show = "select " + ", ".join(f"current_setting('{name}')" for name in (
        "fsync", "full_page_writes", "unix_socket_group", "work_mem", "unix_socket_permissions"))
    result = host.init("--adopt", data, "--name", "first")
    assert "fsync = 'off', full_page_writes = 'off'" in "\n".join(result["warnings"])
    assert host.psql(show) == "off|off|postgres|7MB|0770"

    remote = host.add_remote("10.8.0.2")
    join = ("-c", "/etc/second/pgquorum.yml", "join", result["token"], "--name", "second", "--port", 5433)
    sh(host.binary, "edit-config", "--force", "-s", "ttl=30")
    host.start(host.command(*join, before=remote)["start_command"], "10.8.0.2:8008", remote)
    host.command(*join, before=remote)
    assert host.psql(show, "-p", 5433) == "on|on||7MB|0770"


def test_root_reads_nothing_on_behalf_of_postgres(host):
    data, etc = host.create_main()
    private = Path("/etc/only-for-root")
    private.write_text("a b c\n")
    private.chmod(0o600)
    rules = (etc / "pg_hba.conf").read_text()
    append(etc / "pg_hba.conf", f"local all @{private} peer\n")
    assert f"{private}: Permission denied" in host.command("init", "--adopt", data, "--stop-existing", code=1)["error"]

    (etc / "other_hba.conf").write_text(rules)
    append(etc / "postgresql.conf", f"hba_file = '{etc}/other_hba.conf'\n")
    (etc / "pg_hba.conf").unlink()
    (etc / "pg_hba.conf").symlink_to(private)
    assert "Permission denied" in host.command("init", "--adopt", data, "--stop-existing", code=1)["error"]
    assert not (etc / "pg_hba.conf.before-pgquorum").exists()


def test_an_earlier_copy_of_the_rules_is_kept(host):
    data, etc = host.create_main()
    (etc / "pg_hba.conf.before-pgquorum").write_text("# of an earlier adoption\n")
    originals = files_below(etc)
    host.command("init", "--adopt", data, "--stop-existing")
    assert (etc / "pg_hba.conf.before-pgquorum").read_text() == "# of an earlier adoption\n"
    assert (etc / "pg_hba.conf.before-pgquorum.2").read_bytes() == originals[etc / "pg_hba.conf"]


def test_stopped_server_with_its_own_certificate_slot_and_synchronous_standby(host):
    data, etc = host.create_main()
    sh(*AS_POSTGRES, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
       "-subj", "/CN=own", "-keyout", etc / "own.key", "-out", etc / "own.crt")
    host.psql("select pg_create_physical_replication_slot('backup', true)")
    sh("pg_ctlcluster", host.major, "main", "stop")
    append(etc / "postgresql.conf", f"ssl = on\nssl_cert_file = '{etc}/own.crt'\nssl_key_file = '{etc}/own.key'\n"
           "synchronous_standby_names = 'old'\n")
    result = host.init("--adopt", data, "--synchronous-mode", "off")
    assert result["ca_file"] is None and len(result["warnings"]) == 2
    shown = [host.psql(f"show {name}") for name in ("ssl_cert_file", "synchronous_standby_names",
                                                    "max_slot_wal_keep_size")]
    assert shown == [f"{etc}/own.crt", "old", "-1"]
    assert host.psql("select slot_name from pg_replication_slots") == "backup"
    assert FILE.read_text().count("channel_binding: require") == 2, "no member can verify that certificate"


def test_a_certificate_beside_the_configuration_is_used_or_refused(host):
    data, etc = host.create_main()
    cert, key = FILE.parent / "postgresql.crt", FILE.parent / "postgresql.key"
    sh("install", "-d", "-o", "postgres", FILE.parent)
    sh(*AS_POSTGRES, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
       "-subj", "/CN=own", "-keyout", key, "-out", cert)
    own = files_below(FILE.parent)
    refused = host.command("init", "--adopt", data, "--stop-existing", code=1)
    assert "did not write it" in refused["error"] and not refused["changed"]

    append(etc / "postgresql.conf", f"ssl = on\nssl_cert_file = '{cert}'\nssl_key_file = '{key}'\n")
    linked = Path("/var/lib/postgresql/linked")
    sh(*AS_POSTGRES, "ln", "-s", data, linked)
    host.init("--adopt", linked, "--stop-existing")
    assert host.psql("show ssl_cert_file") == str(cert) and own.items() <= files_below(FILE.parent).items()


def test_root_writes_nothing_through_a_link_of_postgres(host):
    data, etc = host.create_main()
    sh("pg_ctlcluster", host.major, "main", "stop")
    moved = Path("/etc/only-for-root")
    sh("mv", etc, moved)
    sh("chown", "root:root", moved)
    sh(*AS_POSTGRES, "ln", "-s", moved, etc)
    (moved / "start.conf").write_text("auto\n")
    before = files_below(moved)
    assert "start.conf: Permission denied" in host.command("init", "--stop-existing", code=1)["error"]
    assert files_below(moved) == before and not FILE.exists()


def test_the_data_of_another_user(host):
    sh("useradd", "--system", "--create-home", "--home-dir", "/var/lib/other", "other")
    data, linked = Path("/var/lib/other/data"), Path("/var/lib/postgresql/linked")
    sh("runuser", "-u", "other", "--", Path(bin_dir()) / "initdb", "-D", data, "--no-sync")
    append(data / "postgresql.conf", "unix_socket_directories = '/var/lib/other'\n")
    sh(*AS_POSTGRES, "ln", "-s", data, linked)
    assert "data of another user" in host.command("init", "--adopt", linked, code=1)["error"]
    for _ in ("first run", "repeated run"):
        assert host.command("init", "--adopt", data, "--bin-dir", bin_dir())["start_command"].startswith(
            "runuser -u other ")
