"""Power cuts that lose what was not synced. XFS then shows a replaced file as empty, and ext4 as it was before."""

import os
from pathlib import Path

from lab.backends.disks import Disk
from lab.features.kept_commits import rescue
from lab.host import Host, init_cluster, voters
from lab.processes import wait_for

PROVENANCE = "pgsql_tmp.pgquorum-provenance"
XFS = ("mkfs.xfs",)


def pair_with_witness(make_cluster, disks=None):
    """With `disks`, the first host's data directory is on XFS."""

    class OnXfs(Host):
        def __init__(self, cluster, name):
            super().__init__(cluster, name)
            if name == "n1":
                cluster.make_directory(f"{self.directory}/disk")
                disks.append(Disk(f"{self.directory}/image", f"{self.directory}/disk", mkfs=XFS))
                self.data = f"{self.directory}/disk/data"

    cluster = init_cluster(make_cluster, size=2, witness=True, host_type=Host if disks is None else OnXfs)
    wait_for(lambda: all(len(voters(node)) == 3 for node in cluster.nodes), "all to vote")
    cluster.nodes[0].sql("create table t as select 1 as n")
    return cluster.nodes[:2]


def cut_power(node, disk):
    node.freeze_all()
    disk.cut_power()
    node.kill_all()
    disk.repair()


def promote_stale(standby):
    cluster = standby.cluster
    standby.start()

    def promoted():
        cluster.cli("failover", "--candidate", standby.name, "--force", node=standby, check=False)
        return standby.status("/primary") == 200

    wait_for(promoted, f"{standby} to be promoted")


def block_record(node):
    """Makes every write of the record fail, until the returned directory is removed."""
    obstacle = Path(node.data, f"{PROVENANCE}.tmp")
    obstacle.mkdir()
    return obstacle


def test_lone_commits_are_kept(make_cluster, disks):
    primary, standby = pair_with_witness(make_cluster, disks)
    standby.kill_all()
    primary.sql("insert into t values (2)")
    cut_power(primary, disks[0])
    assert "\nalone 1\n" in Path(primary.data, PROVENANCE).read_text(encoding="ascii")
    promote_stale(standby)
    primary.start()
    assert rescue(primary, standby, "no synchronous standby") == [1, 2]


def test_a_record_that_an_earlier_release_left_empty(make_cluster):
    primary, standby = pair_with_witness(make_cluster)
    standby.kill_all()
    primary.sql("insert into t values (2)")
    primary.kill_all()
    os.truncate(Path(primary.data, PROVENANCE), 0)
    promote_stale(standby)
    primary.start()
    assert rescue(primary, standby, "a power cut has erased") == [1, 2]


def test_no_promotion_without_the_record(make_cluster):
    primary, standby = pair_with_witness(make_cluster)
    obstacle = block_record(standby)
    primary.kill_all()
    wait_for(lambda: f"may not accept writes: cannot create {obstacle}" in standby.log(), "the refusal")
    assert standby.value("select pg_is_in_recovery()")
    obstacle.rmdir()
    assert standby.cluster.wait_primary() is standby
    standby.sql("insert into t values (2)")
