"""The copies in which a member keeps commits that the primary lacks."""

import re
import shutil
from contextlib import contextmanager
from pathlib import Path

from psycopg2.extensions import make_dsn

from lab.features.findings import gone_everywhere, seen_everywhere
from lab.plain_postgres import bin_dir
from lab.processes import run, run_user, wait_for
from lab.sql import query

RUNBOOK = Path(__file__).parents[3] / "docs/runbooks/commits-missing.md"


def copies(node):
    return list(Path(node.data).parent.glob("*.salvage-*"))


def runbook_script() -> str:
    script = re.search(r"^sudo sh -es .* <<'END'\n((?s:.*?))^END$", RUNBOOK.read_text(encoding="utf-8"), re.M)[1]
    return script if run_user() else script.replace("/sbin/runuser -u postgres -- ", "")


@contextmanager
def started(copy, user, programs=None, execute=run):
    """Starts it with the runbook's script, and gives a connection string. `execute` takes the arguments of run()."""
    programs = programs or bin_dir()
    try:
        execute(["sh", "-es", copy, programs], input=runbook_script(), as_root=True)
        yield make_dsn(host=str(copy), port=5499, user=user, dbname="postgres")
    finally:
        execute([f"{programs}/pg_ctl", "stop", "-D", copy, "-m", "immediate"], check=False)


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
