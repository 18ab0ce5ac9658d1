"""The command line and `join` refuse to work across a gap of more than one release, and change nothing."""

import json
import os

from lab.features.releases import LAST, TOO_OLD, install
from lab.host import Host, token

WAYS_UP = (f"upgrade every member to {LAST} first", "run `pgquorum pause`, stop the agents on all hosts")


def host_of(cluster, name, program):
    host = Host(cluster, name)
    host.binary = program
    return host


def found(cluster, program):
    """The first member, and its token for two hosts."""
    first = host_of(cluster, "n1", program)
    return first, first.complete("init", "--address", first.address, "--ignore-callers")["token"]


def uses(node, program):
    listed = node.run_setup([program, "-c", node.config_path, "token", "list", "--format=json"])
    return [row["used"] for row in json.loads(listed.stdout)]


def assert_names_ways_up(text):
    assert f"n1 runs pgquorum {TOO_OLD}, which is too old" in text and all(way in text for way in WAYS_UP), text


def assert_join_is_refused(host, secret):
    """Returns the error."""
    before = host.files()
    answer = host.setup("join", secret)
    assert answer["code"] != 0 and not answer["changed"] and host.files() == before, answer
    return answer["error"]


def test_old_cluster(make_cluster):
    cluster = make_cluster(size=0)
    old = install(cluster, TOO_OLD)
    first, secret = found(cluster, old)
    lost = host_of(cluster, "n2", old)
    lost.join(secret)
    postmaster, config = first.postmaster(), first.rest("/config")[1]

    for command in (["list"], ["doctor"], ["restart", "--force"], ["edit-config", "--force", "-s", "ttl=44"],
                    ["token", "create"], ["notify"], ["database", "create", "shop"], ["pgbouncer", "setup"],
                    ["takeover"]):
        result = cluster.cli(*command, check=False)
        assert result.returncode == 1, result
        assert_names_ways_up(result.stderr)
    refusal = assert_join_is_refused(Host(cluster, "n3"), secret)
    assert all(words in refusal for words in (f"its pgquorum is older than {LAST}", *WAYS_UP)), refusal
    assert (first.postmaster(), first.rest("/config")[1], uses(first, old)) == (postmaster, config, [1])

    # What the upgrade needs still works.
    assert f"n2: pgquorum {TOO_OLD}" in cluster.cli("version", "n2").stdout
    cluster.cli("raft", "backup", f"{first.directory}/before.raft")
    assert os.path.getsize(f"{first.directory}/before.raft") > 0
    assert "Success" in cluster.cli("pause", "--wait").stdout
    assert all(node.rest("/patroni")[1]["pause"] for node in (first, lost))
    assert "Success" in cluster.cli("resume", "--wait").stdout
    cluster.cli("remove", "n2", "--force")
    assert list(cluster.members(first)) == ["n1"]


def test_old_member_beside_the_last_release(make_cluster):
    """The member that answers the joining host is not too old itself."""
    cluster = make_cluster(size=0)
    _, secret = found(cluster, install(cluster, TOO_OLD))
    second = host_of(cluster, "n2", install(cluster, LAST))
    second.join(secret)
    assert_names_ways_up(assert_join_is_refused(Host(cluster, "n3"), token(second, "create")["token"]))


def test_upgraded_cluster_refuses_an_older_join(make_cluster):
    cluster = make_cluster(size=0)
    first, secret = found(cluster, cluster.binary)
    host = host_of(cluster, "n2", install(cluster, TOO_OLD))
    assert "Install that release on the joining host" in assert_join_is_refused(host, secret)
    assert uses(first, cluster.binary) == [0]

    host.binary = install(cluster, LAST)
    host.join(secret)
    assert cluster.settle() is first


def test_either_release_joins_a_mixed_cluster(make_cluster):
    cluster = make_cluster(size=0)
    last = install(cluster, LAST)
    first, secret = found(cluster, last)
    second = Host(cluster, "n2")
    second.join(secret)
    host_of(cluster, "n3", last).join(token(second, "create")["token"])
    assert cluster.settle() is first
    assert len(cluster.members(first)) == 3
