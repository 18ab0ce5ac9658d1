"""Hosts of their own: each with its own address, processes and disk, and an agent that is started again when it ends."""

import base64
import glob
import http.client
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections import Counter
from contextlib import contextmanager

from jepsen.hosts import file_systems
from lab import processes
from lab.backends import namespaces
from lab.cluster import BAD_WORDS, Cluster, Node
from lab.processes import wait_for

PG_PORT, REST_PORT, PEER_PORT = 5432, 8008, 7008
CLOCK_LIBRARY = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1"
TTL_MAX = 4  # seconds that the faults set, at most
WITNESS_MAY_EXIT = re.compile("No space left|Input/output error|Read-only file system|is damaged|was removed")
DISKS = {"data": 2 << 30, "wal": 1 << 30, "raft": 64 << 20}  # bytes; memory is used only as far as they are filled


def mounted(path):
    """os.path.ismount() looks for the parent in our own namespace, and finds none from within a chroot."""
    return os.stat(path).st_dev != os.stat(os.path.join(path, "..")).st_dev


class Host(Node):
    clients = namespaces.Network.PREFIX + "0/24"
    capabilities = ()  # of the agent
    script = os.path.join(os.path.dirname(os.path.realpath(__file__)), "host.sh")
    disk_names = tuple(DISKS)
    disk_sizes = DISKS

    def __init__(self, lab, name, address):
        self.address = address
        super().__init__(lab, name, PG_PORT, REST_PORT, PEER_PORT)
        self.file_system = "xfs" if int(address.rpartition(".")[2]) % 2 else "ext4"
        self.shared_disks = []  # these lose power with the host too
        self.disks = {disk: os.path.join(self.directory, "disks", disk) for disk in self.disk_names}
        self.data, self.wal, self.raft = (os.path.join(self.directory, "disks", disk, "in-use") for disk in DISKS)
        self.extra = {
            "restapi": {"allow_unauthenticated": True},
            "bootstrap": {"initdb": [{"encoding": "UTF8"}, {"locale": "C.UTF-8"}, "data-checksums", {"waldir": self.wal}]},
            "postgresql": {
                "basebackup": [{"waldir": self.wal}],
                "use_unix_socket": True,  # does not queue behind the clients, who all come at once after a start
                # A rewind that a fault interrupts leaves nothing usable: without this the operator decides.
                "remove_data_directory_on_rewind_failure": True,
                "remove_data_directory_on_diverged_timelines": True,
                "pgpass": os.path.join(self.directory, "run", "pgpass"),
                "parameters": {"unix_socket_directories": os.path.join(self.directory, "run"), "max_wal_size": "160MB"},
            }
        }
        self.clock = os.path.join(self.directory, "clock")
        self.set_clock(0)
        self.init = None  # pid of its first process
        self.namespace = None
        os.mkdir(os.path.join(self.directory, "run"))
        for path in self.disks.values():
            os.makedirs(path)
        self.new_disks()

    def new_disks(self):
        """Empty disks instead of the old ones, while the host is down."""
        for disk, path in self.disks.items():
            file_systems.make(path + ".image", self.file_system, self.disk_sizes[disk])

    def set_clock(self, seconds):
        """The wall clock of its programs is that far off. CLOCK_MONOTONIC and CLOCK_BOOTTIME never jump."""
        with open(self.clock + ".new", "w", encoding="ascii") as file:
            file.write(f"{seconds:+.0f}\n")
        os.replace(self.clock + ".new", self.clock)

    # ---- power ----
    def wait_unmounted(self):
        # Until nobody holds the old file system, a mount would only join it, in whatever state it is.
        for path in self.disks.values():
            wait_for(lambda: not namespaces.command("losetup", "-j", path + ".image"), f"the end of the old disk {path}")

    def start(self):
        self.wait_unmounted()
        agent = [*namespaces.as_owner(*self.capabilities), *self.faked_clock(), self.cluster.binary, self.verb, self.config_path]
        self.process = subprocess.Popen(
            namespaces.host_command(self.script, self.directory, *agent),
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=self.cluster.errors,
            env=processes.environment(HOME=self.directory, **self.environ),
            start_new_session=True,
        )
        (self.init,) = wait_for(lambda: processes.children(self.process.pid), f"the first process of {self}")
        self.namespace = wait_for(self._own_namespace, f"the namespaces of {self}")
        # The next fault may be one of the disks, and must not hit what is below them.
        mounts = [self.inside(path) for path in self.disks.values()]
        wait_for(lambda: all(map(mounted, mounts)), f"the disks of {self}")
        self.cluster.network.connect(self.init, self.address)
        self.process.stdin.write(b"\n")
        self.process.stdin.close()

    def execute(self, *words, as_root=False, **more):
        """Runs a program on the host itself, by default as the owner of the data."""
        before = [*namespaces.inside(self.init, "mount", "net", "pid"), *([] if as_root else namespaces.as_owner())]
        return processes.run([*before, *words], env=processes.environment(**self.environ), as_root=True, **more)

    def run(self, *arguments):
        """Whether the command line client succeeds on the host itself."""
        return self.execute(self.cluster.binary, "-c", self.config_path, *arguments, check=False, limit=60).returncode == 0

    def connection(self, timeout):
        if self.cluster.https is None:
            return super().connection(timeout)
        return http.client.HTTPSConnection(self.address, self.rest_port, timeout=timeout, context=self.cluster.https)

    def rest(self, path, method="GET", body=None, timeout=5.0, headers=None):
        if login := self.cluster.api_login:
            encoded = base64.b64encode("{username}:{password}".format(**login).encode()).decode()
            headers = {"Authorization": f"Basic {encoded}", **(headers or {})}
        return super().rest(path, method, body, timeout, headers)

    def faked_clock(self):
        if not self.cluster.clocks:
            return []
        return [
            "env",
            f"LD_PRELOAD={CLOCK_LIBRARY}",
            f"FAKETIME_TIMESTAMP_FILE={self.clock}",
            "FAKETIME_DONT_FAKE_MONOTONIC=1",
            "FAKETIME_CACHE_DURATION=1",
        ]

    def _own_namespace(self):
        found = namespaces.pid_namespace(self.init)
        return found if found != namespaces.pid_namespace(os.getpid()) else None

    def kill_all(self):
        """Everything on the host ends at one instant; what was written stays, also if it was not synced."""
        if self.running():
            os.kill(self.init, signal.SIGKILL)
            self.process.wait()

    def cut_power(self):
        """And what was not synced is lost."""
        if self.running():
            for path in self.disks.values():
                namespaces.cut_power_of_disk(self.inside(path))
            for disk in self.shared_disks:
                disk.cut_power()
            self.kill_all()
            for disk in self.shared_disks:
                disk.restore_power()

    def add_shared_disk(self, path, size):
        self.shared_disks.append(file_systems.SharedDisk(path, self.file_system, size))
        return self.shared_disks[-1]

    def kept_commits(self):
        """The copies that `commits_kept` names, by their paths on the host."""
        return [path.removeprefix(self.inside("")) for path in glob.glob(f"{self.inside(self.data)}.salvage-*")]

    def give_up_kept_commits(self):
        """Removes those copies. Returns whether there was one."""
        copies = self.kept_commits()
        for copy in copies:
            shutil.rmtree(self.inside(copy))
        return bool(copies)

    def inside(self, path):
        """A path of the running host as seen from here."""
        return f"/proc/{self.init}/root{path}"

    @contextmanager
    def data_directory(self):
        """Its path as seen from here. The disk of a host that is down is mounted meanwhile."""
        if self.running():
            yield self.inside(self.data)
            return
        self.wait_unmounted()
        with tempfile.TemporaryDirectory(dir=self.directory) as place:
            namespaces.command("mount", "-o", "loop", self.disks["data"] + ".image", place)
            try:
                yield os.path.join(place, os.path.basename(self.data))
            finally:
                namespaces.command("umount", place)

    # ---- processes: those of the namespace, whatever their names ----
    def pids(self):
        if not self.running():
            return []  # another host may have got the number of the namespace
        return [
            pid
            for pid in processes.all_pids()
            if pid != self.init and namespaces.pid_namespace(pid) == self.namespace and processes.alive(pid)
        ]

    def _running(self, program):
        found = []
        for pid in self.pids():
            try:
                if os.path.basename(os.readlink(f"/proc/{pid}/exe")) == program:
                    found.append(pid)
            except OSError:
                pass
        return found

    def postgres_pids(self):
        return self._running("postgres")

    def postmaster(self):
        pids = self.postgres_pids()
        return next((pid for pid in pids if processes.parent(pid) not in pids), None)

    def walsenders(self, standbys):
        return [pid for pid in self.backends("walsender") for node in standbys if pid in self.backends(f"{node.address}(")]

    def agent(self):
        return next((pid for pid in self._own() if not is_guard(pid)), None)

    def guard(self):
        return next((pid for pid in self._own() if is_guard(pid)), None)

    def _own(self):
        return self._running(os.path.basename(self.cluster.binary))


def is_guard(pid):
    """The guard is the agent's program, too, and says in its name what it is."""
    try:
        with open(f"/proc/{pid}/comm", encoding="utf-8") as file:
            return file.read().strip() == "pgquorum-guard"
    except OSError:
        return False


def deaths(log, witness):
    """The lines of a host's log that show a crash. Faults end an agent with SIGKILL, or make it exit. A witness has no
    guard and no PostgreSQL: only its disk or its removal explains an exit."""
    found, lifetime = [], []
    for line in log.splitlines():
        lifetime.append(line)
        if ended := re.match(r"---- the agent ended with (\d+)", line):
            status, excused = int(ended[1]), not witness or WITNESS_MAY_EXIT.search("\n".join(lifetime[-10:]))
            if status != 128 + signal.SIGKILL and (status > 128 or not excused):
                found.append(" ".join(lifetime[-2:]))
            lifetime = []
        elif any(words in line for words in BAD_WORDS):
            found.append(line)
    return found


class Lab(Cluster):
    """A cluster of hosts. Its directory is in the memory of the run's namespaces."""

    prefix = namespaces.Network.PREFIX
    node_type = Host
    network_type = namespaces.Network
    overrides = ()  # the takeovers that may have cost commits
    operator = None  # takes the documented manual steps
    https = api_login = None  # if the REST API needs them: an SSL context, and `restapi.authentication`

    def __init__(self, clocks=False, witness=False, **options):
        """With `clocks` each host's wall clock can be set. With `witness` the last host has no PostgreSQL, only a vote."""
        self.clocks = clocks
        self.network = self.network_type(self.prefix)
        self.thaws = []  # of frozen processes
        super().__init__(**options)
        self.hosts = list(self.nodes)
        self.witnesses = [self.nodes.pop()] if witness else []
        for host in self.witnesses:
            host.verb = "witness"

    def make_root(self):
        self.errors = open(os.path.join(namespaces.STORE, "errors"), "ab")
        return namespaces.STORE

    def make_nodes(self, names):
        return [self.node_type(self, name, f"{self.prefix}{number + 1}") for number, name in enumerate(names)]

    def running(self):
        return [node for node in self.nodes if node.running()]

    def witnesses_well(self):
        return all(host.status("/readiness?strict=true") == 200 for host in self.witnesses)

    def wait_healthy(self, nodes=None, limit=90.0):
        primary = super().wait_healthy(nodes, limit)
        wait_for(self.witnesses_well, "the witness to be ready", limit)
        return primary

    def crashes(self):
        found = []
        for host in self.hosts:
            if os.path.exists(host.log_path):
                found += [f"{host}: {line}" for line in deaths(host.whole_log(), host in self.witnesses)]
        return found

    def tolerates_loss(self, primary):
        """Whether a fault may destroy a host or its Raft directory, given that all standbys run. In a synchronous
        mode nobody succeeds a new primary until it has recorded a synchronous standby."""
        if not self.dcs.get("synchronous_mode"):
            return True
        try:
            members = primary.rest("/cluster")[1].get("members", [])
        except (OSError, ValueError):
            return False
        return any(member["role"] in ("sync_standby", "quorum_standby") for member in members)

    def holds_cancels(self):
        """Whether the configuration promises that a canceled commit is no success. Only then are the clients impolite."""
        config = self.wait_primary().rest("/config")[1]
        return bool(config.get("synchronous_mode", "quorum") and config.get("hold_commit_cancel", True))

    def waits(self):
        """Nodes that asked for a hand again and again, though a later fault may have freed them."""
        found = []
        for host in self.hosts:
            if not os.path.exists(host.log_path):  # the set-up has failed before this host
                continue
            asked = Counter(re.findall("the data directory cannot be used: .*", host.whole_log()))
            found += [f"{host}, {number} times: {words}" for words, number in asked.items() if number >= 12]
        return found + (self.operator.problems if self.operator else [])

    def verdicts(self):
        """Checks of the lab's own at the end of a run: lists of problems, by name."""
        return {}

    def remarks(self):
        return []

    def loss_limits(self):
        """What bounds the loss of asynchronous replication: seconds of a lease, bytes of WAL."""
        return max(self.ttl, TTL_MAX), self.dcs["maximum_lag_on_failover"]

    def start(self):
        for host in self.hosts:
            host.start()

    def close(self):
        if self.operator:
            self.operator.stopping.set()
        for host in self.hosts:
            host.kill_all()
            for disk in host.shared_disks:
                disk.close()
        Cluster.live.remove(self)
