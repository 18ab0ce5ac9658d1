"""The samples in conf/ with the real programs from Debian around a real cluster: HAProxy, PgBouncer, keepalived through
a failover; Prometheus scrapes; the rules and the dashboard name metrics that exist."""

import contextlib
import datetime
import json
import os
import re
import subprocess
import urllib.parse
import urllib.request

import psycopg2
import pytest

import urllib3
from lab import isolation
from lab.backends.namespaces import Network
from lab.backends.vip import Machine
from lab.cluster import PASSWORD, ROOT
from lab.features.scripts import fill
from lab.ports import free_ports
from lab.processes import environment, popen_user, wait_for

CONF = os.path.join(ROOT, "conf")
RULE_TESTS = os.path.join(ROOT, "tests", "rules", "prometheus-rules.test.yml")


def sample(name):
    with open(os.path.join(CONF, name), encoding="utf-8") as file:
        return file.read()


@contextlib.contextmanager
def program(*command, log, **more):
    with open(log, "ab") as output:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment(), **more
        )
    try:
        yield process
        assert process.poll() is None, f"{command} has ended with {process.returncode}"
    except BaseException:
        with open(log, encoding="utf-8", errors="replace") as file:
            print(f"---- {log}\n" + file.read()[-5000:])
        raise
    finally:
        process.terminate()
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


class Around:
    """Where the companions of one cluster keep their files."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.directory = os.path.join(cluster.directory, "around")
        cluster.make_directory(self.directory)

    def path(self, name):
        return os.path.join(self.directory, name)

    def write(self, name, text):
        with open(self.path(name), "w", encoding="utf-8") as file:
            file.write(text)
        os.chmod(self.path(name), 0o600)
        self.cluster.give(self.path(name))
        return self.path(name)


def haproxy(around, primary, standbys):
    places = [("bind *:5000", f"bind 127.0.0.1:{primary}"), ("bind *:5001", f"bind 127.0.0.1:{standbys}")]
    judge, = free_ports(1)
    places += [("127.0.0.1:5002", f"127.0.0.1:{judge}"), ("port 5002", f"port {judge}")]
    for number, node in enumerate(around.cluster.nodes, 1):
        places += [(f"10.0.0.{number}:5432", f"127.0.0.1:{node.pg_port}"),
                   (f"10.0.0.{number}:8008", f"127.0.0.1:{node.rest_port}")]
    config = around.write("haproxy.cfg", fill(sample("haproxy.cfg"), *places))
    return program("/usr/sbin/haproxy", "-db", "-f", config, log=around.path("haproxy.log"), **popen_user())


def pgbouncer(around, port, upstream):
    users = around.write("userlist.txt", f'"postgres" "{PASSWORD}"\n')
    text = fill(
        sample("pgbouncer.ini"),
        ("port=5000", f"port={upstream}"),
        ("listen_addr = *", "listen_addr = 127.0.0.1\nunix_socket_dir ="),
        ("listen_port = 6432", f"listen_port = {port}"),
        ("auth_file = /etc/pgbouncer/userlist.txt", f"auth_file = {users}"),
    )
    config = around.write("pgbouncer.ini", text)
    return program("/usr/sbin/pgbouncer", config, log=around.path("pgbouncer.log"), **popen_user())


def ask(port, statement="select pg_is_in_recovery()"):
    with contextlib.closing(
        psycopg2.connect(
            host="127.0.0.1", port=port, user="postgres", password=PASSWORD, dbname="postgres", connect_timeout=5
        )
    ) as connection:
        connection.autocommit = True
        with connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchone()[0]


def test_haproxy_and_pgbouncer(shared):
    around = Around(shared)
    primary_port, standbys_port, pool_port = free_ports(3)
    before = shared.wait_healthy()
    with haproxy(around, primary_port, standbys_port), pgbouncer(around, pool_port, primary_port):
        address = "select current_setting('port')::int"
        wait_for(lambda: ask(pool_port, address) == before.pg_port, "the primary through PgBouncer")
        wait_for(lambda: ask(standbys_port), "a standby through HAProxy")
        before.kill_all()
        after = shared.wait_primary(other_than=before)
        wait_for(lambda: ask(pool_port, address) == after.pg_port, "the new primary through PgBouncer")
        assert ask(pool_port) is False
        wait_for(lambda: ask(standbys_port), "a standby through HAProxy, after the failover")
        before.start()


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_keepalived(shared):
    """The address follows the primary. Each keepalived has a namespace for its host; its check asks a node of the
    cluster, which is in ours."""
    around = Around(shared)
    before = shared.wait_healthy()
    network = Network("10.0.0.")
    with contextlib.ExitStack() as stack:
        machines = {node: stack.enter_context(contextlib.closing(Machine(network))) for node in shared.nodes}
        for node, machine in machines.items():
            name = node.name + "-keepalived"
            text = fill(
                sample("keepalived.conf"),
                ("/usr/bin/curl", f"/usr/bin/nsenter --net=/proc/{os.getpid()}/ns/net /usr/bin/curl"),
                ("127.0.0.1:8008", f"127.0.0.1:{node.rest_port}"),
                ("script_user nobody", "script_user root"),  # for nsenter
                ("router_id node1", f"router_id {node}"),
            )
            config = around.write(f"keepalived-{node}.conf", text)
            os.chown(config, 0, 0)
            pids = [f"--pid={around.path(name)}.pid", f"--vrrp_pid={around.path(name)}.vrrp", f"--checkers_pid={around.path(name)}.check"]
            stack.enter_context(
                program(
                    *(*machine.enter, "/usr/sbin/keepalived", "--dont-fork", "--log-console"),
                    *("--vrrp", f"--use-file={config}", *pids),
                    log=around.path(f"keepalived-{node}.log"),
                )
            )

        def holders():
            return [node for node, machine in machines.items() if machine.has("10.0.0.100")]

        wait_for(lambda: holders() == [before], f"the address at {before}")
        shared.cli("switchover", "--force")
        after = shared.wait_primary(other_than=before)
        wait_for(lambda: holders() == [after], f"the address at {after}")


def test_http_clients(shared):
    """curl and urllib3, on which Patroni's own tools are built, one connection for all their requests."""
    leader = shared.wait_healthy()
    base = f"http://127.0.0.1:{leader.rest_port}"

    with urllib3.HTTPConnectionPool("127.0.0.1", leader.rest_port, maxsize=1, timeout=10, retries=False) as pool:
        assert json.loads(pool.request("GET", "/patroni").data)["role"] == "primary"
        for method, path, status in [
            ("HEAD", "/primary", 200),
            ("OPTIONS", "/replica", 503),
            ("GET", "/liveness", 200),
            ("GET", "/metrics", 200),
            ("GET", "/events-of-old", 503),
            ("DELETE", "/switchover", 404),
        ]:
            assert pool.request(method, path).status == status, path
        order = json.dumps({"ignore_slots": [{"database": "é"}]}).encode()
        assert json.loads(pool.request("PATCH", "/config", body=order).data)["ignore_slots"] == [{"database": "é"}]
        assert pool.num_connections == 1

    def curl(*words):
        command = ["curl", "-sS", "--max-time", "20", "-w", " %{http_code}:%{num_connects}", *words]
        return subprocess.run(command, env=environment(), check=True, capture_output=True, text=True).stdout

    order = ["-X", "PATCH", "-d", '{"ignore_slots": null}', f"{base}/config"]
    assert curl("-o", "/dev/null", "-o", "/dev/null", f"{base}/primary", f"{base}/replica") == " 200:1 503:0"
    assert curl("--http1.0", "-I", f"{base}/primary").endswith(" 200:1")
    assert "test_key" not in curl(*order) and curl(*order).endswith(" 200:1")


def test_prometheus(shared):
    """A real server scrapes every node, understands every sample, and raises the alerts, pending or firing."""
    around = Around(shared)
    shared.wait_healthy()
    (port,) = free_ports(1)
    targets = [f"127.0.0.1:{node.rest_port}" for node in shared.nodes]
    config = around.write(
        "prometheus.yml",
        json.dumps(
            {
                "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
                "rule_files": [around.write("rules.yml", sample("prometheus-rules.yml"))],
                "scrape_configs": [{"job_name": "pgquorum", "static_configs": [{"targets": targets}]}],
            }
        ),
    )

    def query(expression):
        url = f"http://127.0.0.1:{port}/api/v1/query?" + urllib.parse.urlencode({"query": expression})
        with urllib.request.urlopen(url, timeout=5) as answer:
            return [float(row["value"][1]) for row in json.load(answer)["data"]["result"]]

    with program(
        "/usr/bin/prometheus",
        f"--config.file={config}",
        f"--storage.tsdb.path={around.path('prometheus')}",
        f"--web.listen-address=127.0.0.1:{port}",
        log=around.path("prometheus.log"),
        **popen_user(),
    ):
        wait_for(lambda: query("sum(up)") == [3], "three nodes to be scraped")
        wait_for(lambda: query("sum(patroni_primary)") == [1], "one primary")
        assert query("min(pgquorum_quorum)") == [1]

        def evaluated(condition):
            """The start times of PgquorumFailover, once the rules have seen the condition."""
            wait_for(lambda: query(condition), condition)
            (now,) = query("vector(time())")
            wait_for(lambda: query(f"vector(time()) > {now + 3}"), "the next evaluations")
            return query('ALERTS_FOR_STATE{alertname="PgquorumFailover"}')

        shared.cli("switchover", "--force")
        assert evaluated('pgquorum_takeover_timestamp_seconds{cause="switchover"}') == []
        old = shared.wait_healthy()
        old.kill_all()
        (since,) = evaluated('pgquorum_takeover_timestamp_seconds{cause="lease_expired"}')
        assert query('ALERTS{alertname="PgquorumClusterDown"}') == []
        old.start()
        new = shared.wait_healthy()
        new.kill_agent()
        new.start()
        shared.wait_healthy()
        assert evaluated("sum(up) == 3") == [since]
        for node in shared.nodes:
            node.kill_all()
        down = f'ALERTS{{alertname="PgquorumClusterDown",scope="{shared.scope}",severity="critical"}}'
        wait_for(lambda: query(down), "the alert for all hosts")


@pytest.mark.parametrize("name", [pytest.param("prometheus-rules", marks=pytest.mark.gate), "slow-alerts"])
def test_rules(name):
    path = os.path.join(os.path.dirname(RULE_TESTS), f"{name}.test.yml")
    subprocess.run(["promtool", "test", "rules", path], check=True, env=environment())


def test_rules_and_dashboard(shared):
    present = set(re.findall(r"^# TYPE (\w+) ", shared.wait_primary().rest("/metrics")[1], re.M))
    assert json.loads(sample("grafana-dashboard.json"))["panels"]
    used = set()
    for name in ("prometheus-rules.yml", "grafana-dashboard.json"):
        used |= set(re.findall(r"\b(?:patroni|pgquorum)_\w+", sample(name)))
    assert used and used <= present, f"unknown metrics: {used - present}"


def label_names(series):
    return set(re.findall(r'(\w+)="', series))


def test_rule_tests_feed_real_series(calm):
    """A rule that passes on invented labels may never fire on a cluster."""
    old, new = calm.primary(), calm.standbys()[0]
    calm.cli("switchover", "--candidate", new.name, "--force")
    takeover = f'pgquorum_takeover_timestamp_seconds{{scope="{calm.scope}",name="{new.name}",cause="switchover"}}'
    wait_for(lambda: takeover in new.rest("/metrics")[1], "the takeover in the metrics")
    text = new.rest("/metrics")[1]
    exported = dict(re.findall(r"^(\w+)(\{.*\}) ", text, re.M))
    (change,) = new.rest("/changes")[1]
    assert f"{takeover} {datetime.datetime.fromisoformat(change['time']).timestamp():.0f}\n" in text
    assert 'cause="' not in old.rest("/metrics")[1]

    with open(RULE_TESTS, encoding="utf-8") as file:
        fed = re.findall(r"series: '((?:patroni|pgquorum)_\w+)(\{.*?\})'", file.read())
    assert {name for name, _ in fed} <= set(re.findall(r"^# TYPE (\w+) ", text, re.M))
    # These have samples only with a certificate, a declared slot or a pooler.
    absent = {name for name, _ in fed} - set(exported)
    assert {name.split("_")[1] for name in absent} == {"certificate", "slot", "pgbouncer"}
    for name, labels in fed:
        assert name in absent or label_names(labels) - {"job", "instance"} <= label_names(exported[name]), name


@pytest.mark.gate
def test_rules_name_real_findings():
    with open(os.path.join(ROOT, "include/pgquorum/agent/findings/findings.def"), encoding="utf-8") as file:
        codes = set(re.findall(r"^FINDING\((\w+),", file.read(), re.M))
    with open(RULE_TESTS, encoding="utf-8") as file:
        named = "|".join(re.findall(r'\bcode(?:!~|=)"(.*?)"', sample("prometheus-rules.yml") + file.read()))
    assert set(named.split("|")) - codes == set()
