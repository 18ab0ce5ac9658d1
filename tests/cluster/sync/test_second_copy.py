"""Where two other members can be synchronous, commits always wait for one of them (S280)."""

import pytest

from lab.features.blows import power_cut
from lab.features.configuration import cli, configure, state
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.notifications import Receiver
from lab.features.procedures import procedures, terminal
from lab.features.replicas import tag
from lab.features.synchronous import (
    COMMIT,
    commits_alone,
    fail,
    names,
    repair,
    returns,
    wait_counted,
    wait_standbys,
    waiting_commit,
)
from lab.host import Host, init_cluster, token
from lab.processes import wait_for
from lab.story import step, with_long_lease


def roles(cluster):
    """The primary and its standbys, once all of them count."""
    primary = with_long_lease(cluster).settle()
    wait_counted(cluster, cluster.databases())
    return primary, *(node for node in cluster.databases() if node is not primary)


def accepts_one_disk(node):
    return state(node)["cluster"].get("one_disk_accepted", False)


def test_the_owner_is_told_and_accepts_one_disk(cluster):
    primary, first, second = roles(cluster)
    with step("there is nothing to accept while a standby confirms"):
        status, text = cli(cluster, "resume", "--one-disk", "--force")
        assert status == 1 and "a standby confirms" in text and not accepts_one_disk(primary), text

    with Receiver() as receiver:
        receiver.subscribe(cluster)
        fail(first)
        fail(second)
        with waiting_commit(primary) as commit:
            with step("the alarm names the cause before the commands"):
                receiver.wait("began", "commits_wait", None)
                text = next(line for message in receiver.messages for line in message["text"].splitlines()
                            if f"commits on {primary} wait" in line)
                assert "could not open directory" in text.partition("pgquorum ")[0], text
                explained = cli(cluster, "explain")[1]
                assert "pgquorum resume --one-disk" in explained and "synchronous_mode_strict" not in explained
                assert "pg_notify" in explained.splitlines()[0]
            with step("a declined question changes nothing"):
                declined = cluster.cli("resume", "--one-disk", input="n\n", check=False)
                assert declined.returncode == 1 and "ONE DISK" in declined.stdout, declined
                assert not accepts_one_disk(primary) and not commit.done()
            with step("the command works from a standby's host"):
                cluster.cli("resume", "--one-disk", input="y\n", node=second)
                returns(commit)
                commits_alone(primary)
                gone_everywhere(primary, "commits_wait")

    with step("the first standby ends the acceptance"):
        repair(first)
        assert wait_standbys(cluster, 1) == [first] and not accepts_one_disk(primary)
        wait_for(lambda: first.name in names(primary), f"commits to wait for {first}")
        fail(first)
        with waiting_commit(primary) as commit, step("synchronous_mode_strict: false lets commits go on"):
            configure(cluster, "-s", "synchronous_mode_strict=false")
            returns(commit)
            commits_alone(primary)

    with step("without the key they wait again"):
        configure(cluster, "-s", "synchronous_mode_strict=null")
        wait_for(lambda: names(primary) != "", "commits to need a standby")
        with waiting_commit(primary) as commit:
            repair(second)
            returns(commit)


def test_no_command_hangs_while_commits_wait(cluster):
    primary, first, second = roles(cluster)
    fail(first)
    fail(second)
    with waiting_commit(primary) as commit:
        with step("rotate names what it lacks"):
            status, text = cli(cluster, "rotate", "--force", "--now")
            assert status == 1 and "is not ready" in text and "pg_notify" in text, text
        with step("reserve release"):
            cluster.cli("reserve", "release", "--force")
            assert primary.rest("/reserve")[1]["held_bytes"] == 0
            cluster.cli("reserve", "admit", "--force")
        with step("a stop of the primary's agent acknowledges nothing"):
            assert not commit.done()
            assert primary.stop() == 0
            wait_for(lambda: not primary.pids(), "guard and PostgreSQL to end")
            wait_for(commit.done, "the session to end")
            assert commit.exception()
    primary.start()
    repair(first)
    repair(second)
    cluster.settle().sql(COMMIT)


def test_a_member_leaves_the_count_by_its_tags_or_by_remove(cluster):
    primary, first, second = roles(cluster)
    with step("nosync leaves one standby, and commits go on without that one"):
        tag(second, nosync=True)
        wait_counted(cluster, [primary, first])
        fail(first)
        commits_alone(primary)
        repair(first)
        tag(second)
        cluster.settle()
        wait_counted(cluster, cluster.nodes)

    with step("the question of remove names the effect on commits"):
        declined = cluster.cli("remove", second.name, input="n\n", check=False)
        assert "commits are on one disk whenever the last standby is away" in declined.stdout, declined

    fail(second)
    assert wait_standbys(cluster, 1) == [first]
    fail(first)
    with waiting_commit(primary) as commit, step("remove takes the member for which commits wait"):
        assert first.name in names(primary)
        declined = cluster.cli("remove", first.name, input="n\n", check=False)
        assert f"Without {first}, commits are on one disk." in declined.stdout and not commit.done(), declined
        cluster.cli("remove", first.name, input="y\n", node=second)
        returns(commit)
        assert first.name not in cluster.members(primary)
        commits_alone(primary)


def test_the_last_standby_that_confirms_is_left_running(cluster):
    primary, last, failed = roles(cluster)
    fail(failed)
    assert wait_standbys(cluster, 1) == [last]
    postmaster, same_data = last.postmaster(), last.watch_data()
    with cluster.writers(each=False, interval=0.1, limit=60).undisturbed() as writers:
        with step("reinit is refused"):
            status, text = cli(cluster, "reinit", last.name, "--force", "--wait")
            assert status == 1 and "commits would wait" in text, text
        with step("a switchover announces the wait"):
            declined = cluster.cli("switchover", "--leader", primary.name, "--candidate", last.name,
                                   "--scheduled", "now", input="n\n", check=False)
            assert f"commits then wait until {primary} is back" in declined.stdout, declined
        rolling = terminal(primary, "restart", "--rolling", "--force", last.name)
        with step("a rolling restart waits"), rolling as command:
            wait_for(lambda: command.poll() is not None or "last standby that confirms" in str(procedures(primary)),
                     "the procedure to wait")
            assert command.poll() is None, command.stdout.read()
            writers.wait_writes()
            assert last.postmaster() == postmaster and same_data()
            with step("the standby that confirms nothing may be recreated, and the restart then goes on"):
                cluster.cli("reinit", failed.name, "--force", "--wait")
                assert command.wait(300) == 0 and last.postmaster() != postmaster
    cluster.settle()
    cluster.verify(writers)


@pytest.mark.parametrize("witness", [False, True], ids=["pair", "witness"])
def test_two_hosts_go_on_alone_until_a_third_has_joined(make_cluster, witness):
    cluster = init_cluster(make_cluster, size=2, witness=witness)
    primary, standby = roles(cluster)
    fail(standby)
    commits_alone(primary)

    third = Host(cluster, "n3")
    with step("a first join stalls no commit"), cluster.writers(each=False, interval=0.1, limit=60).undisturbed():
        third.join(token(primary, "create")["token"])
        assert wait_standbys(cluster, 1) == [third]
    wait_counted(cluster, cluster.databases())
    fail(third)
    with waiting_commit(primary) as commit:
        repair(standby)
        returns(commit)


def test_a_takeover_goes_on_alone_until_the_first_standby_is_back(cluster):
    lost = [cluster.settle(), cluster.standbys()[0]]
    (survivor,) = set(cluster.nodes) - set(lost)
    wait_counted(cluster, cluster.nodes)
    cluster.wait_caught_up()
    power_cut(lost)
    wait_for(lambda: not survivor.rest("/cluster")[1]["quorum"], "the survivor to miss the majority")
    said = cluster.cli("takeover", *(f"--lost={node}" for node in lost), node=survivor).stdout
    assert "ONE DISK" in said and cluster.wait_primary() is survivor
    commits_alone(survivor)

    with_long_lease(cluster)
    for node in lost:
        node.start()
    assert cluster.settle() is survivor and not accepts_one_disk(survivor)
    for node in lost:
        fail(node)
    with waiting_commit(survivor):
        seen_everywhere(survivor, "commits_wait", "wrong", words="no standby streams")
