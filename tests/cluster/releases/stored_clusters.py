"""The recipes of the whole clusters in stored/clusters/, which tests open with lab/features/stored.py. Each was run
once, with the program of its release. Never rewrite an archive. To add one, write its recipe and run, as root:

    PYTHONPATH=tests scripts/python tests/cluster/releases/stored_clusters.py RELEASE-NAME PROGRAM

A bucket needs PGQUORUM_TEST_MINIO, block-level backups PGQUORUM_TEST_PGBACKREST13, and a major upgrade
PGQUORUM_TEST_VERSIONS. The keys and passwords in the archives protect nothing else. The authorities that `init` has
made there expire in January 2037.

An archive stays small if its files are like those of the others. So pgBackRest does not compress here.
"""

import gzip
import json
import os
import shutil
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from lab import isolation, saved
from lab.cluster import merge
from lab.features import blocks, major_upgrade
from lab.features.backups import UNSCHEDULED, archive, backup, failed_proof, new_directory
from lab.features.certificates import SHARED, replicate_by
from lab.features.chains import backup_around
from lab.features.divergence import diverged_beside_a_late_archive, wait_stuck
from lab.features.findings import seen_everywhere
from lab.features.imports import database, source_of
from lab.features.received_wal import outgrow
from lab.features.restore import insert, prepare, record, wait_record
from lab.features.stored import (CLUSTERS, MAJOR, PHRASE, PLACE, PlacedCluster, StoredCompany, open_repository,
                                 programs, zstd_for)
from lab.host import Host, voters
from lab.processes import wait_for
from lab.sql import query

LOGS = {"log", "trace", "pglog"}
FOR_EVER = "--keep=3650d"  # or a test's next backup would one day expire the stored ones
SEGMENT_SIZE = 16 << 20


def use_pgbackrest(directory=None, compression="none"):
    """Puts a wrapper of the pgBackRest in that directory, or of the system's, first in the nodes' PATH."""
    program = shutil.which("pgbackrest", path=directory or blocks.SYSTEM_PATH)
    wrapper = Path(PLACE, "wrapper", "pgbackrest")
    wrapper.parent.mkdir(exist_ok=True)
    wrapper.write_text(f'#!/bin/sh\nPGBACKREST_COMPRESS_TYPE={compression} exec {program} "$@"\n')
    wrapper.chmod(0o755)
    os.environ["PGQUORUM_TEST_PATH"] = str(wrapper.parent)


def shrink(primary, *standbys):
    """Removes the WAL that has been written so far. Archiving must not have been set up."""
    segment = primary.value("SELECT pg_walfile_name(pg_switch_wal())")
    primary.sql("CHECKPOINT")
    if standbys:
        primary.cluster.wait_caught_up()
    for node in (primary, *standbys):
        node.sql("CHECKPOINT")
        for path in Path(node.data, "pg_wal").rglob("0*"):
            if path.suffix != ".history" and path.name[:24] <= segment:
                path.unlink()


def initialized(cluster, size, *options):
    """The hosts n1, n2 ..., made by `init` and `join`. Returns n1."""
    first, *others = (Host(cluster, f"n{number + 1}") for number in range(size))
    token = first.complete("init", "--address", "127.0.0.1", *options)["token"]
    shrink(first)
    for host in others:
        host.join(token)
    cluster.wait_healthy()
    return first


def set_up_backups(cluster, repository, *options):
    backup(cluster, "setup", "--repository", str(repository), *UNSCHEDULED, FOR_EVER, *options)


def without_scrubs(cluster):
    """So that none becomes due while the cluster is stored."""
    if "scrub_every" in cluster.nodes[0].rest("/config")[1]:
        cluster.cli("edit-config", "--force", "--set", "scrub_every=0")


def pause(cluster):
    """Stops the cluster so that it starts with the same primary."""
    without_scrubs(cluster)
    primary = cluster.wait_healthy(cluster.databases())
    saved.stop_in_pause(cluster, primary)
    cluster.facts["primary"] = primary.name


def cut_power(cluster):
    for host in cluster.nodes:
        host.freeze_agent()
    for host in cluster.nodes:
        host.kill_all()


def spoiled_chain(cluster):
    """Of three backups, the last one has zeroes in place of the 1,000 rows of the table `t`."""
    initialized(cluster, 2, "--ttl", "30")
    set_up_backups(cluster, new_directory(cluster))
    primary = cluster.settle()
    primary.sql("CREATE TABLE t WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 1000) n")
    backup_around(cluster, lambda: primary.sql("VACUUM FULL t"))
    backup(cluster, "now")
    pause(cluster)


def byte_order_mark(cluster):
    """The passphrase of the repository begins with the byte order mark of its file. Encrypted files are like no others,
    so this backup is compressed, and has one database. A restore needs template1, and gets it from the WAL."""
    use_pgbackrest(compression="bz2")
    primary = initialized(cluster, 1)
    for template in ("template0", "template1"):
        primary.sql(f"ALTER DATABASE {template} IS_TEMPLATE false")
        primary.sql(f"DROP DATABASE {template}")
    primary.sql("CREATE TABLE t AS SELECT 1 AS n")
    file = Path(cluster.directory, "notepad")
    file.write_bytes(PHRASE.encode("utf-8-sig"))
    set_up_backups(cluster, new_directory(cluster), f"--passphrase-file={file}")
    alone = ("SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
             "WHERE datname = 'postgres' AND pid <> pg_backend_pid()")
    query(primary.dsn(), alone, "CREATE DATABASE template1 TEMPLATE postgres IS_TEMPLATE true STRATEGY file_copy")
    archive(cluster)
    pause(cluster)


def no_history(kind, cluster):
    """The cluster's second repository lacks the history of the current timeline, so a proof has failed."""
    initialized(cluster, 2)
    first = new_directory(cluster, "first")
    set_up_backups(cluster, first)
    cluster.settle()
    repository, options = open_repository(cluster, kind)
    set_up_backups(cluster, repository, *options)
    cluster.cli("edit-config", "--force", "--set", "backup.check_every=2s")
    cluster.settle()
    insert(cluster, 1)
    assert "no history of timeline" in failed_proof(cluster)
    shutil.rmtree(first)
    pause(cluster)


def block_chain(cluster):
    """A full and an incremental backup of the table `large`, both block-level."""
    use_pgbackrest(blocks.newer_directory())
    primary = initialized(cluster, 1, "--ttl", "30")
    blocks.fill(primary, "large", 2000)
    shrink(primary)
    set_up_backups(cluster, new_directory(cluster))
    primary.sql("UPDATE large SET words = random()::text WHERE n % 2000 = 0")
    backup(cluster, "now")
    assert blocks.kinds(cluster) == [("full", True), ("incr", True)]
    pause(cluster)


def power_cut(size, cluster):
    """Hosts of `init` and `join` with the table `precious`, which have all lost their power."""
    first = initialized(cluster, size)
    first.sql("CREATE TABLE precious AS SELECT 1 AS a")
    cluster.wait_caught_up()
    if size == 3:
        cluster.wait_quorum()
        wait_for(lambda: all(len(voters(host)) == 3 for host in cluster.nodes), "three voters")
    cut_power(cluster)


def lone_bootstrap(cluster):
    """After the power cut n1 has lost its directories, and has bootstrapped a second cluster alone."""
    power_cut(3, cluster)
    first = cluster.nodes[0]
    for directory in (first.data, first.raft):
        shutil.rmtree(directory)
        cluster.make_directory(directory)
        os.chmod(directory, 0o700)
    first.start()
    wait_for(lambda: first.status("/primary") == 200 and first.sql("CREATE TABLE written_alone ()") == [], "a write")
    shrink(first)
    first.kill_all()


def from_files(cluster, names, **dcs):
    """Nodes with hand-written files. The node named `witness` is a witness."""
    cluster.dcs = merge(cluster.dcs, dcs)
    cluster.nodes = cluster.make_nodes(names)
    cluster.founders = list(cluster.nodes)
    for node in cluster.nodes:
        node.verb = "witness" if node.name == "witness" else "run"
        node.write_config()
    cluster.start().wait_healthy(cluster.databases())
    shrink(cluster.primary())


def fractional_ttl(cluster):
    """The release stores the fraction, and rounds it up."""
    from_files(cluster, ["n1", "n2", "witness"], ttl=4.6, synchronous_mode="quorum")
    pause(cluster)


def unknown_keys(changes, cluster):
    """The release stores keys that it does not know, whatever their values."""
    from_files(cluster, ["n1"], ttl=10)
    for change in changes:
        cluster.patch(change)
    pause(cluster)


INVALID_VIRTUAL_IP = {"virtual_ip": "192.0.2.1", "slots": {"orders": {"type": "physical"}},
                      "postgresql": {"parameters": {"work_mem": "7MB"}}}
VALID_REPOSITORY = {"backup": {"repository": f"{PLACE}/repository", "stanza": "demo"}}
INVALID_REPOSITORY = {"backup": {"repository": "nowhere", "stanza": "demo"}}


def password_replication(cluster):
    """Replication logs in by the method `password`, and the servers have a certificate of a public authority."""
    initialized(cluster, 2)
    cluster.settle()
    replicate_by(cluster, "password")
    cluster.cli("certificate", "install", "--name", SHARED, *StoredCompany(cluster, "public").issue(SHARED))
    pause(cluster)


def replayed_discarded_commits(cluster):
    """The last node is the former primary. It was rewound, and has then replayed its own discarded commits."""
    initialized(cluster, 3)
    old, _ = diverged_beside_a_late_archive(cluster)
    old.start()
    wait_stuck(old)
    assert old.stop() == 0
    cluster.nodes.remove(old)
    pause(cluster)
    cluster.nodes.append(old)


def stuck_archiver(role, cluster):
    """The archive refuses a segment of n2, which has that role. As a standby that was cut off in the padding behind a
    WAL switch, n2 had kept the segment without an archive status, and with the tail of a recycled file."""
    initialized(cluster, 2)
    set_up_backups(cluster, new_directory(cluster))
    cluster.cli("edit-config", "--force", "-p", "archive_timeout=0")
    first, (slow,) = cluster.settle(), cluster.standbys()
    insert(cluster, 1, 2)
    name = archive(cluster)
    insert(cluster, 3)
    cluster.wait_caught_up()
    with Path(slow.data, "pg_wal", name).open("r+b") as file:
        file.seek(SEGMENT_SIZE // 2)
        file.write(b"recycled" * (SEGMENT_SIZE // 16))
    Path(slow.data, "pg_wal/archive_status", f"{name}.done").unlink()
    cluster.switchover(slow)
    outgrow(cluster, slow, name)
    insert(cluster, 4)
    last = slow.value("select pg_walfile_name(pg_switch_wal())")
    seen_everywhere(slow, "archiving_fails", "wrong", slow, words=name)
    if role == "former primary":
        cluster.switchover(first)
    cluster.facts.update(stuck=slow.name, refused=name, last=last)
    pause(cluster)


def parked_restore(step, cluster):
    """Rows 1 and 2 are from before the target, row 3 is from after it. The hosts lose their power at that step."""
    initialized(cluster, 3)
    set_up_backups(cluster, new_directory(cluster))
    without_scrubs(cluster)
    keeper = cluster.settle()
    target = insert(cluster, 1, 2)
    insert(cluster, 3)
    prepare(cluster, target, *(["--switch"] if step == "trial" else []))
    wait_record(cluster, "parked", step)
    cluster.facts.update(keeper=keeper.name, target=target, record=record(cluster))
    cut_power(cluster)


def upgrade_trial(cluster):
    """An upgrade to PostgreSQL 18 is on trial when the hosts lose their power."""
    initialized(cluster, 3)
    without_scrubs(cluster)
    contents = major_upgrade.fill(cluster)
    shrink(cluster.settle(), *cluster.standbys())
    major_upgrade.upgrade(cluster, "--to", "18", "--bin-dir", programs(18), "--yes")
    wait_for(lambda: major_upgrade.record(cluster).get("step") == "trial", "the trial")
    cluster.facts.update(contents=contents, record=major_upgrade.record(cluster))
    cut_power(cluster)


def followed_import(cluster):
    """`database import --follow` has copied the database shop of the server in old/, and waits for `--finish`. That
    command needs what was saved about the trigger, the row security, the view and the name outside ASCII."""
    primary = initialized(cluster, 1)
    definitions = """CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (1), (2);
        CREATE TABLE "prüfung" (id serial PRIMARY KEY);
        ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY everybody ON t USING (true);
        CREATE FUNCTION audited() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO public."prüfung" DEFAULT VALUES; RETURN NULL; END';
        CREATE TRIGGER audited AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION audited();
        ALTER TABLE t ENABLE ALWAYS TRIGGER audited;
        CREATE MATERIALIZED VIEW sums AS SELECT sum(n) FROM t"""
    with source_of(cluster, definitions) as source:
        source.sql("ALTER ROLE shop BYPASSRLS", "SELECT pg_switch_wal()", "CHECKPOINT")
        database(primary, "import", source.uri(), "--follow")
        shrink(primary)
        cluster.facts["source_port"] = source.port
        pause(cluster)
        source.stop()


# A recipe ends every node.
RECIPES = {
    "0.2.0-one-host": partial(power_cut, 1),
    "0.2.0-two-hosts": partial(power_cut, 2),
    "0.2.0-three-hosts": partial(power_cut, 3),
    "0.2.0-lone-bootstrap": lone_bootstrap,
    "0.2.0-fractional-ttl": fractional_ttl,
    "0.2.0-invalid-virtual-ip": partial(unknown_keys, [INVALID_VIRTUAL_IP]),
    "0.2.0-invalid-repository": partial(unknown_keys, [INVALID_REPOSITORY]),
    "0.2.0-invalid-after-valid-repository": partial(unknown_keys, [VALID_REPOSITORY, INVALID_REPOSITORY]),
    "0.3.0-byte-order-mark": byte_order_mark,
    "0.3.0-no-history-directory": partial(no_history, "directory"),
    "0.3.0-no-history-s3": partial(no_history, "s3"),
    "0.4.0-password-replication": password_replication,
    "0.4.0-spoiled-chain": spoiled_chain,
    "0.5.0-stuck-primary": partial(stuck_archiver, "primary"),
    "0.5.0-stuck-former-primary": partial(stuck_archiver, "former primary"),
    "0.6.0-block-chain": block_chain,
    "0.7.0-replayed-discarded-commits": replayed_discarded_commits,
    "0.9.0-followed-import": followed_import,
}
for release in ("0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"):
    RECIPES[f"{release}-restore-ready"] = partial(parked_restore, "ready")
    RECIPES[f"{release}-restore-trial"] = partial(parked_restore, "trial")
    RECIPES[f"{release}-upgrade-trial"] = upgrade_trial


def is_recycled(path):
    """A WAL segment that PostgreSQL has renamed for later use. Its first page has another address than its name."""
    if path.parent.name != "pg_wal" or len(path.name) != 24:
        return False
    with path.open("rb") as file:
        address = int.from_bytes(file.read(16)[8:], "little")
    return address != (int(path.name[8:16], 16) << 32) + int(path.name[16:], 16) * SEGMENT_SIZE


def pack(cluster, name):
    root = Path(cluster.directory)
    cluster.facts["nodes"] = [
        {"name": node.name, "verb": node.verb, "hand_written": not isinstance(node, Host), "pg_port": node.pg_port,
         "rest_port": node.rest_port, "peer_port": node.peer_port} for node in cluster.nodes]
    (root / "cluster.json").write_text(json.dumps(cluster.facts, indent=1))
    for path in root.rglob("*.manifest.gz"):
        if path.is_file() and path.read_bytes().startswith(b"\x1f\x8b"):  # not an encrypted one
            path.write_bytes(gzip.compress(gzip.decompress(path.read_bytes()), compresslevel=0))

    unwanted = [Path(cluster.binary), root / "wrapper", *root.glob("pg[0-9]*")]
    unwanted += [Path(node.directory, log) for node in cluster.nodes for log in LOGS]
    paths = [path for path in root.rglob("*")
             if not (any(map(path.is_relative_to, unwanted)) or path.is_socket() or is_recycled(path))]
    directories = sorted(path for path in paths if path.is_dir())
    files = sorted(set(paths) - set(directories), key=lambda path: (path.name, path))  # copies compress together
    for path in files:
        if path.lstat().st_size >= 1 << 20:
            subprocess.run(["fallocate", "--dig-holes", path], check=True)
    names = "".join(f"{path.relative_to(root)}\n" for path in (*directories, *files))
    with tempfile.NamedTemporaryFile() as tar, zstd_for(name) as zstd:
        subprocess.run(["tar", "-cf", tar.name, "--sparse", "--no-recursion", "--owner=0", "--group=0", "--mtime=@0",
                        "--files-from=-"], input=names, text=True, cwd=root, check=True)
        with open(CLUSTERS / f"{name}.tar.zst", "xb") as target:
            subprocess.run([*zstd, "-12", "--zstd=mml=4,hlog=21,lmml=512", tar.name], stdout=target, check=True)


def write(name, program):
    with PlacedCluster(size=0) as cluster:
        shutil.copy(program, cluster.binary)
        os.environ["PGQUORUM_TEST_BIN_DIR"] = programs(MAJOR)
        use_pgbackrest()
        cluster.facts = {}
        RECIPES[name](cluster)
        pack(cluster, name)


if __name__ == "__main__":
    isolation.isolated(partial(write, *sys.argv[1:]), in_memory=True)
