"""`doctor`, GET /findings and the metric agree, without a browser. test_findings.py has many more states."""

from lab.features.findings import gone_everywhere, in_api, in_doctor, seen_everywhere
from lab.processes import wait_for


def test_findings_reach_every_member_and_none_is_guessed(make_cluster):
    cluster = make_cluster(ttl=10, dcs={"synchronous_mode": "quorum"}).start()
    leader = cluster.wait_healthy()
    standby, other = cluster.standbys()

    standby.extra = {"namespace": "/other"}
    standby.write_config()
    cluster.cli("reload", standby.name, "--force", node=leader)
    seen_everywhere(other, "reload_failed", "risk", standby)
    standby.extra = {}
    standby.write_config()
    cluster.cli("reload", standby.name, "--force", node=leader)
    gone_everywhere(other, "reload_failed")

    for node in cluster.nodes:
        node.kill_all()
    standby.start()
    seen_everywhere(standby, "no_majority", "wrong", standby, "Missing: n")
    wait_for(lambda: len(cluster.members(standby)) == 3, "the last known members")
    assert cluster.members(standby)[leader.name]["state"] == "unreachable"
    assert all(node.name in cluster.cli("list", node=standby).stdout for node in cluster.nodes)
    guesses = {"asynchronous", "no_standby", "no_successor", "too_few_voters", "member_unreachable"}
    assert not guesses & {code for code, _, _ in (*in_api(standby), *in_doctor(standby))}
    assert "replication" not in standby.rest("/explain")[1]
