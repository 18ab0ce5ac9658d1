"""Who takes over, and who may not."""

from lab import processes
from lab.features.replicas import says, tag
from lab.processes import wait_for


def test_priority(shared):
    """Of two that are equally far; without it the first by name comes first. Who does not answer within 0.2 s loses its turn,
    so that a busy machine may need more than one failover."""
    for _ in range(5):
        leader = shared.wait_healthy()
        wanted = max(shared.standbys(), key=lambda node: node.name)
        tag(wanted, failover_priority=2)
        try:
            shared.wait_caught_up()
            leader.kill_all()
            successor = shared.wait_primary(other_than=leader)
        finally:
            tag(wanted)
        leader.start()
        if successor is wanted:
            return
    raise AssertionError("the priority decides nothing")


def test_who_may_not(make_cluster):
    """nofailover, maximum_lag_on_failover and check_timeline keep the lock free until they are lifted."""
    cluster = make_cluster().start()
    first = cluster.wait_healthy()
    never, late = cluster.standbys()
    tag(never, nofailover=True)
    (sender,) = first.sql("select pid from pg_stat_replication where application_name = %s", late.name)
    processes.freeze(lambda: sender)
    first.sql("create table filler as select repeat('x', 1000) from generate_series(1, 3000)")
    wait_for(lambda: never.value("select count(*) from filler") == 3000, f"{never} to have all")
    wait_for(lambda: cluster.members(late)[late.name]["lag"] > 1048576, f"{late} to know of its lag")
    first.kill_all()
    says(never, "nofailover")
    says(late, "more than maximum_lag_on_failover")
    cluster.patch({"maximum_lag_on_failover": 100000000})
    assert cluster.wait_primary(other_than=first) is late
    first.start()
    assert cluster.wait_healthy() is late  # the others had more and are rewound

    # One that was away during a switchover.
    cluster.patch({"check_timeline": True})
    first.kill_all()
    tag(never)
    cluster.cli("switchover", "--candidate", never.name, "--force", node=late)
    cluster.wait_healthy([never, late])
    never.sql("create table doomed ()")
    tag(late, nofailover=True)
    never.kill_all()
    first.extra = {"tags": {"nostream": True}}  # else it could get what it lacks from the other one
    first.write_config()
    first.start()
    says(first, "on timeline 2, the cluster on 3")
    cluster.patch({"check_timeline": False})
    assert cluster.wait_primary(other_than=never) is first

    never.start()
    assert cluster.wait_healthy() is first
    assert {node.value("select to_regclass('doomed') is null") for node in cluster.nodes} == {True}
    assert len(first.rest("/history")[1]) > 1
    cluster.patch({"max_timelines_history": 1})
    assert len(first.rest("/history")[1]) == 1
