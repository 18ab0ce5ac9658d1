"""`pgquorum init --from-backup`."""

import glob
import json
import os
import shutil
import subprocess
from datetime import timedelta, timezone
from pathlib import Path

import psycopg2
import pytest

from lab.features import s3
from lab.features.backups import INIT, UNSCHEDULED, archive, backed_up_cluster, backup, backup_json, rows
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.host import Host, init_cluster
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.ports import free_ports
from lab.processes import environment, run, wait_for, working_in


def refused(host, words, *arguments):
    scratch = set(glob.glob("/tmp/pgquorum-init-*"))
    result = host.setup(*INIT, *arguments)
    assert (result["ok"], result["changed"]) == (False, False) and words in result["error"], result
    assert host.files() == []
    wait_for(lambda: set(glob.glob("/tmp/pgquorum-init-*")) <= scratch, "parallel tests to remove their directories")


def test_a_second_cluster_beside_the_original(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    (old,) = original.nodes
    publisher = PlainPostgres(os.path.join(original.directory, "publisher"), *free_ports(1))
    publisher.create()
    publisher.start("wal_level=logical")
    try:
        source = publisher.connect().cursor()
        source.execute("CREATE TABLE fed (n int); CREATE PUBLICATION p FOR TABLE fed")
        old.sql("CREATE TABLE fed (n int); CREATE TABLE t (n int); CREATE ROLE app LOGIN PASSWORD 'kept'")
        old.sql(f"CREATE SUBSCRIPTION s CONNECTION '{publisher.dsn()}' PUBLICATION p WITH (synchronous_commit = on)")
        original.cli("edit-config", "--force", "-s", "postgresql.pre_promote=/bin/false", node=old)
        with open(Path(old.data, "postgresql.base.conf"), "a") as file:
            file.write("restore_command = 'cp /original/%f %p'\n")
        original.cli("edit-config", "--force", "-s", "synchronous_node_count=2", "-p", "work_mem=7MB", node=old)
        wait_for(lambda: "7MB" in Path(old.data, "patroni.dynamic.json").read_text(), "the copy of the settings")
        backup(original, "now")
        old.sql("INSERT INTO t VALUES (1)")
        target = old.value("SELECT now()").astimezone(timezone(timedelta(hours=5))).replace(tzinfo=None)
        old.sql("DROP TABLE t")
        archive(original)
        old.stop()
        source.execute("INSERT INTO fed VALUES (1)")
        slot = "SELECT confirmed_flush_lsn, active FROM pg_replication_slots WHERE slot_name = 's'"
        position = source.execute(slot) or source.fetchone()
        files = sorted(original.repository.rglob("*"))

        cluster = make_cluster(size=0)
        first, second = Host(cluster, "m1"), Host(cluster, "m2")
        repository = str(original.repository)
        refused(first, "before the restorable window", repository, "--to=2020-01-01")
        refused(first, "the archive ends before the target", repository, "--to=2100-01-01")
        refused(first, "--to: cannot use", repository, "--to=yesterday")
        refused(first, "cannot read the stanza other", repository, "--stanza=other")

        refused(first, "no backup with that label", repository, "--backup=other")

        arguments = (*INIT, repository, f"--to={target}")
        result = first.setup(*arguments, env=environment(TZ="EAST-5"))
        assert result["ok"] and f"up to {target:%Y-%m-%d %H:%M:%S.%f}+0500" in result["stderr"], result
        assert "archives no WAL" in str(result["warnings"]) and "pre_promote is left out" in str(result["warnings"])
        second.join(first.complete(*arguments, changed=False)["token"])
        cluster.wait_healthy()
        assert rows(second) == [1] and second.value("SHOW work_mem") == "7MB"
        config = first.rest("/config")[1]
        assert (config["synchronous_mode"], config["synchronous_node_count"]) == ("quorum", 2)
        assert config["postgresql"]["agent_rules"] is True
        assert "backup" not in config and second.value("SHOW restore_command") == ""
        first.connect(user="app", password="kept").close()
        with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
            first.connect(password=old.password())

        seen_everywhere(second, "subscription_disabled", "risk", first, "subscription s ")
        assert not [key for key in in_api(first) if "archiv" in key[0]]
        cluster.cli("switchover", "--force", node=first)
        cluster.wait_healthy()
        seen_everywhere(first, "subscription_disabled", "risk", second)
        assert (source.execute(slot) or source.fetchone()) == position
        second.sql(f"ALTER SUBSCRIPTION s CONNECTION '{publisher.dsn()}'")
        second.sql("ALTER SUBSCRIPTION s SET (slot_name = 's')")
        second.sql("ALTER SUBSCRIPTION s ENABLE")
        cluster.cli("restore", "allow-jobs", "--force", node=first)
        gone_everywhere(first, "subscription_disabled")
        wait_for(lambda: second.value("SELECT count(*) FROM fed") == 1, "the publisher's row")
        marks = "SELECT count(*) FROM pg_shdescription WHERE classoid = 'pg_subscription'::regclass"
        wait_for(lambda: second.value(marks) == 0, "the removal of the mark")

        assert "--take-over-stanza" in str(backup(cluster, "setup", "--repository", repository, check=False))
        assert sorted(original.repository.rglob("*")) == files
    finally:
        publisher.close()


def test_only_the_successor_of_a_cluster_gets_its_virtual_ip(make_cluster):
    """The address is that of another site, so that no host of this test takes it."""
    original, section = backed_up_cluster(make_cluster, size=1), {"sites": {"east": "192.0.2.100/24"}}
    original.cli("edit-config", "--force", "-s", f"virtual_ip={json.dumps(section)}")
    wait_for(lambda: "192.0.2.100" in Path(original.nodes[0].data, "patroni.dynamic.json").read_text(), "the copy")
    backup(original, "now")
    original.nodes[0].stop()
    for flags, expected in (([], None), (["--original-gone"], section)):
        host = Host(make_cluster(size=0), "m1")
        result = host.setup(*INIT, original.repository, *flags)
        assert ("the virtual IP is left out" in str(result["warnings"])) == (expected is None), result
        host.complete(*INIT, original.repository, *flags, changed=False)
        assert host.rest("/config")[1].get("virtual_ip") == expected


def test_memory_settings_that_do_not_fit_this_host(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    original.cli("edit-config", "--force", "-p", "shared_buffers=16GB", "-p", "work_mem=64MB")
    wait_for(lambda: "16GB" in Path(original.nodes[0].data, "patroni.dynamic.json").read_text(), "the copy")
    backup(original, "now")
    host = Host(make_cluster(size=0), "m1")
    assert "shared_buffers = 128MB" in host.setup(*INIT, original.repository)["stderr"]  # of --memory=512MB
    host.complete(*INIT, original.repository, changed=False)
    assert (host.value("SHOW shared_buffers"), host.value("SHOW work_mem")) == ("128MB", "4MB")


def test_a_prepared_transaction_that_the_settings_of_the_backup_do_not_allow(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    (old,) = original.nodes
    original.cli("edit-config", "--force", "-p", "max_prepared_transactions=5")
    original.cli("restart", "--force")
    original.settle()
    old.sql("CREATE TABLE t (n int)")
    old.sql("BEGIN; INSERT INTO t VALUES (2); PREPARE TRANSACTION 'open'")
    old.sql("INSERT INTO t VALUES (1)")
    archive(original)
    old.stop()

    host = Host(make_cluster(size=0), "m1")
    assert "max_prepared_transactions is raised to 5" in str(host.setup(*INIT, original.repository)["warnings"])
    host.complete(*INIT, original.repository, changed=False)
    host.sql("COMMIT PREPARED 'open'")
    assert sorted(rows(host)) == [1, 2]


def test_a_secret_in_the_access_rules_is_not_published(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    (old,) = original.nodes
    rule = "host all staff samehost ldap ldapserver=127.0.0.1 ldapbasedn=o ldapbinddn=reader ldapbindpasswd=hidden"
    rules = [rule, *old.rest("/config")[1]["postgresql"]["pg_hba"]]
    old.edit({"postgresql": {"pg_hba": rules}})
    wait_for(lambda: rule in Path(old.data, "pg_hba.conf").read_text(), "the local rules")
    original.cli("edit-config", "--force", "-s", "postgresql.pg_hba=null")
    wait_for(lambda: "pg_hba" not in Path(old.data, "patroni.dynamic.json").read_text(), "the copy of the settings")
    backup(original, "now")

    cluster = make_cluster(size=0)
    first, second = Host(cluster, "m1"), Host(cluster, "m2")
    second.join(first.complete(*INIT, original.repository)["token"])
    assert "hidden" not in str(first.rest("/config")[1])
    assert all(rule in Path(host.data, "pg_hba.conf").read_text() for host in (first, second))


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_as_root_and_interrupted(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    original.nodes[0].sql("CREATE TABLE t AS SELECT 1 AS n")
    full, newest = backup_json(original, "list")["backups"][0]["label"], backup_json(original, "now")["result"]["label"]
    host = Host(make_cluster(size=0), "m1")
    ports = [f"--port={host.pg_port}", f"--api-port={host.rest_port}", f"--raft-port={host.peer_port}"]
    places = [f"--data-dir={host.data}", f"--raft-data-dir={host.raft}", f"--bin-dir={bin_dir()}", "--name=m1"]
    command = [host.binary, "-c", host.config_path, *INIT, original.repository, "--no-start", *ports, *places]

    elsewhere = [host.binary, "-c", f"{host.directory}/new/etc/m1.yml", *INIT, original.repository, *ports, *places[1:],
                 f"--data-dir={host.directory}/new/lib/data", "--no-start", "--to=2100-01-01"]
    assert "ends before" in subprocess.run(elsewhere, env=environment(), capture_output=True, text=True).stderr
    assert host.files() == []

    process = subprocess.Popen(command, env=environment(), stderr=subprocess.PIPE, text=True)
    wait_for(lambda: Path(host.data, "base").exists(), "the restore to begin")
    process.terminate()
    assert "the restore was interrupted" in process.communicate()[1]
    assert host.files() == [] and not working_in(host.data)

    shutil.rmtree(original.repository / "backup/main" / newest)
    subprocess.run([*command, f"--backup={full}"], env=environment(), check=True)
    assert {path.owner() for path in Path(host.data).rglob("*")} == {"postgres"}
    host.complete(*INIT, str(original.repository), changed=False)
    assert rows(host) == [1]

    # Another attempt, as with a better target, needs the data directory again.
    host.stop()
    moved = json.loads(host.cluster.cli("reset", "--force", "--dissolve", "--format=json", node=host).stdout)["moved"]
    assert "data directory" in [move["what"] for move in moved]
    subprocess.run([*command, f"--backup={full}"], env=environment(), check=True)


@pytest.mark.parametrize("kind", ["member", "s3"])
def test_the_original_is_gone(make_cluster, kind):
    original = init_cluster(make_cluster, size=1)
    (old,) = original.nodes
    directory = Path(original.directory)
    secrets = {"passphrase-file": "right", "wrong": "wrong", "s3-key-file": s3.KEY, "s3-secret-file": s3.SECRET}
    for name, text in secrets.items():
        (directory / name).write_text(text)
    options = [f"--passphrase-file={directory}/passphrase-file"]
    if kind == "s3":
        repository, *more = s3.Bucket(original).options
        options += [*more, *(f"--{name}={directory / name}" for name in secrets if "s3" in name)]
    else:
        original.make_directory(str(directory / "disk"))
        repository = f"--repository=member:{old.name}{directory}/disk"
    backup(original, "setup", repository, *options, *UNSCHEDULED, "--keep=90d")
    wait_for(lambda: "90d" in Path(old.data, "patroni.dynamic.json").read_text(), "the copy of the settings")
    old.sql("CREATE TABLE t AS SELECT 1 AS n")
    archive(original)
    old.kill_all()

    cluster = make_cluster(size=0)
    host = Host(cluster, "m1")
    source = repository.removeprefix("--repository=")
    if kind == "member":
        refused(host, "copy that member's repository", source)
        source = f"{cluster.directory}/copied"
        run(["cp", "-r", directory / "disk", source])
        shutil.rmtree(directory / "disk")
        bundle = next(Path(source).glob("backup/*/2*/bundle/1"))
        whole = bundle.read_bytes()
        bundle.write_bytes(bytes(len(whole)))
        refused(host, "cannot restore the backup", source, *options)
        bundle.write_bytes(whole)
    refused(host, "passphrase is wrong", source, *options[1:], f"--passphrase-file={directory}/wrong")
    host.complete(*INIT, source, *options, "--original-gone")
    assert rows(host) == [1] and host.rest("/config")[1]["backup"]["keep"] == "90d"
    assert [row["timeline"] for row in backup_json(cluster, "list")["backups"]] == [1, 2]
    backup(cluster, "verify")


def test_a_missing_library_is_named_and_the_command_goes_on(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    (old,) = original.nodes
    installed = Path(old.value("select setting from pg_config where name = 'PKGLIBDIR'"), "auto_explain.so")
    library = Path(shutil.copy(installed, Path(old.directory, "extension.so")))
    original.cli("edit-config", "--force", "-p", f"shared_preload_libraries=pg_stat_statements, {library}")
    original.cli("restart", old.name, "--force")
    original.settle().sql("CREATE TABLE t AS SELECT 1 AS n")
    backup(original, "now")
    archive(original)
    library.unlink()

    host = Host(make_cluster(size=0), "spare")
    result = host.setup(*INIT, original.repository)
    assert not result["ok"] and "extension.so is missing" in result["error"], result
    shutil.copy(installed, library)
    host.complete(*INIT, original.repository, changed=False)
    assert rows(host) == [1]


def test_a_cluster_without_template1(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    (old,) = original.nodes
    old.sql("ALTER DATABASE template1 IS_TEMPLATE false")
    old.sql("DROP DATABASE template1 WITH (FORCE)")
    old.sql("CREATE TABLE t AS SELECT 1 AS n")
    archive(original)

    host = Host(make_cluster(size=0), "spare")
    host.complete(*INIT, original.repository)
    assert rows(host) == [1] and host.password() != old.password()
