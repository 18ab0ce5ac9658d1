"""S186: the slot of a lost standby keeps its WAL, but does not stop vacuum."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.features.member_slots import findings
from lab.features.replicas import receivers_frozen
from lab.features.slots import LOGICAL, slots, told
from lab.processes import wait_for

FEEDBACK = {"standby_feedback": True, "parameters": {"wal_receiver_status_interval": "1s"}}


def column(primary, standby, expression):
    return slots(primary, expression)[standby.name][0]


def lose(primary, standby):
    wait_for(lambda: column(primary, standby, "xmin"), f"the feedback of {standby}")
    standby.kill_all()
    wait_for(lambda: not column(primary, standby, "active"), f"the slot of {standby} to be unused")


def ready_copy(standby):
    """Waits for its copy of the logical slot, and returns the generation."""

    def generation():
        copy = told(standby)["members"][standby.name]
        return copy["condition"] == "ready" and copy["generation"]

    return wait_for(generation, f"the copy on {standby}")


@pytest.mark.gate
def test_vacuum_goes_on_and_the_standby_returns(make_cluster):
    cluster = make_cluster(ttl=10, dcs={"synchronous_mode": "quorum", "postgresql": FEEDBACK}).start()
    primary, lost = cluster.settle(), cluster.standbys()[0]
    lose(primary, lost)
    kept_from = column(primary, lost, "restart_lsn")
    primary.sql("create table queue as select 1 as n")
    primary.sql("delete from queue")

    wait_for(lambda: column(primary, lost, "xmin is null and not active"), "the xmin to be cleared")
    wait_for(lambda: primary.sql("vacuum queue") or primary.value("select pg_relation_size('queue')") == 0, "vacuum")
    assert column(primary, lost, "restart_lsn") == kept_from
    assert "foreign_standby" not in dict(findings(primary))

    primary.sql("insert into queue values (2)")
    lost.start()
    assert cluster.settle() is primary
    cluster.wait_caught_up()
    assert lost.value("select n from queue") == 2
    wait_for(lambda: column(primary, lost, "xmin"), "new feedback")
    assert "cannot be cleared" not in primary.log()


def test_copies_stay_protected_and_no_commit_is_confirmed(make_cluster):
    """In strict mode without a standby, PostgreSQL would accept a confirmation under any name."""
    parameters = FEEDBACK["parameters"] | LOGICAL["postgresql"]["parameters"]
    cluster = make_cluster(ttl=10, dcs={"synchronous_mode": "on", "synchronous_mode_strict": True,
                                        "slots": LOGICAL["slots"], "postgresql": FEEDBACK | {"parameters": parameters}})
    plain = cluster.nodes[2]
    plain.extra = {"tags": {"nofailover": True}}  # so it gets no copy
    plain.write_config()
    primary = cluster.start().wait_healthy()
    (with_copy,) = [node for node in cluster.standbys() if node is not plain]
    generation = ready_copy(with_copy)
    wait_for(lambda: column(primary, with_copy, "catalog_xmin"), f"the feedback of {with_copy}")
    wait_for(lambda: column(primary, plain, "catalog_xmin is null and xmin is not null"), f"the feedback of {plain}")
    with_copy.kill_all()
    wait_for(lambda: not column(primary, with_copy, "active"), f"the slot of {with_copy} to be unused")
    protected = column(primary, with_copy, "catalog_xmin")
    waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep'"

    with ThreadPoolExecutor() as pool:
        try:
            with receivers_frozen([plain]):
                primary.sql("select pg_terminate_backend(pid) from pg_stat_replication")
                commit = pool.submit(primary.sql, "create table orders ()")
                wait_for(lambda: primary.value(waiting), "a commit to wait")
                wait_for(lambda: column(primary, plain, "xmin is null and not active"), "the xmin to be cleared")
                assert not commit.done()
            wait_for(lambda: column(primary, with_copy, "xmin is null and not active"), "vacuum to go on beside copies")
            assert protected and column(primary, with_copy, "catalog_xmin") == protected
        finally:
            with_copy.start()
    assert ready_copy(with_copy) == generation
