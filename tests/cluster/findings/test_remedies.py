"""The commands that `explain` prints end the outage."""

import re

from lab.features.replicas import fall_behind
from lab.features.scripts import own_binaries
from lab.processes import environment, freeze, run, wait_for


def printed(node, words):
    """The command with these words, and what it loses."""
    def find():
        text = node.cluster.cli("explain", node=node).stdout
        return re.search(rf"^    (.*{words}.*)\n  This loses (.*)\.$", text, re.M)

    return wait_for(find, f"a command with {words!r}").groups()


def advice(node, code):
    return next(row["advice"] for row in node.rest("/findings")[1]["findings"] if row["code"] == code)


def carry_out(node, command, answers="y\ny\n"):
    """As an operator on that host would, with the harness in place of systemd and sudo."""
    cluster = node.cluster
    variables = environment(PATH=f"{cluster.directory}:/usr/bin:/bin", PATRONICTL_CONFIG_FILE=node.config_path)
    for part in re.split(r" && |; ", command):
        if part.startswith("systemctl"):
            {"systemctl stop pgquorum": node.stop, "systemctl start pgquorum": node.start}[part]()
        else:
            run(["sh", "-c", part.removeprefix("sudo -u postgres ")], env=variables, input=answers)


def writes_again(cluster):
    primary = cluster.wait_primary()
    primary.sql(f"create table after_{cluster.new_table()} ()")
    wait_for(lambda: primary.rest("/explain")[1]["remedies"] == [], "no remedy")
    return primary


def test_pause(shared):
    old = shared.wait_healthy()
    asked = shared.standbys()[0]
    shared.cli("pause", "--wait")
    for words in ("restart", "resume"):
        old.kill_postmaster()
        carry_out(asked, printed(asked, words)[0])
        primary = writes_again(shared)
        assert primary is old or words == "resume"

    shared.wait_healthy()
    asked = shared.standbys()[0]
    shared.cli("pause", "--wait")
    wait_for(lambda: asked.rest("/state")[1]["lock"].get("unenforced"), "the fencing to be off")
    primary.kill_all()
    carry_out(asked, printed(asked, f"--unfenced {primary}")[0])
    writes_again(shared)


def test_lag_limit(shared):
    primary = shared.wait_healthy()
    one, other = shared.standbys()
    freeze(lambda: primary.backends("walsender"))
    fall_behind(primary, one)
    wait_for(lambda: not any(row.get("may_take_over") for row in other.rest("/explain")[1]["members"]), "the lag")
    primary.kill_all()
    command, loses = printed(one, "failover")
    assert re.search(r"at least \d{7} bytes", loses)
    assert printed(one, "systemctl") == ("systemctl start pgquorum", "nothing")
    assert command in advice(one, "no_primary")
    carry_out(one, command)
    writes_again(shared)


def test_synchronous_standby_is_gone_too(make_cluster):
    cluster = make_cluster(dcs={"synchronous_mode": "on"}).start()
    primary = cluster.wait_healthy()
    synchronous = cluster.wait_sync_standby()
    (other,) = set(cluster.nodes) - {primary, synchronous}
    wait_for(lambda: primary.status("/may-stop") == 200, "the set to settle")
    freeze(primary.pids)
    synchronous.kill_all()
    primary.kill_all()
    synchronous.prevent_start()
    carry_out(synchronous, printed(other, "systemctl start")[0])
    carry_out(other, printed(other, f"failover --candidate {other}")[0])
    carry_out(other, printed(other, "resume --one-disk")[0])
    assert writes_again(cluster) is other


def test_lost_majority(shared):
    primary = shared.wait_healthy()
    survivor, other = shared.standbys()
    voters = [server["name"] for server in survivor.rest("/raft")[1]["servers"]]  # in the order of the question
    primary.kill_all()
    other.kill_all()
    phrase = " ".join(name for name in voters if name != survivor.name) + " lost\n"
    carry_out(survivor, printed(survivor, "pgquorum takeover")[0], answers=phrase)
    assert writes_again(shared) is survivor


def test_primary_that_cannot_start(make_cluster):
    cluster = make_cluster().start()
    primary = cluster.wait_healthy()
    freeze(lambda: primary.backends("walsender"))
    for standby in cluster.standbys():
        primary.sql("drop table if exists filler")
        fall_behind(primary, standby)
    primary.prevent_start()
    primary.kill_postmaster()
    carry_out(primary, printed(primary, "failover")[0])
    assert writes_again(cluster) is not primary


def test_strict_mode_after_an_interrupted_rewind(make_cluster):
    cluster = make_cluster()
    for node in cluster.nodes:
        own_binaries(node, pg_rewind='echo "pg_rewind: need to copy 1 MB" >&2; sleep 0.2; exit 1\n')
    old = cluster.start().wait_healthy()
    cluster.wait_caught_up()
    freeze(lambda: old.backends("walsender"))
    old.sql("create table only_here ()")
    old.kill_all()
    primary = cluster.wait_primary(other_than=old)
    primary.sql("create table elsewhere ()")
    old.start()
    cluster.patch({"synchronous_mode": "quorum", "synchronous_mode_strict": True}, primary)
    next(node for node in cluster.nodes if node not in (old, primary)).stop()
    command, _ = printed(primary, f"reinit {old}")
    assert command in advice(primary, "commits_wait")
    carry_out(primary, command)
    writes_again(cluster)

    old.prevent_start()
    old.kill_postmaster()
    carry_out(primary, printed(primary, "edit-config")[0])
    writes_again(cluster)
