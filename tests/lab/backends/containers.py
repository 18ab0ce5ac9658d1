"""Members that run `pgquorum container` as a runtime would start it: process 1 of its own namespaces, a read-only root,
one volume, and a user ID that has no name. Names resolve through an /etc/hosts that the test writes. The caller must be
root in a network namespace of its own (isolation.py)."""

import glob
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from lab import isolation, processes
from lab.backends.namespaces import Network, inside
from lab.backends.vip import Machine
from lab.cluster import PASSWORD, Cluster, Node
from lab.plain_postgres import bin_dir
from lab.processes import environment, run, wait_for

NSS_WRAPPER = bool(glob.glob("/usr/lib/*/libnss_wrapper.so") + glob.glob("/usr/lib64/libnss_wrapper.so"))
UID = 54321 if NSS_WRAPPER else 65534
SHARED = "/var/lib/shared"  # the cluster's directory, as a container sees it
PROGRAM = f"{SHARED}/pgquorum"
SECRET = "the secret that all of these members know"

needs_namespaces = pytest.mark.skipif(
    os.geteuid() != 0 or isolation.obstacle() is not None, reason="containers need root, and namespaces"
)

# Arguments: name, the cluster's directory, the command. The member's directory `other` is mounted at OTHER_MOUNT.
PREPARE = f"""
name=$1 shared=$2
shift 2
hostname "$name"
mount --bind "$shared/hosts" /etc/hosts
mount --bind "$shared/nsswitch.conf" /etc/nsswitch.conf
mount -t tmpfs -o mode=755 none /var/lib
mkdir /var/lib/pgquorum {SHARED}
mount --bind "$shared/$name/volume" /var/lib/pgquorum
mount --bind "$shared" {SHARED}
[ -z "$OTHER_MOUNT" ] || mount --bind --mkdir "$shared/$name/other" "$OTHER_MOUNT"
for directory in /run /dev/shm; do mount -t tmpfs none $directory; done
mkdir -m 1777 /run/postgresql
[ ! -d /etc/postgresql ] || mount -t tmpfs none /etc/postgresql
for programs in $VERSIONS; do
    mkdir -p "/run/versions/${{programs%%=*}}"
    mount --bind "${{programs#*=}}/.." "/run/versions/${{programs%%=*}}"
done
[ -z "$VERSIONS" ] || mount --rbind /run/versions /usr/lib/postgresql
mount -t tmpfs none /tmp
for programs in $VERSIONS; do # builds from conda-forge need their own path, which may have been in /tmp
    prefix=$(dirname "${{programs#*=}}")
    [ -d "$prefix" ] || mount --bind --mkdir "/run/versions/${{programs%%=*}}" "$prefix"
done
mount -o remount,bind,ro /
cd /
exec "$@"
"""


def as_user(uid):
    return ["setpriv", f"--reuid={uid}", "--regid=0", "--clear-groups"]


def host_of(name):
    return f"{name}.members.test"


class Container(Node):
    uid = UID
    words = (PROGRAM, "container")

    def __init__(self, cluster, name):
        super().__init__(cluster, name, 5432, 8008, 7008)
        self.volume = Path(self.directory, "volume")
        self.data, self.raft = str(self.volume / "data"), str(self.volume / "raft")
        self.machine = None
        self.move()
        self.empty()

    def write_config(self):
        """It has only variables."""

    def move(self):
        """Gives it a new address. Its name follows at the next publish()."""
        if self.machine:
            self.machine.close()
        self.machine = Machine(self.cluster.network)
        self.address = self.machine.address

    def empty(self):
        shutil.rmtree(self.volume, ignore_errors=True)
        self.volume.mkdir()
        self.volume.chmod(0o770)  # root's, and writable for the group

    def variables(self, **more):
        variables = {**self.cluster.variables, **self.environ, **more}
        return environment(HOME="/", **{name: value for name, value in variables.items() if value is not None})

    def start(self, output=None):
        assert not self.running(), f"{self} runs already"
        namespaces = ["unshare", "--pid", "--mount-proc", "--uts", "--ipc", "--fork", "--kill-child"]
        prepare = ["sh", "-ec", PREPARE, "sh", self.name, self.cluster.directory]
        with open(self.log_path, "ab") as log:
            log.write(b"---- start at\n")
            log.flush()
            self.process = subprocess.Popen(
                [*self.machine.enter, *namespaces, *prepare, *as_user(self.uid), *self.words],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=self.variables(**{processes.MARK: self.mark}),
                start_new_session=True,
            )

    def first(self):
        """Its process 1, once the mounts are made."""

        def started():
            assert self.running(), f"{self} has ended"
            return [pid for pid in self.pids() if os.stat(f"/proc/{pid}").st_uid]

        return wait_for(started, f"process 1 of {self}")[0]

    def stop(self):
        os.kill(self.first(), signal.SIGTERM)
        return self.wait_exit(120)

    def pids(self):
        return processes.children(self.process.pid) if self.running() else []

    def kill_all(self):
        processes.send(self.pids(), signal.SIGKILL)
        if self.process is not None:
            self.process.wait()

    def command(self, *words):
        return [*inside(self.first(), "all"), *as_user(self.uid), *words]

    def execute(self, *words, check=True, **variables):
        """As `docker exec`."""
        return run(self.command(*words), check, 300, self.variables(**variables), as_root=True)

    def cli(self, *words, **more):
        return self.execute(PROGRAM, *words, **more)

    def healthy(self, check="ready"):
        return self.cli("health", check, check=False).returncode == 0


class Containers(Cluster):
    def __init__(self, size=3, **variables):
        self.network = Network()
        super().__init__(size=size, scope="main")
        self.scripts = Path(self.directory, "scripts")
        self.scripts.mkdir()
        os.chmod(self.directory, 0o755)
        Path(self.directory, "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        Path(self.directory, "secret").write_text(SECRET + "\n")
        self.variables = {
            "PGQUORUM_MEMBERS_FILE": f"{SHARED}/members",
            "PGQUORUM_SECRET_FILE": f"{SHARED}/secret",
            "POSTGRES_PASSWORD": PASSWORD,
            "PGQUORUM_INITDB_DIR": f"{SHARED}/scripts",
            "PGQUORUM_POSTGRESQL_BIN_DIR": bin_dir(),
            "PGQUORUM_SETTINGS": "postgresql: {parameters: {shared_buffers: 16MB}}",
            **variables,
        }
        self.declare(self.nodes)
        self.publish()

    def make_nodes(self, names):
        return [Container(self, name) for name in names]

    def declare(self, nodes):
        Path(self.directory, "members").write_text(",".join(host_of(node.name) for node in nodes))

    def publish(self, nodes=None):
        """From now on exactly these names resolve, to their present addresses."""
        lines = [f"{node.address} {host_of(node.name)}\n" for node in (self.nodes if nodes is None else nodes)]
        Path(self.directory, "hosts").write_text("127.0.0.1 localhost\n" + "".join(lines))

    def scale(self, names, *options, check=True):
        """As the chart's hook: from another host, with nothing but the list and the secret."""
        variables = environment(PGQUORUM_MEMBERS=",".join(map(host_of, names)), PGQUORUM_SECRET=SECRET)
        prepare = 'for file in hosts nsswitch.conf; do mount --bind "$0/$file" "/etc/$file"; done; exec "$@"'
        command = ["unshare", "--mount", "sh", "-ec", prepare, self.directory, *as_user(UID), self.binary]
        return run([*command, "container", "scale", *options], check, 300, variables, as_root=True)

    def settle(self, nodes=None, limit=90.0):
        """Also until a member that has just joined votes."""
        leader = super().settle(nodes or self.nodes, limit)
        wait_for(lambda: leader.status("/may-stop") == 200, "a settled cluster")
        return leader

    def close(self):
        super().close()
        for node in self.nodes:
            node.machine.close()


def settled_three(make_cluster):
    """Each member has the table `kept`, with the id 1."""
    cluster = make_cluster(kind=Containers).start()
    cluster.settle().sql("create table kept as select 1 as id")
    cluster.wait_caught_up()
    return cluster


def wait_logged(node, words):
    wait_for(lambda: words in node.log(), f"{words!r} in the log of {node}")
