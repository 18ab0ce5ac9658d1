"""With summarize_wal and archiving, a promotion waits for the WAL summarizer, which sleeps for up to 30 seconds."""

import os
import signal
import time

import pytest

from plain_postgres import major
from processes import wait_for


@pytest.mark.skipif(major() < 17, reason="summarize_wal exists from PostgreSQL 17")
def test_promotion_wakes_the_summarizer(make_cluster):
    parameters = {"summarize_wal": "on", "archive_mode": "on", "archive_command": "/bin/true"}
    cluster = make_cluster(size=2, ttl=20, dcs={"postgresql": {"parameters": parameters}}).start()
    primary = cluster.wait_healthy()
    (standby,) = cluster.standbys()
    primary.sql("create table ends_inside_a_segment ()")
    cluster.wait_caught_up()
    (summarizer,) = wait_for(lambda: standby.backends("walsummarizer"), "the summarizer")
    for _ in range(20):  # its sleep doubles each time that it finds no new WAL
        os.kill(summarizer, signal.SIGUSR1)
        time.sleep(0.05)
    reader = standby.connect().cursor()
    reader.execute("begin")
    primary.kill_postmaster()
    assert cluster.wait_primary(other_than=primary) is standby
    reader.execute("select pg_is_in_recovery()")  # a promotion that stalls terminates this session
    assert reader.fetchone() == (False,)
