"""Records the answers that test_recorded_answers.py replays. No test run collects this file; name it to pytest."""

from lab.features import recordings
from lab.features.backups import UNSCHEDULED, backup, new_directory
from lab.features.patroni_cluster import Patroni
from lab.features.sites import join_site
from lab.host import init_cluster
from lab.processes import run, wait_for

LATER = "2099-01-01T00:00:00+00:00"


def row(node, name):
    return next(member for member in node.rest("/cluster")[1]["members"] if member["name"] == name)


def test_record_pgquorum(make_cluster):
    """Of the program that PGQUORUM_BINARY names."""
    cluster = init_cluster(make_cluster, size=2)
    n1, n2 = cluster.nodes
    version = run([cluster.binary, "--version"]).stdout.split()[1]
    moments = {}

    def record(name):
        moments[name] = recordings.record(cluster)
        recordings.save(version, moments)

    record("two_hosts")
    for node in (n1, n2):
        node.edit({"site": "east"})
    wait_for(lambda: all("site" in row(node, name) for node in (n1, n2) for name in ("n1", "n2")), "the sites")
    n3 = join_site(cluster, "n3", "west")
    witness = join_site(cluster, "w1", "east", witness=True)
    cluster.settle()
    record("sites")

    backup(cluster, "setup", "--repository", str(new_directory(cluster)), *UNSCHEDULED)
    if cluster.settle() is not n1:
        cluster.switchover(to=n1)
    n2.edit({"tags": {"clonefrom": True, "failover_priority": 1, "rack": "a 1"}})
    n3.edit({"tags": {"nofailover": True, "nosync": True, "noloadbalance": True, "replicatefrom": "n2"}})
    cluster.cli("edit-config", "--force", "-p", "max_files_per_process=999", "-s", "slots.feed.type=physical")
    wait_for(lambda: row(n1, "n2").get("pending_restart") and "tags" in row(n1, "n3"), "the tags and the parameter")
    cluster.cli("restart", "n2", "--scheduled", LATER, "--pg-version", "99.1", "--force")
    cluster.cli("switchover", "--candidate", "n2", "--scheduled", LATER, "--force")
    record("scheduled")
    cluster.cli("flush", "switchover", "--force")

    cluster.cli("restore", "--to", "latest", "--new-directory", "--force", limit=300, check=False)
    record("restore")
    cluster.cli("restore", "cancel", "--force", limit=300, check=False)

    cluster.cli("pause", "--wait")
    n3.kill_postmaster()
    wait_for(lambda: row(n1, "n3")["state"] not in ("running", "streaming", "unknown"), "the end of n3's server")
    record("paused")
    n3.prevent_start()
    cluster.cli("resume", "--wait")
    n2.kill_all()
    wait_for(lambda: row(n1, "n2")["state"] == "unreachable", "the loss of n2")
    record("standbys_lost")

    n1.kill_all()
    wait_for(lambda: not n3.rest("/cluster")[1]["quorum"] and row(n3, "n1")["state"] == "unreachable", "no quorum")
    record("primary_lost")
    witness.kill_all()
    n3.kill_all()
    n2.start()
    wait_for(lambda: n2.status("/raft") == 200 and n2.rest("/cluster")[1]["members"], "the agent of n2")
    record("alone")


def test_record_patroni(make_cluster):
    cluster = make_cluster(size=2)
    n1, n2 = cluster.nodes
    n2.extra = {"tags": {"nofailover": True, "rack": "a 1"}}
    n2.write_config()
    with Patroni(cluster, {"ttl": 20, "loop_wait": 1, "retry_timeout": 8}) as patroni:
        patroni.bootstrap()
        moments = {"healthy": recordings.record(cluster)}
        patroni.ctl("pause", "--wait")
        n2.kill_postmaster()
        wait_for(lambda: row(n1, "n2")["state"] == "stopped", "the end of n2's server")
        moments["paused"] = recordings.record(cluster)
    recordings.save("patroni", moments)
