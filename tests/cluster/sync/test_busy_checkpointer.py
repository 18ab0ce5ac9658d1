"""An agent restarts beside a primary whose checkpointer is busy, so it cannot see that the checkpointer has read
synchronous_standby_names. It keeps the successors only if a waiting commit proves that (S5, L28)."""

import contextlib
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.features.synchronous import names, wait_standbys
from lab.host import init_cluster
from lab.processes import freeze, thaw, wait_for
from lab.story import with_long_lease

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="strace needs root")

CHECKPOINTER = "select wait_event from pg_stat_activity where backend_type = 'checkpointer'"


@contextlib.contextmanager
def endless_checkpoint(primary, pool):
    (pid,) = primary.backends("checkpointer")
    command = ["strace", "-o", os.devnull, "-p", str(pid), "--inject=fsync,fdatasync:delay_enter=3600s"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert "attached" in tracer.stderr.readline()
            pool.submit(primary.sql, "checkpoint")
            wait_for(lambda: (primary.value(CHECKPOINTER) or "").endswith(("Sync", "SyncUpdate")), "the checkpoint")
            yield
        finally:
            tracer.kill()


def set_names(primary, statement, done):
    primary.sql(f"alter system {statement}")
    primary.sql("select pg_reload_conf()")
    wait_for(lambda: done(names(primary)), "the reload")


@pytest.mark.parametrize("story, quorum", [("untouched", 1), ("emptied", 2)])
def test_a_restarted_agent_needs_a_waiting_commit(make_cluster, story, quorum):
    cluster = with_long_lease(init_cluster(make_cluster))
    primary = cluster.settle()
    standbys = wait_standbys(cluster, 2, quorum=1)
    primary.sql("create table t (n int)")
    with ThreadPoolExecutor() as pool:
        receivers = freeze(lambda: [pid for standby in standbys for pid in standby.backends("walreceiver")])
        try:
            primary.kill_agent()
            commit = pool.submit(primary.sql, "insert into t values (1)")
            wait_for(lambda: primary.value("select count(*) from pg_stat_activity where wait_event = 'SyncRep'"),
                     "the commit to wait")
            if story == "emptied":
                set_names(primary, "set synchronous_standby_names = ''", lambda value: value == "")
                commit.result()  # on no standby
            with endless_checkpoint(primary, pool):
                set_names(primary, "reset synchronous_standby_names", lambda value: value.startswith("ANY 1"))
                primary.start()
                proposal = wait_for(lambda: re.search(r"Quorum (\d) of", primary.log()), "the new agent's record")
                assert int(proposal[1]) == quorum
        finally:
            thaw(receivers)
