"""Hosts are lost or freeze. The lease is the subject, so it is short."""

import time

from lab import checkers, processes
from lab.features.blows import power_cut
from lab.features.configuration import configure, wait_ttl
from lab.features.damaged_wal import ROWS, block_replay, commit_rows, damage
from lab.features.findings import in_api, in_doctor, seen_everywhere
from lab.features.replicas import tag
from lab.features.synchronous import names
from lab.processes import wait_for
from lab.story import SOME, quiesce, taken_over, under_load

TTL = 5


def test_lost_hosts(cluster):
    under_load(
        cluster,
        a_switchover_shortens_the_lease,
        a_diverged_primary_is_rewound,
        the_agent_freezes,
        the_agent_dies_and_stays_down,
        the_host_freezes,
        the_majority_is_lost_and_returns,
        all_hosts_lose_power,
        the_successor_cannot_read_its_wal,
    )


def a_switchover_shortens_the_lease(cluster, leader, writers):
    configure(cluster, "-s", f"ttl={TTL}")
    cluster.switchover()
    wait_ttl(cluster.nodes, TTL)


def a_diverged_primary_is_rewound(cluster, leader, writers):
    quiesce(cluster, writers)
    processes.freeze(lambda: leader.backends("walsender"))
    leader.sql("set synchronous_commit = local; create table diverged as select generate_series(1, 1000)")
    same_data = leader.watch_data()
    leader.kill_all()
    taken_over(leader, writers, "lease_expired")
    leader.start()
    cluster.settle()
    assert leader.value("select to_regclass('diverged') is null")
    assert same_data() and "pg_rewind" in leader.log()
    seen_everywhere(leader, "commits_discarded", "note", leader)


def the_guard_fences(leader, writers):
    lease_over = time.monotonic() + TTL  # the last lease counts from a request that was sent earlier
    wait_for(lambda: not leader.postgres_pids(), "the end of the unattended PostgreSQL")
    taken_over(leader, writers, "lease_expired")
    assert not checkers.acknowledged_after(list(writers.history), leader.pg_port, lease_over)


def the_agent_freezes(cluster, leader, writers):
    frozen = leader.freeze_agent()
    the_guard_fences(leader, writers)
    processes.thaw(frozen)


def the_agent_dies_and_stays_down(cluster, leader, writers):
    leader.kill_agent()
    the_guard_fences(leader, writers)
    leader.start()


def the_host_freezes(cluster, leader, writers):
    """No commit that was queued there is acknowledged after the thaw, because no standby confirms it."""
    frozen = leader.freeze_all()
    new = taken_over(leader, writers, "lease_expired")
    processes.thaw(frozen)
    assert cluster.settle() is new


def the_majority_is_lost_and_returns(cluster, leader, writers):
    """The primary restarts read-only, and every command says why. In a synchronous mode, commits would wait anyway."""
    configure(cluster, "-s", "synchronous_mode=off")
    wait_for(lambda: names(leader) == "", "asynchronous replication")
    others = cluster.standbys()
    power_cut(others)
    lease_over = time.monotonic() + TTL
    wait_for(lambda: leader.value("select pg_is_in_recovery()"), "a server that can be read")
    wait_for(lambda: sum(op.begun > lease_over for op in list(writers.history)) > 20, "attempts after the lease")
    assert not cluster.primaries()
    assert not checkers.acknowledged_after(list(writers.history), leader.pg_port, lease_over)

    wait_for(lambda: leader.rest("/cluster")[1]["quorum"] is False, "the API to report the lost majority")
    seen_everywhere(leader, "no_majority", "wrong", leader, "Missing: n")
    listed = cluster.cli("list", node=leader)
    assert "no quorum" in listed.stdout + listed.stderr
    for verb in ("switchover", "failover"):
        refused = cluster.cli(verb, "--candidate", others[0].name, "--force", node=leader, check=False)
        assert refused.returncode == 1 and "no quorum" in refused.stderr, refused
    for node in others:
        node.start()
    cluster.settle()
    configure(cluster, "-s", "synchronous_mode=quorum")
    cluster.wait_quorum()


def all_hosts_lose_power(cluster, leader, writers):
    """A standby boots first. It lists the last known members, and draws no conclusion about them."""
    first, second = cluster.standbys()
    power_cut(cluster.nodes)
    first.start()
    seen_everywhere(first, "no_majority", "wrong", first, "Missing: n")
    wait_for(lambda: len(cluster.members(first)) == 3, "the last known members")
    assert cluster.members(first)[leader.name]["state"] == "unreachable"
    assert all(node.name in cluster.cli("list", node=first).stdout for node in cluster.nodes)
    guesses = {"asynchronous", "no_standby", "no_successor", "too_few_voters", "member_unreachable"}
    assert not guesses & {code for code, _, _ in (*in_api(first), *in_doctor(first))}
    assert "replication" not in first.rest("/explain")[1]
    second.start()
    leader.start()


def the_successor_cannot_read_its_wal(cluster, leader, writers):
    """Both standbys have received everything, and a bit flips on the preferred one before it has replayed that."""
    preferred, other = cluster.standbys()
    tag(preferred, failover_priority=2)
    block_replay(cluster, leader, [preferred, other])
    place = commit_rows(leader)
    writers.wait_writes(SOME)
    writers.pause()
    cluster.wait_caught_up(have="receive")
    damage(preferred, place)
    leader.kill_all()
    assert cluster.wait_primary(other_than=leader) is other
    leader.start()
    cluster.settle()
    cluster.wait_caught_up()
    assert [node.value("select count(*) from t") for node in cluster.nodes] == [ROWS] * 3
    if int(other.value("show server_version_num")) >= 130000:  # 12 restarts to detach, and is then merely behind
        seen_everywhere(other, "wal_was_damaged", "risk", preferred)
