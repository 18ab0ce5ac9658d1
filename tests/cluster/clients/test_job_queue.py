"""What docs/connect/applications.md says of listeners, advisory locks and job queues."""

from contextlib import closing

import psycopg2
import pytest

from lab.host import init_cluster


def test_a_job_worker_in_a_switchover(make_cluster):
    cluster = init_cluster(make_cluster, 2, witness=True)
    former = cluster.settle()
    former.sql("create table jobs as select 1 as id; create unlogged table quick_jobs as select 1 as id")
    take_job = "select id from jobs for update skip locked"
    with closing(former.connect()) as listener, closing(former.connect()) as holder, closing(former.connect()) as taker:
        listener.cursor().execute("listen jobs")
        holder.cursor().execute("select pg_advisory_lock(1)")
        taker.cursor().execute(f"begin; {take_job}")
        assert not former.value("select pg_try_advisory_lock(1)") and former.sql(take_job) == []

        primary = cluster.switchover()
        assert primary.value("select pg_try_advisory_lock(1)") and primary.sql(take_job) == [(1,)]
        assert primary.sql("table quick_jobs") == []
        for connection in (listener, holder, taker):
            assert not connection.closed
            with pytest.raises(psycopg2.OperationalError):
                connection.cursor().execute("select")

    primary.sql("notify jobs, 'before'")
    with closing(primary.connect()) as listener:
        listener.cursor().execute("listen jobs")
        listener.cursor().execute("notify jobs, 'after'")
        assert [each.payload for each in listener.notifies] == ["after"]
