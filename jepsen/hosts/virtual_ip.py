"""The vip profile: hosts with a virtual IP, and a workload that watches where it is."""

import vip
from edn import Keyword
from history import OK, Op
from jepsen.hosts.plain import Host, Lab
from jepsen.workloads.plain import Workload
from lab import processes
from lab.backends.namespaces import has_address
from lab.backends.vip import CAPABILITIES
from lab.cluster import merge
from lab.processes import wait_for
from lab.sql import query

ADDRESS = f"{Lab.prefix}100"


class VipHost(Host):
    capabilities = CAPABILITIES

    def common(self):
        return merge(super().common(), {"vip": {"address": f"{ADDRESS}/24"}, "postgresql": {"listen": "0.0.0.0:5432"}})

    def has_address(self):
        try:
            return has_address(self.init, ADDRESS) and self.running()
        except OSError:
            return False

    def attended(self):
        return any(processes.state(pid) not in (None, "T") for pid in self._own())


class VipLab(Lab):
    node_type = VipHost


class Holders(Workload):
    """Asks the kernels, not the agents."""

    name = "vip"

    def start(self, watch, seed):
        self.start_client(None, seed)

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
        dsn = self.lab.nodes[0].dsn(host=ADDRESS)
        wait_for(lambda: query(dsn, "select 1 where not pg_is_in_recovery()"), "the primary on the virtual IP")

    def problems(self):
        return vip.violations(self.acknowledged(), self.lab.ttl)

    def coverage(self):
        seen = [op.result["holders"][0] for op in self.acknowledged() if len(op.result["holders"]) == 1]
        return {"moves of the address": sum(a != b for a, b in zip(seen, seen[1:]))}

    def remarks(self):
        runs = vip.overlaps(self.acknowledged())
        longest = max((run[-1].ended - run[0].begun for run in runs), default=0)
        return [f"vip: {len(runs)} overlaps, the longest {longest:.2f} s"]
