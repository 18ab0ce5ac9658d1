"""The load under which a primary changes: pgbench with 8 clients, on a server with 1 GB of shared buffers."""

import contextlib
import subprocess
import time

from lab.plain_postgres import bin_dir
from lab.processes import environment

SHARED_BUFFERS = "1GB"
WARM_UP_S = 5


def fill(server, scale):
    command = [f"{bin_dir()}/pgbench", "--initialize", "--quiet", f"--scale={scale}", server.dsn()]
    subprocess.run(command, env=environment(), check=True, capture_output=True)


@contextlib.contextmanager
def load(server, wanted):
    """pgbench does not reconnect, so the load ends with this server."""
    if not wanted:
        yield
        return
    command = [f"{bin_dir()}/pgbench", "--no-vacuum", "--client=8", "--time=3600", server.dsn()]
    with subprocess.Popen(command, env=environment(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as pgbench:
        try:
            time.sleep(WARM_UP_S)
            assert pgbench.poll() is None, "pgbench has ended early"
            yield
        finally:
            pgbench.kill()
