"""An agent refuses a peer that is older than the previous release, and names the two ways up."""

import re

from lab.features import releases
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.releases import LAST, TOO_OLD
from lab.host import init_cluster
from lab.processes import wait_for
from lab.story import step

REFUSED = f"refused by this node: its pgquorum is older than {LAST}"
WAYS_UP = f"Either upgrade every member to {LAST} first, one by one; or run `pgquorum pause`"


def old_cluster(make_cluster):
    """Returns it, and the present program."""
    cluster = make_cluster(size=0)
    present, cluster.binary = cluster.binary, releases.install(cluster, TOO_OLD)
    return init_cluster(lambda **_: cluster), present


def replace_agent(node, program):
    node.kill_agent()
    node.binary = program
    node.start()


def wait_refused(node, others):
    for other in others:
        line = f"peer {other.name} ({other.peer_address}) {REFUSED}. {WAYS_UP}"
        wait_for(lambda line=line: line in node.log(), f"{node} to refuse {other}")
        wait_for(lambda other=other: ("member_too_old", "wrong", other.name) in in_api(node), f"{other} to be named")
        wait_for(lambda other=other: "upgrade the node with the older one" in other.log(), f"{other} to learn why")


def test_a_member_that_has_skipped_a_release_harms_nobody_and_can_take_that_step(make_cluster):
    cluster, present = old_cluster(make_cluster)
    old, previous = cluster.binary, releases.install(cluster, LAST)
    primary, (standby, other) = cluster.wait_primary(), cluster.standbys()
    with cluster.writers() as writers:
        with step("a standby"):
            epoch = primary.epoch()
            replace_agent(standby, present)
            wait_refused(standby, [primary, other])
            assert WAYS_UP in in_api(standby)["member_refused", "wrong", standby.name]
            writers.wait_writes()
            assert primary.epoch() == epoch
            releases.use(standby, previous)
            cluster.settle()

        with step("the primary, whose lease the others end"):
            releases.use(standby, old)
            cluster.settle()
            replace_agent(primary, present)
            wait_refused(primary, [standby, other])
            cluster.wait_primary(other_than=primary)
            writers.wait_writes()
            replace_agent(primary, previous)
            cluster.settle()
    cluster.verify(writers)


def test_a_member_that_misses_the_upgrade_of_all_is_named(make_cluster):
    cluster, present = old_cluster(make_cluster)
    primary, (standby, late) = cluster.wait_primary(), cluster.standbys()
    with cluster.writers() as writers:
        with step("it is down"):
            cluster.cli("pause", "--wait")
            for node in cluster.nodes:
                node.stop()
            cluster.binary = present
            for node in (primary, standby):
                node.binary = present
                node.start()
            cluster.wait_healthy([primary, standby])
            cluster.cli("resume", node=primary)
            seen_everywhere(primary, "member_too_old", "wrong", late, f"last ran pgquorum {TOO_OLD}")
            assert [member for code, _, member in in_api(primary) if code == "member_too_old"] == [late.name]

        with step("it returns unchanged"):
            late.binary = releases.install(cluster, TOO_OLD)
            late.start()
            wait_refused(primary, [late])
            seen_everywhere(primary, "member_too_old", "wrong", late, "runs a pgquorum older than")
            writers.wait_writes()

        with step("it is upgraded"):
            replace_agent(late, present)
            cluster.settle()
            gone_everywhere(primary, "member_too_old")
            cluster.switchover(to=late)
            writers.wait_writes()
    cluster.verify(writers)


def test_the_pause_lasts_until_the_primary_is_upgraded_too(make_cluster):
    cluster, present = old_cluster(make_cluster)
    primary, standbys = cluster.wait_primary(), cluster.standbys()
    with cluster.writers() as writers:
        cluster.cli("pause", "--wait")
        for node in cluster.nodes:
            node.stop()
        cluster.binary = present
        for node in standbys:
            node.binary = present
        for node in cluster.nodes:
            node.start()
        wait_refused(standbys[0], [primary])
        refused = cluster.cli("resume", node=standbys[0], check=False)
        assert refused.returncode == 1 and f"its primary {primary.name} last ran pgquorum {TOO_OLD}" in refused.stdout
        assert standbys[0].rest("/config")[1]["pause"]

        replace_agent(primary, present)
        cluster.wait_healthy()
        gone_everywhere(primary, "member_too_old")
        cluster.cli("resume", "--wait")
        assert cluster.settle() is primary
        writers.wait_writes()
    cluster.verify(writers)


def test_a_primary_that_is_lost_in_the_pause_is_replaced_as_the_refusal_says(make_cluster):
    cluster, present = old_cluster(make_cluster)
    primary, standbys = cluster.wait_primary(), cluster.standbys()
    cluster.cli("pause", "--wait")
    for node in standbys:
        node.stop()
    primary.kill_all()
    cluster.binary = present
    for node in standbys:
        node.binary = present
        node.start()
    seen_everywhere(standbys[0], "member_too_old", "wrong", primary, f"last ran pgquorum {TOO_OLD}")
    refused = cluster.cli("resume", node=standbys[0], check=False)
    advice = re.search(r"`pgquorum (failover [^`]*)`", refused.stdout)[1].replace("NAME", standbys[0].name)
    cluster.cli(*advice.split(), "--force", node=standbys[0])
    cluster.cli("resume", node=standbys[0])
    assert cluster.wait_healthy(standbys) is standbys[0]
