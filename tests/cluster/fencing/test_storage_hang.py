"""The disk of the primary's data directory, or of its WAL, stops answering, or is full."""

import os

import pytest

from lab.backends.disks import Disk
from lab.processes import run_user, wait_for


@pytest.fixture
def hanging_disks(make_cluster, request):
    """A cluster of which every node has its data directory, or its pg_wal, on a disk of its own; "alone":
    and only the first node may be primary."""
    if run_user() is None:
        pytest.skip("mounting a file system needs root")
    cluster = make_cluster(dcs={"storage_timeout": 5})
    disks = {}
    try:
        for node in cluster.nodes:
            path = node.data
            if request.param == "wal":
                path = os.path.join(node.directory, "wal")
                node.extra = {
                    "bootstrap": {"initdb": [{"encoding": "UTF8"}, {"locale": "C.UTF-8"}, {"waldir": path}]},
                    "postgresql": {"basebackup": [{"waldir": path}]},
                }
            if request.param == "alone" and node is not cluster.nodes[0]:
                node.extra = {"tags": {"nofailover": True}}
            node.write_config()
            cluster.make_directory(path)
            disks[node] = Disk(os.path.join(cluster.directory, node.name + ".image"), path)
        yield cluster.start(), disks
    finally:
        for disk in disks.values():
            disk.thaw()
        for node in cluster.nodes:
            node.kill_all()
        for disk in disks.values():
            disk.close()


@pytest.mark.parametrize("hanging_disks", ["data", "wal"], indirect=True)
def test_hanging_disk_of_the_primary(hanging_disks):
    """A healthy standby takes over within storage_timeout and its consequences; the lease of the agent
    was never in danger, and the thawed node comes back by itself with nothing lost."""
    cluster, disks = hanging_disks
    old = cluster.wait_healthy()
    with cluster.writers() as writers:
        writers.wait_writes(20)
        disks[old].freeze()
        new = cluster.wait_primary(other_than=old)
        writers.wait_writes(20)
        assert "the storage of the data directory fails" in old.log()
        wait_for(lambda: old.status("/primary") == 503, "the old primary says that it is none")
        assert old.running(), "the agent does not wait for the disk"
        disks[old].thaw()
        assert cluster.wait_healthy() is new
    cluster.verify(writers)


@pytest.mark.parametrize("hanging_disks", ["alone"], indirect=True)
def test_hanging_disk_without_a_successor(hanging_disks):
    """Nobody may take over: the primary waits for its disk, says so, and goes on with it."""
    cluster, disks = hanging_disks
    primary = cluster.wait_healthy()
    epoch = primary.epoch()
    with cluster.writers() as writers:
        writers.wait_writes(20)
        disks[primary].freeze()
        wait_for(lambda: "the storage of the data directory fails" in primary.log(), "the hang is announced")
        disks[primary].thaw()
        wait_for(lambda: "the storage of the data directory answers again" in primary.log(), "its end, too")
        writers.wait_writes(20)
        cluster.wait_healthy()
    cluster.verify(writers)
    assert cluster.primary() is primary and primary.epoch() == epoch


@pytest.mark.parametrize("hanging_disks", ["data"], indirect=True)
def test_full_disk_of_the_primary(hanging_disks):
    """It hands over in order while it still can, and comes back as a standby once there is space."""
    cluster, _ = hanging_disks
    old = cluster.wait_healthy()
    with cluster.writers() as writers:
        writers.wait_writes(20)
        filler = os.path.join(old.data, "filler")
        left = os.statvfs(old.data)
        with open(filler, "wb") as file:
            os.posix_fallocate(file.fileno(), 0, left.f_bavail * left.f_frsize - (24 << 20))
        new = cluster.wait_primary(other_than=old)
        writers.wait_writes(20)
        assert "MB are left on the disk of PostgreSQL's data or WAL" in old.log()
        assert "ended unexpectedly" not in old.log()
        finding = f"wrong  the data or WAL disk of {old} is full"
        wait_for(lambda: finding in cluster.cli("doctor", node=new, check=False).stdout, "doctor to name the disk", 20)
        assert f" {old}: its data or WAL disk is full" in cluster.cli("list", node=new).stdout
        os.unlink(filler)
        assert cluster.wait_healthy() is new
        wait_for(lambda: "disk_full" not in cluster.members(new)[old.name], "the end of the finding")
    cluster.verify(writers)
