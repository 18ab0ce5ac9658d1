"""The README's promise holds however a cluster was made: no owner here sets anything for it."""

import functools
import shutil
from pathlib import Path

import pytest
import yaml

from lab import shape
from lab.backends.vip import Cabled
from lab.cluster import PASSWORD, ROOT, Node, merge
from lab.features import releases
from lab.features.backups import UNSCHEDULED, archive, backup, new_directory
from lab.features.canceled_commits import has_module
from lab.features.configuration import configure
from lab.features.door_faults import assert_nothing_leaves_the_primary, partition
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.patroni_cluster import Patroni
from lab.host import init_cluster, token
from lab.plain_postgres import PlainPostgres
from lab.processes import wait_for
from lab.shape import KEEPALIVES, ShapedHost
from lab.story import step
from lab.writer import Writers

pytestmark = pytest.mark.skipif(bool(shape.obstacle()), reason=str(shape.obstacle()))
TTL = 6


class FileNode(Cabled, Node):
    """Its file is written by hand."""

    lose_power = ShapedHost.lose_power

    def common(self):
        return {"postgresql": {"listen": "*:5432"}}


class SampleNode(FileNode):
    def config(self):
        """The shipped sample, with this host's names, addresses, paths and passwords."""
        sample, own = yaml.safe_load(Path(ROOT, "conf", "pgquorum.yml").read_text()), super().config()
        del own["bootstrap"], own["postgresql"]["use_pg_rewind"]
        for section in (sample["raft"], *sample["postgresql"]["authentication"].values()):
            del section["password_file"]
        sample["restapi"]["authentication"] = {"username": "admin", "password": PASSWORD}
        return merge(sample, own)


class AdoptingHost(ShapedHost):
    def run_setup(self, words, **more):
        """--adopt names the data directory."""
        at = words.index("--data-dir")
        return super().run_setup(words[:at] + words[at + 2:], **more)


class FileCluster(shape.ShapedCluster):
    def __init__(self, node_type=FileNode):
        self.node_type = node_type
        super().__init__(ttl=TTL, dcs={"synchronous_mode": None})

    def make_nodes(self, names):
        return [self.node_type(self, name, 5432, 8008, 7008) for name in names]


def grow(cluster, first, *options):
    """Runs `init` on the first host, and `join` on two more."""
    first.complete("init", "--ignore-callers", *options)
    for name in ("n2", "n3"):
        ShapedHost(cluster, name).join(token(first, "create")["token"])
    return cluster


def restart_as_advised(cluster):
    """A server that was running before has yet to load the commit module."""
    leader = cluster.settle()
    seen_everywhere(leader, "commit_module_missing", "risk", leader)
    cluster.cli("restart", "--rolling", "--pending", "--force")
    gone_everywhere(cluster.settle(), "commit_module_missing")
    return cluster


def new(make_cluster):
    return init_cluster(functools.partial(make_cluster, shape.ShapedCluster), host_type=ShapedHost)


def adopted(make_cluster):
    cluster = make_cluster(shape.ShapedCluster, size=0)
    first = AdoptingHost(cluster, "n1")
    PlainPostgres(first.directory, first.pg_port).create()
    with open(f"{first.data}/postgresql.conf", "a") as file:
        file.write(f"unix_socket_directories = '{first.directory}'\nshared_buffers = 16MB\n")
    return grow(cluster, first, "--adopt", first.data, "--allow", f"{cluster.network.prefix}0/24")


def restored(make_cluster):
    """From the backups of a cluster that 0.8.0 has run asynchronously."""
    cluster = make_cluster(shape.ShapedCluster, size=0)
    original = make_cluster(size=0)
    original.binary = releases.install(original, releases.TOO_OLD)
    init_cluster(lambda **_: original, size=1)
    configure(original, "-s", "synchronous_mode=null", "-s", "hold_commit_cancel=null")
    wait_for(lambda: "hold_commit" not in Path(original.nodes[0].data, "patroni.dynamic.json").read_text(), "the copy")
    repository = new_directory(original)
    backup(original, "setup", "--repository", str(repository), *UNSCHEDULED)
    archive(original)
    original.nodes[0].stop()
    return grow(cluster, ShapedHost(cluster, "n1"), "--from-backup", str(repository), "--original-gone")


def migrated(make_cluster):
    cluster = make_cluster(FileCluster)
    dcs = {"ttl": 20, "loop_wait": 1, "retry_timeout": 8, "postgresql": {"use_pg_rewind": True}}
    with Patroni(cluster, dcs, etcd_address=f"{cluster.network.prefix}254") as patroni:
        leader = patroni.bootstrap()
        for node in cluster.nodes:
            if node is not leader:
                cluster.give(shutil.copy(Path(leader.directory, "raft.password"), node.directory))
            wait_for(lambda: patroni.migrate(node, check=False).returncode == 0, f"{node} to be ready")
        patroni.ctl("pause", "--wait")
        for node in cluster.nodes:
            patroni.stop(node)
    cluster.start().settle()
    return restart_as_advised(cluster)


def written_by_hand(make_cluster):
    return make_cluster(FileCluster, node_type=SampleNode).start()


def upgraded(make_cluster):
    cluster = make_cluster(FileCluster)
    old = releases.install(cluster, releases.TOO_OLD)
    for node in cluster.nodes:
        node.binary = old
    cluster.start().settle()
    releases.upgrade_all_at_once(cluster, cluster.binary)
    return restart_as_advised(cluster)


def cut_off_the_primary(cluster):
    """Its client still reaches it, and keeps writing there until it is fenced."""
    old = cluster.settle()
    dsns = [node.dsn(options="'-c log_min_messages=fatal'", **KEEPALIVES) for node in cluster.nodes]
    with Writers(dsns, cluster.new_table(), cancel_after=(1,)) as writers:
        writers.wait_writes()
        cluster.isolate(old)
        writers.wait_writes(above_epoch=old.epoch())
        cluster.network.heal(old)
        assert cluster.settle() is not old
    cluster.verify(writers)


@pytest.mark.parametrize("make", [new, adopted, restored, migrated, written_by_hand, upgraded])
def test_no_acknowledged_commit_is_lost(make_cluster, make):
    cluster = make(make_cluster)
    cluster.settle()
    configure(cluster, "-s", f"ttl={TTL}", "-s", "retry_timeout=1")
    with step("the defaults are in use"):
        cluster.wait_quorum()
        assert all(map(has_module, cluster.nodes))
        config = cluster.nodes[0].rest("/config")[1]
        assert "hold_commit_cancel" not in config and ("synchronous_mode" in config) == (make is adopted)
    with step("a partition"):
        cut_off_the_primary(cluster)
    with step("the doors"):
        assert_nothing_leaves_the_primary(cluster, partition)
