"""The diagnostics, the health checks and the answer to a switchover agree with what the cluster does."""

import contextlib
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import processes
from lab.features.findings import in_api
from lab.features.replicas import fall_behind, says, tag
from lab.processes import wait_for


def explained(node, member):
    return next(row for row in node.rest("/explain")[1]["members"] if row["name"] == member.name)


def assert_no_successor(cluster, node, cause):
    wait_for(lambda: in_api(node).get(("no_successor", "wrong", None)), "the lack of a successor to outlast its grace")
    doctor = cluster.cli("doctor", node=node, check=False)
    assert doctor.returncode == 1 and "wrong  no member could take over" in doctor.stdout, doctor.stdout
    assert cause in doctor.stdout, doctor.stdout
    assert node.rest("/explain")[1]["successor"] is None
    (sample,) = [line for line in node.rest("/metrics")[1].splitlines() if line.startswith("pgquorum_successors")]
    assert sample.endswith(" 0")


@pytest.mark.test_build
def test_lock_holder_is_not_primary_until_promoted(make_cluster):
    cluster = make_cluster(ttl=20).start()
    cluster.settle()
    new = cluster.standbys()[0]
    with ThreadPoolExecutor() as pool, new.held_at("promote.before_promote") as point:
        switchover = pool.submit(cluster.cli, "switchover", "--candidate", new.name, "--force")
        point.reached()
        assert new.status("/leader") == 200
        assert new.status("/primary") == 503
        assert f"risk   {new} holds the lock, but" in cluster.cli("doctor", node=new, check=False).stdout
        assert not switchover.done()
        point.release()
        assert "Successfully switched over" in switchover.result().stdout
    new.sql("create table written ()")
    assert new.status("/primary") == 200


def test_holder_does_not_step_down_for_a_lagging_standby(make_cluster):
    cluster = make_cluster(dcs={"primary_start_timeout": 0}).start()
    primary = cluster.wait_healthy()
    epoch = primary.epoch()
    never, late = cluster.standbys()
    tag(never, nofailover=True)
    fall_behind(primary, late)
    wait_for(lambda: not explained(primary, late)["may_take_over"], "the lag to be an obstacle")
    assert_no_successor(cluster, primary, "more than maximum_lag_on_failover")
    refusal = cluster.cli("switchover", "--candidate", late.name, "--force", check=False)
    assert refusal.returncode == 1 and "more than maximum_lag_on_failover" in refusal.stdout
    processes.kill(primary.postgres_pids)
    wait_for(lambda: not primary.value("select pg_is_in_recovery()"), "crash recovery")
    assert primary.epoch() == epoch


def test_diverged_former_primary_is_no_successor(make_cluster):
    """The former primary runs as a standby on its old timeline and cannot log in to the new primary."""
    cluster = make_cluster().start()
    old = cluster.wait_healthy()
    senders = [pid for (pid,) in old.sql("select pid from pg_stat_replication where state <> 'startup'")]
    processes.freeze(lambda: senders)
    old.sql("create table lost ()")
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    (other,) = set(cluster.nodes) - {old, new}
    cluster.wait_healthy([new, other])
    tag(other, nofailover=True)
    new.stop()
    new.extra = {"postgresql": {"pg_hba": ["local all all trust"], "use_unix_socket": True}}
    new.write_config()
    old.start()
    says(old, "must be compared with a later primary")
    new.start()
    wait_for(lambda: new.status("/primary") == 200 and new.timeline() == 3, f"{new} to lead again")
    wait_for(lambda: old.status("/replica") == 200, f"{old} to serve reads")
    assert old.status("/replica?lag=1GB") == 503
    assert_no_successor(cluster, new, "it is a former primary on timeline 1")
    new.kill_all()
    refusal = "may not lead: it is a former primary on timeline 1, the cluster on 3"
    wait_for(lambda: refusal in old.log(), f"{old} to refuse the free lock")


def test_failing_status_query_is_shown(make_cluster):
    cluster = make_cluster().start()
    primary = cluster.wait_healthy()
    standby = cluster.standbys()[0]
    primary.sql("alter function pg_catalog.pg_is_wal_replay_paused rename to renamed")
    error = "pg_is_wal_replay_paused() does not exist"
    wait_for(lambda: standby.value("select to_regproc('renamed') is not null"), "the standby to replay the change")
    for node in (primary, standby):
        # The prepared statement outlives the function's name; a new connection prepares it again.
        node.sql("select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'pgquorum heartbeat'")
        wait_for(lambda: error in explained(primary, node).get("query_error", ""), f"the error of {node}", limit=30)
    assert explained(primary, standby)["query_age_ms"] > 0
    assert primary.status("/primary") == 200
    for command, code in (("list", 0), ("explain", 0), ("doctor", 1)):
        result = cluster.cli(command, node=primary, check=False)
        assert error in result.stdout and result.returncode == code, result.stdout
    primary.sql("alter function pg_catalog.renamed rename to pg_is_wal_replay_paused")
    wait_for(lambda: cluster.cli("doctor", check=False).returncode == 0, "doctor to find nothing wrong")


@pytest.mark.test_build
def test_failover_to_a_lagging_quorum_standby_asks(make_cluster):
    cluster = make_cluster(dcs={"synchronous_mode": "quorum"}).start()
    primary = cluster.settle()
    late = cluster.standbys()[0]
    fall_behind(primary, late)
    result = cluster.cli("failover", "--candidate", late.name, input="n\n", check=False)
    assert f"Warning: {late} may lack acknowledged commits" in result.stdout
    assert f"possibly lagging node {late}?" in result.stdout
    assert result.returncode == 1 and cluster.primary() is primary


def test_smart_shutdown_is_no_healthy_primary(make_cluster):
    cluster = make_cluster().start()
    old = cluster.wait_healthy()
    with contextlib.closing(old.connect()) as session:
        session.cursor().execute("create table t as select 1 as i")
        os.kill(old.postmaster(), signal.SIGTERM)
        wait_for(lambda: cluster.wait_primary().value("select i from t"), "a primary that accepts connections", 30)
    primary = cluster.wait_healthy()
    cluster.patch({"pause": True})
    with contextlib.closing(primary.connect()) as session:
        os.kill(primary.postmaster(), signal.SIGTERM)
        wait_for(lambda: primary.status("/primary") == 503, "the health check to fail")
        # In an agent's first five seconds, a server that refuses logins is only a risk.
        wait_for(lambda: cluster.cli("doctor", check=False).returncode == 1, "doctor to fail", 10)
        session.cursor().execute("insert into t values (2)")
    wait_for(lambda: not primary.postgres_pids(), "the end of the shutdown")
