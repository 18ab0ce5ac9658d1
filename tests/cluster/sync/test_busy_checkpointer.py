"""An agent restarts beside a primary whose checkpointer is busy, so it cannot see that the checkpointer has read
synchronous_standby_names. It keeps the successors only if a waiting commit proves that, and if the server has not
reloaded in its absence (S5, L28)."""

import contextlib
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.features.configuration import configure, set_in_auto_conf
from lab.features.synchronous import names, wait_standbys
from lab.host import init_cluster
from lab.processes import freeze, thaw, thawing, wait_for
from lab.story import with_long_lease

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="strace needs root")

CHECKPOINTER = "select wait_event from pg_stat_activity where backend_type = 'checkpointer'"
RECORD = r"Quorum \d of|status assigned to \[.*\]"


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


def reload_names(primary, done):
    primary.sql("select pg_reload_conf()")
    wait_for(lambda: done(names(primary)), "the reload")


def waiting_commit(primary, pool):
    commit = pool.submit(primary.sql, "insert into t values (1)")
    waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep'"
    wait_for(lambda: primary.value(waiting), "the commit to wait")
    return commit


def start_before_sql_answers(primary):
    """The agent then decides as soon as it has its first status."""
    with thawing(freeze(lambda: [primary.postmaster()])):
        primary.start()
        wait_for(lambda: primary.status("/leader") == 200, "the lock")


@pytest.mark.parametrize("story", ["untouched", "reset"])
def test_a_restarted_agent_keeps_successors_unless_it_missed_a_reload(make_cluster, story):
    cluster = with_long_lease(init_cluster(make_cluster))
    primary = cluster.settle()
    standbys = wait_standbys(cluster, 2, quorum=1)
    primary.sql("create table t (n int)")
    with ThreadPoolExecutor() as pool:
        receivers = freeze(lambda: [pid for standby in standbys for pid in standby.backends("walreceiver")])
        try:
            primary.kill_agent()
            commit = waiting_commit(primary, pool)
            if story == "reset":
                set_in_auto_conf(primary, "synchronous_standby_names", "")
                reload_names(primary, lambda value: value == "")
                commit.result()  # on no standby
                primary.sql("alter system reset synchronous_standby_names")
                reload_names(primary, lambda value: value.startswith("ANY 1"))
                wait_for(lambda: primary.value(CHECKPOINTER) == "CheckpointerMain", "an idle checkpointer")
                waiting_commit(primary, pool)
            with endless_checkpoint(primary, pool):
                start_before_sql_answers(primary)
                proposal = wait_for(lambda: re.search(RECORD, primary.log()), "the new agent's record")
                assert proposal[0] == ("Quorum 1 of" if story == "untouched" else "status assigned to []")
        finally:
            thaw(receivers)


def test_a_restarted_agent_needs_a_waiting_commit(make_cluster):
    cluster = with_long_lease(init_cluster(make_cluster))
    primary = cluster.settle()
    configure(cluster, "-s", "synchronous_mode=false")
    wait_for(lambda: names(primary) == "", "asynchronous replication")
    primary.sql("checkpoint")  # so the checkpointer has loaded that
    with ThreadPoolExecutor() as pool, endless_checkpoint(primary, pool):
        configure(cluster, "-s", "synchronous_mode=quorum")
        wait_for(lambda: names(primary).startswith("ANY"), "a value that the checkpointer has not loaded")
        primary.kill_agent()
        primary.start()
        outcome = wait_for(lambda: re.search("no_successor lasts|Quorum 1 of", primary.log()), "an alarm or a record")
        assert outcome[0] == "no_successor lasts"


def test_commits_of_two_hosts_wait_while_both_agents_restart(make_cluster):
    """L20. The standby streams, but its agent has not reported when the primary's decides."""
    cluster = with_long_lease(init_cluster(make_cluster, 2, witness=True))
    primary = cluster.settle()
    (standby,) = wait_standbys(cluster, 1)
    with ThreadPoolExecutor() as pool, endless_checkpoint(primary, pool), thawing(standby.freeze_agent()):
        primary.kill_agent()
        primary.start()
        decision = wait_for(lambda: re.search("synchronous_standby_names = '(.*)'", primary.log()), "the decision")
        assert decision[1] == f"ANY 1 ({standby.name})"


def test_a_stalled_checkpointer_is_no_proof(make_cluster):
    """It still shows the wait event of an idle one, and until it runs no commit waits (S5)."""
    cluster = with_long_lease(init_cluster(make_cluster))
    primary = cluster.settle()
    configure(cluster, "-s", "synchronous_mode=false")
    wait_for(lambda: names(primary) == "", "asynchronous replication")
    primary.sql("checkpoint")  # so the checkpointer has loaded that
    wait_for(lambda: primary.value(CHECKPOINTER) == "CheckpointerMain", "an idle checkpointer")
    known = len(primary.log())
    with thawing(freeze(lambda: primary.backends("checkpointer"))):
        configure(cluster, "-s", "synchronous_mode=quorum")
        outcome = wait_for(lambda: re.search("no_successor lasts|Quorum 1 of", primary.log()[known:]),
                           "an alarm or a record")
        assert outcome[0] == "no_successor lasts"
    wait_standbys(cluster, 2, quorum=1)
