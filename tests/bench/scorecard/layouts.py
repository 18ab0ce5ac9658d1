"""The cluster of a layout: the production shape with a virtual IP, and perhaps one slow standby."""

import contextlib
import os
import subprocess
import threading

from bench_common import empty_cluster
from lab.backends.disks import Disk
from lab.backends.namespaces import command, cut_power_of_disk
from lab.host import init_cluster
from lab.shape import ShapedCluster, ShapedHost

DISK_MEGABYTES = 16384
SENDER_TIMEOUT = 15  # seconds; with PostgreSQL's 60, each host that never returns would take that much longer
SLOW_LINK = "8mbit"
SLOW_READ = 6000  # microseconds for each 8 kB that the replay reads


class DiskHost(ShapedHost):
    """It has a file system of its own, which loses in a power cut what was not synced."""

    def __init__(self, cluster, name):
        super().__init__(cluster, name)
        self.disk = Disk(f"{self.directory}.image", self.directory, DISK_MEGABYTES)
        self.log_path = f"{self.directory}.log"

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
def slow_replay(host):
    """Delays the reads of each startup process that this host runs."""
    stopping = threading.Event()

    def attach(pid):
        return subprocess.Popen(["strace", "-qq", "-o", os.devnull, "-p", str(pid), "--trace=pread64",
                                 f"--inject=pread64:delay_enter={SLOW_READ}"])

    def follow():
        while not stopping.wait(0.2):
            if tracers[-1].poll() is not None:
                tracers.extend(map(attach, host.backends(" startup")))

    (first,) = host.backends(" startup")
    tracers, thread = [attach(first)], threading.Thread(target=follow, daemon=True)
    with contextlib.suppress(subprocess.TimeoutExpired):
        raise RuntimeError(f"strace has ended with {tracers[0].wait(0.3)}")
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()
        for tracer in tracers:
            tracer.kill()
            tracer.wait()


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
            stack.enter_context(slow_replay(slow))
        yield slow
