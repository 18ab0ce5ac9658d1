"""What follows from the secret, and `pgquorum container new-secret` for a stopped cluster whose secret is lost."""

import contextlib
import re
from pathlib import Path

import psycopg2
import pytest
import yaml

from lab.backends.containers import Container, Containers, needs_namespaces, settled_three, wait_logged
from lab.processes import run, wait_for

pytestmark = needs_namespaces
IN_EFFECT = "The new secret is in effect"


def run_to_end(node, *words, code=0, **variables):
    """A container of its own on the member's volume. Returns its output."""
    node.words, node.environ = (*Container.words, *words), variables
    node.start()
    assert node.wait_exit() == code, node.log()
    node.words, node.environ = Container.words, {}
    return node.log()


def replace_secret(cluster, secret):
    Path(cluster.directory, "secret").write_text(secret)


def agents_password(node):
    config = yaml.safe_load((node.volume / "config/pgquorum.yml").read_text())
    return config["postgresql"]["authentication"]["superuser"]["password"]


def rules(node):
    return Path(node.data, "pg_hba.conf").read_text()


def wait_in_effect(cluster, nodes, usual_rules):
    for node in nodes:
        wait_logged(node, IN_EFFECT)
        wait_for(lambda: rules(node) == usual_rules, f"the usual rules of {node}")
    return cluster.wait_healthy(nodes)


def end_of_certificate(node):
    shown = run(["openssl", "s_client", "-starttls", "postgres", "-connect", f"{node.address}:{node.pg_port}"], False)
    return re.findall(r"NotAfter: .* (\d+) GMT", shown.stdout)


def test_a_start_does_not_choose_the_certificates_lifetime(make_cluster):
    """Each start issues a certificate anew, from an authority that always lasts. Earlier releases lack the setting."""
    cluster = make_cluster(kind=Containers, size=1, PGQUORUM_SETTINGS="bootstrap: {dcs: {lasting_certificates: false}}")
    (node,) = cluster.start().nodes
    cluster.wait_primary()
    assert int(*end_of_certificate(node)) < 9999

    node.cli("edit-config", "--force", "-s", "lasting_certificates=true")
    wait_for(lambda: end_of_certificate(node) == ["9999"], "a lasting certificate")
    node.cli("edit-config", "--force", "-s", "lasting_certificates=false")
    node.stop()
    node.start()
    cluster.wait_primary()
    assert end_of_certificate(node) == ["9999"]


def test_a_reissued_certificate_has_the_further_names(make_cluster):
    """The agent's lasting certificate replaces the one of each start, and outlives it."""
    cluster = make_cluster(kind=Containers, size=1, PGQUORUM_TLS_NAMES="first.test")
    (node,) = cluster.start().nodes

    def is_verified_as(name):
        with contextlib.suppress(psycopg2.OperationalError):
            authority = node.volume / "config/postgresql-ca.crt"
            node.connect(host=name, hostaddr=node.address, sslmode="verify-full", sslrootcert=authority).close()
            return True

    cluster.wait_primary()
    wait_for(lambda: end_of_certificate(node) == ["9999"], "a lasting certificate")
    assert is_verified_as("first.test")

    most = [f"name{number}.test" for number in range(58)]
    cluster.variables["PGQUORUM_TLS_NAMES"] = ",".join(most)
    node.stop()
    node.start()
    wait_for(lambda: is_verified_as(most[-1]), "the new names")
    assert is_verified_as(most[0]) and not is_verified_as("first.test")
    assert end_of_certificate(node) == ["9999"]


def test_a_lost_secret_loses_no_commit(make_cluster):
    """All members have crashed, and two of them as primaries."""
    cluster = settled_three(make_cluster)
    cluster.nodes[0].cli("edit-config", "--force", "-s", "synchronous_mode_strict=true")
    former = cluster.settle()
    others = cluster.standbys()
    usual_rules, lost_password = rules(former), agents_password(former)
    with cluster.writers(each=False) as writers:
        writers.wait_writes()
        former.kill_all()
        cluster.wait_healthy(others)
        writers.wait_writes()
        for node in others:
            node.kill_all()

        assert "already has the secret" in run_to_end(former, "new-secret")
        replace_secret(cluster, "a second secret, because the first one is lost")
        assert "Correct PGQUORUM_SCOPE" in run_to_end(former, "new-secret", code=1, PGQUORUM_SCOPE="other")
        assert "`pgquorum container new-secret`" in run_to_end(former, code=1)
        for node in cluster.nodes:
            assert f"{node.name} takes the new secret" in run_to_end(node, "new-secret")
        mistyped = "a second secret, because the first one is lots"
        assert "put the former value back" in run_to_end(former, code=1, PGQUORUM_SECRET=mistyped)

        # The outdated primary starts first, and crashes again. It returns when the others have finished.
        former.start()
        wait_for(lambda: former.healthy("alive"), "its agent")
        former.kill_all()
        for node in others:
            node.start()
        wait_in_effect(cluster, others, usual_rules)
        writers.wait_writes()
        former.start()
        wait_in_effect(cluster, cluster.nodes, usual_rules)
        cluster.settle()
        former.cli("switchover", "--force", "--candidate", former.name)
        assert cluster.settle() is former
        writers.wait_writes()
    cluster.verify(writers)
    for node in cluster.nodes:
        with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
            node.connect(user="pgquorum", password=lost_password)
        assert "no password supplied" in node.execute("psql", "-wU", "pgquorum", "postgres", check=False).stderr
        assert agents_password(node) not in node.whole_log() and "SCRAM-SHA-256$" not in node.whole_log()

    # Once more after an orderly stop, and one volume is lost too. The owner now edits pg_hba.conf.
    former.cli("edit-config", "--force", "-s", "postgresql.pg_hba=null")
    own_rule = "host all eve all reject\n"
    for node in (*others, former):
        assert node.stop() == 0
        Path(node.data, "pg_hba.conf").write_text(rules(node) + own_rule)
    others[0].empty()
    replace_secret(cluster, "a third secret, because the second one has leaked")
    assert "holds no member" in run_to_end(others[0], "new-secret")
    for node in (former, others[1]):
        run_to_end(node, "new-secret")
    cluster.start()
    for node in (former, others[1]):
        wait_logged(node, IN_EFFECT)
    cluster.settle()
    cluster.verify(writers)
    assert all(own_rule in rules(node) for node in cluster.nodes)
