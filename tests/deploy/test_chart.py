"""deploy/chart as Helm renders it, and on one real Kubernetes node."""

import json
import shutil

import pytest
import yaml
from psycopg2.extensions import parse_dsn

from lab.backends.kubernetes import CHART, PROGRAMS
from lab.features.appliance import start_bucket
from lab.features.chart import decoded, release, released_chart, render, template
from lab.features.s3 import KEY, SECRET
from lab.processes import wait_for

pytestmark = pytest.mark.needs(*PROGRAMS)

DIGEST = "sha256:" + "0123abcd" * 8
ODD_OWNER, ODD_DATABASE = """-O'w "n" $(id) `id` :é@%41\\""", """d'b "x" $(HOME) ?#&+é%41"""
ODD_PASSWORD = """ p'a"s\\s $(id) `id` :/@?#%41+é """
WHO = """select current_user, current_database(), rolsuper or rolcreaterole or rolcreatedb or rolreplication
    or rolbypassrls, datdba = r.oid from pg_roles r, pg_database where rolname = user and datname = current_catalog"""
# Every value of 0.3.0, none with its default
RELEASED_VALUES = {
    "image": "example.com:5000/pg:1", "imagePullPolicy": "Always", "imagePullSecrets": [{"name": "pull"}],
    "replicas": 5, "user": "admin", "database": "shop", "major": 15, "initScripts": {"1.sql": "select"},
    "existingSecret": "mine", "settings": {"tags": {"a": "$b"}}, "extraEnv": [{"name": "A", "value": "b"}],
    "storage": {"size": "1Gi", "class": "fast"}, "resources": {"requests": {"memory": "2Gi"}, "limits": None},
    "sidecarResources": {"limits": {"memory": "64Mi"}}, "antiAffinity": "preferred", "topologyKey": "zone",
    "nodeSelector": {"a": "b"}, "tolerations": [{"operator": "Exists"}], "priorityClassName": "high",
    "podAnnotations": {"a": "b"}, "podSecurityContext": {"runAsUser": None, "supplementalGroups": [5]},
    "extraVolumes": [{"name": "owner", "emptyDir": {}}], "extraVolumeMounts": [{"name": "owner", "mountPath": "/a"}],
    "service": {"type": "LoadBalancer", "annotations": {"a": "b"}}, "clusterDomain": "example.com",
    "backup": {"options": {"repository": "/a", "keep": 3}, "existingSecret": "keys"},
    "metrics": {"annotations": False, "podMonitor": True, "labels": {"app.kubernetes.io/component": "metrics"}}}
ADDED_IN_0_4_0 = {
    "owner": {"enabled": True, "name": "seller", "existingSecret": "sellers"},
    "podLabels": {"a": "b"}, "commonLabels": {"c": "d"},
    "networkPolicy": {"enabled": True, "clients": [{"podSelector": {}}], "metrics": []}}


def nested(path, value):
    key, _, rest = path.partition(".")
    return {key: nested(rest, value) if rest else value}


def containers(objects):
    return [container for each in objects.values() if each["kind"] in ("StatefulSet", "Job")
            for container in each["spec"]["template"]["spec"]["containers"]]


def refusal(values):
    result = template(values)
    assert result.returncode != 0
    return result.stderr


@pytest.mark.parametrize("given, expected", [
    ({}, "localhost/pgquorum:latest"),
    ("example.com/pg:1", "example.com/pg:1"),
    ({"repository": "example.com:5000/pg"}, "example.com:5000/pg:VERSION"),
    ({"registry": "example.com/"}, "example.com/pgquorum:VERSION"),
    ({"registry": "example.com", "repository": "a/pg", "tag": "1.10"}, "example.com/a/pg:1.10"),
    ({"tag": 20260101}, "localhost/pgquorum:20260101"),
    ({"repository": "pg", "digest": DIGEST}, f"pg@{DIGEST}"),
    ({"repository": "pg", "tag": "1", "digest": DIGEST}, f"pg:1@{DIGEST}")])
def test_values_image(given, expected):
    version = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
    found = containers(render({"image": given, "backup": {"options": {"repository": "s3://a"}}}))
    assert [each["image"] for each in found] == [expected.replace("VERSION", version)] * 5


def test_values_pull_policy():
    assert {each["imagePullPolicy"] for each in containers(render({"image": {"pullPolicy": "Never"}}))} == {"Never"}


@pytest.mark.parametrize("path, value, message", [
    ("replicaCount", 5, "use replicas"),
    ("persistence.size", "1Gi", "use storage.size"),
    ("storage.storageClass", "fast", "use storage.class"),
    ("image.pullSecrets", ["a"], "use imagePullSecrets"),
    ("metrics.enabled", False, "use metrics.annotations"),
    ("auth.password", "a", "use owner"),
    *((path, "1", path.split(".")[-1]) for path in (
        "replica", "storage.sise", "image.tags", "owner.pasword", "service.tpye", "backup.option", "metrics.label",
        "resources.limit", "resources.limits.memroy", "networkPolicy.enable")),
    ("storage.size", 20, "/storage/size"),
    ("storage.size", "10GB", "/storage/size"),
    ("backup.options.repository", "member:db-2", "no writable volume is mounted at /var/lib/pgbackrest"),
    ("backup.options.repository", "member:db-2/var/lib/pgquorum2", "no writable volume"),
    ("backup.options.repository", "/tmp/backups", "no writable volume"),
    ("major", "abc", "/major"),
    ("image.tag", 1.10, "/image/tag"),
    ("image.repository", "pg:1", "/image/repository"),
    ("podLabels", {"pgquorum/role": "primary"}, "pgquorum/role"),
    ("networkPolicy.clients", [{"podSelector": {"app": "shop"}}], "/networkPolicy/clients"),
    ("owner.password", "a\nb", "/owner/password"),
    *(("owner.name", name, "choose another") for name in ("app", "replicator", "pg_a", "é" * 32))])
def test_values_refused(path, value, message):
    assert message in refusal(nested(path, value))


def test_values_volume_of_a_repository():
    def values(repository, **mount):
        return {"backup": {"options": {"repository": repository}}, "extraVolumeMounts": [{"name": "a", **mount}]}

    assert "StatefulSet/db" in render(values("member:db-2", mountPath="/var/lib/pgbackrest/"))
    assert "no writable volume" in refusal(values("member:db-2", mountPath="/var/lib/pgbackrest", readOnly=True))
    objects = render(values("/var/lib/postgresql/backups/db", mountPath="/var/lib/postgresql/backups"))
    (member,) = [each for each in containers(objects) if each["name"] == "postgres"]
    assert {"name": "PGQUORUM_VOLUME", "value": "/var/lib/pgquorum"} in member["env"]


def test_values_only_admitted_for_a_message_are_refused():
    def paths(schema):
        for key, each in schema.get("properties", {}).items():
            yield from [key] if each.get("$ref", "").endswith("/refused") else (f"{key}.{p}" for p in paths(each))

    found = list(paths(json.loads((CHART / "values.schema.json").read_text())))
    assert found and all(f"has no value {path};" in refusal(nested(path, 0)) for path in found)


def test_values_of_0_3_0_keep_their_meaning(tmp_path):
    released = released_chart("0.3.0", tmp_path)
    assert RELEASED_VALUES.keys() == yaml.safe_load((released / "values.yaml").read_text()).keys()
    before, after = render(RELEASED_VALUES, released), render(RELEASED_VALUES)
    for name, each in before.items():
        pairs = [(each["metadata"], after[name]["metadata"])]
        if each["kind"] == "StatefulSet":
            pairs.append((each["spec"]["template"]["metadata"], after[name]["spec"]["template"]["metadata"]))
        for old, new in pairs:
            assert old.pop("labels").items() <= new.pop("labels").items()
    del after["ConfigMap/db"]["metadata"]["annotations"]["pgquorum/defaults"]
    assert after == before


def test_values_of_0_4_0_keep_their_meaning(tmp_path):
    released = released_chart("0.4.0", tmp_path)
    shutil.copy(CHART / "Chart.yaml", released)  # the labels have the version
    values = RELEASED_VALUES | ADDED_IN_0_4_0
    assert values.keys() == yaml.safe_load((released / "values.yaml").read_text()).keys()
    assert render(values) == render(values, released)


def test_values_in_a_subchart(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/pgquorum")
    (tmp_path / "Chart.yaml").write_text(json.dumps({
        "apiVersion": "v2", "name": "shop", "version": "1.0.0",
        "dependencies": [{"name": "pgquorum", "version": "*", "alias": "db", "condition": "db.enabled"}]}))
    for given in ("pg:1", {"repository": "pg", "tag": "1"}):
        objects = render({"global": {"a": "b"}, "db": {"enabled": True, "image": given}}, tmp_path)
        assert {each["image"] for each in containers(objects)} == {"pg:1"}


def test_values_replace_the_charts_own_keys():
    said = template({"podSecurityContext": {"runAsNonRoot": False}, "podAnnotations": {"prometheus.io/port": "1"}})
    assert said.stdout.count("prometheus.io/port") == 1
    assert said.stdout.count("runAsNonRoot") == said.stdout.count("fsGroupChangePolicy")
    pod = render({"podSecurityContext": {"runAsNonRoot": False}})["StatefulSet/db"]["spec"]["template"]["spec"]
    assert pod["securityContext"]["runAsNonRoot"] is False


def test_values_labels():
    objects = render({"commonLabels": {"team": "a"}, "podLabels": {"tier": "b"}, "metrics": {"podMonitor": True},
                      "networkPolicy": {"enabled": True}})
    standard = {f"app.kubernetes.io/{key}" for key in ("name", "instance", "component", "managed-by")} | {"team"}
    for each in objects.values():
        assert each["metadata"]["labels"].keys() == standard | {"app.kubernetes.io/version", "helm.sh/chart"}
    assert objects["StatefulSet/db"]["spec"]["template"]["metadata"]["labels"].keys() == standard | {"tier"}


@pytest.mark.parametrize("resources, expected", [
    ({}, "1Gi"), ({"limits": {"memory": "8Gi"}}, "8Gi"), ({"limits": {"memory": "512Mi"}}, "512Mi"),
    ({"limits": None}, "1Gi"), ({"limits": {"memory": "8Gi"}, "requests": {"memory": "2Gi"}}, "2Gi"),
    ({"requests": {"memory": None}}, None)])
def test_values_memory_request(resources, expected):
    (found,) = [each for each in containers(render({"resources": resources})) if each["name"] == "postgres"]
    assert found["resources"]["requests"].get("memory") == expected


def test_values_owner_without_a_cluster():
    """With existingSecret, nothing is random."""
    for owner in ({}, {"existingSecret": "app"}):
        assert not [name for name in render({"existingSecret": "mine", "owner": owner}) if name.startswith("Secret/")]
    values = {"existingSecret": "mine", "database": ODD_DATABASE,
              "owner": {"name": ODD_OWNER, "password": ODD_PASSWORD}}
    assert render(values) == render(values)
    assert parse_dsn(decoded(render(values)["Secret/db-owner"])["uri"]) == {
        "user": ODD_OWNER, "password": ODD_PASSWORD, "dbname": ODD_DATABASE, "host": "db-primary.default.svc",
        "port": "5432", "sslmode": "require"}
    for obstacle in ({"existingSecret": "mine"}, {"database": "postgres"},
                     {"extraEnv": [{"name": "PGQUORUM_INITDB_DIR", "value": "/a"}]},
                     {"settings": {"bootstrap": {"dcs": {"standby_cluster": {"host": "a"}}}}}):
        assert "Secret/db-owner" not in render(obstacle)
        assert "would have no effect" in refusal({**obstacle, "owner": {"name": "shop"}})
    assert "Secret/db-owner" not in render({"owner": {"enabled": False}})


def test_values_network_policy():
    def rules(**values):
        return render({"networkPolicy": {"enabled": True, **values}})["NetworkPolicy/db"]["spec"]["ingress"]

    assert "NetworkPolicy/db" not in render({})
    assert rules()[-1] == {"ports": [{"port": 8008}], "from": [{"namespaceSelector": {}}]}
    assert rules(metrics=[]) == rules()[:-1] and all(rule["from"] for rule in rules())


def uids(r):
    return {name: pod["metadata"]["uid"] for name, pod in r.pods().items()}


def test_faults_and_updates(image):
    with release(image) as r:
        node = r.node
        shop = {"podSelector": {"matchLabels": {"app": "shop"}}}
        r.install(initScripts={"1.sql": "create table first as select '$(HOME)' as word"},
                  networkPolicy={"enabled": True, "clients": [shop], "metrics": []})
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
            for name, labels in {"shop": "app=shop", "client": "pgquorum/client=db", "other": "app=other"}.items():
                pod = {**node.get("job", "db-pre-upgrade")["spec"]["template"]["spec"], "schedulerName": "none"}
                node.create("Pod", name, spec=pod)
                node.kubectl("label", "pod", name, labels)
            (hook,) = set(r.pods("")) - {*before, "shop", "client", "other"}
            assert [r.admitted(port) - set(before) for port in (5432, 8008)] == [{"shop", "client"}, {hook}]
            assert r.admitted(7008) == r.admitted(8432) == set(before) <= r.admitted(5432) & r.admitted(8008)
            node.kubectl("delete", "job", "db-pre-upgrade")
            assert uids(r) == before
            node.kubectl("delete", "pod", "db-0", "db-1")
            app.check()
            standbys = r.application("db-standbys")
            assert wait_for(lambda: standbys.sql("select pg_is_in_recovery()"), "reads") == [(True,)]
            assert "disruption budget" in r.evict(r.labeled("primary")[0]).stderr
            node.kubectl("delete", "pod", "db-2")
            r.wait_settled()

        r.uninstall()
        assert "install with replicas=3" in node.helm("install", {**r.values, "replicas": 1}, check=False).stderr
        r.install()
        r.wait_settled()
        app.address = r.application().address
        app.check_rows()


def test_lost_secret(image):
    """Backups go to a member, and continue with the new secret."""
    with release(image) as r:
        node = r.node
        r.install(backup={"options": {"repository": "member:db-2/var/lib/pgquorum/backups"}})
        with r.application() as app:
            r.wait_settled()
            wait_for(lambda: node.kubectl("exec", "db-0", "--", "cat", "/var/lib/pgquorum/backup-applied",
                                          check=False).stdout, "the first backup", 400)
        lost = r.secrets()["cluster"]
        node.kubectl("delete", "secret", "db")
        assert "uninstall the release and install with newSecret=true" in r.refusal(newSecret=True)
        r.uninstall()
        assert "the Secret db is missing" in node.helm("install", r.values, check=False).stderr
        node.kubectl("delete", "configmap/db", "secret/db-owner")  # only the claims are left
        assert "the Secret db is missing" in node.helm("install", r.values, check=False).stderr

        r.install(newSecret=True)
        r.wait_settled()
        assert r.secrets()["cluster"] != lost
        app.address = r.application().address
        app.check_rows()
        r.cli("backup", "now")
        r.upgrade()
        assert "initContainers" not in node.get("statefulset", "db")["spec"]["template"]["spec"]


def test_owner(image):
    with release(image) as r:
        node = r.node

        def check_login(uri):
            wait_for(lambda: node.kubectl("exec", "db-0", "--", "pg_isready", "--host=db-primary.default.svc",
                                          check=False).returncode == 0, "the primary's Service", 300)
            assert r.psql(uri, WHO) == f"{ODD_OWNER}|{ODD_DATABASE}|f|t"

        role = '"' + ODD_OWNER.replace('"', '""') + '"'
        r.install(replicas=1, database=ODD_DATABASE, owner={"name": ODD_OWNER},
                  initScripts={"0.sql": f"set role {role}; create table first ()"},
                  resources={"requests": {"cpu": "100m"}, "limits": {"memory": "768Mi"}})
        secret = r.secrets("db-owner")
        assert secret["password"] not in r.secrets().values()
        check_login(secret["uri"])
        r.psql(secret["uri"], "alter table first add word text; insert into first values ('kept'); create table b ()")

        before = uids(r)
        r.upgrade()
        node.helm("upgrade", {}, "--reuse-values")
        assert r.secrets("db-owner") == secret and uids(r) == before
        assert r.pods()["db-0"]["spec"]["containers"][0]["resources"]["requests"]["memory"] == "768Mi"
        for values in ({"database": "other"}, {"owner": {}}, {"owner": {"name": ODD_OWNER, "password": "other"}}):
            assert "counts only at the first start" in r.refusal(**values)

        r.uninstall()
        r.install()
        assert r.secrets("db-owner") == secret
        check_login(secret["uri"])
        assert r.psql(secret["uri"], "table first") == "kept"

        r.psql(secret["uri"], f"alter role current_user password $x${ODD_PASSWORD}$x$")
        node.kubectl("patch", "secret", "db-owner", "--patch", json.dumps({"stringData": {"password": ODD_PASSWORD}}))
        r.upgrade()
        uri = r.secrets("db-owner")["uri"]
        check_login(uri)
        node.kubectl("delete", "secret", "db-owner")
        assert "the Secret db-owner is missing" in r.refusal()

        # A new database, with Secrets that the chart did not make
        r.uninstall()
        node.kubectl("delete", "pvc", "data-db-0")
        node.create("Secret", "mine", stringData={"cluster": "0123456789abcdef" * 3, "password": "superuser's"})
        node.create("Secret", "app", stringData={"password": ODD_PASSWORD})
        r.install(existingSecret="mine", owner={"name": ODD_OWNER, "existingSecret": "app"})
        check_login(uri)
        assert ODD_PASSWORD.strip() not in node.kubectl("logs", "db-0", "--all-containers")


def test_upgrade_from_the_release(image, tmp_path):
    """Only the chart is old: the pods run this tree's program throughout."""
    with release(image) as r:
        node, released = r.node, released_chart("0.3.0", tmp_path)
        r.values.update(image="localhost/pgquorum:latest",
                        resources={"requests": {"cpu": "100m"}, "limits": {"memory": "2Gi"}})
        node.helm("install", r.values, chart=released)

        def facts():
            secrets = node.get("secrets", "--selector=app.kubernetes.io/instance=db")["items"]
            return node.get("statefulset", "db")["spec"], [decoded(each) for each in secrets]

        with r.application() as app:
            r.wait_settled()
            first, pods = facts(), uids(r)
            node.helm("upgrade", {}, "--reuse-values")
            assert facts() == first and "helm.sh/chart" in node.get("secret", "db")["metadata"]["labels"]
            r.upgrade()
            assert facts() == first and uids(r) == pods
            assert "pgquorum database create" in r.refusal(owner={"name": "shop"})
            assert "The database shop is ready" in r.cli("database", "create", "shop")
            assert app.sql("show is_superuser") == [("on",)]

            # New values, without the defaults of their neighbors
            node.run("helm", "rollback", "db", "1")
            node.helm("upgrade", {"image": {"repository": "localhost/pgquorum", "tag": "latest"},
                                  "networkPolicy": {"enabled": True}, "podLabels": {"a": "b"}}, "--reuse-values")
            r.wait_settled()
            app.check()
            assert r.pods("a=b").keys() == pods.keys() and not set(pods.values()) & set(uids(r).values())
            assert node.get("networkpolicy", "db")["spec"]["ingress"][-1]["from"] == [{"namespaceSelector": {}}]

            # A value that the released chart ignored
            node.helm("upgrade", {**r.values, "replicaCount": 5}, "--no-hooks", chart=released)
            assert "remove it" in node.helm("upgrade", {}, "--reuse-values", check=False).stderr
            r.wait_settled()
            r.upgrade()

        r.uninstall()
        r.install()
        r.wait_settled()
        assert facts() == first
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
