"""`pgquorum backup` with the real pgBackRest, on clusters made by `init` and `join`."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from lab import isolation
from lab.features import s3
from lab.features.backups import UNSCHEDULED, backup, backup_json, new_directory
from lab.features.configuration import set_in_auto_conf
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.host import CHECK_FAILED, Host, init_cluster, token
from lab.plain_postgres import bin_dir
from lab.processes import environment, run, wait_for

PROGRAM = shutil.which("pgbackrest")
pytestmark = pytest.mark.skipif(PROGRAM is None, reason="needs Debian's pgbackrest")


class ScriptedHost(Host):
    """Its PATH has a script before pgBackRest, and its environment would mislead that program."""

    def __init__(self, cluster, name):
        super().__init__(cluster, name)
        self.programs = new_directory(cluster, f"{name}-bin")
        self.environ = {"PATH": f"{self.programs}:/usr/bin:/bin", "PGBACKREST_REPO1_PATH": "/nowhere"}
        self.intercept("")

    def intercept(self, script):
        draft = self.programs / "draft"
        draft.write_text(f'#!/bin/sh\n{script}\nexec {PROGRAM} "$@"\n')
        draft.chmod(0o755)
        draft.rename(self.programs / "pgbackrest")

    def section(self):
        return self.rest("/config")[1].get("backup")

    def secrets(self):
        return set(os.listdir(path)) if (path := Path(self.raft, "secrets")).exists() else set()


def cluster_of(make_cluster, size=3, witness=False):
    """No command may read pgBackRest's usual file, so it is made unusable in the test's own mount namespace."""
    cluster = init_cluster(make_cluster, size, witness, host_type=ScriptedHost)
    cluster.repository = new_directory(cluster)
    if not isolation.obstacle() and os.path.exists("/etc/pgbackrest.conf"):
        (broken := Path(cluster.directory, "broken.conf")).write_text("not a configuration\n")
        subprocess.run(["mount", "--bind", broken, "/etc/pgbackrest.conf"], check=True)
    return cluster


def set_up(cluster, *options, **more):
    return backup(cluster, "setup", f"--repository={cluster.repository}", *UNSCHEDULED, *options, **more)


def refused(cluster, words, *options, **more):
    before = cluster.nodes[0].rest("/config")[1]
    result = set_up(cluster, *options, check=False, **more)
    assert result.returncode != 0 and words in result.stdout + result.stderr, result
    assert cluster.nodes[0].rest("/config")[1] == before
    return result.stdout + result.stderr


def healthy(cluster):
    return cluster.wait_healthy([node for node in cluster.databases() if node.running()])


def listed(cluster):
    return backup_json(cluster, "list")["backups"]


def records(node, kind="backup"):
    return [row for row in node.rest("/procedures")[1]["procedures"] if row["kind"] == kind]


def switch_wal(primary):
    primary.sql("create table if not exists filler (); insert into filler default values")
    return primary.value("select pg_walfile_name(pg_switch_wal() - 1)")


def wait_archived(directory, segment):
    wait_for(lambda: list(Path(directory).glob(f"**/{segment}-*")), f"{segment} in the repository", 120)


def check_often(cluster):
    cluster.cli("edit-config", "--force", "--set", "backup.check_every=2s")


def hold_backups(cluster):
    """A backup then waits for its WAL, until the returned file is removed. The repository's check, on which the
    schedule rests, pushes files too, and is not held."""
    (hold := Path(cluster.directory, "hold")).touch()
    for node in cluster.databases():
        node.intercept(f'case "$*" in *"archive-push pg_wal/"*) while test -e {hold}; do sleep 0.1; done; esac')
    return hold


def backup_processes():
    found = subprocess.run(["pgrep", "-f", r"pgbackrest .* backup --type"], capture_output=True, text=True, check=False)
    return found.stdout.split()


def test_setup_checks_every_host_and_then_backs_up_from_a_standby(make_cluster, page):
    cluster = cluster_of(make_cluster)
    first, second, _ = cluster.nodes
    seen_everywhere(first, "no_backups", "note")
    assert "not set up" in backup(cluster, "now", check=False).stderr
    assert "not set up" in backup(cluster, "list", check=False).stderr

    refused(cluster, "expected /DIRECTORY", "--repository=backups")
    refused(cluster, "whole days", "--keep=36h")
    refused(cluster, "names no member", "--repository=member:nobody")
    refused(cluster, "cannot write to /nowhere", "--repository=/nowhere")
    second.intercept('test "$1" = version && echo pgBackRest 2.37 && exit')
    refused(cluster, "member n2: pgBackRest 2.37 is too old")
    second.intercept('test "$1" = version && echo pgBackRest 2.99.1 && exit')
    said = refused(cluster, "; install the same version")
    assert "but n2 has 2.99.1; install the same version" in said or "member n2 has pgBackRest 2.99.1, but n" in said
    second.intercept("")
    for node in cluster.nodes:
        cluster.make_directory(os.path.join(node.directory, "own"))
    refused(cluster, "is not shared", "--repository=/proc/self/cwd/own")

    set_up(cluster)
    primary = healthy(cluster)
    gone_everywhere(first, "no_backups")
    metric = r"^pgquorum_backup_last_timestamp_seconds\S+ 1\d{9}$"
    wait_for(lambda: re.search(metric, first.rest("/metrics")[1], re.M), "the check that follows the procedure")
    page.open(first)
    page.shows("#facts", "Restore not tested")

    # A change needs neither a restart nor a backup, and keeps the other settings.
    before, postmasters = first.section(), [node.postmaster() for node in cluster.nodes]
    backup(cluster, "setup", "--keep=7d")
    assert first.section() == {**before, "keep": "7d"}
    assert (len(listed(cluster)), postmasters) == (1, [node.postmaster() for node in cluster.nodes])

    # The standby cannot reach the primary's host, as with unequal versions or a firewall.
    primary.intercept('case "$*" in *server) echo "ERROR: no server" >&2; exit 1; esac')
    assert f"from the primary {primary}, because no standby can be used" in backup(cluster, "now").stdout


def test_own_archiving_is_not_replaced_unasked(make_cluster):
    cluster = cluster_of(make_cluster, size=1)
    (node,) = cluster.nodes
    replace = "--replace-archive-command"

    def in_files(value):
        query = "select count(*) from pg_file_settings where name = 'archive_command' and setting = %s"
        wait_for(lambda: node.value(query, value), f"archive_command = {value}")

    set_in_auto_conf(node, "archive_command", "true altered")
    refused(cluster, "ALTER SYSTEM RESET archive_command", replace)
    node.sql("alter system reset archive_command")
    undo = node.edit({"postgresql": {"parameters": {"archive_command": "true local"}}})
    in_files("true local")
    refused(cluster, "is set in this member's file", replace)
    undo()
    with open(os.path.join(node.data, "postgresql.base.conf"), "a", encoding="utf-8") as file:
        file.write("archive_command = 'true base'\n")
    wait_for(lambda: "true local" not in Path(node.data, "postgresql.conf").read_text(), "the former file")
    refused(cluster, replace)
    cluster.cli("edit-config", "--force", "--pg", "archive_command=true dynamic", "--pg", "archive_mode=off")
    in_files("true dynamic")
    refused(cluster, replace)

    set_up(cluster, replace)
    assert "pgbackrest" in node.value("show archive_command")
    assert [row["type"] for row in listed(cluster)] == ["full"]

    # One that is set later keeps WAL from the repository.
    check_often(cluster)
    set_in_auto_conf(node, "archive_command", "true altered")
    seen_everywhere(node, "repository_unusable", "wrong", node, "ALTER SYSTEM")
    node.sql("alter system reset archive_command")
    cluster.cli("edit-config", "--force", "--pg", "archive_mode=off")
    seen_everywhere(node, "repository_unusable", "wrong", node, "archive_mode is set in the dynamic")

    # The stanza could be another cluster's with the same system identifier.
    cluster.cli("edit-config", "--force", "--set", "backup=null")
    refused(cluster, "--take-over-stanza", replace)
    set_up(cluster, "--take-over-stanza", replace)
    assert [row["type"] for row in listed(cluster)] == ["full", "incr"]


def test_an_encrypted_backup_is_restored_without_pgquorum(make_cluster):
    cluster = cluster_of(make_cluster, size=1)
    (node,) = cluster.nodes
    passphrase = re.search(r"passphrase +(\w+)", set_up(cluster, "--encrypt", "--keep=14d").stderr)[1]
    assert passphrase not in node.whole_log() + str(node.rest("/state")[1]) + str(node.rest("/procedures")[1])
    node.sql("create table kept as select 42 as answer")
    backup(cluster, "now")

    copy, own = new_directory(cluster, "copy"), new_directory(cluster, "own")
    copy.chmod(0o700)
    # As an option, the spool path would go into restore_command, where archive-get refuses it.
    variables = environment(PGBACKREST_REPO1_CIPHER_TYPE="aes-256-cbc", PGBACKREST_REPO1_CIPHER_PASS=passphrase,
                            PGBACKREST_SPOOL_PATH=str(own))
    options = [f"--repo1-path={cluster.repository}", "--stanza=main"]
    places = ["--config=/dev/null", f"--lock-path={own}", f"--log-path={own}", f"--pg1-path={copy}"]
    run([PROGRAM, *options, *places, "--archive-mode=off", "restore"], env=variables)
    control = [Path(bin_dir(), "pg_ctl"), "-D", copy, "-l", own / "log", "-w"]
    started = run([*control, "-o", f"-k {own} -p 5432 -c listen_addresses=", "start"], env=variables, check=False)
    assert started.returncode == 0, (own / "log").read_text(errors="replace")
    try:
        assert run(["psql", "-h", own, "-Atc", "table kept"]).stdout == "42\n"
    finally:
        run([*control, "-m", "immediate", "stop"])


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_a_full_backup_that_does_not_fit_is_refused(make_cluster):
    cluster = cluster_of(make_cluster, size=1)
    (node,) = cluster.nodes
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g", "none", cluster.repository], check=True)
    try:
        set_up(cluster)
        subprocess.run(["mount", "-o", "remount,size=100m", cluster.repository], check=True)
        assert "MB free, but a full backup" in backup(cluster, "now", "--full", check=False).stdout
        assert backup_json(cluster, "now")["state"] == "succeeded"
        subprocess.run(["mount", "-o", "remount,size=5m", cluster.repository], check=True)
        check_often(cluster)
        seen_everywhere(node, "repository_low", "risk")
    finally:
        subprocess.run(["umount", "--lazy", cluster.repository], check=True)


def test_the_schedule_runs_once_yields_and_outlives_a_failover(make_cluster):
    cluster = cluster_of(make_cluster)
    set_up(cluster)
    primary = healthy(cluster)
    standby = cluster.standbys()[0]
    hold = hold_backups(cluster)
    cluster.cli("edit-config", "--force", "--set", "backup.incremental_every=5s")
    wait_for(backup_processes, "a scheduled backup")
    assert [row["author"] for row in records(standby)] == ["schedule"]

    cluster.cli("restart", "--rolling", "--pending", "--force")
    assert records(standby)[0]["state"] == "canceled"
    wait_for(lambda: len(records(standby)) == 2 and backup_processes(), "the next scheduled backup")
    cluster.cli("edit-config", "--force", "--set", "backup.incremental_every=0")

    # Its agent is killed: the job ends with it, and the next agent repeats it.
    runner, before = cluster.node(records(standby)[1]["member"]), set(backup_processes())
    runner.kill_agent()
    wait_for(lambda: not before & set(backup_processes()), "the end of the job")
    runner.start()
    wait_for(backup_processes, "the repeated job")

    primary.kill_all()
    new = cluster.wait_primary(other_than=primary)
    assert records(new)[1]["state"] == "running", "the failover has waited for the backup"
    hold.unlink()
    wait_for(lambda: records(new)[1]["state"] != "running", "the end of the backup", 180)
    assert [row["state"] for row in records(new)] == ["canceled", "succeeded"]
    assert [(row["type"], row["timeline"]) for row in listed(cluster)][1:] == [("incr", new.timeline())]


def test_a_witness_holds_the_repository(make_cluster):
    cluster = cluster_of(make_cluster, size=2, witness=True)
    witness = cluster.node("w1")
    set_up(cluster, "--encrypt")
    assert not {witness.section()[key] for key in ("authority", "cipher_secret")} & witness.secrets()

    disk = Path(witness.directory, "backups")
    moved = backup(cluster, "setup", f"--repository=member:w1{disk}")
    assert "from the standby" in moved.stdout and "passphrase" in moved.stderr
    assert backup_json(cluster, "list")["encrypted"]
    primary = healthy(cluster)
    wait_archived(disk, switch_wal(primary))

    # While it is down, WAL stays on the primary, and a standby does not wait for the archive.
    check_often(cluster)
    witness.kill_all()
    segment = switch_wal(primary)
    for node in cluster.databases():
        seen_everywhere(node, "repository_unusable", "wrong", node)
    assert Path(primary.data, "pg_wal/archive_status", f"{segment}.ready").exists()
    cluster.cli("switchover", "--force")
    new = healthy(cluster)
    assert "restore_command fetched nothing" not in new.log() + primary.log()
    witness.start()
    wait_archived(disk, segment)
    gone_everywhere(new, "repository_unusable")

    cluster.cli("rotate", "--force", limit=300)  # the agents' roles change
    assert "no standby can be used" not in backup(cluster, "now", node=witness).stdout


def test_the_repository_is_lost_with_the_primary(make_cluster):
    cluster = cluster_of(make_cluster)
    first = cluster.nodes[0]
    set_up(cluster, f"--repository=member:n1{first.directory}/backups")
    healthy(cluster)
    cluster.cli("switchover", "--force", "--candidate", "n1")
    healthy(cluster)
    assert "from the standby" in backup(cluster, "now").stdout
    first.kill_all()
    new = cluster.wait_primary(other_than=first)
    switch_wal(new)
    assert Path(new.raft, "backup/repository-down").exists()
    assert not any("restore_command fetched nothing" in node.log() for node in cluster.nodes)


def test_a_mounted_repository_hangs_when_the_primary_is_lost(make_cluster):
    cluster = cluster_of(make_cluster)
    set_up(cluster)
    former = healthy(cluster)
    (info,) = cluster.repository.glob("archive/*/archive.info")
    info.rename(cluster.repository / "aside")
    os.mkfifo(info, 0o644)  # opening it hangs
    former.kill_all()
    new = cluster.wait_primary(other_than=former)
    switch_wal(new)
    assert Path(new.raft, "backup/repository-down").exists()
    assert not any("restore_command fetched nothing" in node.log() for node in cluster.nodes)


def test_the_window_shows_wal_that_a_lost_primary_had_not_archived(make_cluster):
    cluster = cluster_of(make_cluster)
    set_up(cluster)
    check_often(cluster)
    former = healthy(cluster)
    wait_for(lambda: backup_json(cluster, "list").get("gaps") == [], "a window without gaps")
    wait_archived(cluster.repository, switch_wal(former))
    former.intercept('case "$*" in *archive-push*) exit 1; esac')
    lost = switch_wal(former)
    switch_wal(former)
    former.sql("CHECKPOINT")
    cluster.wait_caught_up()
    for standby in cluster.standbys():  # a successor that still has the segment would archive it
        standby.sql("CHECKPOINT")
        Path(standby.data, "pg_wal", lost).unlink()
    former.kill_all()
    switch_wal(cluster.wait_primary(other_than=former))

    shown = wait_for(lambda: (found := backup_json(cluster, "list")).get("gaps") and found, "the gap")
    assert shown["gaps"] == [{"segment": lost, "from": shown["restorable_to"]}]
    assert f"to the next backup: the WAL segment {lost} is missing" in backup(cluster, "list").stdout
    backup(cluster, "now")
    shown = wait_for(lambda: "to" in (found := backup_json(cluster, "list"))["gaps"][0] and found, "the gap's end")
    assert shown["gaps"][0]["to"] == shown["backups"][-1]["stop"] <= shown["restorable_to"]


def test_a_bucket_and_a_host_that_joins_later(make_cluster):
    cluster = cluster_of(make_cluster, size=2, witness=True)
    bucket = s3.Bucket(cluster)
    first = cluster.nodes[0]
    refused(cluster, "403", *bucket.options, input=f"{s3.KEY}\nwrong\n")
    (secret := Path(cluster.directory, "secret")).write_text(f"{s3.SECRET}\n")
    variables = environment(PGQUORUM_S3_KEY=s3.KEY)
    assert "from the standby" in set_up(cluster, *bucket.options, f"--s3-secret-file={secret}", env=variables).stdout
    assert not any(s3.SECRET in node.whole_log() + str(node.rest("/state")[1]) for node in cluster.nodes)
    healthy(cluster)

    late, text = ScriptedHost(cluster, "n3"), token(first, "create")["token"]
    subprocess.run(["mount", "--bind", secret, PROGRAM], check=True)  # not executable; a bucket implies a namespace
    result = late.setup("join", text)
    subprocess.run(["umount", "--lazy", PROGRAM], check=True)
    assert result["code"] == CHECK_FAILED and "pgBackRest is missing" in result["error"], result
    late.join(text)
    healthy(cluster)
    wait_for(lambda: cluster.cli("switchover", "--force", "--candidate", "n3", check=False).returncode == 0, "n3")
    wait_archived(bucket.data, switch_wal(healthy(cluster)))

    check_often(cluster)
    bucket.stop()
    seen_everywhere(first, "repository_unusable", "wrong", late)
    assert "no member can read the repository" in wait_for(lambda: backup(cluster, "list", check=False).stderr, "error")
    bucket.start()
    gone_everywhere(first, "repository_unusable")
    backup(cluster, "now")
    assert len(listed(cluster)) == 2
