"""Clusters made by `init` and `join` in bad states: `doctor`, the API, the metrics and the page agree."""

import contextlib
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from lab import processes
from lab.features.backups import backed_up_cluster
from lab.features.certificates import Authority
from lab.features.findings import gone_everywhere, in_api, in_doctor, seen_everywhere
from lab.features.notifications import Receiver
from lab.features.pgbouncers import Pgbench
from lab.host import Host, init_cluster, token
from lab.plain_postgres import bin_dir
from lab.processes import environment, popen_user, run, wait_for
from lab.sql import connect


@contextlib.contextmanager
def setting(cluster, key, value, before="null"):
    cluster.cli("edit-config", "--force", "--set", f"{key}={value}", check=False)
    yield
    cluster.cli("edit-config", "--force", "--set", f"{key}={before}")


def test_bad_settings(make_cluster, page):
    cluster = init_cluster(make_cluster)
    leader = cluster.settle()
    standby, observer = cluster.standbys()

    def seen(code, level, member=None, words=""):
        seen_everywhere(observer, code, level, member, words, page)

    cluster.cli("pause")
    seen("paused", "risk")
    cluster.cli("resume")
    with setting(cluster, "synchronous_mode", "off", "quorum"):
        seen("asynchronous", "risk")
    with setting(cluster, "ttl", 30):
        seen("slow_failover", "risk", words="30 seconds")
    with setting(cluster, "postgresql.parameters.max_files_per_process", 900):
        seen("pending_restart", "risk", standby)

    leader.sql("alter database postgres set synchronous_commit = off")
    seen("local_commits", "risk", leader, "postgres")
    leader.sql("alter database postgres reset synchronous_commit")

    undo = standby.edit({"postgresql": {"parameters": {"work_mem": "a-local-secret"}}})
    seen("config_refused", "wrong", standby, "work_mem")
    public = str([node.rest("/findings")[1] for node in cluster.nodes])
    undo()
    gone_everywhere(observer, "config_refused")

    undo = standby.edit({"namespace": "/other"})
    seen("reload_failed", "risk", standby)
    undo()
    gone_everywhere(observer, "reload_failed")

    undo = standby.edit({"raft": {"heartbeat": "150ms"}})
    seen("agent_restart_needed", "risk", standby, "raft.heartbeat")
    undo()
    gone_everywhere(observer, "agent_restart_needed")

    undo = standby.edit({"postgresql": {"parameters": {"ssl_ca_file": Authority(cluster, "soon").certificate}}})
    seen("certificate_expires", "risk", standby, "ssl_ca_file")
    undo()
    gone_everywhere(observer, "certificate_expires")

    undo = standby.edit({"raft": {"password": "another secret of some length"}})
    seen("raft_credentials_failing", "wrong", standby, "raft.password")
    undo()
    gone_everywhere(observer, "raft_credentials_failing")

    undo = standby.edit({"postgresql": {"connect_address": f"127.0.0.1:{observer.pg_port}"}})
    seen("address_shared", "wrong", max(standby, observer, key=str))
    undo()

    cluster.cli("switchover", "--force", "--scheduled", "2099-01-01T03:00+00:00")
    seen("switchover_scheduled", "note", words="2099-01-01 03:00 UTC")
    wait_for(lambda: observer.rest("/findings")[1]["verdict"] != "wrong", "the end of all faults")
    assert "work_mem" in public and "a-local-secret" not in public


def test_failures(make_cluster, page):
    cluster = init_cluster(make_cluster)
    leader = cluster.settle()
    first, second = cluster.standbys()

    leader.sql("alter role replicator nologin")
    leader.sql("select pg_terminate_backend(pid) from pg_stat_replication where application_name = %s", first.name)
    seen_everywhere(second, "not_streaming", "risk", first, page=page)
    leader.sql("alter role replicator login")
    cluster.settle()

    undos = [node.edit({"tags": {"nofailover": True}}) for node in (first, second)]
    seen_everywhere(leader, "no_successor", "wrong", page=page)
    seen_everywhere(leader, "not_eligible", "risk", first, "nofailover", page)
    for undo in undos:
        undo()
    cluster.settle()

    leader.kill_all()
    new = cluster.wait_primary(other_than=leader)
    last = first if new is second else second
    seen_everywhere(last, "member_unreachable", "wrong", leader, page=page)
    seen_everywhere(last, "no_spare_voter", "risk", words="2 of 3", page=page)
    seen_everywhere(last, "recent_failover", "note", words=f"{new} has taken over from {leader}", page=page)

    last.prevent_start()
    last.kill_postmaster()
    seen_everywhere(new, "postgres_down", "wrong", last, page=page)

    new.prevent_start()
    new.kill_postmaster()
    seen_everywhere(last, "no_primary", "wrong", page=page)

    new.kill_all()
    seen_everywhere(last, "no_majority", "wrong", last, page=page)


def told(node, words, *options):
    """`list` and `explain` on that host quote the cause."""
    for command in ("list", "explain"):
        wait_for(lambda command=command: words in node.cluster.cli(*options, command, node=node, check=False).stdout,
                 f"{words!r} in {command} on {node}")


def assert_refused(outsider, insider, code, words, page):
    """Both sides name the cause, and the refused host guesses nothing."""
    only_itself = ("-d", f"{outsider.address}:{outsider.rest_port}")
    seen_everywhere(outsider, "member_refused", "wrong", outsider, words, page)
    seen_everywhere(insider, code, "wrong" if code == "member_refused" else "risk", outsider, words, page)
    for node, options in ((insider, ()), (outsider, ()), (outsider, only_itself)):
        told(node, words, *options)
    guesses = {"no_majority", "asynchronous", "member_unreachable"}
    assert not (guesses | {"no_standby", "too_few_voters"}) & {code for code, _, _ in in_api(outsider)}
    assert not guesses & {code for code, _, _ in in_doctor(outsider, *only_itself)}
    assert outsider.rest("/explain")[1]["remedies"] == []
    page.open(outsider)
    assert "Asynchronous" not in str(wait_for(lambda: page.read("#facts dd"), "the facts on the page"))


def test_refused_hosts(make_cluster, page):
    cluster = init_cluster(make_cluster)
    leader = cluster.settle()
    first, second = cluster.standbys()

    first.stop()
    undo = first.edit({"raft": {"password": "another secret of some length"}})
    first.start()
    assert_refused(first, leader, "member_refused", "raft.password", page)
    undo()
    cluster.settle()

    cluster.cli("edit-config", "--force", "-s", "vote_follows_primary=false", node=leader)  # or no majority is lost
    cluster.cli("remove", first.name, "--force", node=leader)
    assert_refused(first, leader, "stranger_refused", "was removed", page)
    first.kill_all()

    second.kill_all()
    leader.stop()
    cluster.cli("recover", "--lost", second.name, node=leader)
    leader.start()
    wait_for(lambda: leader.status("/primary") == 200, "the recovered cluster")
    second.start()
    assert_refused(second, leader, "stranger_refused", "recovered without", page)


def test_another_cluster_at_a_members_address(make_cluster, page):
    cluster = init_cluster(make_cluster)
    leader = cluster.settle()
    lost = cluster.standbys()[0]
    lost.kill_all()
    other = make_cluster(size=1, scope=lost.file()["scope"])
    (stranger,) = other.nodes
    stranger.extra = {"raft": {"password": lost.file()["raft"]["password"]}}
    stranger.write_config()
    other.start().wait_healthy().stop()
    stranger.peer_port = lost.peer_port
    stranger.write_config()
    stranger.start()
    seen_everywhere(leader, "member_refused", "wrong", lost, "different clusters", page)
    told(leader, "different clusters")
    seen_everywhere(stranger, "member_refused", "wrong", stranger, "an established cluster of its scope", page)
    told(stranger, "an established cluster of its scope")


@contextlib.contextmanager
def pgbench(cluster):
    """Keeps pgbench running on whichever member is the primary. Yields a function that counts its transactions."""
    password = environment(PGPASSWORD=cluster.nodes[0].file()["bootstrap"]["superuser"]["password"],
                           PGTARGETSESSIONATTRS="read-write")
    hosts = ",".join(node.address for node in cluster.nodes), ",".join(str(node.pg_port) for node in cluster.nodes)
    run(Pgbench.command(*hosts, "-i", "-q"), env=password)
    ended = threading.Event()

    def repeat():
        while not ended.wait(processes.POLL):
            subprocess.run(Pgbench.command(*hosts, "-n", "-c", 4, "-T", 5), env=password, capture_output=True,
                           cwd=cluster.directory, check=False, **popen_user())

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield lambda: cluster.wait_primary().value("select count(*) from pgbench_history")
    finally:
        ended.set()
        thread.join()


@contextlib.contextmanager
def watching(cluster):
    """Asks every node's API and `doctor` all the time. In the end, none of them has shown anything wrong."""
    answers, failures, ended, nodes = [], [], threading.Event(), list(cluster.nodes)

    def repeat():
        try:
            while not ended.wait(0.1):
                answers.extend(in_api(node) for node in nodes)
                answers.append(in_doctor(nodes[len(answers) % len(nodes)]))
        except Exception as error:  # noqa: BLE001
            failures.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
    assert answers and not failures
    assert not {f"{key}: {what}" for answer in answers for key, what in answer.items() if key[1] == "wrong"}


def test_a_restart_and_a_new_member_show_nothing_wrong(make_cluster):
    cluster = init_cluster(make_cluster)
    leader = cluster.settle()
    with watching(cluster):
        cluster.cli("restart", leader.name, "--force")
        Host(cluster, "n4").join(token(cluster.wait_healthy(), "create")["token"])
        cluster.wait_healthy()


@pytest.mark.test_build
def test_a_switchover_shows_nothing_wrong_before_its_request_arrives(make_cluster):
    cluster = init_cluster(make_cluster)
    leader = cluster.settle()
    late, candidate = sorted(cluster.standbys(), key=lambda node: node.rest("/raft")[1]["state"] == "leader")
    with ThreadPoolExecutor() as pool, late.held_at("raft.before_apply") as point:
        switchover = pool.submit(cluster.cli, "switchover", "--force", "--candidate", candidate.name, node=leader)
        levels = wait_for(lambda: [level for code, level, _ in in_api(late) if code == "no_primary"], "the finding")
        point.release()
        switchover.result()
    assert levels == ["risk"]


def test_healthy_cluster_with_contention_shows_nothing_wrong(make_cluster):
    """Many sessions wait all the time, as they are meant to. No switchover ends their waits here."""
    cluster = init_cluster(make_cluster, options=("--ttl", "30"))
    primary, seconds = cluster.primary(), int(os.environ.get("PGQUORUM_TEST_DURATION", "1800"))
    login = environment(PGPASSWORD=cluster.nodes[0].file()["bootstrap"]["superuser"]["password"])
    server, dsn = (primary.address, primary.pg_port), primary.dsn(connect_timeout=30)
    run(Pgbench.command(*server, "-i", "-q"), env=login)
    end = time.monotonic() + seconds
    long = min(100, seconds * 3 // 4)  # beyond alarm_blocked_after, unless the whole test is short

    def repeat(*statements):
        with contextlib.closing(connect(dsn)) as session:
            while time.monotonic() < end:
                for statement in statements:
                    session.cursor().execute(statement)

    def work():
        with contextlib.closing(connect(dsn)) as session:
            while time.monotonic() < end:
                session.cursor().execute("begin; select pg_advisory_xact_lock(1)")
                time.sleep(max(0, min(long, end - time.monotonic())))
                session.cursor().execute("commit")

    def dump():
        """Its reader is slow, so the index waits for its snapshot."""
        while time.monotonic() < end:
            with subprocess.Popen([os.path.join(bin_dir(), "pg_dump"), dsn], stdout=subprocess.PIPE) as process:
                time.sleep(max(0, min(long, end - time.monotonic())))
                process.communicate()
            assert process.returncode == 0

    waits = set()
    with Receiver() as receiver, watching(cluster), ThreadPoolExecutor(8) as pool:
        receiver.subscribe(cluster).subscribe(cluster, "heartbeat")
        one_branch = Pgbench.command(*server, "-n", "-c", 16, "-T", seconds)
        tasks = [pool.submit(run, one_branch, env=login, limit=seconds + 60),
                 pool.submit(dump), *(pool.submit(work) for _ in range(4)),
                 pool.submit(repeat, "create index concurrently by_branch on pgbench_accounts (bid)",
                             "drop index concurrently by_branch")]
        while wait(tasks, timeout=1).not_done:
            waits |= {event for event, in primary.sql("select wait_event from pg_stat_activity")}
            assert not {"sessions_blocked", "connections_full"} & {code for code, _, _ in in_api(primary)}
        for task in tasks:
            task.result()
    assert {"transactionid", "tuple", "advisory", "virtualxid"} <= waits
    assert receiver.events() == []


def test_healthy_cluster_under_load_shows_nothing_wrong(make_cluster):
    """PGQUORUM_TEST_DURATION sets the duration. No alarm is sent either."""
    cluster = backed_up_cluster(make_cluster)
    end = time.monotonic() + int(os.environ.get("PGQUORUM_TEST_DURATION", "600"))
    operations = [("switchover", "--force"), ("switchover", "--force"), ("restart", "--rolling", "--force"),
                  ("backup", "now")]
    with Receiver() as receiver, watching(cluster), pgbench(cluster) as transactions:
        receiver.subscribe(cluster).subscribe(cluster, "heartbeat")
        rounds = 0
        while time.monotonic() < end or rounds < len(operations):
            goal = transactions() + 2000
            wait_for(lambda goal=goal: transactions() > goal, "transactions of pgbench", 120)
            cluster.settle()
            cluster.cli(*operations[rounds % len(operations)])
            cluster.settle()
            rounds += 1
        wait_for(lambda: receiver.heartbeats > 1, "a heartbeat after the test", 120)
    assert receiver.events() == []
