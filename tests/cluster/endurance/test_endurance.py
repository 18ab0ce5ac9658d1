"""Many switchovers and failovers in a row under write load: nothing is lost beyond what the mode permits, every node comes
back each time, and nothing piles up.
More rounds: PGQUORUM_TEST_ROUNDS=100 pytest -s tests/cluster/endurance/test_endurance.py"""

import os
import time

import pytest

from lab import checkers
from lab.features.blows import node_lost, postmaster_killed, switchover
from lab.processes import wait_for

ROUNDS = int(os.environ.get("PGQUORUM_TEST_ROUNDS", "20"))
SETTLED = ROUNDS // 2  # buffers and the heap's holes have about their sizes; they come and go by a megabyte


def agent_uses(node):
    """Of the agent's process alone: kB that it shares with nobody, descriptors, threads."""
    with open(f"/proc/{node.process.pid}/smaps_rollup", encoding="ascii") as file:
        private = sum(int(line.split()[1]) for line in file if line.startswith(("Private_Clean", "Private_Dirty")))
    count = lambda what: len(os.listdir(f"/proc/{node.process.pid}/{what}"))
    return private, count("fd"), count("task")


def fill_the_log(cluster):
    """Some 1500 entries of the Raft log are kept in memory: they are not to be taken for a leak."""
    for number in range(1600):
        wait_for(lambda: cluster.nodes[0].rest("/config", "PATCH", {"filler": number})[0] == 200, "an entry")


def left_over(cluster):
    """What a healthy cluster must have as many of as ever: agents and their helpers, slots."""
    return [
        (len(node.agent_pids()), sorted(row[0] for row in node.sql("select slot_name from pg_replication_slots where not temporary")))
        for node in cluster.nodes
    ]


@pytest.mark.parametrize("mode", ["off", "on"], ids=["asynchronous", "synchronous"])
@pytest.mark.parametrize("blow", [switchover, postmaster_killed, node_lost], ids=lambda blow: blow.__name__)
def test_endurance(make_cluster, mode, blow):
    cluster = make_cluster(dcs={"synchronous_mode": mode}).start()
    cluster.wait_healthy(limit=300)
    fill_the_log(cluster)
    blows, moved, longest = [], 0, 0.0
    used = {node: [] for node in cluster.nodes}
    begun = time.monotonic()
    with cluster.writers(interval=0.05) as writers:
        for number in range(ROUNDS):
            writers.wait_writes(5)
            primary = cluster.wait_healthy(limit=300)
            if mode == "on":
                wait_for(lambda: primary.rest("/state")[1]["sync"]["sync_standby"], "a synchronous standby")
            for node in cluster.nodes:
                used[node].append(agent_uses(node))
            epoch, moment = primary.epoch(), time.monotonic()
            blow(cluster, primary)
            blows.append(checkers.Blow(primary.pg_port, moment, window=1.0))
            longest = max(longest, writers.wait_writes(1, above_epoch=epoch - (blow is postmaster_killed)).ended - moment)
            moved += cluster.wait_healthy(limit=300) is not primary
    cluster.verify(writers, lost_is_allowed=True)  # also: never two primaries
    final = cluster.wait_healthy(limit=300)
    lost = checkers.lost(writers.history, [row[0] for row in final.sql(f"select id from {writers.table}")])
    print(
        f"\n{blow.__name__}, synchronous_mode {mode}: {ROUNDS} rounds in {time.monotonic() - begun:.0f} s, primary elsewhere"
        f" {moved} times, {len(writers.ok())} writes acknowledged, {len(lost)} of them lost, longest outage {longest:.1f} s"
    )
    sealed = sum(node.whole_log().count("revoking the lock") for node in cluster.nodes)
    print(f"the lock was taken away from a silent node {sealed} times; lost: {[str(op) for op in lost[:5]]}")
    may_lose = mode == "off" and blow is not switchover
    unexcused = [str(op) for op in lost if not (may_lose and checkers.excused(op, blows))]
    assert not unexcused, f"{len(unexcused)} acknowledged writes are lost that no blow excuses: {unexcused[:5]}"

    wait_for(lambda: all(count <= 2 for count, _ in left_over(cluster)), "agent and guard alone on every node")
    for node, (_, slots) in zip(cluster.nodes, left_over(cluster)):
        assert set(slots) <= {other.name for other in cluster.nodes if other is not node}
    if blow is node_lost:
        return  # the agents are new ones
    late = (SETTLED + ROUNDS) // 2
    for node in cluster.nodes:
        before, now = [max(column) for column in zip(*used[node][SETTLED:late])], [min(column) for column in zip(*used[node][late:])]
        print(f"{node}: private kB, descriptors, threads from round {SETTLED} on at most {before}, from {late} on at least {now}")
        assert now[0] < before[0] + 256 and now[1] <= before[1] and now[2] <= before[2]
