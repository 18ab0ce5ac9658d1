"""The load under which a primary changes: pgbench with 8 clients, on a server whose tables are all in dirty buffers."""

import contextlib
import subprocess
import time

from lab.plain_postgres import bin_dir
from lab.processes import environment

SETTINGS = {"shared_buffers": "1280MB", "max_wal_size": "8GB", "checkpoint_timeout": "1h"}
DIRTY = "update pgbench_accounts set abalance = abalance + 1 where aid % 61 = 0"  # a page has 61 rows
WARM_UP_S = 5


def fill(server, scale):
    command = [f"{bin_dir()}/pgbench", "--initialize", "--quiet", f"--scale={scale}", server.dsn()]
    subprocess.run(command, env=environment(), check=True, capture_output=True)


def dirty(server):
    subprocess.run([f"{bin_dir()}/psql", "-qc", DIRTY, server.dsn()], env=environment(), check=True)


@contextlib.contextmanager
def load(server):
    """pgbench does not reconnect, so the load ends with this server."""
    command = [f"{bin_dir()}/pgbench", "--no-vacuum", "--client=8", "--time=3600", server.dsn()]
    with subprocess.Popen(command, env=environment(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as pgbench:
        try:
            time.sleep(WARM_UP_S)
            assert pgbench.poll() is None, "pgbench has ended early"
            yield
        finally:
            pgbench.kill()
