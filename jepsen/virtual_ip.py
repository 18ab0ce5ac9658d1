"""The vip profile: hosts with a virtual IP, and a workload that watches where it is."""

from contextlib import closing

import vip
from edn import Keyword
from history import OK, Op
from hosts import Host, Lab
from lab import processes
from lab.cluster import merge
from lab.processes import wait_for
from workloads import Client, Workload

ADDRESS = f"{Lab.prefix}100"


class VipHost(Host):
    capabilities = ",+net_admin,+net_raw"

    def common(self):
        return merge(super().common(), {"vip": {"address": f"{ADDRESS}/24"}, "postgresql": {"listen": "0.0.0.0:5432"}})

    def has_address(self):
        try:
            with open(f"/proc/{self.init}/net/fib_trie", encoding="ascii") as file:
                return self.running() and f"-- {ADDRESS}\n" in file.read()
        except OSError:
            return False

    def attended(self):
        return any(processes.state(pid) not in (None, "T") for pid in self._own())


class VipLab(Lab):
    def make_nodes(self, names):
        return [VipHost(self, name, f"{self.prefix}{number + 1}") for number, name in enumerate(names)]


class Holders(Workload):
    """Asks the kernels, not the agents."""

    name = "vip"

    def start(self, watch, seed):
        self.clients.append(Client(self, None, seed, self.interval))
        self.clients[0].start()

    def make(self, _rng, _session):
        return Op(None, "holders")

    def carry_out(self, _session, op):
        holders = [host for host in self.lab.hosts if host.has_address()]
        unattended = []
        if len(holders) > 1:  # it may have moved between two reads: count those that have it before and after
            unattended = [host.name for host in holders if not host.attended()]
            holders = [host for host in holders if host.has_address()]
        op.result = {Keyword("holders"): [host.name for host in holders], Keyword("unattended"): unattended}
        op.outcome = OK

    def finish(self):
        def reaches_primary():
            with closing(self.lab.nodes[0].connect(host=ADDRESS)) as connection, connection.cursor() as cursor:
                cursor.execute("select pg_is_in_recovery()")
                return not cursor.fetchone()[0]

        wait_for(reaches_primary, "the primary to answer on the virtual IP")

    def problems(self):
        return vip.violations(self.acknowledged(), self.lab.ttl)

    def coverage(self):
        seen = [op.result["holders"][0] for op in self.acknowledged() if len(op.result["holders"]) == 1]
        return {"moves of the address": sum(a != b for a, b in zip(seen, seen[1:]))}

    def remarks(self):
        runs = vip.overlaps(self.acknowledged())
        longest = max((run[-1].ended - run[0].begun for run in runs), default=0)
        return [f"vip: {len(runs)} overlaps, the longest {longest:.2f} s"]
