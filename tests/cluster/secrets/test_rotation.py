"""A reload applies secrets and certificates without a failover, and reports what it cannot apply."""

import os
import re
import signal
import ssl
import time
from pathlib import Path

from lab import checkers
from lab.cluster import PASSWORD
from lab.features.certificates import Authority
from lab.processes import run, wait_for

ACCEPTED = "every connected member accepts the reloaded Raft credentials"
DAY = 86400


def reload(node, outcome="reloaded the configuration"):
    before = node.log().count(outcome)
    node.write_config()
    node.process.send_signal(signal.SIGHUP)
    wait_for(lambda: node.log().count(outcome) > before, f"{node} to log '{outcome}'")


def rotate(cluster, raft):
    """One step of a rotation. Each node must be able to reach the others before the next one is reloaded."""
    for node in cluster.nodes:
        node.extra = {"raft": raft(node)}
        reload(node, ACCEPTED)


def restart_agent(cluster, node):
    """It reads its file at the start, and the others must accept it with what they have reloaded."""
    node.kill_agent()
    node.start()
    cluster.wait_healthy()


def metric(node, name):
    """By the label `setting`, which is "" for a metric without it."""
    found = re.findall(rf'^{name}{{.*?(?:setting="(.*?)")?}} (\d+)$', node.rest("/metrics")[1], re.M)
    return {setting: int(value) for setting, value in found}


def days_left(node):
    expiry = metric(node, "pgquorum_certificate_expiry_timestamp_seconds")
    return {setting: round((at - time.time()) / DAY) for setting, at in expiry.items()}


def verify_undisturbed(cluster, writers, leader, epoch, begun):
    writers.wait_writes(20)
    ended = time.monotonic()
    assert cluster.wait_healthy() is leader and leader.epoch() == epoch
    cluster.verify(writers)
    assert not checkers.unacknowledged(writers.history, begun, ended)


def test_secret_rotation(make_cluster):
    old, new = "raft " + PASSWORD, "the next secret of the test"
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    epoch = leader.epoch()
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        begun = time.monotonic()

        leader.extra = {"raft": {"password": "a typing error"}}
        reload(leader, "the reloaded Raft credentials do not work")
        assert metric(leader, "pgquorum_raft_credentials_failing") == {"": 1}
        assert f"{leader.name}: a new connection to " in cluster.doctor()

        rotate(cluster, lambda node: {"password": old, "accepted_password": new})
        assert metric(leader, "pgquorum_raft_credentials_failing") == {"": 0}
        rotate(cluster, lambda node: {"password": new, "accepted_password": old})
        rotate(cluster, lambda node: {"password": new})
        restart_agent(cluster, cluster.standbys()[0])

        late = cluster.add_node("n4")
        late.start()
        wait_for(lambda: "peer does not know the shared secret" in leader.log(), "the old secret to be refused")
        cluster.drop_node(late)
        verify_undisturbed(cluster, writers, leader, epoch, begun)
    assert not any(new in node.whole_log() for node in cluster.nodes)


def test_ca_rotation(make_cluster):
    cluster = make_cluster()
    old, new = Authority(cluster, "old"), Authority(cluster, "new", days=400)
    both = Path(cluster.directory, "both.crt")
    both.write_text(Path(old.certificate).read_text() + Path(new.certificate).read_text())
    cluster.give(both)
    first = {node: old.section(node.name) for node in cluster.nodes}
    second = {node: new.section(node.name) for node in cluster.nodes}
    for node in cluster.nodes:
        node.extra = {"raft": first[node]}
        node.write_config()
    leader = cluster.start().wait_healthy()
    epoch, standby = leader.epoch(), cluster.standbys()[0]
    assert days_left(leader) == {"raft.certfile": 2, "raft.cafile": 2}
    assert f"{leader.name}: the certificate in raft.cafile expires on " in cluster.doctor()
    with cluster.writers(each=False) as writers:
        writers.wait_writes(20)
        begun = time.monotonic()

        leader.extra = {"raft": first[standby]}
        reload(leader, f"not reloaded: raft.certfile is for '{standby.name}'")
        leader.extra = {"raft": {**first[leader], "keyfile": second[leader]["keyfile"]}}
        reload(leader, "not reloaded: cannot read the key")
        leader.extra = {"raft": {**second[leader], "cafile": str(both)}}  # before the others trust its CA
        reload(leader, "the reloaded Raft credentials do not work")

        rotate(cluster, lambda node: {**first[node], "cafile": str(both)})
        rotate(cluster, lambda node: {**second[node], "cafile": str(both)})
        assert days_left(leader) == {"raft.certfile": 400, "raft.cafile": 2}
        rotate(cluster, lambda node: second[node])
        restart_agent(cluster, standby)
        verify_undisturbed(cluster, writers, leader, epoch, begun)
    assert days_left(leader) == {"raft.certfile": 400, "raft.cafile": 400}
    wait_for(lambda: "expires on" not in cluster.doctor(), "every member to report its new certificates")


def test_reload_names_what_it_cannot_apply(make_cluster):
    cluster = make_cluster(size=1).start()
    node = cluster.wait_healthy()
    elsewhere = os.path.join(node.directory, "elsewhere")
    node.extra = {"raft": {"heartbeat": "100ms", "data_dir": elsewhere}, "tags": {"colour": "red"}}
    for _ in range(2):  # the keys are compared with the running values, not with the previous file
        reload(node, "except what needs a restart of pgquorum: raft.data_dir, raft.heartbeat")
    assert node.rest("/patroni")[1]["tags"] == {"colour": "red"}
    assert "raft.data_dir, raft.heartbeat" in cluster.doctor()

    node.extra = {"namespace": "/other"}
    reload(node, "not reloaded: a change of namespace needs a restart")
    assert metric(node, "pgquorum_reload_failed") == {"": 1}
    assert "its last reload was refused" in cluster.doctor()

    node.extra = {}
    reload(node)
    assert not {"reload_failed", "agent_restart_keys"} & node.rest("/patroni")[1]["pgquorum"].keys()


def test_patronis_metric_of_the_api_certificate(make_cluster):
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    name = "patroni_restapi_certificate_expiry"
    cluster.start().wait_healthy()
    assert metric(node, name) == {}
    files = Authority(cluster, "api", days=40).issue("n1", node.address)
    node.extra = {"restapi": {**files, "allow_http": True}}
    node.write_config()
    assert node.rest("/reload", "POST", {})[0] == 202
    printed = run(["openssl", "x509", "-noout", "-enddate", "-in", files["certfile"]]).stdout
    end = ssl.cert_time_to_seconds(printed.strip().removeprefix("notAfter="))
    wait_for(lambda: metric(node, name) == {"": end}, "the certificate's end")


def test_expiry_of_postgresql_and_api_certificates(make_cluster):
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    soon, late = Authority(cluster, "soon"), Authority(cluster, "late", days=400)
    server, renewed = soon.section("server"), late.section("server")
    parameters = {"ssl": "on", "ssl_cert_file": server["certfile"], "ssl_key_file": server["keyfile"]}
    node.extra = {
        "postgresql": {
            "parameters": {**parameters, "ssl_ca_file": late.certificate},
            "authentication": {"replication": {"sslrootcert": soon.certificate}},
        }
    }
    node.write_config()
    cluster.start().wait_healthy()
    wanted = {"ssl_cert_file": 2, "ssl_ca_file": 400, "postgresql.authentication.replication.sslrootcert": 2}
    wait_for(lambda: days_left(node) == wanted, "the certificates of PostgreSQL")

    for name in ("certfile", "keyfile"):
        os.replace(renewed[name], server[name])
    assert "the certificate in ssl_cert_file expires on " in cluster.doctor()
    node.sql("select pg_reload_conf()")
    wait_for(lambda: days_left(node)["ssl_cert_file"] == 400, "the renewed certificate")

    api = soon.section("api")
    run(["openssl", "x509", "-in", api["certfile"], "-key", api["keyfile"], "-days", "-1", "-out", api["certfile"]])
    node.extra["restapi"] = {"certfile": api["certfile"], "keyfile": api["keyfile"]}
    node.extra["ctl"] = {"insecure": True}
    reload(node)
    wait_for(lambda: re.search("wrong .* restapi.certfile expired on ", cluster.doctor()), "the expired certificate")
