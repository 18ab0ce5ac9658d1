"""What sites do without a `site_mode`, and what Patroni 5's scripts read of them."""

import json
from datetime import UTC, datetime, timedelta

from lab.features.releases import LAST, install, use
from lab.features.replicas import reinit
from lab.processes import run, wait_for


def labelled(make_cluster, **options):
    """n1 leads. It and n3 are in the east, and n2, which has the highest priority, is in the west."""
    cluster = make_cluster(ttl=10, **options)
    for node, site in zip(cluster.nodes, ("east", "west", "east"), strict=True):
        node.extra = {"site": site, "tags": {"failover_priority": 2 if site == "west" else 1}}
        node.write_config()
    if (leader := cluster.start().settle()) is not cluster.nodes[0]:
        cluster.cli("switchover", "--force", "--candidate", "n1", node=leader)
    assert cluster.settle() is cluster.nodes[0]
    return cluster


def switch(leader, **body):
    return leader.rest("/switchover", "POST", {"leader": leader.name, **body}, timeout=30)


def test_switchover_to_a_site(make_cluster):
    cluster = labelled(make_cluster)
    n1, n2, n3 = cluster.nodes
    assert n2.rest("/patroni")[1]["site"] == "west"
    header, *rows = (line.split("\t") for line in cluster.cli("list", "-f", "tsv").stdout.splitlines())
    assert header[:3] == ["Cluster", "Site", "Member"] and [row[1] for row in rows] == ["east", "west", "east"]
    listed = json.loads(cluster.cli("list", "-e", "--site", "east", "-f", "json").stdout)
    assert [(row["Site"], row["Member"]) for row in listed] == [("east", "n1"), ("east", "n3")]
    assert "| Site | Member |" in cluster.cli("list").stdout

    assert switch(n1, site="north") == (412, "switchover is not possible: can not find members in site north")
    assert switch(n1, site=5)[0] == switch(n1, site="x" * 63)[0] == 400
    for words, refusal in [(["--site", "north"], "Site north does not exist"),
                           (["--site", "west"], "specific candidate"),
                           (["--site", "west", "--candidate", "n3"], "not in site west")]:
        assert refusal in cluster.cli("failover", "--force", *words, check=False).stderr

    with cluster.writers() as writers:
        assert switch(n1, site="west") == (200, 'Successfully switched over to "n2"')
        assert cluster.settle() is n2
        assert switch(n2, site="west")[0] == 412  # it has no other member
        assert switch(n2, site="west", candidate="n3") == (200, 'Successfully switched over to "n3"')
        assert cluster.settle() is n3
        cluster.cli("switchover", "--force", "--site", "east")
        assert cluster.settle() is n1

        cluster.cli("switchover", "--force", "--site", "west", "--scheduled", "in 2 hours")
        assert n1.rest("/cluster")[1]["scheduled_switchover"]["to"] == "site west"
        soon = datetime.now(UTC) + timedelta(seconds=3)
        assert switch(n1, site="west", scheduled_at=soon.isoformat())[0] == 202
        assert cluster.wait_primary(other_than=n1) is n2
        cluster.settle()
        writers.wait_writes()
    cluster.verify(writers)


def test_the_own_site_is_preferred(make_cluster):
    cluster = labelled(make_cluster)
    n1, n2, n3 = cluster.nodes
    n1.sql("checkpoint")
    cluster.wait_caught_up()
    n1.kill_all()
    ends = {node.value("select pg_last_wal_receive_lsn()") for node in (n2, n3)}
    assert len(ends) == 1, "the standbys are not equally advanced, so nothing is tested"
    assert cluster.wait_primary(other_than=n1) is n3
    n1.start()
    cluster.switchover(to=n2)
    reinit(cluster, n1)
    assert "from replica 'n3'" in n1.log()


def test_promoted(make_cluster):
    cluster = labelled(make_cluster, dcs={"promotion_timeout": 300})
    n1, n2, n3 = cluster.nodes
    released = install(cluster, LAST)

    def role_in_list(program):
        rows = json.loads(run([program, "-c", n3.config_path, "list", "-f", "json"]).stdout)
        return next(row["Role"] for row in rows if row["Member"] == "n2")

    with n2.held_at("promote.before_promote") as point:
        soon = datetime.now(UTC) + timedelta(seconds=3)
        assert switch(n1, candidate="n2", scheduled_at=soon.isoformat())[0] == 202
        point.reached()
        wait_for(lambda: cluster.members(n3)["n2"]["role"] == "promoted", "the role")
        assert role_in_list(cluster.binary) == "Promoted" and role_in_list(released) == "Leader"
        for program in (cluster.binary, released):
            assert f"port={n2.pg_port}" in run([program, "-c", n3.config_path, "dsn", "-r", "leader"]).stdout
    assert cluster.settle() is n2 and role_in_list(cluster.binary) == "Leader"


def test_a_leader_of_the_last_release_gets_no_site(make_cluster):
    cluster = labelled(make_cluster)
    leader = cluster.nodes[0]
    present = leader.rest("/state")[1]["members/n1"]["version"]
    use(leader, install(cluster, LAST))
    wait_for(lambda: leader.rest("/state")[1]["members/n1"]["version"] != present, "its record")
    assert cluster.settle() is leader
    when = (datetime.now(UTC) + timedelta(hours=1)).isoformat()
    result = run([cluster.binary, "-c", leader.config_path, "switchover", "--site", "west", "--force",
                  "--scheduled", when], check=False)
    assert result.returncode == 1 and "add --candidate" in result.stderr
    assert "scheduled_switchover" not in leader.rest("/cluster")[1]
