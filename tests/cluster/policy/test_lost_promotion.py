"""A former primary gets the leader lock again, with WAL beyond its successor's fork, and is not promoted."""

import contextlib
import functools
from pathlib import Path

from lab import processes
from lab.backends.vip import CabledHost, VipCluster
from lab.host import init_cluster
from lab.processes import wait_for

BULK = "insert into t select repeat('x', 1000) from generate_series(1, {})"


def send_no_more_wal(primary):
    processes.freeze(lambda: primary.backends("walsender"))


def test_a_primary_follows_the_loss_of_that_member(make_cluster):
    cluster = init_cluster(functools.partial(make_cluster, VipCluster), size=2, witness=True, host_type=CabledHost)
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=true", "-s", "synchronous_mode_strict=true")
    first = cluster.settle()
    first.sql("create table t as select 'acknowledged'::text as note")
    reached, hold = Path(first.directory, "reached"), Path(first.directory, "hold")
    hold.touch()
    first.edit({"postgresql": {"pre_promote": f"sh -c 'touch {reached}; test ! -e {hold} || sleep 600'"}})
    send_no_more_wal(first)
    with contextlib.closing(first.connect()) as session:
        session.cursor().execute(f"begin; {BULK.format(8000)}; select pg_switch_wal()")
        cluster.isolate(first)
        second = cluster.wait_primary(other_than=first)
    wait_for(lambda: second.rest("/history")[1], "the record of the promotion")
    second.kill_all()
    cluster.network.heal(first)
    wait_for(reached.exists, "the former primary to be elected again")
    first.kill_all()
    hold.unlink()

    first.start()
    second.start()
    assert cluster.settle().sql("select note from t") == [("acknowledged",)]


def test_a_failed_manual_failover_promotes_no_standby_that_lacks_its_commits(make_cluster):
    cluster = init_cluster(make_cluster)
    cluster.cli("edit-config", "--force", "-s", "synchronous_mode=false")
    first = cluster.settle()
    second, third = cluster.standbys()
    wait_for(lambda: first.value("show synchronous_standby_names") == "", "asynchronous replication")
    first.sql("create table t (note text)")
    cluster.wait_caught_up()
    first.edit({"postgresql": {"pre_promote": "false"}})

    def commit_alone_and_die(primary, rows):
        send_no_more_wal(primary)
        primary.sql(BULK.format(rows))
        wait_for(lambda: cluster.members(third)[third.name]["lag"] > rows * 1000, "the others to know of that WAL")
        primary.kill_all()

    def wait_barred(told):
        wait_for(lambda: "bytes behind" in third.log()[told:], f"an election that {third} may not win")

    commit_alone_and_die(first, 8000)
    wait_barred(0)
    cluster.cli("failover", "--candidate", second.name, "--force", node=second)
    wait_for(lambda: third.value("select received_tli from pg_stat_wal_receiver") == 2, "the standby to follow")
    told = len(third.log())
    commit_alone_and_die(second, 5000)
    first.start()
    wait_barred(told)
    wait_for(lambda: first.value("select pg_is_in_recovery()"), "the former primary to run as a standby")

    told = len(third.log())
    assert cluster.cli("failover", "--candidate", first.name, "--force", node=third, check=False).returncode == 1
    assert "pre_promote" in first.log()
    wait_barred(told)
    assert not cluster.primaries() and first.value("select count(*) from t") == 8000
