"""A list of access rules that leaves out the members."""

from pathlib import Path

from lab.features.configuration import cli, configure, edit, send
from lab.host import init_cluster
from lab.processes import wait_for

SUBNET = "hostssl all all 10.1.0.0/16 scram-sha-256"


def test_a_new_cluster_keeps_the_members_rules(cluster):
    status, text = edit(cluster, pg_hba=[SUBNET, "host all,replication all all reject"])
    assert status == 0, text
    for node in cluster.nodes:
        wait_for(lambda: SUBNET in Path(node.data, "pg_hba.conf").read_text(), f"the rule on {node}")
        assert node.value("select auth_method from pg_hba_file_rules where user_name = '{postgres}'") == "peer"
    leader = cluster.switchover()
    leader.kill_all()
    cluster.wait_primary(other_than=leader)
    leader.start()
    cluster.settle()


def test_an_older_cluster_refuses_the_list(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    node, witness = cluster.nodes[0], cluster.nodes[-1]
    configure(cluster, "-s", "postgresql.agent_rules=null")
    before = node.rest("/config")[1]
    for options in ((), ("--dry-run",)):
        status, text = edit(cluster, *options, pg_hba=[SUBNET])
        assert status == 1 and "would refuse the login for replication" in text and "--no-check" in text, text
    change = {"postgresql": {"pg_hba": [SUBNET]}}
    for member, method in ((node, "PATCH"), (node, "PUT"), (witness, "PATCH")):
        status, text = send(member, method, change)
        assert status == 400 and "no_check=true" in text, text
    assert node.rest("/config")[1] == before

    status, text = edit(cluster, "--no-check", pg_hba=["local all all scram-sha-256", "host all all all scram-sha-256"])
    assert status == 0, text
    configure(cluster, "-s", "postgresql.agent_rules=true")
    cluster.switchover()
    status, text = cli(cluster, "edit-config", "--force", "-s", "postgresql.agent_rules=false")
    assert status == 1 and "would refuse the login" in text, text
