"""A cluster in several sites, made by `init --site` and `join --site`."""

from collections.abc import Callable, Mapping, Sequence

from lab.cluster import Cluster
from lab.host import Host, token


def site_cluster(make_cluster: Callable[..., Cluster], layout: Mapping[str, int], mode: str | None = None,
                 witness: str | None = None, options: Sequence[str] = (), host_type: type[Host] = Host,
                 settle: bool = True) -> Cluster:
    """{"east": 2, "west": 2} gives east1, which is the primary, east2, west1 and west2. `witness` is the site of w1, ""
    for none. `mode` is the `site_mode` from the start; None leaves the choice to `join`. `options` go to `init`."""
    cluster = make_cluster(size=0)
    cluster.bin_dir = None
    first, *others = [(site, f"{site}{number + 1}") for site, size in layout.items() for number in range(size)]
    founder = host_type(cluster, first[1])
    cluster.created = founder.complete("init", "--address", founder.address, "--ignore-callers", "--site", first[0],
                                       *options)
    if mode:
        cluster.cli("edit-config", "--force", "--set", f"site_mode={mode}")
    for site, name in others:
        join_site(cluster, name, site, host_type=host_type)
    if witness is not None:
        join_site(cluster, "w1", witness, witness=True, host_type=host_type)
    if settle:
        cluster.settle()
    return cluster


def join_site(cluster: Cluster, name: str, site: str, *options: str, witness: bool = False,
              host_type: type[Host] = Host) -> Host:
    """The new host. Its attribute `joined` is the output of `join`."""
    member = next(node for node in cluster.nodes if node.running())
    host = host_type(cluster, name)
    secret = token(member, "create", *(["--witness"] if witness else []))["token"]
    host.joined = host.join(secret, *(["--site", site] if site else []), *options)
    return host


def hosts_in(cluster: Cluster, site: str) -> list[Host]:
    """With its witnesses."""
    return [node for node in cluster.nodes if node.file().get("site") == site]
