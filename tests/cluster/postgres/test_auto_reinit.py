"""Members that take a new base backup by themselves (auto_reinit_per_day), and those that must not."""

import os
import shutil

import pytest

from lab.features.configuration import set_in_auto_conf
from lab.features.divergence import remove_wal
from lab.features.findings import seen_everywhere
from lab.features.member_slots import findings
from lab.features.scripts import own_binaries
from lab.plain_postgres import bin_dir
from lab.processes import freeze, wait_for

SETTINGS = {"auto_reinit_per_day": 1, "postgresql": {"parameters": {"wal_keep_size": "16MB", "max_wal_size": "80MB"}}}


def reason(node):
    return node.rest("/patroni")[1]["pgquorum"].get("reason", "")


def interrupt_a_rewind(cluster, old):
    cluster.wait_caught_up()
    freeze(lambda: old.backends("walsender"))
    table = cluster.new_table()
    old.kill_all()
    cluster.wait_primary(other_than=old).sql(f"create table {table} (id int)")
    old.start()
    wait_for(lambda: "pg_rewind failed half-way" in old.log(), "the rewind to fail")


def test_interrupted_rewind_within_the_daily_limit(make_cluster):
    cluster = make_cluster(dcs=SETTINGS)
    for node in cluster.nodes:
        own_binaries(node, pg_rewind='echo "pg_rewind: need to copy 1 MB" >&2; exit 1\n')
    old = cluster.start().wait_healthy()
    interrupt_a_rewind(cluster, old)
    new = cluster.wait_healthy()
    wait_for(lambda: ("auto_reinit", old.name) in findings(new), "the finding")

    cluster.cli("switchover", "--force", "--candidate", old.name, node=new)
    assert cluster.wait_healthy() is old
    interrupt_a_rewind(cluster, old)  # with a restart of its agent
    wait_for(lambda: old.rest("/patroni")[1]["pgquorum"]["reason_code"] == "rewind_interrupted", "the limit")
    cluster.patch({"auto_reinit_per_day": 2})
    cluster.wait_healthy()


def test_shared_tablespace_directory_is_kept(make_cluster):
    """As after pg_upgrade, which leaves the old version's files beside the new ones."""
    cluster = make_cluster(dcs=SETTINGS)
    for node in cluster.nodes:
        own_binaries(node, pg_rewind='echo "pg_rewind: need to copy 1 MB" >&2; exit 1\n')
    old = cluster.start().wait_healthy()
    space = os.path.join(old.directory, "space")
    own, foreign = (os.path.join(space, f"PG_{major}_1") for major in (old.value("show server_version_num")[:2], 11))
    for path in (space, own, foreign):
        cluster.make_directory(path)
    os.symlink(space, os.path.join(old.data, "pg_tblspc", "99999"))
    interrupt_a_rewind(cluster, old)
    wait_for(lambda: not os.path.exists(foreign) or "would delete PG_11_1" in old.log(), "the refusal")
    os.rmdir(foreign)
    cluster.wait_healthy()
    assert not os.listdir(space)


def leave_behind(cluster, absent, members):
    primary = cluster.wait_primary()
    cluster.wait_caught_up()
    absent.stop()
    remove_wal(primary, members)


def test_wal_comes_from_another_standby(make_cluster):
    cluster = make_cluster(dcs=SETTINGS)
    primary = cluster.start().wait_healthy()
    absent, other = cluster.standbys()
    set_in_auto_conf(other, "wal_keep_size", "1GB")
    other.sql("select pg_reload_conf()")
    same_data = absent.watch_data()
    leave_behind(cluster, absent, [primary])
    absent.start()
    wait_for(lambda: f"trying to stream it from {other}" in absent.log(), "the other source")
    cluster.wait_healthy()
    cluster.wait_caught_up()
    assert same_data()


def test_wal_is_gone_everywhere(make_cluster):
    """The delayed standby keeps its data until the delay is removed."""
    cluster = make_cluster(dcs={**SETTINGS, "synchronous_mode": "quorum"})
    primary = cluster.start().wait_healthy()
    absent, other = cluster.standbys()
    same_data = absent.watch_data()
    leave_behind(cluster, absent, [primary, other])
    absent.extra = {"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "1s"}}}
    absent.write_config()
    absent.start()
    wait_for(lambda: absent.log().count("no divergence") >= 2, "two comparisons", 90)
    wait_for(lambda: "pgquorum reinit" in reason(absent), "the advice")
    assert same_data()
    absent.extra = {}
    absent.write_config()
    absent.rest("/reload", "POST")
    wait_for(lambda: "automatic base backup 1 of at most 1" in absent.log(), "the base backup", 90)
    cluster.wait_healthy()
    cluster.wait_caught_up()
    assert not same_data()


@pytest.mark.parametrize("obstacle", ["linked_wal", "full_disk"])
def test_only_standby_keeps_its_old_data(make_cluster, obstacle):
    """S66. The disk runs full only during the base backup, when the old data is aside."""
    cluster = make_cluster(ttl=10, dcs=SETTINGS)
    for node in cluster.nodes:
        error = f'pg_basebackup: error: could not write to file "{node.data}/x": No space left on device'
        program = f"if test -e {node.data}.pgquorum-old; then echo '{error}' >&2; exit 1; fi\n"
        own_binaries(node, pg_basebackup=program + f'exec {bin_dir()}/pg_basebackup "$@"\n')
    primary = cluster.start().wait_healthy()
    standby, other = cluster.standbys()
    same_data = standby.watch_data()
    leave_behind(cluster, standby, [primary])
    other.extra = {"tags": {"nostream": True}}
    other.write_config()
    other.rest("/reload", "POST")
    if obstacle == "linked_wal":
        os.symlink(shutil.move(f"{standby.data}/pg_wal", standby.directory), f"{standby.data}/pg_wal")
    standby.start()
    wait_for(lambda: "cannot be kept beside" in reason(standby), "the refusal", 120)
    seen_everywhere(primary, "old_data_kept", "wrong", standby, "no other standby streams")
    assert same_data() if obstacle == "linked_wal" else os.path.exists(f"{standby.data}.pgquorum-old/global/pg_control")
    if obstacle == "full_disk":  # as the manual says for a primary that is lost meanwhile
        standby.stop()
        shutil.rmtree(standby.data, ignore_errors=True)
        os.rename(f"{standby.data}.pgquorum-old", standby.data)
        os.unlink(f"{standby.data}.pgquorum-unfinished")
        os.unlink(f"{standby.raft}/data-unfinished")
        standby.start()
        wait_for(lambda: standby.value("select pg_is_in_recovery()") and same_data(), "the old data")
    cluster.cli("reinit", cluster.scope, standby.name, "--force")
    cluster.wait_healthy([primary, standby])
