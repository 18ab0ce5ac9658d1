"""docs/backup/backups.md: an owner sets up backups, and learns from the proof whether they can be restored."""

import re
import shutil
from contextlib import closing
from datetime import datetime, timedelta, timezone
from pathlib import Path

from lab.features.backups import archive, backup, backup_json, failed_proof, new_directory, proof_copies
from lab.features.blocks import kinds, knows_blocks
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.long_work import SLOW, place_of
from lab.features.procedures import application, assert_rows, terminal
from lab.features.received_wal import complete_segment, hang_archiver
from lab.processes import environment, preload, wait_for
from lab.story import step

LATER = """#include <time.h>
time_t time(time_t *ret) { struct timespec t; clock_gettime(CLOCK_REALTIME, &t); t.tv_sec += 15 * 86400;
                           return ret != 0 ? (*ret = t.tv_sec) : t.tv_sec; }"""


def wait_listed(cluster, key, values):
    """A member reads the repository again after a backup has ended."""
    wait_for(lambda: [row[key] for row in backup_json(cluster, "list")["backups"]] == values, f"the backups {values}")


def test_backup_and_proof(cluster):
    repository = new_directory(cluster)
    with application(cluster) as writers:
        with step("setup takes a full backup from a standby"):
            start = datetime.now(timezone.utc) + timedelta(hours=12)  # no interval of the schedule begins in the test
            done = backup_json(cluster, "setup", "--repository", repository, "--encrypt", "--keep", "14d",
                               "--start-time", f"{start:%H:%M}")
            primary = cluster.settle()
            assert [line for line in done["log"] if line.startswith("Taking a full backup from the standby")]
            assert {node.value("show archive_mode") for node in cluster.nodes} == {"on"}
            assert (repository / "backup/main/backup.info").read_bytes().startswith(b"Salted__")

        with step("the schedule proves it"):
            wait_for(lambda: "last_proof" in primary.rest("/backups")[1], "the first proof")
            cluster.wait_applied()
            wait_listed(cluster, "type", ["full"])
            assert kinds(cluster) == [("full", knows_blocks())]
            assert re.search(r"\| full \|.*Restorable from.*last passed at", backup(cluster, "list").stdout, re.S)
            assert cluster.cli("doctor").returncode == 0

        with step("the proof finds a page that was damaged before the backup"):
            configure(cluster, "-s", "auto_heal=false", "-s", "scrub_every=0")  # or a scrub would begin
            primary.sql("create table t with (autovacuum_enabled = off) as select generate_series(1, 1000) n")
            for node in (primary, *cluster.standbys()):
                cluster.wait_caught_up()
                node.sql("checkpoint")
                with open(Path(node.data, node.value("select pg_relation_filepath('t')")), "r+b") as file:
                    file.seek(4000)
                    file.write(b"damage")
            backup(cluster, "now")
            assert "checksum verification failed" in failed_proof(cluster)
            assert "The last restore test has FAILED" in (listed := backup(cluster, "list").stdout), listed
            seen_everywhere(primary, "backup_proof_failed", "wrong")
            primary.sql("drop table t")
            cluster.wait_caught_up()

        with step("a scrub gives way to a backup, and goes on from its place"):
            configure(cluster, "-s", f"scrub_rate={SLOW}")
            with terminal(primary, "scrub") as command:
                wait_for(place_of(cluster.nodes[0]).exists, "the scrub's place")
                configure(cluster, "-s", "scrub_rate=0")  # from its next job on
                label = backup_json(cluster, "now", "--full")["result"]["label"]
                said = command.stdout.read()
            assert "has gone on from there" in said and said.count(" is clean") == 3, said
            wait_listed(cluster, "type", ["full", "incr", "full"])

        with step("the successor of a lost primary archives what that one had not"):
            hang_archiver(cluster)
            name = complete_segment(cluster)
            former = cluster.settle()
            former.kill_all()
            wait_for(lambda: list(repository.rglob(f"{name}-*")), f"{name} in the archive")
            former.start()
            primary = cluster.settle()
            assert_rows(cluster.nodes, writers)

        with step("the proof replays across that failover, up to the newest commit"):
            archive(cluster)
            now = primary.value("select clock_timestamp()")
            writers.wait_writes(1)
            proof = backup_json(cluster, "verify")
            assert [proof["result"][key] for key in ("backup", "checksums", "amcheck")] == [label, True, True]
            assert datetime.fromisoformat(proof["result"]["commit"]) > now
            assert proof["member"] != primary.name and not proof_copies(cluster)
            assert not list((repository / "archive").rglob(f"{primary.timeline() + 1:08X}*"))
            gone_everywhere(primary, "backup_proof_failed")

        with step("the proof finds a missing segment and a damaged backup"):
            name = archive(cluster)
            writers.wait_writes(1)
            (segment,) = repository.rglob(f"{name}-*")
            aside = segment.rename(repository / "aside")
            assert f"segment {name} is missing" in failed_proof(cluster)
            aside.rename(segment)
            bundle = max(repository.glob(f"backup/main/{label}/bundle/*"), key=lambda path: path.stat().st_size)
            whole = bundle.read_bytes()
            bundle.write_bytes(whole[:5000] + bytes(100) + whole[5100:])
            assert "cannot restore the backup" in failed_proof(cluster)
            bundle.write_bytes(whole)

        with step("the proof does not wait for a locked table"), closing(primary.connect()) as session:
            session.cursor().execute("create table locked (); commit; begin; lock locked")
            writers.wait_writes(1)
            assert backup_json(cluster, "verify")["result"]["amcheck"]

        with step("fifteen days later, a backup on the new timeline expires the first two"):
            script = new_directory(cluster, "bin") / "pgbackrest"
            library = preload(cluster.directory, "later", LATER)["LD_PRELOAD"]
            real = shutil.which("pgbackrest", path=environment()["PATH"])
            script.write_text(f'#!/bin/sh\nLD_PRELOAD={library} exec {real} "$@"\n')
            script.chmod(0o755)
            for node in cluster.standbys():
                node.kill_agent()
                node.environ = {"PATH": f"{script.parent}:/usr/bin:/bin"}
                node.start()
            cluster.settle()
            last = backup_json(cluster, "now")["result"]
            assert (last["type"], last["timeline"]) == ("incr", primary.timeline())
            wait_listed(cluster, "label", [label, last["label"]])
            assert_rows(cluster.nodes, writers)
