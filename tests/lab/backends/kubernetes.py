"""One real Kubernetes node on an Engine. It enforces RBAC and the pod security standard `restricted`, but no
NetworkPolicy."""

import json
import shutil
from pathlib import Path

from lab.backends.engine import ADDRESS, Engine
from lab.backends.systemd import ROOT
from lab.processes import wait_for

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "kubectl",
            "coredns", "helm", "containerd", "podman", "dnsmasq", "catatonit", "nft")
SERVICES, PODS, DNS = "10.96.0.0/16", "10.88.0.0/16", "10.88.0.1"
HOME = "/etc/kubernetes"
CONFIG, CERT, KEY = f"{HOME}/config", f"{HOME}/server.crt", f"{HOME}/server.key"
PAUSE = "localhost/pause:latest"
CHART = ROOT / "deploy/chart"

CONTAINERD = f"""
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/containerd/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{HOME}/cni"}}
"""
NETWORK = {"cniVersion": "0.4.0", "name": "pods", "plugins": [
    {"type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True,
     "ipam": {"type": "host-local", "subnet": PODS, "routes": [{"dst": "0.0.0.0/0"}]}}]}
KUBELET = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "cgroupDriver": "cgroupfs",
           "oomScoreAdj": 0, "protectKernelDefaults": True, "failSwapOn": False, "failCgroupV1": False,
           "clusterDNS": [DNS], "clusterDomain": "cluster.local", "makeIPTablesUtilChains": False,
           "imageGCHighThresholdPercent": 100, "evictionHard": {"nodefs.available": "0%"},
           "syncFrequency": "10s", "authentication": {"x509": {"clientCAFile": CERT}}}
# The cache and the lifetime of answers are those of kubeadm.
COREDNS = f""". {{
    kubernetes cluster.local {{
        kubeconfig {CONFIG}
        ttl 30
    }}
    bind {DNS}
    cache 30
}}
"""


class Kubernetes(Engine):
    def __init__(self, image):
        super().__init__()
        self.archive = image
        self.variables["KUBECONFIG"] = CONFIG

    def boot(self):
        super().boot()
        self.run("ip", "link", "add", "pods", "address", "02:88:00:00:00:01", "up", "type", "bridge")
        self.run("ip", "address", "add", f"{DNS}/16", "dev", "pods")
        self.run("ip", "route", "add", SERVICES, "dev", "pods")
        self.start_control_plane()
        self.start_node()
        self.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
        for number in range(5):
            path = self.directory / f"volume{number}"
            path.mkdir()
            node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
            self.create("PersistentVolume", path.name, spec={
                "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(path)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [node]}}})
        wait_for(lambda: not self.get("node", "node")["spec"].get("taints"), "the node", 180)

    def start_control_plane(self):
        self.write(f"{HOME}/tokens", "administrator,admin,1,system:masters\n")
        self.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=kubernetes/O=system:masters",
                 "-addext", f"subjectAltName=IP:{ADDRESS},IP:10.96.0.1", "-keyout", KEY, "-out", CERT)
        server = {"server": f"https://{ADDRESS}:6443", "certificate-authority": CERT}
        self.write(CONFIG, json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": server}],
            "users": [{"name": "c", "user": {"token": "administrator"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}]}))
        self.start("etcd", "--data-dir=/run/etcd", "--listen-client-urls=http://127.0.0.1:2379",
                   "--advertise-client-urls=http://127.0.0.1:2379", "--listen-peer-urls=http://127.0.0.1:2380")
        self.start_api_server()
        common = (f"--kubeconfig={CONFIG}", "--leader-elect=false", "--secure-port=0")
        self.start("kube-controller-manager", *common, f"--root-ca-file={CERT}",
                   f"--flex-volume-plugin-dir={HOME}/flex", f"--service-account-private-key-file={KEY}")
        self.start("kube-scheduler", *common)

    def start_api_server(self):
        self.start("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--advertise-address={ADDRESS}",
                   f"--tls-cert-file={CERT}", f"--tls-private-key-file={KEY}", f"--token-auth-file={HOME}/tokens",
                   f"--kubelet-client-certificate={CERT}", f"--kubelet-client-key={KEY}",
                   "--kubelet-preferred-address-types=InternalIP", "--authorization-mode=RBAC",
                   f"--service-cluster-ip-range={SERVICES}", "--service-account-issuer=https://kubernetes.default.svc",
                   f"--service-account-key-file={KEY}", f"--service-account-signing-key-file={KEY}")
        wait_for(lambda: self.kubectl("get", "--raw=/readyz", check=False).returncode == 0, "the API server", 180)

    def start_node(self):
        self.write(f"{HOME}/cni/pods.conflist", json.dumps(NETWORK))
        self.start("containerd", "--config", self.write(f"{HOME}/containerd.toml", CONTAINERD))
        self.configure_podman()
        pause = Path(shutil.which("catatonit")).resolve()
        self.run("sh", "-ec", f"tar -C {pause.parent} -c {pause.name} | podman import "
                 f"""--change 'ENTRYPOINT ["/{pause.name}", "-P"]' - {PAUSE}; podman save -o pause.tar {PAUSE}""")
        for archive in ("pause.tar", self.archive):
            self.run("ctr", "--namespace=k8s.io", "images", "import", archive)
        self.start("kubelet", "--config", self.write(f"{HOME}/kubelet.json", json.dumps(KUBELET)),
                   f"--kubeconfig={CONFIG}", f"--node-ip={ADDRESS}", f"--volume-plugin-dir={HOME}/flex")
        self.start("kube-proxy", f"--kubeconfig={CONFIG}", "--proxy-mode=nftables", "--conntrack-max-per-core=0",
                   "--oom-score-adj=0", "--masquerade-all")
        self.start("coredns", "-conf", self.write(f"{HOME}/Corefile", COREDNS))

    def kubectl(self, *words, **options):
        return self.run("kubectl", *words, **options)

    def get(self, *words):
        """Raises ValueError if there is no such object."""
        return json.loads(self.kubectl("get", "--output=json", *words, check=False).stdout)

    def create(self, kind, name, **fields):
        document = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}
        self.kubectl("create", "--filename=-", input=json.dumps(document))

    def helm(self, command, values, *words, chart=CHART, **options):
        return self.run("helm", command, "db", chart, "--values=-", *words, input=json.dumps(values), **options)
