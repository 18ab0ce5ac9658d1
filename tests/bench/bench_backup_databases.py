"""The proof of a cluster with many small databases, against the same checks by hand.

By hand, the backup is restored, replayed and promoted, checked by pg_checksums and pg_amcheck, compared with the
standby's files from its disk, and removed. Nothing limits the rate of that, so the judged proof has none either. With
the default `scrub_rate`, a proof cannot be faster than writing the copy and reading the standby's files at that rate.
"""

import shutil
import subprocess
import time
from pathlib import Path

from bench_common import BINARY, empty_cluster
from bench_many import evict, widen
from lab.features.backups import UNSCHEDULED, backup, new_directory
from lab.features.configuration import configure
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import environment, run, wait_for
from lab.sql import query

RATIO_MAX, LIMIT_S = 2, 1800
DEFAULT_RATE = 32 << 20


def prove_by_hand(node) -> None:
    copy, log = Path(node.cluster.directory, "by-hand"), Path(node.cluster.directory, "by-hand", "log.txt")
    settings = (f"-c listen_addresses= -c unix_socket_directories={copy} -c logging_collector=off -c port=5432"
                " -c synchronous_standby_names=")
    login = environment(PGHOST=str(copy), PGUSER=node.superuser()["username"], PGPASSWORD=node.password())
    dsn = f"host={copy} dbname=postgres user={node.superuser()['username']} password={node.password()}"

    def pg_ctl(action: str) -> None:
        run([Path(bin_dir(), "pg_ctl"), action, "-D", copy, "-l", log, "-o", settings, "-t", LIMIT_S], limit=LIMIT_S)

    run(["pgbackrest", f"--config={node.raft}/backup/pgbackrest.conf", f"--stanza={node.file()['scope']}", "restore",
         f"--pg1-path={copy}", "--archive-mode=off"], limit=LIMIT_S)
    pg_ctl("start")
    wait_for(lambda: query(dsn, "SELECT NOT pg_is_in_recovery()")[0][0], "the end of the recovery", LIMIT_S)
    pg_ctl("stop")
    run([Path(bin_dir(), "pg_checksums"), "--check", "-D", copy], limit=LIMIT_S)
    subprocess.run(["diff", "-rq", f"{node.data}/base", copy / "base"], stdout=subprocess.DEVNULL, check=False)
    pg_ctl("start")
    run([Path(bin_dir(), "pg_amcheck"), "--all", "--install-missing"], env=login, limit=LIMIT_S)
    pg_ctl("stop")
    shutil.rmtree(copy)


def timed(cluster, action, *arguments) -> float:
    evict(cluster.repository, *(Path(node.data, "base") for node in cluster.nodes))
    begun = time.monotonic()
    action(*arguments)
    return time.monotonic() - begun


def prove(cluster) -> None:
    said = cluster.cli("backup", "verify", limit=LIMIT_S).stdout
    assert "amcheck has passed" in said and "Another member was asked" in said, said


def compare(databases: int, paced: bool) -> bool:
    """Prints the times, and returns whether the ratio is within its limit."""
    with empty_cluster(BINARY) as cluster:
        widen(init_cluster(lambda size: cluster, size=2, options=["--ttl", "30"]), databases)
        cluster.repository = new_directory(cluster)
        backup(cluster, "setup", "--repository", str(cluster.repository), *UNSCHEDULED)
        size = int(cluster.settle().value("SELECT sum(pg_database_size(oid)) FROM pg_database"))
        if paced:
            print(f"at the default rate: {timed(cluster, prove, cluster):.1f} s, of which the rate needs "
                  f"{2 * size / DEFAULT_RATE:.1f} s", flush=True)
        configure(cluster, "-s", "scrub_rate=0")
        ours = timed(cluster, prove, cluster)
        by_hand = timed(cluster, prove_by_hand, cluster.standbys()[0])
    print(f"proof of {databases} databases, {size >> 20} MB: {ours:.1f} s, by hand {by_hand:.1f} s, "
          f"ratio {ours / by_hand:.2f}")
    return ours / by_hand <= RATIO_MAX
