"""Procedures, the writer that their scenarios run under, and restarts of an agent."""

import contextlib
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

from lab.features.configuration import cli, configure, edit
from lab.processes import environment, popen_user, wait_for
from lab.writer import Writers


def application(cluster):
    """A writer with a role of its own, which no rotation changes. The lease becomes long enough for a busy machine."""
    configure(cluster, "-s", "ttl=10")
    table = cluster.new_table()
    cluster.wait_primary().sql(f"create role app login password 'app'; grant all on {table} to app")

    def dsn():
        """A host that joins later may become the primary."""
        hosts = ",".join(f"{node.address}:{node.pg_port}" for node in cluster.nodes if node.verb == "run")
        return f"postgresql://app:app@{hosts}/postgres?target_session_attrs=read-write&connect_timeout=10"

    return Writers([dsn], table, interval=0.1, limit=120)


def ids(node, writers, where="true"):
    return set(node.value(f"select array_agg(id) from {writers.table} where {where}") or [])


def assert_rows(nodes, writers, discarded=frozenset()):
    """Each of the nodes gets every acknowledged row, except the `discarded` ones, which it must not have. The standbys
    are read first: a read on the primary can send page images, which would hide damage."""
    kept = {op.id for op in writers.ok()} - discarded
    assert kept, "nothing was written, so nothing was tested"
    for node in sorted(nodes, key=lambda node: node.status("/primary") == 200):
        present = wait_for(lambda: kept <= (found := ids(node, writers)) and found, f"every acknowledged row on {node}")
        assert not present & discarded, f"{node} has discarded rows"


def fail_over(cluster, writers, nodes=None):
    """Loses the primary's host, and brings it back. Returns the new primary."""
    former = cluster.settle(nodes)
    writers.wait_writes(3)
    former.kill_all()
    cluster.wait_primary(other_than=former)
    writers.wait_writes(3)
    former.start()
    primary = cluster.settle(nodes)
    assert_rows([node for node in nodes or cluster.nodes if node.verb == "run"], writers)
    return primary


@contextlib.contextmanager
def terminal(node, *arguments, stdin=None):
    command = [node.cluster.binary, "-c", node.config_path, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=environment(),
                          stdin=stdin, **popen_user()) as process:
        try:
            yield process
        finally:
            process.kill()


def procedures(node):
    return node.rest("/procedures")[1]["procedures"]


def ended(node, count=1):
    def rows():
        found = procedures(node)
        return len(found) == count and found[-1]["state"] != "running" and found

    return wait_for(rows, f"the end of procedure number {count}", 120)


def restart_agent(cluster, node, *options, before_start=lambda: None):
    with ThreadPoolExecutor() as pool:
        command = pool.submit(cluster.cli, "restart-agent", "--supervised", *options, node=node, check=False)
        wait_for(lambda: command.done() or not node.running(), "the end of the agent or of the command")
        if not node.running():
            assert node.wait_exit() == -signal.SIGKILL
            before_start()
            node.start()
        return command.result()


def refusal(cluster, node, *options):
    """Without systemctl on the PATH: the tests themselves may run in a service."""
    answer = cluster.cli("restart-agent", *options, node=node, check=False, env=environment(PATH=node.directory))
    assert answer.returncode == 1 and node.running()
    return answer.stderr


def postmasters(cluster):
    return {node: node.postmaster() for node in cluster.nodes}


def base_backups(cluster):
    return [node.whole_log().count("trying to bootstrap from") for node in cluster.nodes]


def everywhere(cluster, name):
    return {node.value(f"show {name}") for node in cluster.nodes}


def raise_and_lower_limits(cluster, primary):
    rolling = ["restart", cluster.scope, "--rolling", "--pending", "--force"]
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=on", "-p", "max_connections=120")
    first = cluster.standbys()[0]

    command = [cluster.binary, "-c", primary.config_path, *rolling]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment(), **popen_user()) as interrupted:
        assert any(line.startswith("Step 2") for line in interrupted.stdout)
        interrupted.kill()
    done = first.postmaster()
    status, text = cli(cluster, *rolling)
    assert status == 0 and "Rolling restart complete" in text, text
    assert first.postmaster() == done
    assert everywhere(cluster, "max_connections") == {"120"}
    successor = cluster.wait_healthy()
    assert successor is not primary
    assert "None of these members needs a restart" in cli(cluster, *rolling)[1]

    # One limit has to change on the primary first, the other on the standbys first.
    edit(cluster, parameters={"max_connections": 80, "max_prepared_transactions": 5})
    status, text = cli(cluster, *rolling)
    assert status == 0, text
    assert everywhere(cluster, "max_connections") == {"80"}
    assert everywhere(cluster, "max_prepared_transactions") == {"5"}
    assert cluster.wait_healthy() is successor
