"""A synchronous standby that returns with an empty Raft directory and an older data directory."""

import shutil

from lab import processes
from lab.features.synchronous import wait_standbys
from lab.processes import wait_for


def test_restored_standby_counts_only_after_catching_up(make_cluster):
    cluster = make_cluster(size=5, dcs={"synchronous_mode": True, "synchronous_mode_strict": True})
    for witness in cluster.nodes[2:]:
        witness.verb = "witness"
    databases = cluster.nodes[:2]
    primary = cluster.start().wait_healthy(databases)
    (standby,) = wait_standbys(cluster, 1)
    frozen = standby.freeze_postgres()
    processes.run(["cp", "-a", standby.data, standby.data + ".backup"])
    processes.thaw(frozen)
    primary.sql("create table acknowledged as select 1 as id")
    for node in (primary, standby):
        node.kill_all()
    shutil.rmtree(standby.raft)
    shutil.rmtree(standby.data)
    shutil.move(standby.data + ".backup", standby.data)

    standby.start()
    wait_for(lambda: "not a synchronous standby" in standby.log() or cluster.primary(), "the standby's decision")
    assert cluster.primary() is None

    primary.start()
    assert cluster.wait_healthy(databases) is primary
    assert wait_standbys(cluster, 1) == [standby]
    primary.kill_all()
    assert cluster.wait_primary().value("select id from acknowledged") == 1
