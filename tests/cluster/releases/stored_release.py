"""What a release stored, kept in stored/COMMIT.tar.xz: the Raft directories of three nodes (each with a snapshot and
later log entries), a `raft backup` file, and the release's own answers to GET /state, since 0.2.0 to `token list`, and
since 0.3.0 to GET /procedures. Since 0.8.0 the state has automatic slots, and since 0.9.0 the safe defaults and the
members that can be synchronous. Since 0.4.0, COMMIT-incidents.tar.xz has the same for a cluster in two sites, after a
scrub that found damage and a takeover. Never rewrite an archive. To add those of a new release:

    PYTHONPATH=tests PGQUORUM_BINARY=PROGRAM scripts/python tests/cluster/releases/stored_release.py COMMIT
"""

import json
import sys
import tarfile
from pathlib import Path

from lab import isolation
from lab.cluster import Cluster
from lab.features import damaged_pages
from lab.features.configuration import wait_ttl
from lab.features.findings import seen_everywhere
from lab.host import Host, token, voters
from lab.processes import wait_for

STORED = Path(__file__).parent / "stored"
ANSWERS = ("state.json", "tokens.json", "procedures.json")
SITES = {"n1": "east", "n2": "west", "n3": "west"}
SNAPSHOT_THRESHOLD = 1024  # log entries


class StoredCluster(Cluster):
    """The addresses are part of what is stored, so the ports are fixed."""

    def make_nodes(self, names):
        return [self.node_type(self, name, 11001 + i, 11011 + i, 11021 + i) for i, name in enumerate(names)]


def replicated_state(node):
    """GET /state without the members' live status, which is not stored."""
    state = node.rest("/state")[1]
    for key in state:
        if key.startswith("members/"):
            state[key] = {field: state[key][field] for field in ("conn_url", "api_url", "counts")
                          if field in state[key]}
    del state["voters"]
    return state


def switch_over(cluster):
    leader = cluster.wait_healthy()
    candidate = cluster.standbys()[0]
    wait_for(lambda: cluster.members(leader)[candidate.name]["role"] == "quorum_standby", "a quorum standby")
    cluster.cli("switchover", "--force", "--candidate", candidate.name)
    return cluster.wait_healthy()


def use_tokens(cluster, name):
    """One token is revoked. The host `name` uses another, but does not start its agent."""
    leader = cluster.wait_healthy()
    cluster.cli("token", "revoke", token(leader, "create", "--witness")["id"], node=leader)
    assert Host(cluster, name).setup("join", token(leader, "create", "--uses=2")["token"])["code"] == 0


def restart_a_standby(cluster):
    """Leaves the record of a procedure."""
    leader = cluster.wait_healthy()
    cluster.cli("restart", "--rolling", "--force", cluster.scope, cluster.standbys()[0].name, node=leader)


def create_logical_slot(cluster, name):
    """The primary declares it automatically, with a command of format 4."""
    leader = cluster.wait_healthy()
    leader.sql("select pg_create_logical_replication_slot(%s, 'test_decoding')", name)
    wait_for(lambda: leader.rest("/state")[1]["slots"].get(name, {}).get("automatic"), "the slot's declaration")


def pack(cluster, archive_name, files):
    for node in cluster.nodes:
        node.freeze_agent()
    with tarfile.open(STORED / f"{archive_name}.tar.xz", "x:xz") as archive:
        for name in [*files, *(f"{node}/raft" for node in cluster.nodes)]:
            archive.add(Path(cluster.directory, name), name)


def record(commit):
    settings = {"synchronous_mode": "quorum", "failsafe_mode": True, "slots": {"archiver": {"type": "physical"}},
                "hold_commit_cancel": True, "postgresql": {"parameters": {"wal_level": "logical"}}}
    with StoredCluster(ttl=5, dcs=settings) as cluster:
        leader = switch_over(cluster.start())
        use_tokens(cluster, "in_snapshot")
        restart_a_standby(cluster)
        create_logical_slot(cluster, "in_snapshot")
        for number in range(SNAPSHOT_THRESHOLD):
            assert leader.rest("/config", "PATCH", {"maximum_lag_on_failover": 2000000 + number})[0] == 200
        leader = switch_over(cluster)
        cluster.patch({"ttl": 4.5, "postgresql": {"parameters": {"work_mem": "7MB"}}})
        wait_ttl(cluster.nodes, 4.5)
        use_tokens(cluster, "in_log")
        restart_a_standby(cluster)
        create_logical_slot(cluster, "in_log")
        wait_for(lambda: len(leader.rest("/history")[1]) == 2, "both promotions in the history")
        root = Path(cluster.directory)
        (root / "tokens.json").write_text(json.dumps(token(leader, "list"), indent=1))
        (root / "procedures.json").write_text(json.dumps(leader.rest("/procedures")[1], indent=1))

        def captured():
            state = replicated_state(leader)
            (root / "state.json").write_text(json.dumps(state, indent=1))
            (root / "backup").unlink(missing_ok=True)
            cluster.cli("raft", "backup", root / "backup", node=leader)
            roles = [member["role"] for member in cluster.members(leader).values()]
            return roles.count("quorum_standby") == 2 and all(replicated_state(n) == state for n in cluster.nodes)

        wait_for(captured, "the same state on every node")
        pack(cluster, commit, [*ANSWERS, "backup"])


def place_in_sites(cluster):
    for node in cluster.nodes:
        node.extra = {"site": SITES[node.name]}
        node.write_config()


def record_incidents(commit):
    """n3 has a damaged page. n2 has taken over, and n1 keeps a commit that n2 lacks."""
    with StoredCluster(ttl=10, dcs={"auto_heal": False, "site_mode": "labels"}) as cluster:
        n1, n2, n3 = cluster.nodes
        place_in_sites(cluster)
        if cluster.start().settle() is not n1:
            cluster.switchover(n1)
        damaged_pages.fill(cluster)
        damaged_pages.damage(n3)
        damaged_pages.scrub(cluster, succeeds=False, node=n1)
        cluster.cli("edit-config", "--force", "--set", "site_mode=standby", node=n1)
        wait_for(lambda: all(voters(node) == ["n1"] for node in cluster.nodes), "the votes to leave west")
        n3.stop()
        n2.stop()
        n1.sql("create table only_on_n1 ()")
        n1.kill_all()
        n2.start()
        wait_for(lambda: n2.rest("/patroni")[1]["pgquorum"].get("data"), "n2 to inspect its data")
        cluster.cli("takeover", "--lost=n1", "--lost=n3", node=n2)
        n1.start()
        n3.start()
        seen_everywhere(n2, "commits_kept", "wrong", n1)
        wait_for(lambda: cluster.members(n2)["n3"]["state"] == "streaming", "n3 to follow")
        cluster.wait_applied()
        answers = {"state.json": replicated_state(n2), "procedures.json": n2.rest("/procedures")[1],
                   "members.json": cluster.members(n2)}
        for name, answer in answers.items():
            Path(cluster.directory, name).write_text(json.dumps(answer, indent=1))
        pack(cluster, f"{commit}-incidents", answers)


if __name__ == "__main__":
    isolation.isolated(lambda: record(sys.argv[1]))
    isolation.isolated(lambda: record_incidents(sys.argv[1]))
