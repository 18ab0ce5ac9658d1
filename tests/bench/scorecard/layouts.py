"""The cluster of a layout: the production shape with a virtual IP, and perhaps one slow standby."""

import contextlib

from bench_common import empty_cluster
from lab.backends.disks import Disk
from lab.backends.namespaces import command, cut_power_of_disk
from lab.features import slow_replay
from lab.host import init_cluster
from lab.shape import ShapedCluster, ShapedHost

DISK_MEGABYTES = 16384
SENDER_TIMEOUT = 15  # seconds; with PostgreSQL's 60, each host that never returns would take that much longer
SLOW_LINK = "8mbit"


class DiskHost(ShapedHost):
    """It has a file system of its own, which loses in a power cut what was not synced."""

    def __init__(self, cluster, name):
        super().__init__(cluster, name)
        self.disk = Disk(f"{self.directory}.image", self.directory, DISK_MEGABYTES)
        self.log_path = f"{self.directory}.log"
        self.environ = slow_replay.variables(self)

    def lose_power(self):
        super().lose_power()
        cut_power_of_disk(self.directory)

    def boot_again(self):
        self.disk.repair()
        super().boot_again()


@contextlib.contextmanager
def running_cluster(program, witness, settings):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(empty_cluster(program, ShapedCluster))
        options = [f"--ttl={settings['ttl']}", f"--vip={cluster.vip}"]
        init_cluster(lambda size: cluster, 2 if witness else 3, witness, options, DiskHost)
        cluster.cli("edit-config", "--force", f"--pg=wal_sender_timeout={SENDER_TIMEOUT}s")
        if settings["backups"]:
            cluster.set_up_backups()
        for host in cluster.nodes:
            command("sync", "--file-system", host.directory)  # the lab has edited its configuration file
            stack.callback(host.disk.close)
            stack.callback(host.kill_all)
        yield cluster


@contextlib.contextmanager
def limits(cluster, layout):
    """Limits the links, and makes one standby slow if the layout has one. Yields that standby, or None."""
    slow = cluster.standbys()[-1] if layout.startswith("slow-") else None
    with contextlib.ExitStack() as stack:
        cluster.limit_links()
        stack.callback(cluster.limit_links, None)
        if layout == "slow-link":
            cluster.network.slow(slow.address, SLOW_LINK)
            stack.callback(cluster.network.slow, slow.address, None)
        elif layout == "slow-replay":
            stack.enter_context(slow_replay.slowed(slow))
        yield slow
