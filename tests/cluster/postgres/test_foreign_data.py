"""A member whose data directory belongs to another cluster keeps its vote, and leaves that data alone (S123)."""

import hashlib
import os
from pathlib import Path

from lab.features.findings import gone_everywhere, seen_everywhere
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.processes import thaw


def contents(directory):
    return {path.relative_to(directory): hashlib.sha256(path.read_bytes()).digest()
            for path in Path(directory).rglob("*") if path.is_file()}


def test_a_wrong_volume_after_a_power_cut(cluster):
    victim = cluster.settle()
    victim.sql("create table t as select 1 as n")
    foreign = PlainPostgres(os.path.join(victim.directory, "foreign"), free_ports(1)[0])
    foreign.create()
    before, own = contents(foreign.data), f"{victim.data}.own"

    def boot_with_foreign_data():
        victim.kill_all()
        os.rename(victim.data, own)
        os.rename(foreign.data, victim.data)
        victim.start()
        primary = cluster.wait_primary(other_than=victim)
        seen_everywhere(primary, "data_foreign", "wrong", victim, "belongs to another cluster")
        return primary

    leader = boot_with_foreign_data()
    third, = (node for node in cluster.nodes if node not in (leader, victim))
    assert third.stop() == 0
    cluster.cli("edit-config", "--force", "-p", "work_mem=5MB", node=leader)  # this needs the victim's vote
    third.start()
    leader.sql("insert into t values (2)")
    assert contents(victim.data) == before

    frozen = victim.freeze_agent()  # a mount has no moment without a directory
    os.rename(victim.data, foreign.data)
    os.rename(own, victim.data)
    thaw(frozen)
    assert cluster.settle() is leader

    assert boot_with_foreign_data() is leader
    cluster.cli("reinit", victim.name, "--force", "--wait", node=leader)
    cluster.settle()
    gone_everywhere(leader, "data_foreign")
    assert victim.value("select count(*) from t") == 2
