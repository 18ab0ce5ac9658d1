"""A damaged Raft log on a primary that has no other voter. The owner does what the commands print."""

import os

from lab.features.backups import backed_up_cluster, backup, backup_json
from lab.host import init_cluster
from lab.processes import wait_for


def lose_a_sector(node):
    with open(os.path.join(node.raft, "log"), "r+b") as file:
        file.seek(len(file.read().rstrip(b"\0")) // 2 // 512 * 512)
        file.write(bytes(512))


def refusal(node, *words):
    done = node.cluster.cli(*words, node=node, check=False, input="")
    assert done.returncode == 1, done
    return done.stderr


def test_every_command_sends_a_single_host_to_recover(make_cluster):
    cluster = backed_up_cluster(make_cluster, "--encrypt", size=1)
    (node,) = cluster.nodes
    node.sql("CREATE TABLE t AS SELECT 1 AS n")
    cluster.cli("edit-config", "--force", "-p", "work_mem=9MB")
    wait_for(lambda: node.value("SHOW work_mem") == "9MB", "the setting")
    node.kill_all()
    lose_a_sector(node)
    node.start()
    assert node.wait_exit() == 1 and "pgquorum recover" in node.log() and "takeover" not in node.log()
    for words in (("raft", "reseed"), ("raft", "inspect"), ("takeover",)):
        assert "pgquorum recover" in refusal(node, *words)

    refusal(node, "recover")
    assert os.path.exists(os.path.join(node.raft, "log")), "nothing moves without the confirmation"
    cluster.cli("recover", input="recover main\n")
    node.start()
    assert cluster.settle() is node
    node.sql("INSERT INTO t VALUES (2)")
    assert node.value("SELECT count(*) FROM t") == 2
    assert "work_mem: 9MB" in cluster.cli("show-config").stdout
    backup(cluster, "now")
    assert len(backup_json(cluster, "list")["backups"]) == 2

    assert node.stop() == 0
    assert "pgquorum recover" in cluster.cli("raft", "reseed", "--force").stdout
    cluster.cli("recover", input="recover main\n")
    node.start()
    assert cluster.settle() is node and node.value("SELECT count(*) FROM t") == 2


def test_the_primary_of_two_hosts_is_not_taken_for_a_single_one(make_cluster):
    """What is left of its log may end before the standby joined."""
    cluster = init_cluster(make_cluster, size=2)
    first = cluster.settle()
    (second,) = cluster.standbys()
    first.sql("CREATE TABLE t AS SELECT 1 AS n")
    first.kill_all()
    lose_a_sector(first)
    for words in (("recover",), ("takeover",), ("raft", "reseed")):
        said = refusal(first, *words)
        assert "#every-raft-directory-is-lost" in said and "only member" not in said

    reseed = "-d", f"{second.address}:{second.rest_port}", "raft", "reseed"  # its port is not that of `first`
    assert "takeover' on one of them" in refusal(first, *reseed)
    cluster.cli("takeover", "--lost", first.name, node=second)
    cluster.cli(*reseed, node=first)
    first.start()
    assert cluster.settle() is second and first.value("SELECT count(*) FROM t") == 1
