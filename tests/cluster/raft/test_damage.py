"""What happens to a Raft directory, what is said of it, and the one command that mends it."""

import os
import shutil
import subprocess

import pytest

from lab.backends.disks import Disk
from lab.host import init_cluster
from lab.processes import environment, popen_user, run_user, wait_for


def numbered(number):
    """A change without effect, which a caller without credentials can read back."""
    return {"warm_rate": 2**27 + number}


def flip(path):
    with open(path, "r+b") as file:
        position = len(file.read().rstrip(b"\0")) // 2
        file.seek(position)
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ 0x10]))


def foreign(path):
    with open(path, "wb") as file:
        file.write(b"\x7fELF" + bytes(range(256)) * 8)


DAMAGES = [
    ("log", flip, "log is damaged"),
    ("log", os.unlink, "log is damaged: it is missing"),
    ("log", foreign, "log is damaged: the header"),
    ("identity", flip, "identity is damaged"),
    ("identity", os.unlink, "no identity file"),
    ("snapshot", foreign, "snapshot is damaged"),
]


def test_every_damage_is_named_and_mended_by_one_command(shared):
    leader = shared.wait_primary()
    epoch = leader.epoch()
    victim = shared.standbys()[0]
    for name, damage, words in DAMAGES:
        assert victim.stop() == 0
        damage(os.path.join(victim.raft, name))
        victim.start()
        assert victim.wait_exit() == 1, (name, damage)
        assert words in victim.log() and "pgquorum raft reseed" in victim.log(), victim.log()
        seen = shared.cli("raft", "inspect", node=victim, check=False)
        assert seen.returncode == 1 and f"DAMAGED: {name}" in seen.stderr, seen.stderr
        # -d: all nodes are on one host here, and what knew their ports is damaged.
        done = shared.cli("-d", f"127.0.0.1:{leader.rest_port}", "raft", "reseed", node=victim)
        assert "Moved to" in done.stdout
        victim.start()
        assert shared.wait_healthy() is leader
    assert leader.epoch() == epoch, "nobody else noticed"


def test_damaged_log_is_reseeded_automatically_once(shared):
    leader = shared.wait_healthy()
    victim, other = shared.standbys()
    same_data = victim.watch_data()
    log, aside = os.path.join(victim.raft, "log"), os.path.join(victim.raft, "aside-automatic")
    victim.extra = {"raft": {"auto_reseed": True}}
    victim.write_config()

    def refused(words):
        victim.start()
        assert victim.wait_exit() == 1
        assert "not reseeded automatically" in victim.log() and words in victim.log(), victim.log()

    def damage():
        for number in range(20):  # so that the members' addresses precede the damage
            shared.patch({**numbered(number), "test_filler": [False] * 100})
        assert victim.stop() == 0
        flip(log)

    damage()
    shared.patch({"pause": True}, leader)
    refused("paused")
    shared.patch({"pause": None}, leader)
    victim.start()
    assert shared.wait_healthy() is leader
    assert "was reseeded automatically" in victim.log() and "log" in os.listdir(aside) and same_data()

    damage()
    refused("damaged before")
    shutil.rmtree(aside)
    other.stop()
    refused("no majority")
    other.start()
    shared.wait_healthy([leader, other])
    victim.start()
    shared.wait_healthy()


def test_confirmed_entries_that_a_disk_lost_are_sent_again(shared):
    """The log goes back to what it was a moment ago, within one life of the agent: nothing on the disk tells."""
    shared.wait_healthy()
    raft_leader = next(node for node in shared.nodes if node.rest("/raft")[1]["state"] == "leader")
    victim = next(node for node in shared.standbys() if node is not raft_leader)
    term = raft_leader.rest("/raft")[1]["term"]
    log, kept = os.path.join(victim.raft, "log"), os.path.join(victim.directory, "log.kept")

    def reaches(number):
        def reached():
            status, config = victim.rest("/config")
            return status == 200 and numbered(number).items() <= config.items()

        wait_for(reached, f"entry {number} at {victim}")

    shared.patch(numbered(1))
    reaches(1)
    shutil.copy2(log, kept)
    for number in (2, 3, 4):
        shared.patch(numbered(number))
    reaches(4)
    victim.kill_all()
    with open(kept, "rb") as source, open(log, "wb") as target:  # its owner stays
        shutil.copyfileobj(source, target)
    os.unlink(kept)
    victim.start()
    reaches(4)
    assert f"{victim.name} had confirmed the Raft log up to entry" in raft_leader.log()
    shared.wait_healthy()
    assert raft_leader.rest("/raft")[1]["term"] == term, "it did not take another Raft leader"


def test_second_process_on_one_directory_ends(shared):
    leader = shared.wait_primary()
    epoch = leader.epoch()
    second = subprocess.run(
        [shared.binary, "run", leader.config_path], capture_output=True, text=True, timeout=120,
        cwd=leader.directory, env=environment(HOME=leader.directory), **popen_user(),
    )
    assert second.returncode == 1
    assert leader.raft in second.stderr and "another" in second.stderr, second.stderr
    assert shared.wait_healthy() is leader and leader.epoch() == epoch


@pytest.fixture
def failing_disk(make_cluster):
    """A cluster, and the disk of its first node's Raft directory."""
    if run_user() is None:
        pytest.skip("mounting a file system needs root")
    cluster = make_cluster()
    node = cluster.nodes[0]
    cluster.make_directory(node.raft)
    disk = Disk(os.path.join(cluster.directory, "image"), node.raft, megabytes=32)
    try:
        yield cluster.start(), node, disk
    finally:
        node.kill_all()
        disk.close()


def test_read_only_raft_disk(failing_disk):
    cluster, victim, disk = failing_disk
    cluster.wait_healthy()
    others = [node for node in cluster.nodes if node is not victim]
    disk.fail()
    wait_for(lambda: others[0].rest("/config", "PATCH", {"test_write": 1})[0] == 200, "an entry of the log")
    assert victim.wait_exit() == 1
    assert "Read-only file system" in victim.log() and victim.raft in victim.log(), victim.log()
    wait_for(lambda: any(node.status("/primary") == 200 for node in others), "a primary on good disks")
    victim.start()
    assert victim.wait_exit() == 1
    assert "Read-only file system" in victim.log() and victim.raft in victim.log(), victim.log()
    victim.kill_all()
    disk.repair()
    victim.start()
    cluster.wait_healthy()


def test_reseeded_primary_without_a_synchronous_standby_waits_for_the_operator(make_cluster):
    """Its data could be an old copy, and no other member is known to have every commit."""
    cluster = init_cluster(make_cluster)
    primary, standbys = cluster.wait_primary(), cluster.standbys()
    undo = [standby.edit({"tags": {"nosync": True}}) for standby in standbys]
    wait_for(lambda: primary.value("show synchronous_standby_names") == "", "no synchronous standby")
    wait_for(lambda: {m["role"] for m in primary.rest("/cluster")[1]["members"]} == {"leader", "replica"}, "the record")
    primary.sql("create table kept as select 1 as id")
    primary.kill_all()
    for restore in undo:
        restore()
    flip(os.path.join(primary.raft, "log"))
    cluster.cli("raft", "reseed", "-d", f"127.0.0.1:{standbys[0].rest_port}", node=primary)
    primary.start()
    for node in cluster.nodes:
        wait_for(lambda: "not a synchronous standby" in node.rest("/patroni")[1]["pgquorum"]["reason"], "a refusal")
    # `explain` advises nothing in the first seconds without a leader.
    wait_for(lambda: "pgquorum failover --candidate" in cluster.cli("explain", check=False).stdout, "the advice")
    assert cluster.primary() is None
    cluster.cli("failover", "--candidate", primary.name, "--force", node=standbys[0])
    assert cluster.wait_healthy() is primary
    assert primary.value("select id from kept") == 1
