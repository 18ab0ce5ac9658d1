"""The directory of the replicated log: full, damaged, torn."""

import os
import pwd
import shutil
import subprocess

import pytest

from lab.processes import run_user, wait_for


def log_file(node):
    return os.path.join(node.raft, "log")


def used_bytes(path):
    """Length without the preallocated zeros at the end."""
    with open(path, "rb") as file:
        return len(file.read().rstrip(b"\0"))


def test_damage_in_the_middle_stops_the_node(shared):
    leader = shared.wait_primary()
    epoch = leader.epoch()
    victim = shared.standbys()[0]
    assert victim.stop() == 0
    path = log_file(victim)
    shutil.copy2(path, path + ".kept")
    position = used_bytes(path) // 2
    assert position > 0
    try:
        with open(path, "r+b") as file:
            file.seek(position)
            byte = file.read(1)[0]
            file.seek(position)
            file.write(bytes([byte ^ 0xFF]))
        victim.start()
        assert victim.wait_exit() == 1
        assert path in victim.log(), victim.log()
        assert victim.status("/replica") is None
        assert leader.epoch() == epoch and shared.primary() is leader
    finally:
        victim.kill_all()
        shutil.copy2(path + ".kept", path)
        shared.give(path)
        os.unlink(path + ".kept")
        victim.start()
    assert shared.wait_healthy() is leader


def test_torn_tail_is_cut_off(shared):
    """What a power cut leaves in the middle of a write."""
    leader = shared.wait_primary()
    victim = shared.standbys()[0]
    victim.kill_all()
    path = log_file(victim)
    end = used_bytes(path)
    with open(path, "r+b") as file:
        file.seek(end)
        file.write(b"\x5a" * 7)
    victim.start()
    assert shared.wait_healthy() is leader


@pytest.fixture
def small_disks(make_cluster):
    """A cluster whose Raft directories are small file systems of their own."""
    if run_user() is None:
        pytest.skip("mounting a small file system needs root")
    cluster = make_cluster()
    mounted = []
    try:
        for node in cluster.nodes:
            cluster.make_directory(node.raft)
            command = ["mount", "-t", "tmpfs", "-o", f"size=16m,mode=0700,uid={pwd.getpwnam(run_user()).pw_uid}", "pgquorum-test", node.raft]
            result = subprocess.run(command, capture_output=True, text=True)
            if result.returncode != 0:
                pytest.skip(f"no tmpfs can be mounted here: {result.stderr.strip()}")
            mounted.append(node.raft)
        yield cluster.start()
    finally:
        for node in cluster.nodes:
            node.kill_all()
        for path in mounted:
            subprocess.run(["umount", "-l", path], check=True)


def fill(node):
    path = os.path.join(node.raft, "filler")
    with open(path, "wb", buffering=0) as file:
        for size in (65536, 1):  # to the last byte
            try:
                while True:
                    file.write(b"\0" * size)
            except OSError:
                pass
    return path


def use_up(victim, others):
    """Its file system is full and more log has come than was preallocated. Returns the file that fills it."""
    filler = fill(victim)
    for number in range(60):
        text = str(number) * 16000
        wait_for(
            lambda: others[number % len(others)].rest("/config", "PATCH", {"test_filler": text})[0] == 200,
            f"change {number} of the configuration",
        )
    return filler


@pytest.mark.parametrize("whose", ["standby", "primary"])
def test_full_raft_disk(small_disks, whose):
    """The node stays up and the cluster writes on; with space again all is as before."""
    cluster = small_disks
    leader = cluster.wait_healthy()
    victim = leader if whose == "primary" else cluster.standbys()[0]
    others = [node for node in cluster.nodes if node is not victim]
    with cluster.writers() as writers:
        writers.wait_writes(20)
        filler = use_up(victim, others)
        writers.wait_writes(20)
        assert victim.running(), "a node without space stays up"
        wait_for(lambda: victim.rest("/cluster")[0] == 200, "the API of the node without space")
        assert cluster.wait_primary() is not None
        os.unlink(filler)
        cluster.wait_healthy()
    cluster.verify(writers)


def test_removal_beside_a_full_raft_disk(small_disks):
    """Whoever has no space confirms nothing: with the other one gone, nobody could change anything any more."""
    cluster = small_disks
    leader = cluster.wait_healthy()
    victim, leaving = cluster.standbys()
    with cluster.writers(each=False) as writers:
        filler = use_up(victim, [leader, leaving])
        asked = cluster.cli("remove", leaving.name, "--force", node=leader, check=False)
        assert asked.returncode == 1 and "keep pgquorum running there" in asked.stdout, asked.stdout
        wait_for(lambda: "have no space left" in str(leader.rest("/cluster")[1].get("membership")), "the reason")
        assert leader.rest("/config", "PATCH", {"test_filler": None})[0] == 200, "the cluster can still be changed"
        writers.wait_writes(20, what="writes while the removal waits")
        os.unlink(filler)
        wait_for(lambda: leader.rest("/cluster")[1]["voters"] == sorted([leader.name, victim.name]), "the removal")
        writers.wait_writes(20, what="writes after the removal")
    cluster.verify(writers)
