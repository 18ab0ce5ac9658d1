"""deploy/chart on one real Kubernetes node."""

import json

import pytest

from lab.backends.kubernetes import PROGRAMS
from lab.features.appliance import start_bucket
from lab.features.chart import release
from lab.features.s3 import KEY, SECRET
from lab.processes import wait_for

pytestmark = pytest.mark.needs(*PROGRAMS)


def uids(r):
    return {name: pod["metadata"]["uid"] for name, pod in r.pods().items()}


def test_faults_and_updates(image):
    with release(image) as r:
        node = r.node
        r.install(initScripts={"1.sql": "create table first as select '$(HOME)' as word"})
        with r.application() as app:
            primary, secrets = r.wait_settled(), r.secrets()
            assert app.sql("select * from first") == [("$(HOME)",)]
            assert r.application("db-standbys").sql("select pg_is_in_recovery()") == [(True,)]
            assert "pgquorum_" in r.rest("/metrics")
            node.kubectl("exec", "db-0", "--", "psql", "-c", "select", "host=db-primary.default.svc user=app "
                         f"password={secrets['password']} sslmode=verify-full "
                         "sslrootcert=/var/lib/pgquorum/config/postgresql-ca.crt")
            node.kubectl("exec", "db-0", "--", "sh", "-c", "! test -e /var/run/secrets")

            node.kubectl("delete", "pod", primary)
            app.check()
            assert r.wait_settled() != primary

            before = uids(r)
            r.upgrade(settings={"postgresql": {"parameters": {"app.word": "$(PG_MAJOR)"}}})
            r.wait_settled()
            app.check()
            assert not set(before.values()) & set(uids(r).values()) and r.secrets() == secrets
            assert app.sql("show app.word") == [("$(PG_MAJOR)",)]

            lost = r.wait_settled()
            with r.lost(lost):
                wait_for(lambda: r.labeled("primary") not in ([], [lost]) and r.labeled("none") == [lost], "the labels")
                app.check()
            r.wait_settled()

            emptied = r.labeled("primary")[0]
            node.kubectl("delete", f"pvc/data-{emptied}", f"pod/{emptied}")
            app.check()
            r.wait_settled()

            # One member stays down while the others restart.
            node.kubectl("patch", "pod", "db-2", "--patch",
                         json.dumps({"spec": {"containers": [{"name": "postgres", "image": "localhost/missing"}]}}))
            wait_for(lambda: r.labeled("none") == ["db-2"], "db-2 to stop")
            before = uids(r)
            assert r.upgrade("--timeout=20s", "--set=podAnnotations.a=b", check=False).returncode != 0
            assert "Waiting until any one member may stop" in node.kubectl("logs", "job/db-pre-upgrade")
            node.kubectl("delete", "job", "db-pre-upgrade")
            assert uids(r) == before
            node.kubectl("delete", "pod", "db-0", "db-1")
            app.check()
            standbys = r.application("db-standbys")
            assert wait_for(lambda: standbys.sql("select pg_is_in_recovery()"), "reads") == [(True,)]
            assert "disruption budget" in r.evict(r.labeled("primary")[0]).stderr
            node.kubectl("delete", "pod", "db-2")
            r.wait_settled()

        node.run("helm", "uninstall", "db", "--wait")
        wait_for(lambda: not r.pods(), "the pods to end", 180)
        assert "install with replicas=3" in node.helm("install", {**r.values, "replicas": 1}, check=False).stderr
        r.install()
        r.wait_settled()
        app.address = r.application().address
        app.check_rows()


def test_scaling(image):
    with release(image) as r:
        r.install()
        with r.application() as app:
            r.wait_settled()
            first = uids(r)
            r.upgrade(replicas=5)
            r.wait_settled()
            r.cli("switchover", "--force", "--candidate", "db-4")
            assert r.wait_settled() == "db-4"
            r.upgrade(replicas=3)
            assert r.voters() == ["db-0", "db-1", "db-2"]
            r.wait_settled()
            with r.lost(r.labeled("standby")[0]):
                app.check()
            r.wait_settled()

            # A removed member's volume stays out, until the chart lists it again.
            r.node.kubectl("scale", "statefulset", "db", "--replicas=4")
            wait_for(lambda: "does not list" in r.node.kubectl("logs", "db-3", check=False).stdout, "a refusal", 180)
            r.node.kubectl("scale", "statefulset", "db", "--replicas=3")
            r.node.run("helm", "rollback", "db", "2", "--force-conflicts")
            r.values["replicas"] = 5
            r.wait_settled()
            assert first.items() < uids(r).items()


def test_backup_and_restore(image):
    with release(image) as r:
        bucket = start_bucket(r.node)
        r.node.create("Secret", "keys", stringData={"s3-key": KEY, "s3-secret": SECRET, "passphrase": "it's $ecret"})
        r.node.create("ConfigMap", "s3", data={"ca.crt": bucket.ca_file.read_text()})
        options = {"repository": "s3://backups/db", "s3-endpoint": bucket.endpoint, "s3-ca-file": "/etc/s3/ca.crt"}
        r.install(replicas=1, backup={"options": options, "existingSecret": "keys"},
                  extraVolumes=[{"name": "s3", "configMap": {"name": "s3"}}],
                  extraVolumeMounts=[{"name": "s3", "mountPath": "/etc/s3"}])

        def stored():
            return json.loads(r.cli("state", "config", check=False).stdout)["backup"]

        def applied():
            return r.node.kubectl("exec", "db-0", "--", "cat", "/var/lib/pgquorum/backup-applied", check=False).stdout

        with r.application() as app:
            first = wait_for(applied, "the first backup", 400)
            assert len(json.loads(r.cli("backup", "list", "-f", "json"))["backups"]) > 0 and stored()["cipher_secret"]
            r.upgrade(replicas=3)
            r.wait_settled()
            before = uids(r)
            options["keep"] = "20d"
            r.upgrade()
            wait_for(lambda: applied() != first, "the new option", 400)
            assert stored()["keep"] == "20d" and uids(r) == before
            said = r.node.kubectl("logs", "db-0", "--all-containers")
            assert not [secret for secret in (SECRET, "it's $ecret", *r.secrets().values()) if secret in said]
        app.sql("select pg_create_restore_point('before')")
        app.sql("drop table writes")
        r.cli("restore", "--to-point", "before", "--switch", "--force")
        app.check_rows()
        r.cli("restore", "finish", "--force")
        r.wait_settled()
        app.check_rows()
