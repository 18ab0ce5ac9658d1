"""The copies in which a member keeps commits that the primary lacks."""

import shutil
from contextlib import contextmanager
from pathlib import Path

from psycopg2.extensions import make_dsn

from lab.features.findings import gone_everywhere, seen_everywhere
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for
from lab.sql import query


def copies(node):
    return list(Path(node.data).parent.glob("*.salvage-*"))


@contextmanager
def started(copy, user, programs=None, execute=run):
    """Starts it as the runbook says, and gives a connection string."""
    program = f"{programs or bin_dir()}/pg_ctl"
    timeline = max(path.name for path in Path(copy, "pg_wal").glob("?" * 24))[:8]
    Path(copy, "pg_hba.conf").write_text("local all all trust\n", encoding="ascii")
    options = (
        f"-p 5499 -c listen_addresses= -c data_directory={copy} -c hba_file={copy}/pg_hba.conf -c archive_mode=off"
        f" -c synchronous_standby_names= -c max_logical_replication_workers=0 -c unix_socket_directories={copy}"
        f" -c primary_conninfo= -c restore_command= -c recovery_target_timeline=0x{timeline}"
    )
    if any(Path(copy, "pg_tblspc").iterdir()):
        options += " -c allow_in_place_tablespaces=on"
    execute([program, "start", "-D", copy, "-o", options, "-l", f"{copy}/log.txt"])
    try:
        if Path(copy, "standby.signal").exists():
            execute([program, "promote", "-D", copy])
        yield make_dsn(host=str(copy), port=5499, user=user, dbname="postgres")
    finally:
        execute([program, "stop", "-D", copy, "-m", "immediate"])


def read_copy(copy, node, statement):
    """The first value of the result."""
    with started(copy, node.superuser()["username"]) as dsn:
        return query(dsn, statement)[0][0]


def rescue(node, primary, words=""):
    """Waits until `node` has kept one copy and follows `primary`. Returns the copy's values of t.n, and removes it."""
    seen_everywhere(primary, "commits_kept", "wrong", node, words)
    wait_for(lambda: node.cluster.members(primary)[node.name]["state"] == "streaming", f"{node} to rejoin")
    (copy,) = copies(node)
    rows = read_copy(copy, node, "select array_agg(n order by n) from t")
    shutil.rmtree(copy)
    gone_everywhere(primary, "commits_kept")
    return rows


def pg_ctl(node, action):
    run([f"{bin_dir()}/pg_ctl", action, "-D", node.data, "-l", f"{node.directory}/by-hand.log"])
