"""Fencing ends every process of the node's PostgreSQL, and no other."""

import shutil
import subprocess
from pathlib import Path

import pytest

from lab import processes
from lab.plain_postgres import bin_dir
from lab.processes import alive, run_user, wait_for


def install(node, name):
    """Give the node its own copy of the server executable under this name. Returns its path."""
    original, directory = Path(bin_dir()), Path(node.directory, "bin")
    directory.mkdir()
    for sibling in ("lib", "share"):
        Path(node.directory, sibling).symlink_to(original.parent / sibling)
    for program in original.iterdir():
        if program.name != "postgres":
            (directory / program.name).symlink_to(program)
    shutil.copy(original / "postgres", directory / name)
    node.extra = {"postgresql": {"bin_dir": str(directory), "bin_name": {"postgres": name}}}
    node.write_config()
    return directory / name


def check_guard_kills_orphan(node):
    """A frozen backend stands for one that is too busy to notice the postmaster's death."""
    connection = node.connect()
    backend = connection.get_backend_pid()
    processes.freeze(lambda: [backend])
    node.kill_agent()
    node.kill_postmaster()
    wait_for(lambda: not alive(backend), "the guard to kill the orphan", 20)


def test_server_with_another_name_is_adopted(make_cluster):
    cluster = make_cluster(size=1, ttl=20)
    install(cluster.nodes[0], "vendor-postgres-server")
    node = cluster.start().wait_healthy()
    postmaster = node.postmaster()
    node.kill_agent()
    node.start()
    assert cluster.wait_healthy().postmaster() == postmaster


@pytest.mark.parametrize("old_file", ["removed", "renamed"])
def test_fencing_after_a_package_upgrade(make_cluster, old_file):
    cluster = make_cluster(size=1)
    server = install(cluster.nodes[0], "postgres")
    node = cluster.start().wait_healthy()
    if old_file == "renamed":
        server.rename(server.with_suffix(".old"))
    Path(shutil.copy(Path(bin_dir(), "postgres"), server.with_suffix(".new"))).replace(server)
    check_guard_kills_orphan(node)


def test_server_started_by_a_wrapper_script(make_cluster):
    cluster = make_cluster(size=1)
    wrapper = install(cluster.nodes[0], "wrapper")
    server = wrapper.rename(wrapper.with_name("vendor-server"))
    wrapper.write_text(f'#!/bin/sh\nsleep 0.1\nexec {server} "$@"\n')
    wrapper.chmod(0o755)
    node = cluster.start().wait_healthy()
    with subprocess.Popen(["/bin/sh"], cwd=node.data, stdin=subprocess.PIPE, **processes.popen_user()) as shell:
        check_guard_kills_orphan(node)
        shell.communicate(b"exit 0\n")
    assert shell.returncode == 0, "an operator's shell in the data directory survives"


@pytest.mark.skipif(run_user() is None, reason="a bind mount needs root")
def test_container_with_the_same_paths_survives(make_cluster):
    cluster = make_cluster(size=1).start()
    node = cluster.wait_healthy()
    volume = f"{cluster.directory}/volume"
    processes.run([f"{bin_dir()}/initdb", "--no-sync", volume], cwd="/")
    script = (
        f"mount --bind {volume} {node.data} && exec setpriv --reuid {run_user()} --regid {run_user()} --clear-groups"
        f" {bin_dir()}/postgres -D {node.data} -k {volume} -h ''"
    )

    def ready():
        return processes.run([f"{bin_dir()}/pg_isready", "-h", volume], check=False).returncode == 0

    with subprocess.Popen(["unshare", "--mount", "sh", "-c", script], cwd="/") as container:
        try:
            wait_for(ready, "the container's server")
            killed = node.kill_postmaster()
            wait_for(lambda: node.postmaster() not in (None, killed), "the node's server to restart")
            assert ready()
        finally:
            container.terminate()


@pytest.mark.parametrize("agent_survives", [True, False])
def test_crashed_primary_that_cannot_restart_is_demoted(make_cluster, agent_survives):
    cluster = make_cluster(size=2, dcs={"primary_start_timeout": 0})
    for node in cluster.nodes:
        callback = f"""sh -c 'echo "$1" >> {node.directory}/roles'"""
        node.extra = {"postgresql": {"callbacks": {"on_role_change": callback}}}
        node.write_config()
    old = cluster.start().wait_healthy()
    old.prevent_start()
    if agent_survives:
        old.kill_postmaster()
    else:
        old.kill_all()
        old.start()
    cluster.wait_primary(other_than=old)
    wait_for(lambda: Path(old.directory, "roles").read_text() == "demoted\n", "the callback", 30)
