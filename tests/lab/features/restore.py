"""`pgquorum restore`, and the rows that show where it ended."""

from pathlib import Path

from lab.features.backups import backed_up_cluster, rows
from lab.processes import environment, wait_for


def restore(cluster, *words, node=None, check=True, **more):
    node = node or next(node for node in cluster.nodes if node.running())
    more.setdefault("env", environment(TMPDIR=str(cluster.directory)))  # for the files of `restore table`
    return cluster.cli("restore", *words, node=node, check=check, limit=300, **more)


def refused(cluster, *words, **more):
    result = restore(cluster, *words, check=False, **more)
    assert result.returncode != 0, result.stdout
    return result.stdout + result.stderr


def record(cluster, node=None):
    node = node or next(node for node in cluster.nodes if node.running())
    return [row for row in node.rest("/procedures")[1]["procedures"] if row["kind"] == "restore"][-1]


def wait_record(cluster, state, step=None):
    def reached():
        row = record(cluster)
        assert row["state"] in (state, "running", "parked"), row
        return row["state"] == state and step in (None, row.get("step"))

    wait_for(reached, f"a restore that is {state} {step}", 120)


def insert(cluster, *numbers):
    """Returns a time after their commits."""
    primary = cluster.wait_primary()
    primary.sql("create table if not exists t (n int)")
    for number in numbers:
        primary.sql("insert into t values (%s)", number)
    return primary.value("select clock_timestamp()::text")


def assert_everywhere(cluster, numbers, but=None):
    nodes = [node for node in cluster.databases() if node is not but]
    primary = cluster.wait_healthy(nodes, 180)
    assert rows(primary) == numbers
    for node in nodes:
        wait_for(lambda: rows(node) == numbers, f"{numbers} on {node}")
    return primary


def prepare(cluster, target, *options):
    """Returns the worker."""
    restore(cluster, "--to", target, "--force", *options)
    return cluster.node(record(cluster)["arguments"]["worker"])


def with_an_accident(make_cluster, **shape):
    """Rows 1 and 2 are from before the target, row 3 is from after it."""
    cluster = backed_up_cluster(make_cluster, **shape)
    target = insert(cluster, 1, 2)
    insert(cluster, 3)
    return cluster, target


def beside(node):
    return list(Path(node.data).parent.glob(f"{Path(node.data).name}.restore-*"))
