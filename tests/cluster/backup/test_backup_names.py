"""Names and directories either work in backups and restores, or are refused with the reason."""

from pathlib import Path

from lab.features.backups import UNSCHEDULED, assert_restorable, backup, new_directory
from lab.features.findings import seen_everywhere
from lab.features.major_upgrade import to, upgrade
from lab.features.restore import insert, prepare, restore
from lab.host import Host, init_cluster
from lab.postgres_versions import programs_of

SCOPE = "it's büro 5%p"


class OddHost(Host):
    def __init__(self, cluster, label):
        super().__init__(cluster, label, name=f"{label}, 5%p")
        self.raft += SCOPE  # as by default
        self.data += "ü%p"


def test_unusual_names_work(make_cluster):
    cluster = init_cluster(make_cluster, 2, options=("--scope", SCOPE), host_type=OddHost)
    repository = new_directory(cluster, f'{SCOPE} "$x", [#')
    assert "no standby can" not in backup(cluster, "setup", "--repository", str(repository), *UNSCHEDULED).stdout
    cluster.settle()
    target = insert(cluster, 1)
    insert(cluster, 2)
    backup(cluster, "verify")
    worker = prepare(cluster, target)
    assert restore(cluster, "psql", "--", "-Atc", "SELECT sum(n) FROM t", node=worker).stdout.endswith("1\n")
    restore(cluster, "cancel", "--force")
    assert_restorable(make_cluster, cluster, repository, "--scope", SCOPE)


def test_names_that_would_fail_later_are_refused_or_reported(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    host = Host(cluster, "n2")
    for option, value, words in (
        ("--name", "büro", "not ASCII"),
        ("--name", "n2's", "quotes"),
        ("--data-dir", f"{host.data} 2", "has a space"),
        ("--data-dir", f"{host.data}'s", "major upgrade"),
        ("--data-dir", host.data.ljust(83, "a"), "major upgrade"),
        ("--raft-data-dir", f"{host.raft},2", "Raft directory"),
        ("--raft-data-dir", host.raft.ljust(81, "a"), "Raft directory"),
    ):
        for command in (("init",), ("join", cluster.token)):
            result = host.setup(*command, option, value)
            assert result["code"] == 2 and words in result["error"] and not host.files(), result

    (node,) = cluster.nodes
    node.stop()
    moved = f"{node.raft},old"
    Path(node.raft).rename(moved)
    config = Path(node.config_path)
    config.write_text(config.read_text().replace(node.raft, moved))
    node.raft = moved
    node.start()
    seen_everywhere(node, "name_unusable", "risk", node, "Raft directory")
    assert node.setup("init")["code"] == 0
    host.join(cluster.token)
    cluster.settle()


def test_two_members_never_share_a_slot_name(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    host = Host(cluster, "second", name="N1")
    result = host.setup("join", cluster.token)
    assert result["code"] == 2 and "slot n1 with the member n1" in result["error"] and not host.files(), result


def test_the_longest_directories_work(make_cluster):
    class LongHost(Host):
        def __init__(self, cluster, label):
            super().__init__(cluster, label, name=label.ljust(63, "n"))
            self.data, self.raft = self.data.ljust(82, "d"), self.raft.ljust(80, "r")

    cluster = init_cluster(make_cluster, 1, options=("--scope", "s" * 63), host_type=LongHost, bin_dir=programs_of(13))
    backup(cluster, "setup", "--repository", str(new_directory(cluster)), *UNSCHEDULED)
    insert(cluster, 1)
    backup(cluster, "verify")
    upgrade(cluster, *to(15), "--check")
