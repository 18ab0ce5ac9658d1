"""The load under which a primary changes: pgbench with 8 clients, on a server whose tables are all in dirty buffers."""

import contextlib
import subprocess
import time

from lab.plain_postgres import bin_dir
from lab.processes import alive, environment, wait_for
from lab.sql import query
from lab.writer import Writers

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


def crash(primary):
    """Returns when no backend is left to acknowledge a commit."""
    backends = primary.postgres_pids()
    primary.kill_postmaster()
    wait_for(lambda: not any(map(alive, backends)), "the end of the backends")


def switchover(primary):
    candidate = next(node for node in primary.cluster.databases() if node is not primary)
    primary.cluster.cli("switchover", "--force", "--leader", primary.name, "--candidate", candidate.name, node=primary)


EVENTS = {"postmaster killed": crash, "switchover": switchover}


def pause_of(strike, side):
    """The seconds without a commit that this function causes, and the lost rows. `side` is a cluster or Bare."""
    with Writers([side.multi_dsn()], side.new_table(), interval=0.005, limit=20, eager=True) as writers:
        since = writers.wait_writes().ended
        strike()
        pause = writers.history.longest_pause(since, writers.wait_writes().ended)
    return pause, writers.history.lost(query(side.multi_dsn(), f"select array_agg(id) from {writers.table}")[0][0])
