"""What the proof, `restore table` and `restore find` cost in room and reads, and the proof in commit time.

rows() takes a cluster with pgbench's tables in `postgres`, a backup, and nothing scheduled. It adds a small database
and a backup. The proof on a small disk runs on a further host with as much data in two databases, on a tmpfs, and
needs root.
"""

import contextlib
import math
import os
import re
import shutil
import statistics
import subprocess
import threading
import time
from pathlib import Path

from bench_common import empty_cluster
from lab.features.backups import UNSCHEDULED, archive, backup, new_directory
from lab.features.small_disk import SmallHost
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import run

MB = 1 << 20
SAMPLE_S, LIMIT_S = 0.05, 3600
MB_PER_SCALE = 15  # of pgbench
COMMON_MB = 100  # what each copy needs besides its databases: the templates and some WAL


@contextlib.contextmanager
def sampled(measure, pause_s=SAMPLE_S):
    """The values of `measure` during the block."""
    values, ended = [], threading.Event()

    def sample():
        while not ended.wait(pause_s):
            values.append(measure())

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield values
    finally:
        ended.set()
        thread.join()


def used_mb(paths):
    """Holes do not count. Files come and go meanwhile, so `du` may complain."""
    paths = list(paths)
    said = subprocess.run(["du", "-skc", *paths], capture_output=True, text=True, check=False).stdout if paths else ""
    return int(said.split()[-2]) / 1024 if said else 0.0


def neighbours(nodes, pattern):
    return (path for node in nodes for path in Path(node.data).parent.glob(Path(node.data).name + pattern))


def io_mb(pid, counter):
    """With that of the children that it has reaped."""
    return int(re.search(rf"^{counter}: (\d+)", Path(f"/proc/{pid}/io").read_text(), re.M)[1]) / MB


def command(node, *words, check=True):
    return node.cluster.cli(*words, node=node, check=check, limit=LIMIT_S)


def commit_ms(primary, *words):
    """The mean and the 99th percentile of one client's commits during the command."""
    with contextlib.closing(primary.connect()) as session:
        cursor = session.cursor()

        def commit():
            begun = time.monotonic()
            cursor.execute("INSERT INTO bench_commits DEFAULT VALUES")
            return (time.monotonic() - begun) * 1000

        with sampled(commit, pause_s=0.002) as times:
            command(primary, *words)
    return statistics.mean(times), statistics.quantiles(times, n=100)[-1]


def proof_rows(cluster):
    def read_mb():
        return sum(io_mb(node.process.pid, "rchar") for node in cluster.nodes)

    primary = cluster.primary()
    before = read_mb()
    with sampled(lambda: used_mb(neighbours(cluster.nodes, ".pgquorum-proof"))) as room:
        command(primary, "backup", "verify")
    read = read_mb() - before
    primary.sql("CREATE TABLE IF NOT EXISTS bench_commits ()")
    scrub, proof = commit_ms(primary, "scrub"), commit_ms(primary, "backup", "verify")
    return {"proof with room to spare, peak room (MB)": max(room),
            "proof, read from disks and caches (MB)": read,
            "proof, mean commit time over a scrub's (ratio)": proof[0] / scrub[0],
            "proof, 99th percentile of commit time over a scrub's (ratio)": proof[1] / scrub[1]}


def cramped_proof_rows(cluster, total_mb):
    """The disk has room for one of the two databases. Not a number if the backup is not proven."""
    with empty_cluster(cluster.binary) as small:
        try:
            (node,) = init_cluster(lambda **_: small, size=1, host_type=SmallHost).nodes
            run(["mount", "-o", f"remount,size={4 * total_mb + 2000}m", node.disk], as_root=True)
            for name in ("first", "second"):
                node.sql(f"CREATE DATABASE {name}")
                run([f"{bin_dir()}/pgbench", "-iq", f"-s{max(1, total_mb // 2 // MB_PER_SCALE)}",
                     f"{node.dsn()} dbname={name}"], limit=LIMIT_S)
            command(node, "backup", "setup", "--repository", str(new_directory(small)), *UNSCHEDULED)
            small.settle()
            largest_mb = node.value("SELECT pg_database_size('first')") / MB
            size_mb = (shutil.disk_usage(node.disk).used / MB + 1.2 * largest_mb + COMMON_MB) / 0.9  # with the reserve
            run(["mount", "-o", f"remount,size={size_mb:.0f}m", node.disk], as_root=True)
            with sampled(lambda: used_mb(neighbours([node], ".pgquorum-proof"))) as room:
                proven = command(node, "backup", "verify", check=False).returncode == 0
        finally:
            for each in small.nodes:
                each.kill_all()
                run(["umount", "--lazy", each.disk], as_root=True, check=False)
    return {"proof on a small disk, the larger of two databases (MB)": largest_mb,
            "proof on a small disk, peak room (MB)": max(room) if proven else math.nan}


def table_rows(cluster):
    primary = cluster.primary()
    primary.sql("CREATE DATABASE bench_small")
    with contextlib.closing(primary.connect(dbname="bench_small")) as session:
        session.cursor().execute("CREATE TABLE orders AS SELECT generate_series(1, 100) id")
        backup(cluster, "now")
        session.cursor().execute("INSERT INTO orders VALUES (101)")
        target = primary.value("SELECT clock_timestamp()::text")
        session.cursor().execute("DELETE FROM orders")
    archive(cluster)
    with sampled(lambda: used_mb(neighbours([primary], ".restore-*"))) as room:
        command(primary, "restore", "table", "orders", "--dbname=bench_small", "--to", target, "--force")
    return {"restore table, 100 rows of a small database, peak room (MB)": max(room)}


def find_rows(cluster):
    """`du` misses the files that are unlinked while they are open; the bytes written show those too."""
    primary = cluster.primary()
    before = io_mb(os.getpid(), "write_bytes")
    with sampled(lambda: used_mb([Path(primary.raft, "backup/find")]), pause_s=0.01) as room:
        command(primary, "restore", "find", "--since=yesterday")
    return {"restore find, peak room in the Raft directory (MB)": max(room),
            "restore find, written to that disk (MB)": io_mb(os.getpid(), "write_bytes") - before}


def rows(cluster) -> dict[str, float]:
    total_mb = cluster.primary().value("SELECT pg_database_size('postgres')") // MB
    return {**find_rows(cluster), **table_rows(cluster), **proof_rows(cluster), **cramped_proof_rows(cluster, total_mb)}
