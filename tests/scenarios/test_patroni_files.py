"""Clusters with hand-written files in Patroni's format, asynchronous replication, and an API without a password."""

import json
from pathlib import Path

import yaml

from lab import steps
from lab.cluster import BOOTSTRAP_ADDS, PASSWORD
from lab.features.configuration import configure
from lab.features.replicas import CALLER, arrives, follows, leads
from lab.features.scripts import sql
from lab.features.watchdog import watchdog_of
from lab.plain_postgres import PlainPostgres
from lab.processes import environment, run, wait_for
from lab.story import SOME, taken_over, under_load, unnoticed


def test_new_cluster(make_cluster):
    cluster = make_cluster(ttl=30).start()
    under_load(
        cluster,
        three_empty_nodes_have_become_one_cluster,
        patronis_programs_are_links,
        the_api_changes_the_configuration,
        the_api_restarts_and_recreates_a_standby,
        the_api_switches_over,
        steps.postgresql_crashes_under_load,
        steps.the_primary_is_stopped,
        steps.the_owner_fails_over,
    )


def three_empty_nodes_have_become_one_cluster(cluster, leader, writers):
    standbys = cluster.standbys()
    assert len({node.system_id() for node in cluster.nodes}) == 1 and leader.epoch() == 1
    assert not [line for node in cluster.nodes for line in node.complaints()], "nothing has disturbed this start"
    for node in cluster.nodes:
        for other in cluster.nodes:
            # On a busy machine a node may be silent for so long that it is dialled anew, and that is a loss.
            silent = any(f"peer {node} ({node.peer_address}): connection {how}" in other.log()
                         for how in ("replaced after silence", "renewed"))
            assert silent or f"peer {other} ({other.peer_address}): connection lost: the other end" not in node.log()
    active = leader.sql("select slot_name from pg_replication_slots where active order by 1")
    assert active == [(node.name,) for node in standbys]
    assert leader.value("show synchronous_standby_names") == ""
    assert [standbys[0].status(path) for path in ("/async", "/sync", "/quorum")] == [200, 503, 503]


def patronis_programs_are_links(cluster, leader, writers):
    patroni, patronictl = (Path(cluster.directory, name) for name in ("patroni", "patronictl"))
    for link in (patroni, patronictl):
        link.symlink_to(cluster.binary)
    assert run([patroni, "--version"]).stdout.startswith("patroni 5.")
    run([patroni, "--validate-config", leader.config_path])
    run([patroni, "-i", leader.config_path, "--validate-config"])
    assert yaml.safe_load(run([patroni, "--generate-sample-config"]).stdout)["bootstrap"]["dcs"]["ttl"]
    assert run([patronictl, "-c", leader.config_path, "list", "-f", "json"]).stdout.startswith("[{")
    assert "Leader" in run([patronictl, "-d", f"127.0.0.1:{leader.rest_port}", "list"]).stdout
    same = run([patroni], env=environment(PATRONI_CONFIGURATION=Path(leader.config_path).read_text()), check=False)
    assert same.returncode == 1 and leader.raft in same.stdout + same.stderr
    assert "Config is empty." in run([patroni], check=False).stderr

    dsn = f"host={leader.address} port={leader.pg_port} user=postgres dbname=postgres"
    generated = cluster.cli("generate-config", "--dsn", dsn, input=f"{PASSWORD}\n")
    config = yaml.safe_load(generated.stdout)
    assert "Password: " in generated.stderr
    assert (config["scope"], config["postgresql"]["data_dir"]) == (cluster.scope, leader.data)
    assert config["postgresql"]["pg_hba"] == leader.config()["postgresql"]["pg_hba"]
    assert config["bootstrap"]["dcs"]["postgresql"]["parameters"]["shared_buffers"] == "16MB"


def the_api_changes_the_configuration(cluster, leader, writers):
    cluster.patch({"mine": {"a": True}, "postgresql": {"parameters": {"work_mem": "5MB"}}}, node=cluster.standbys()[0])
    for node in cluster.nodes:
        wait_for(lambda: node.value("show work_mem") == "5MB", f"work_mem on {node}")
    cluster.patch({"mine": None})
    assert leader.rest("/config", "PATCH", {"ttl": "soon"})[0] == 400
    config = leader.rest("/config")[1]
    assert config["ttl"] == cluster.ttl and "mine" not in config
    standby = cluster.standbys()[0]
    assert standby.stop() == 0
    Path(standby.data, "patroni.dynamic.json").write_text('{"ttl": 99}')  # only a bootstrap reads it
    standby.start()
    for node in cluster.nodes:
        path = Path(node.data, "patroni.dynamic.json")
        wait_for(lambda: json.loads(path.read_text()) == config, f"patroni.dynamic.json of {node}")
        assert path.stat().st_mode & 0o777 == 0o600


def the_api_restarts_and_recreates_a_standby(cluster, leader, writers):
    standby = cluster.standbys()[0]
    before, same_data = standby.postmaster(), standby.watch_data()
    with unnoticed(leader, writers):
        assert standby.rest("/reload", "POST", {}) == (202, "reload scheduled")
        assert standby.rest("/restart", "POST", {}, timeout=60) == (200, "restarted successfully")
    assert standby.postmaster() != before
    assert leader.rest("/reinitialize", "POST", {}) == (503, "I am the leader, can not reinitialize")
    assert standby.rest("/reinitialize", "POST", {}, timeout=60) == (200, "reinitialize started")
    wait_for(lambda: not same_data(), "a new base backup")


def the_api_switches_over(cluster, leader, writers):
    """There by a request to the leader, and back by one to a standby."""
    first, second, timeline = leader, cluster.standbys()[0], leader.timeline()
    for body, answer in (
        ({"candidate": second.name}, (400, "Switchover could be performed only from a specific leader")),
        ({"leader": second.name, "candidate": first.name}, (412, "leader name does not match")),
        ({"leader": first.name, "candidate": "nobody"}, (412, "candidate does not exists")),
        ({"leader": first.name, "candidate": first.name}, (400, "Switchover target and source are the same")),
    ):
        assert first.rest("/switchover", "POST", body, timeout=60) == answer
    assert first.rest("/failover", "POST", {"leader": first.name}) == (
        400, "Failover could be performed only to a specific candidate")
    for old, new in ((first, second), (second, first)):
        answer = first.rest("/switchover", "POST", {"leader": old.name, "candidate": new.name}, timeout=60)
        assert answer == (200, f'Successfully switched over to "{new}"')
        assert taken_over(old, writers, "switchover") is cluster.settle() is new
    assert first.timeline() == timeline + 2
    rows = wait_for(lambda: first.rest("/history")[1][1:], "both lines of history")
    assert [(len(row), row[0], row[2]) for row in rows] == [(5, timeline + 1, "no recovery target specified")]


def test_adopted_cluster(make_cluster):
    """A primary and its standby run without an agent, as Patroni leaves them. Neither is restarted."""
    cluster = make_cluster(size=2)
    first, second = (PlainPostgres(node.directory, node.pg_port) for node in cluster.nodes)
    first.create()
    first.start("wal_log_hints=on")
    sql(first, f"alter role postgres password '{PASSWORD}'",
        f"create role replicator login replication password 'replication {PASSWORD}'",
        f"create role rewind_user login superuser password 'rewind {PASSWORD}'")
    second.clone(first)
    second.start("wal_log_hints=on")
    found = {"ttl": 30, "loop_wait": 2, "postgresql": {"parameters": {"work_mem": "5MB"}}, "mine": [True]}
    for node in cluster.nodes:
        path = Path(node.data, "patroni.dynamic.json")
        path.write_text(json.dumps(found | {"pause": True}))
        cluster.give(path)
    before = [node.postmaster() for node in cluster.nodes]
    leader = cluster.start().settle()
    assert leader is cluster.nodes[0] and [node.postmaster() for node in cluster.nodes] == before
    assert leader.rest("/config")[1] == BOOTSTRAP_ADDS | found
    wait_for(lambda: leader.value("show work_mem") == "5MB", "the parameter of patroni.dynamic.json")

    leader = cluster.switchover()  # the adopted server has no pgquorum.epoch, by which the writes are checked
    cluster.site = make_cluster(size=1, ttl=30, scope="second",
                                dcs={"standby_cluster": {"host": "127.0.0.1", "port": leader.pg_port}})
    under_load(
        cluster,
        the_primary_arms_a_watchdog,
        a_standby_cluster_follows,
        it_is_promoted_and_follows_again,
    )


def the_primary_arms_a_watchdog(cluster, leader, writers):
    """It is disarmed in pause."""
    device = watchdog_of(leader)
    try:
        leader.extra = {"watchdog": {"mode": "required", "driver": device.driver, "device": device.path,
                                     "safety_margin": 5}}
        leader.write_config()
        cluster.cli("reload", leader.name, "--force")
        device.hears("Ctimeout=25\n1")
        wait_for(lambda: "the watchdog is armed, with a timeout of 25 s" in cluster.cli("doctor", check=False).stdout,
                 "doctor to show the watchdog")
        configure(cluster, "-s", "ttl=40")
        device.hears("Ctimeout=35\n1")
        cluster.cli("pause", "--wait")
        device.hears("V")
        cluster.cli("resume", "--wait")
        device.hears("1")
        leader.extra = {}
        leader.write_config()
        cluster.cli("reload", leader.name, "--force")
        device.hears("V")
    finally:
        device.close()


def a_standby_cluster_follows(cluster, leader, writers):
    site, (node,) = cluster.site, cluster.site.nodes
    node.extra = {"restapi": CALLER}
    node.write_config()
    assert leads(site.start()) is node
    follows(node, leader)
    arrives(leader, node, "from the first site")
    assert node.status("/primary") == 503 and node.rest("/patroni")[1]["role"] == "standby_leader"
    assert "Standby Leader" in site.cli("list").stdout


def it_is_promoted_and_follows_again(cluster, leader, writers):
    """What it has written meanwhile is rewound."""
    site, (node,) = cluster.site, cluster.site.nodes
    site.cli("promote-cluster", "--force")
    site.wait_primary().sql("create table own ()")
    site.cli("demote-cluster", "--force", "--host", "127.0.0.1", "--port", leader.pg_port)
    leads(site)
    arrives(leader, node, "after the demotion")
    assert node.value("select to_regclass('own') is null")


def test_failsafe(make_cluster):
    """Only a witness votes. The lease is the subject."""
    cluster = make_cluster(names=["w1"], ttl=5, dcs={"failsafe_mode": True})
    cluster.node("w1").verb = "witness"
    for name in ("n1", "n2"):
        cluster.add_node(name, raft={"voter": False})
    under_load(cluster.start(), the_primary_goes_on_without_the_voter)


def the_primary_goes_on_without_the_voter(cluster, leader, writers):
    witness, *databases = cluster.nodes
    wait_for(lambda: all(set(node.rest("/failsafe")[1]) == {"n1", "n2"} for node in databases), "the record")
    assert "patroni_failsafe_member{" in leader.rest("/metrics")[1]
    assert leader.rest("/state")[1][f"members/{leader}"]["raft_role"] == "nonvoter"
    with unnoticed(leader, writers):
        witness.kill_all()
        wait_for(lambda: leader.rest("/cluster")[1]["age_ms"] > 2000 * cluster.ttl, "two leases without the voter")
        writers.wait_writes(SOME)
        for node in databases:
            assert node.rest("/patroni")[1]["failsafe_mode_is_active"]
            answer = cluster.cli("restart-agent", "--supervised", "--timeout", "1", node=node, check=False)
            assert answer.returncode == 1 and "failsafe mode is active" in answer.stderr and node.running()
        witness.start()
        wait_for(lambda: "failsafe_mode_is_active" not in leader.rest("/patroni")[1], "the end of failsafe mode")
    cluster.patch({"failsafe_mode": None}, node=leader)
    wait_for(lambda: [node.status("/failsafe") for node in databases] == [502, 502], "the record to be dropped")
