"""What the benchmarks share: clusters that log as users' clusters do, and a server that does nothing beside them."""

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.realpath(__file__))
sys.path.insert(0, os.path.join(HERE, ".."))
# pylint: disable=wrong-import-position
from lab.cluster import BINARY, Cluster  # noqa: E402
from lab.features.configuration import wait_ttl  # noqa: E402
from lab.features.releases import LAST, build  # noqa: E402
from lab.shape import ShapedCluster, shaped_cluster  # noqa: E402
from lab.sql import query  # noqa: E402

OURS = "this program"
FILL = """
select pg_logical_emit_message(true, 'filling', repeat('x', 8000))
from pg_size_bytes(current_setting('wal_segment_size')) as size,
     generate_series(1, mod({share} * size + size - mod(pg_current_wal_insert_lsn() - '0/0', size), size)::int / 8080)
"""  # such a message takes 8,080 bytes of WAL


def progress(words):
    print(words, file=sys.stderr, flush=True)


def add_release_option(parser):
    parser.add_argument("--released", nargs="?", const="", metavar="PROGRAM",
                        help=f"also measure {LAST}, which is built unless you name its program")


def programs(options):
    """By the labels of their rows. Only OURS is judged."""
    if options.released is None:
        return {OURS: BINARY}
    return {OURS: BINARY, LAST: options.released or build(LAST)}


def empty_cluster(program, kind=Cluster):
    """For init_cluster(), whose hosts then run that program."""
    cluster = kind(size=0)
    shutil.copyfile(program, cluster.binary)
    return cluster


@contextlib.contextmanager
def cluster_in_shape(program, *options):
    """The production shape, still without backups. `options` are those of `init`."""
    with empty_cluster(program, ShapedCluster) as cluster:
        yield shaped_cluster(lambda *_, **__: cluster, options=options, backups=False)


def usual_cluster(**options):
    """As a user would run it: no trace, and no debug output, which has a line for each request."""
    cluster = Cluster(**options)
    for node in cluster.nodes:
        node.extra = {"log": {"level": "INFO", "trace": None}}
        node.write_config()
    return cluster


def set_ttl(cluster, seconds):
    """Returns when the lease has that length."""
    cluster.cli("edit-config", "--force", "-s", f"ttl={seconds}")
    wait_ttl(cluster.nodes, float(seconds))


def fill_segment(dsn: str, share: float) -> None:
    """Writes WAL until that share of the current segment is used, or of the next one.

    A failover takes longer the fuller that segment is, since a surviving standby streams it twice. The benchmarks
    therefore draw the share at random."""
    query(dsn, FILL.format(share=share))


@contextlib.contextmanager
def yardstick(size):
    """yardstick.c with answers of `size` bytes: its process and its URL."""
    with tempfile.TemporaryDirectory(prefix="pgquorum-yardstick-") as directory:
        program = os.path.join(directory, "yardstick")
        subprocess.run(["cc", "-O2", "-o", program, os.path.join(HERE, "yardstick.c")], check=True)
        with subprocess.Popen([program, str(size)], stdout=subprocess.PIPE, text=True) as server:
            try:
                yield server, f"http://127.0.0.1:{int(server.stdout.readline())}/"
            finally:
                server.kill()


def memory(pid):
    """Proportional and private bytes of a process."""
    fields = {}
    with open(f"/proc/{pid}/smaps_rollup", encoding="ascii") as file:
        for line in file:
            words = line.split()
            if words[0].endswith(":") and len(words) == 3:
                fields[words[0][:-1]] = int(words[1]) * 1024
    return {"pss": fields["Pss"], "private": fields["Private_Clean"] + fields["Private_Dirty"]}
