"""The two promises of `site_mode`, and `switchover --site`, on clusters made by `init --site` and `join --site`."""

from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.procedures import application, assert_rows, ended, procedures, terminal
from lab.features.sites import hosts_in, join_site, site_cluster
from lab.features.slots import slots
from lab.processes import wait_for


def senders(node):
    return dict(node.sql("select application_name, sync_state from pg_stat_replication where state = 'streaming'"))


def wait_names(primary, names):
    """PostgreSQL uses this value, and the synchronous set lists its standbys."""
    def condition():
        value = primary.value("show synchronous_standby_names")
        members = primary.cluster.members(primary)
        listed = sorted(name for name, row in members.items() if row["role"].endswith("_standby"))
        if value != names or f"({','.join(listed)})" not in names:
            raise ValueError(value, listed)
        return True

    wait_for(condition, f"synchronous_standby_names = '{names}'")


def wait_relay(primary, site):
    """The one running member of the site that streams from the primary. The others stream from it."""
    def condition():
        members = {node.name: node for node in hosts_in(primary.cluster, site) if node.running()}
        (relay,) = members.keys() & senders(primary).keys()
        if senders(members[relay]).keys() != members.keys() - {relay} or senders(primary)[relay] != "async":
            raise ValueError(relay, senders(members[relay]))
        return members[relay]

    return wait_for(condition, f"one relay in site {site}")


def voters(node):
    return set(node.rest("/cluster")[1]["voters"])


def assert_nothing_wrong(node):
    assert [key for key in in_api(node) if key[1] == "wrong"] == []


def test_a_lost_site_loses_no_commit(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 2, "west": 2}, mode="synchronous", witness="")
    east1, east2, west1, west2 = cluster.databases()
    wait_names(east1, "ANY 2 (east2,west1,west2)")
    refused = cluster.cli("edit-config", "--force", "--set", "synchronous_mode=off", check=False)
    assert refused.returncode == 1 and "needs synchronous_mode" in refused.stdout + refused.stderr

    with application(cluster) as writers:
        writers.wait_writes(3)
        east1.kill_postmaster()
        assert cluster.wait_primary(other_than=east1) is east2
        wait_names(east2, "ANY 2 (east1,west1,west2)")
        wait_for(lambda: east2.rest("/may-stop")[0] == 200, "the cluster to be at rest")
        writers.wait_writes(3)

        east2.kill_all()
        east1.kill_all()
        assert cluster.wait_primary(other_than=east2) in (west1, west2)
        writers.wait_writes(3)
        east1.start()
        east2.start()
        primary = cluster.settle()
        wait_names(primary, f"ANY 2 (east1,east2,{west2.name if primary is west1 else west1.name})")
    assert_rows(cluster.databases(), writers)


def test_a_standby_site_and_the_way_there_and_back(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 2, "west": 1}, mode="standby", witness="")
    west2 = join_site(cluster, "west2", "west")
    east1, east2, west1 = (cluster.node(name) for name in ("east1", "east2", "west1"))
    assert "bootstrap from replica 'west1'" in west2.whole_log()
    wait_names(east1, "ANY 1 (east2)")
    assert wait_relay(east1, "west") is west1
    read_from = {"east2": (True,), "west1": (True,), "west2": (False,)}  # west2 needs its slot if west1 is lost
    wait_for(lambda: slots(east1, "active") == read_from and slots(west1, "active")["west2"] == (True,),
             "the slots to follow")

    for arguments, words in [(["--candidate", "west1"], "--site"),
                             (["--site", "west", "--scheduled", "in 2 hours"], "cannot be scheduled"),
                             (["--site", "north"], "no database host"),
                             (["--site", "west", "--candidate", "east2"], "not a member in that site")]:
        refused = cluster.cli("switchover", "--force", *arguments, check=False)
        assert refused.returncode == 1 and words in refused.stdout + refused.stderr
    assert procedures(east1) == []

    with application(cluster) as writers:
        writers.wait_writes(3)
        west1.kill_all()
        assert wait_relay(east1, "west") is west2
        west2.kill_all()
        refused = cluster.cli("switchover", "--force", "--site", "west", check=False)
        assert refused.returncode == 1 and "the site is unreachable" in refused.stdout
        writers.wait_writes(3)
        west1.start()
        west2.start()
        wait_relay(east1, "west")

        cluster.cli("switchover", "--force", "--site", "west", "--candidate", "west2")
        assert cluster.wait_primary() is west2
        assert voters(west2) == {"west1", "west2", "w1"}
        wait_names(west2, "ANY 1 (west1)")
        wait_relay(west2, "east")
        assert_nothing_wrong(west2)
        writers.wait_writes(3)

        cluster.cli("switchover", "--force", "--site", "east", node=west1)
        primary = cluster.wait_primary()
        assert primary in (east1, east2) and voters(primary) == {"east1", "east2", "w1"}
        wait_relay(primary, "west")
        assert_nothing_wrong(primary)
        writers.wait_writes(3)
    assert_rows(cluster.databases(), writers)


def test_an_asynchronous_cluster_moves_synchronously(make_cluster):
    cluster = site_cluster(make_cluster, {"east": 1, "west": 1}, mode="standby")
    east1, west1 = cluster.nodes
    configure(cluster, "-s", "synchronous_mode=off", "-p", "synchronous_standby_names=west1")
    seen_everywhere(east1, "own_synchronous_names", "risk", east1)
    refused = cluster.cli("switchover", "--force", "--site", "west", check=False)
    assert refused.returncode == 1 and "set by hand" in refused.stdout
    configure(cluster, "-p", "synchronous_standby_names=null")
    gone_everywhere(east1, "own_synchronous_names")

    with cluster.held_at("site_switchover.after_synchronize") as point:
        with terminal(east1, "switchover", "--force", "--site", "west"):
            point.reached()
        assert senders(east1) == {"west1": "quorum"}
        assert_nothing_wrong(east1)
    assert ended(west1, 2)[-1]["state"] == "succeeded"
    wait_for(lambda: west1.value("show synchronous_standby_names") == "", "asynchronous replication")
    assert cluster.settle() is west1
