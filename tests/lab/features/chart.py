"""deploy/chart, installed as `db` on one node."""

import base64
import contextlib
import json
import shutil
import socket

import pytest
import yaml

from lab.backends.kubernetes import CHART, Kubernetes
from lab.backends.systemd import ROOT, output
from lab.features.application import Application
from lab.processes import run, wait_for

CHARTS = {"0.3.0": "3b46ea49", "0.4.0": "0c106702"}  # commits
PODS = "/api/v1/namespaces/default/pods"


def released_chart(version, directory):
    """Unpacks the chart there. Its values are stored in users' files and Helm releases, so they keep their meaning."""
    archive = directory / "chart.tar"
    git = ["git", "-c", f"safe.directory={ROOT}", "-C", ROOT]
    if run([*git, "cat-file", "-e", CHARTS[version]], check=False, as_root=True).returncode != 0:
        pytest.skip(f"this clone does not have the commit of {version}: run git fetch --unshallow")
    output(*git, "archive", "--output", archive, CHARTS[version], "deploy/chart")
    output("tar", "-C", directory, "-xf", archive)
    return directory / "deploy/chart"


def template(values, chart=CHART):
    command = [shutil.which("helm"), "template", "db", chart, "--values=-"]
    return run(command, check=False, as_root=True, input=json.dumps(values))


def render(values, chart=CHART):
    """The objects by KIND/NAME, as a tool without access to a cluster gets them."""
    result = template(values, chart)
    assert (result.returncode, result.stderr) == (0, "")
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in yaml.safe_load_all(result.stdout) if each}


def decoded(secret):
    return {key: base64.b64decode(text).decode() for key, text in secret["data"].items()}


class Release:
    def __init__(self, node):
        self.node = node
        # Five members must fit on a small machine.
        self.values = {"antiAffinity": "preferred", "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}}}

    def install(self, **values):
        self.values.update(values)
        self.node.helm("install", self.values)

    def upgrade(self, *words, check=True, **values):
        self.values.update(values)
        return self.node.helm("upgrade", self.values, *words, check=check)

    def uninstall(self):
        self.node.run("helm", "uninstall", "db", "--wait")
        wait_for(lambda: not self.pods(), "the pods to end", 180)

    def refusal(self, **values):
        result = self.node.helm("upgrade", {**self.values, **values}, check=False)
        assert result.returncode != 0
        return result.stderr

    def secrets(self, name="db"):
        return decoded(self.node.get("secret", name))

    def psql(self, uri, statement):
        return self.node.kubectl("exec", "db-0", "--", "psql", "-At", "-c", statement, uri)

    def admitted(self, port):
        """The pods that the NetworkPolicy's rules for that port select, as the API server matches them."""
        names = set()
        for rule in self.node.get("networkpolicy", "db")["spec"]["ingress"]:
            if "ports" in rule and port not in [each["port"] for each in rule["ports"]]:
                continue
            for selector in (peer["podSelector"] for peer in rule["from"]):
                terms = [f"{key}={value}" for key, value in selector.get("matchLabels", {}).items()]
                terms += [f"{term['key']} {term['operator'].lower()} ({','.join(term['values'])})"
                          for term in selector.get("matchExpressions", [])]
                names |= set(self.pods(",".join(terms)))
        return names

    def application(self, service="db-primary", **options):
        address = self.node.get("service", service)["spec"]["clusterIP"]
        return Application(lambda: address, self.secrets()["password"], **options)

    def pods(self, selector="app.kubernetes.io/instance=db"):
        return {pod["metadata"]["name"]: pod for pod in self.node.get("pods", "--selector", selector)["items"]}

    def labeled(self, role):
        return sorted(self.pods(f"pgquorum/role={role}"))

    def cli(self, *words, pod="db-0", **options):
        return self.node.kubectl("exec", pod, "--", "pgquorum", *words, **options)

    def rest(self, path):
        return self.node.kubectl("get", "--raw", f"{PODS}/db-0:8008/proxy{path}", check=False).stdout

    def evict(self, pod):
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        return self.node.kubectl("create", "--raw", f"{PODS}/{pod}/eviction", "-f", "-", input=eviction, check=False)

    def voters(self):
        return json.loads(self.rest("/cluster"))["voters"]

    def wait_settled(self):
        """Every pod is ready, up to date, a voter and behind its Service. Returns the primary."""
        names = [f"db-{number}" for number in range(self.values.get("replicas", 3))]

        def primary():
            stateful = self.node.get("statefulset", "db")
            status = stateful["status"]
            if status["observedGeneration"] != stateful["metadata"]["generation"] or any(
                    status[key] != len(names) for key in ("replicas", "availableReplicas", "updatedReplicas")):
                raise ValueError(status)
            (name,) = self.labeled("primary")
            if not self.voters() == sorted([name, *self.labeled("standby")]) == names:
                raise ValueError(self.voters(), self.labeled("standby"))
            return all(self.cli("health", check, pod=name, check=False).returncode == 0
                       for check in ("primary", "may-stop")) and name

        return wait_for(primary, "a settled release", 400)

    @contextlib.contextmanager
    def lost(self, pod):
        """As with its node: the pod stays and keeps its label, but nothing in it runs or answers."""
        containers = [each["containerID"].split("//")[1] for each in self.pods()[pod]["status"]["containerStatuses"]]
        index = int(self.node.kubectl("exec", pod, "--", "cat", "/sys/class/net/eth0/iflink"))
        runc = ("runc", "--root=/run/containerd/runc/k8s.io")
        with contextlib.ExitStack() as stack:
            for container in containers:
                self.node.run(*runc, "pause", container)
                stack.callback(self.node.run, *runc, "resume", container)  # a paused process outlasts SIGKILL
            self.node.run("ip", "link", "set", socket.if_indextoname(index), "down")
            stack.callback(self.node.run, "ip", "link", "set", socket.if_indextoname(index), "up")
            yield

    def report(self):
        print(self.node.kubectl("get", "pods", "--label-columns=pgquorum/role", check=False).stdout)
        print(self.node.kubectl("events", "--types=Warning", check=False).stdout[-4000:])
        for pod in self.node.get("pods")["items"]:
            name = pod["metadata"]["name"]
            print(f"---- {name}")
            print(self.node.kubectl("logs", name, "--all-containers", "--tail=90", check=False).stdout)


@contextlib.contextmanager
def release(image):
    with Kubernetes(image) as node:
        made = Release(node)
        try:
            yield made
        except BaseException:
            made.report()
            raise
