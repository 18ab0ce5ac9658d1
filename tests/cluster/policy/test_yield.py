"""A lock holder whose PostgreSQL is stuck, crashed or locked neither blocks the cluster nor loses commits."""

import signal

import pytest

from lab import processes
from lab.plain_postgres import bin_dir
from lab.processes import wait_for


def start(make_cluster, **dcs):
    """A cluster with one replicated row: (cluster, primary, the standby that wins an election, the other)."""
    cluster = make_cluster(dcs=dcs).start()
    primary = cluster.wait_healthy()
    standbys = cluster.standbys()
    if dcs.get("synchronous_mode"):
        first = cluster.wait_sync_standby()
        standbys.sort(key=lambda node: node is not first)
    primary.sql("create table t as select 'first' as word")
    cluster.wait_caught_up()
    cluster.wait_known_caught_up(standbys[:1])
    return cluster, primary, *standbys


def stall_promotion(primary, candidate):
    """Hand the lock to a standby whose startup process is stopped, then lose the old primary."""
    processes.freeze(lambda: candidate.backends("startup"))
    try:
        primary.rest("/switchover", "POST", {"leader": primary.name, "candidate": candidate.name}, timeout=1)
    except TimeoutError:
        pass  # the answer waits for a writable primary
    wait_for(lambda: candidate.status("/leader") == 200, f"{candidate} to hold the lock")
    primary.kill_all()


@pytest.mark.parametrize("synchronous", [False, True])
def test_stuck_candidate_yields(make_cluster, synchronous):
    cluster, primary, stuck, healthy = start(make_cluster, promotion_timeout=4, synchronous_mode=synchronous)
    stall_promotion(primary, stuck)
    assert cluster.wait_primary(limit=30) is healthy
    assert "made no progress for promotion_timeout" in stuck.log()
    assert healthy.value("select count(*) from t") == 1
    primary.start()
    assert cluster.wait_healthy() is healthy
    assert healthy.timeline() == 3  # the stuck candidate may have used 2


def test_manual_failover_ends_a_stuck_promotion(make_cluster):
    cluster, primary, stuck, healthy = start(make_cluster, promotion_timeout=3600)
    stall_promotion(primary, stuck)
    cluster.cli("failover", "--candidate", healthy.name, "--force", node=healthy)
    assert cluster.wait_primary() is healthy


def test_primary_start_timeout_ends_recovery(make_cluster):
    cluster, primary, synchronous, _ = start(
        make_cluster, primary_start_timeout=3, crash_handover=False, synchronous_mode=True
    )
    # The startup process blocks when it opens this file.
    processes.run(["mkfifo", f"{primary.data}/backup_label"])
    primary.kill_postmaster()
    assert cluster.wait_primary(other_than=primary, limit=30) is synchronous
    assert "did not start within primary_start_timeout" in primary.log()
    assert synchronous.value("select count(*) from t") == 1


@pytest.mark.parametrize("rows", [100, 5000], ids=["wal_tail", "restart"])
def test_stop_after_a_crash_loses_nothing(make_cluster, rows):
    cluster, primary, *_ = start(make_cluster)
    processes.freeze(lambda: primary.backends("walsender"))
    primary.sql("insert into t select 'unsent' from generate_series(1, %s)", rows)
    primary.freeze_agent()  # so that it learns of the crash and of the stop together
    processes.kill(primary.postgres_pids)
    primary.process.send_signal(signal.SIGTERM)
    primary.process.send_signal(signal.SIGCONT)
    assert primary.wait_exit() == 0
    assert cluster.wait_primary(other_than=primary).value("select count(*) from t") == rows + 1


@pytest.mark.parametrize("server", ["standby", "primary", "adopted"])
def test_corrected_pg_hba_ends_a_lockout(make_cluster, server):
    cluster = make_cluster(size=1, ttl=30, dcs={"postgresql": {"pg_ctl_timeout": 3600}}).start()
    node = cluster.wait_healthy()

    def reload(**postgresql):
        node.extra = {"postgresql": postgresql}
        node.write_config()
        node.process.send_signal(signal.SIGHUP)

    session = node.connect().cursor()
    reload(pg_hba=["host app app 127.0.0.1/32 scram-sha-256"])
    wait_for(lambda: session.execute("table pg_hba_file_rules") or session.rowcount == 1, "the wrong pg_hba")
    # That view shows the file. An agent that is killed now may not have sent the reload yet.
    login = [f"{bin_dir()}/psql", "-X", "-w", "-c", "", node.dsn()]
    wait_for(lambda: "no pg_hba.conf entry" in processes.run(login, check=False).stderr, "the wrong pg_hba in use")
    {"standby": node.stop, "primary": node.kill_postmaster, "adopted": node.kill_agent}[server]()
    if not node.running():
        node.start()
    wait_for(lambda: "no pg_hba.conf entry" in node.log(), "the agent to be locked out")
    reload()
    cluster.wait_healthy(limit=30)
    assert node.epoch() > 0


def test_adopted_primary_that_rejects_the_agent_is_not_fenced(make_cluster):
    cluster, primary, *_ = start(make_cluster, ttl=10, primary_start_timeout=4)
    session = primary.connect().cursor()
    primary.extra = {"postgresql": {"database": "missing"}}
    primary.write_config()
    primary.kill_agent()
    frozen = processes.freeze(lambda: [primary.postmaster()])  # the agent knows of its lock before the rejection
    primary.start()
    wait_for(lambda: "still starting up" in primary.log(), "the adoption")
    processes.thaw(frozen)
    wait_for(lambda: "has no database" in primary.log(), "the rejection")
    session.execute("select pg_sleep(7); insert into t values ('after primary_start_timeout')")
    session.execute("create database missing")
    assert cluster.wait_healthy() is primary
