"""Runs the off-site copy of docs/backup/repository.md, with directories of this machine for the other hosts."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab.features.backups import INIT, archive, backed_up_cluster, backup, new_directory, rows
from lab.features.configuration import configure
from lab.features.examples import examples
from lab.features.restore import insert
from lab.host import Host
from lab.processes import PATIENCE, environment, popen_user, run, wait_for
from lab.story import step


class Vault:
    def __init__(self, make_cluster, cluster, name):
        self.make_cluster, self.path = make_cluster, new_directory(cluster, name)
        copying, self.restoring = (example.commands.replace("/srv/off-site", str(self.path))
                                   for example in examples("backup/repository.md"))
        self.script = copying.replace("postgres@node1:/mnt/backup", str(cluster.repository))

    def copy(self, **more):
        return run(["sh", "-c", self.script], **more)

    def restored_rows(self):
        host = Host(self.make_cluster(size=0), "spare")
        fetched = f"{host.cluster.directory}/fetched"
        fetch, init = self.restoring.replace("/var/lib/postgresql/off-site", fetched).splitlines()
        run(fetch.replace("vault:", "").split()[1:])
        assert init == f"sudo pgquorum init --from-backup {fetched}"
        host.complete(*INIT, fetched)
        found = rows(host)
        host.stop()
        return found


def labels(repository):
    return sorted(path.name for path in Path(repository, "backup/main").glob("*F"))


def test_off_site_copy(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    configure(cluster, "-s", "ttl=20")
    primary = cluster.primary()

    with step("a copy that is made during a backup"):
        vault = Vault(make_cluster, cluster, "during-backup")
        insert(cluster, 1)
        archive(cluster)
        with ThreadPoolExecutor() as pool:
            running = pool.submit(backup, cluster, "now", "--full")
            wait_for(lambda: len(labels(cluster.repository)) == 2, "the backup's directory")
            session = primary.value("select pid from pg_stat_activity where application_name = 'pgBackRest [backup]'")
            os.kill(session, signal.SIGSTOP)  # no hold point is inside pgBackRest
            try:
                vault.copy()
            finally:
                os.kill(session, signal.SIGCONT)
            running.result()
        oldest, unfinished = labels(vault.path / "latest")
        assert unfinished not in (vault.path / "latest/backup/main/backup.info").read_text()
        assert vault.restored_rows() == [1]

    with step("the next run shares the unchanged files, and one without the mount destroys nothing"):
        vault.copy()
        cluster.repository.rename(away := cluster.repository.with_name("away"))
        new_directory(cluster)
        assert vault.copy(check=False).returncode != 0
        away.rename(cluster.repository)
        assert (vault.path / "latest/backup/main" / oldest / "backup.manifest").stat().st_nlink == 2

    with step("a slow copy, during which a backup ends and the oldest expires"):
        vault = Vault(make_cluster, cluster, "during-expiry")
        insert(cluster, 2)
        archive(cluster)
        with subprocess.Popen(["sh", "-c", vault.script.replace("--archive", "--archive --bwlimit=1500")], text=True,
                              stderr=subprocess.PIPE, env=environment(), start_new_session=True,
                              **popen_user()) as slow:
            wait_for((vault.path / "new/archive/main/archive.info").exists, "the first files")
            os.killpg(slow.pid, signal.SIGSTOP)
            try:
                backup(cluster, "now", "--full")
                run(["pgbackrest", f"--config={primary.raft}/backup/pgbackrest.conf", "--stanza=main", "expire",
                     "--repo1-retention-full-type=count", "--repo1-retention-full=2"])
            finally:
                os.killpg(slow.pid, signal.SIGCONT)
            errors = slow.communicate(timeout=60 * PATIENCE)[1]
        assert slow.returncode == 0 and "vanished" in errors and oldest not in labels(cluster.repository), errors
        assert vault.restored_rows() == [1, 2]
