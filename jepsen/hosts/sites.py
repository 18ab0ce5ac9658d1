"""The hosts of the sites profile: two database hosts in each of two sites, and a witness in a third place."""

import statistics

from jepsen.hosts.init import InitHost, InitLab
from lab.backends.distant import PLACES, ROUND_TRIP, DistantNetwork, round_trip

SITES = ("east", "west")
MEMBERS = {"east1": "east", "east2": "east", "west1": "west", "west2": "west", "witness": ""}


class SiteHost(InitHost):
    @property
    def site(self):
        return MEMBERS[self.name]

    def succeed(self, *words):
        site = ["--site", self.site] if self.site else []
        mode = ["--site-mode", self.cluster.site_mode] if self.site == SITES[1] else []
        return super().succeed(*words, *site, *mode)


class SiteLab(InitLab):
    network_type = DistantNetwork

    def __init__(self, site_mode, **options):
        super().__init__(**{**options, "names": list(MEMBERS), "witness": True})
        self.site_mode, self.overrides = site_mode, []
        self.discarded = []  # commits that a member has given up after a takeover, without the operator
        self.round_trips = []  # between the sites, after each round
        self.network.set_round_trip(ROUND_TRIP)

    def make_nodes(self, names):
        return [SiteHost(self, name, f"{self.prefix}{PLACES[MEMBERS[name]] + number + 1}")
                for number, name in enumerate(names)]

    def hosts_in(self, site):
        return [host for host in self.hosts if host.site == site]

    def tolerates_loss(self, primary):
        """The votes and the synchronous set are what the mode promises, and no procedure runs."""
        try:
            cluster, procedures = primary.rest("/cluster")[1], primary.rest("/procedures")[1]["procedures"]
        except (OSError, ValueError):
            return False
        counted = {host.name for host in self.hosts if self.site_mode != "standby" or host.site in (primary.site, "")}
        listed = {row["name"] for row in cluster["members"] if row["role"].endswith("_standby")}
        standbys = counted - {primary.name, "witness"}
        synchronous = listed == standbys if self.dcs["synchronous_mode"] == "quorum" else bool(listed)
        return synchronous and set(cluster["voters"]) == counted and all(p["state"] != "running" for p in procedures)

    def wait_healthy(self, nodes=None, limit=90.0):
        primary = super().wait_healthy(nodes, limit)
        self.round_trips.append(round_trip(self.node("east1").init, self.node("west1").address))
        assert (self.round_trips[-1] or 0) >= ROUND_TRIP, f"the round trip between the sites is {self.round_trips[-1]}"
        return primary

    def verdicts(self):
        return {**super().verdicts(), "kept-commits": self.discarded}

    def remarks(self):
        median = statistics.median([seconds or 0 for seconds in self.round_trips] or [0])
        return [*super().remarks(), f"median round trip between the sites: {median * 1000:.1f} ms"]
