"""A rotation beside other things: replay that is held back, a cancel, a removed host, and data that was set aside."""

import signal
from pathlib import Path

import psycopg2
import pytest

from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.major_upgrade import assert_version, old_cluster, to, upgrade
from lab.features.procedures import base_backups, procedures, terminal
from lab.features.reset import reset, stop
from lab.features.rotation import login_refused, restart_all, secrets_of
from lab.host import Host, init_cluster, token
from lab.processes import wait_for

ROTATE = ("rotate", "--force")
UNDECIDED = 3


def pause_replay(node, paused):
    node.sql(f"select pg_wal_replay_{'pause' if paused else 'resume'}()")
    wait_for(lambda: node.rest("/patroni")[1]["xlog"]["paused"] == paused, f"the agent of {node} to notice")


def test_replay_that_is_held_back(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    standby = cluster.nodes[1]
    path = Path(standby.config_path)  # edit() would drop the comment that shows who wrote the file
    path.write_text(path.read_text().replace("\npostgresql:\n",
                                             "\npostgresql:\n  recovery_conf: {recovery_min_apply_delay: 1h}\n"))
    standby.process.send_signal(signal.SIGHUP)
    wait_for(lambda: standby.value("show recovery_min_apply_delay") == "1h", "the delay")
    for paused, cause in ((True, "its WAL replay is paused"), (False, "recovery_min_apply_delay holds back")):
        pause_replay(standby, paused)
        said = cluster.cli(*ROTATE, check=False).stdout
        assert f"cannot be rotated on member n2: {cause}" in said and "cuts off any standby cluster" in said, said
    assert not Path(standby.raft, "secrets", "managed.json").exists()
    assert "standby cluster" not in cluster.cli(*ROTATE, "raft", "api").stdout


def cancel_the_switch(cluster, absent, *words):
    """The rotation ends in the step `use`. `absent` is down, and has not taken that step."""
    first = cluster.nodes[0]
    with cluster.held_at("rotate.after_accept") as accept, terminal(first, *ROTATE, *words) as command:
        accept.reached()
        with absent.held_at("raft.before_apply"):
            accept.release()
            wait_for(lambda: procedures(first)[-1]["step"] == "use", "the switch")
            absent.kill_all()
        cluster.cli("procedure", "cancel")
        assert command.wait() == 1


@pytest.mark.test_build
def test_a_cancel_then_a_join_and_a_removal(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    (first, second), third = cluster.nodes, Host(cluster, "n3")
    before = secrets_of(first.settings())
    cancel_the_switch(cluster, second, "--now")
    assert secrets_of(second.settings()) == before
    second.start()
    wait_for(lambda: secrets_of(second.settings()) == secrets_of(first.settings()) != before, "n2 to switch by itself")
    cluster.settle()
    third.join(token(first, "create")["token"])
    wait_for(Path(third.raft, "secrets", "managed.json").exists, "n3 to take the stage")
    cluster.settle()
    cluster.cli("remove", "n3", "--force")
    stop(third)
    cluster.settle()

    seen_everywhere(second, "rotation_unfinished", "risk")
    assert "pgquorum rotate --now raft api database authority" in cluster.doctor()
    cluster.cli(*ROTATE, "--now", "raft", "api", "database", "authority", node=second)
    gone_everywhere(first, "rotation_unfinished")
    restart_all(cluster)
    cluster.settle()

    assert "no terminal to ask on" in reset(third, code=UNDECIDED)["error"]
    third.join(token(first, "create")["token"])
    assert len(list(Path(third.directory).glob("data.reset-*/PG_VERSION"))) == 1


@pytest.mark.test_build
def test_a_cancel_then_a_secret_by_hand_and_a_join(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    (first, second), third = cluster.nodes, Host(cluster, "n3")
    cancel_the_switch(cluster, second, "raft")
    second.start()
    wait_for(lambda: secrets_of(second.settings()) == secrets_of(first.settings()), "n2 to switch by itself")
    by_hand = "chosen-by-the-operator-0123456789"
    for node in (first, second):
        path = Path(node.config_path)
        path.write_text(path.read_text().replace(node.file()["raft"]["password"], by_hand))
    restart_all(cluster)
    cluster.settle()
    third.join(token(first, "create")["token"])
    cluster.settle()
    assert third.settings()["raft"]["password"] == by_hand
    assert "pgquorum rotate raft" in cluster.doctor()
    assert "Catching up" not in cluster.cli(*ROTATE, "raft").stdout
    gone_everywhere(first, "rotation_unfinished")
    restart_all(cluster)
    cluster.settle()


@pytest.mark.parametrize("request_, major", [("rollback", 15), ("finish", 17)])
def test_the_keeper_gets_the_current_secrets(make_cluster, request_, major):
    cluster = old_cluster(make_cluster, 15, size=2)
    first, keeper = cluster.nodes
    old = [first.file()["bootstrap"]["superuser"], first.superuser()]
    upgrade(cluster, *to(17), "--keeper", keeper.name, "--yes")
    cluster.cli(*ROTATE, "--now", "--postgres")
    copies = base_backups(cluster)
    upgrade(cluster, request_, "--yes")
    if request_ == "rollback":  # `upgrade cancel` would bring back data that misses a rotation
        assert "run `pgquorum upgrade finish`" in cluster.cli(*ROTATE, node=keeper, check=False).stderr
        upgrade(cluster, "finish", "--yes")
    assert_version(cluster, major)
    assert base_backups(cluster)[1] == copies[1]
    for role in old:
        login_refused(keeper, role)
    rotated = first.settings()["bootstrap"]["superuser"]["password"]
    psycopg2.connect(keeper.dsn(user="postgres", password=rotated)).close()
