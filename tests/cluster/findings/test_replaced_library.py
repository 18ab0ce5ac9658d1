"""An update replaces a shared library that PostgreSQL or the agent has loaded."""

import shutil
from pathlib import Path

from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.procedures import restart_agent
from lab.host import init_cluster
from lab.processes import preload


def test_a_replaced_library_is_a_pending_restart(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    leader, standby, witness = cluster.nodes
    variables = preload(cluster.directory, "libexample", "int example;")
    for node in (standby, witness):
        node.stop()
        node.environ = {**node.environ, **variables}
        node.start()
        cluster.settle()
    library = variables["LD_PRELOAD"]
    Path(shutil.copy(library, f"{library}.new")).rename(library)  # as a package manager does

    seen_everywhere(leader, "library_replaced", "risk", standby, "libexample.so")
    for node in (standby, witness):
        seen_everywhere(leader, "agent_library_replaced", "risk", node, "libexample.so")
    assert "library: libexample.so->new" in cluster.cli("list").stdout
    assert ("pending_restart", "risk", standby.name) not in in_api(leader)

    started = leader.value("select pg_postmaster_start_time()")
    assert "Rolling restart complete" in cluster.cli("restart", "--rolling", "--pending", "--force").stdout
    gone_everywhere(leader, "library_replaced")
    assert leader.value("select pg_postmaster_start_time()") == started
    for node in (standby, witness):
        assert restart_agent(cluster, node).returncode == 0
    gone_everywhere(leader, "agent_library_replaced")
